//! Decides what a run of `vltava init` changes, given what its directory holds. Reads no file, clock or random source.
//!
//! Authorities are numbered. A replacement adds a number, then moves `signing_authority` to it, and then
//! `oldest_trusted_authority`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::arguments::{Placement, Step};

pub const VOTERS: usize = 3;

/// The content of `cluster.json`.
///
/// Invariant: `oldest_trusted_authority <= signing_authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The common name in every node's certificate.
    pub node_name: String,
    pub hosts: Vec<Host>,
    /// No later host gets this id or a lower one.
    #[serde(default)]
    pub highest_removed_id: u32,
    pub signing_authority: u32,
    pub oldest_trusted_authority: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    pub id: u32,
    pub name: String,
    pub rack: String,
    pub is_voter: bool,
}

/// Who has a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    Host(String),
    Client(String),
}

#[derive(Clone, Default)]
pub struct Existing {
    pub cluster: Option<Cluster>,
    /// 0 if there is none.
    pub newest_authority: u32,
    /// The authority of each certificate, or `None` if the certificate is missing or no longer valid.
    pub certificates: BTreeMap<Holder, Option<u32>>,
}

#[derive(Default)]
pub struct Request {
    pub hosts: Vec<Placement>,
    pub clients: Vec<String>,
    pub remove: Option<String>,
    pub renew: bool,
    pub authority: Given,
    pub step: Option<Step>,
    /// The nodes' name, if this run is the first.
    pub node_name: String,
}

/// What `--authority` names.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Given {
    #[default]
    Nothing,
    /// One of the trusted authorities.
    Known,
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    pub cluster: Cluster,
    /// The number of an authority to store: the given one, or a generated one.
    pub new_authority: Option<u32>,
    pub trusted: RangeInclusive<u32>,
    pub holders: BTreeSet<Holder>,
    /// The holders that get a new certificate from the signing authority.
    pub to_issue: BTreeSet<Holder>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("it has no cluster yet; name the hosts, as in `vltava init a.example.com=zone-a ...`, or use --dir")]
    NoCluster,
    #[error("it has certificates but no cluster.json; restore that file, or use another --dir")]
    ClusterLost,
    #[error("the host {0} is named twice")]
    RepeatedHost(String),
    #[error(
        "the list adds {added} and leaves out its host {omitted}; to correct a setup that no node has run on, delete \
         the directory and start over; to add hosts, name only the new ones"
    )]
    ChangedList { added: String, omitted: String },
    #[error("it has no host {0}")]
    UnknownHost(String),
    #[error("{0} is a voter; first change the voters of the running cluster, and then is_voter in cluster.json")]
    RemovedVoter(String),
    #[error("--replace-authority trust issues no certificates; ask for them in another run")]
    IssuedWhileTrusting,
    #[error("it has another authority; to replace that, add --replace-authority trust")]
    OtherAuthority,
    #[error("there is no new authority; begin with --replace-authority trust")]
    NoNewAuthority,
    #[error("not all certificates are from the new authority; run --replace-authority issue, and install them")]
    NotIssued,
    #[error("the last replacement is unfinished; finish it with --replace-authority retire")]
    NotRetired,
}

impl Cluster {
    /// `None` for a client.
    pub fn host(&self, holder: &Holder) -> Option<&Host> {
        let Holder::Host(name) = holder else { return None };
        self.hosts.iter().find(|host| host.name == *name)
    }
}

pub fn plan(existing: &Existing, request: &Request) -> Result<Plan, Refusal> {
    let mut cluster = match &existing.cluster {
        Some(cluster) => cluster.clone(),
        None => empty_cluster(existing, request)?,
    };
    check_list(&cluster.hosts, &request.hosts)?;
    place_hosts(&mut cluster, &request.hosts)?;
    if let Some(name) = &request.remove {
        remove_host(&mut cluster, name)?;
    }

    let mut newest = existing.newest_authority;
    let adds_authority = newest == 0 || take_step(&mut cluster, existing, request)?;
    if adds_authority {
        newest += 1;
    }

    let mut holders: BTreeSet<Holder> = cluster.hosts.iter().map(|host| Holder::Host(host.name.clone())).collect();
    holders.extend(existing.certificates.keys().filter(|holder| matches!(holder, Holder::Client(_))).cloned());
    let mut named: BTreeSet<Holder> = request.hosts.iter().map(|it| Holder::Host(it.host.clone())).collect();
    named.extend(request.clients.iter().cloned().map(Holder::Client));
    holders.extend(named.iter().cloned());
    let is_current = |holder: &Holder| existing.certificates.get(holder) == Some(&Some(cluster.signing_authority));
    let is_renewed = |holder: &Holder| request.renew && (named.is_empty() || named.contains(holder));
    let mut to_issue: BTreeSet<_> = holders.iter().filter(|it| is_renewed(it) || !is_current(it)).cloned().collect();
    // The old authority may have expired, or its key may be lost.
    if request.step == Some(Step::Trust) {
        if request.renew || named.iter().any(|holder| !existing.certificates.contains_key(holder)) {
            return Err(Refusal::IssuedWhileTrusting);
        }
        to_issue.clear();
    }

    let trusted = cluster.oldest_trusted_authority..=newest;
    Ok(Plan { cluster, new_authority: adds_authority.then_some(newest), trusted, holders, to_issue })
}

fn empty_cluster(existing: &Existing, request: &Request) -> Result<Cluster, Refusal> {
    // An interrupted first run leaves at most an authority. Another name for the nodes would split a running cluster.
    if !existing.certificates.is_empty() || 1 < existing.newest_authority {
        return Err(Refusal::ClusterLost);
    }
    if request.hosts.is_empty() || request.step.is_some() {
        return Err(Refusal::NoCluster);
    }
    let node_name = request.node_name.clone();
    Ok(Cluster {
        node_name,
        hosts: Vec::new(),
        highest_removed_id: 0,
        signing_authority: 1,
        oldest_trusted_authority: 1,
    })
}

/// A list with known hosts, in which a new host takes the place of another, is most likely a corrected first run.
fn check_list(hosts: &[Host], placements: &[Placement]) -> Result<(), Refusal> {
    let is_known = |placement: &Placement| hosts.iter().any(|host| host.name == placement.host);
    let added = placements.iter().find(|placement| !is_known(placement));
    let omitted = hosts.iter().find(|host| placements.iter().all(|placement| placement.host != host.name));
    match (added, omitted) {
        (Some(added), Some(omitted)) if placements.iter().any(is_known) => {
            Err(Refusal::ChangedList { added: added.host.clone(), omitted: omitted.name.clone() })
        }
        _ => Ok(()),
    }
}

fn remove_host(cluster: &mut Cluster, name: &str) -> Result<(), Refusal> {
    let host = cluster.hosts.iter().find(|host| host.name == name);
    let host = host.ok_or_else(|| Refusal::UnknownHost(name.to_owned()))?;
    if host.is_voter {
        return Err(Refusal::RemovedVoter(name.to_owned()));
    }
    cluster.highest_removed_id = cluster.highest_removed_id.max(host.id);
    cluster.hosts.retain(|host| host.name != name);
    Ok(())
}

/// Only the first run chooses voters, so a later host changes nothing on the others.
fn place_hosts(cluster: &mut Cluster, placements: &[Placement]) -> Result<(), Refusal> {
    let hosts = &mut cluster.hosts;
    let is_first_run = hosts.is_empty();
    let mut named = BTreeSet::new();
    for Placement { host: name, rack } in placements {
        if !named.insert(name) {
            return Err(Refusal::RepeatedHost(name.clone()));
        }
        if let Some(host) = hosts.iter_mut().find(|host| host.name == *name) {
            host.rack.clone_from(rack);
            continue;
        }
        let id = hosts.iter().map(|host| host.id).fold(cluster.highest_removed_id, u32::max) + 1;
        hosts.push(Host { id, name: name.clone(), rack: rack.clone(), is_voter: false });
    }
    if is_first_run {
        choose_voters(hosts);
    }
    Ok(())
}

/// Spreads the voters over the racks. Two voters would tolerate no more failures than one.
fn choose_voters(hosts: &mut [Host]) {
    let count = if hosts.len() < VOTERS { 1 } else { VOTERS };
    for _ in 0..count {
        let voters_in = |rack: &str| hosts.iter().filter(|host| host.is_voter && host.rack == rack).count();
        let candidates = (0..hosts.len()).filter(|index| !hosts[*index].is_voter);
        if let Some(index) = candidates.min_by_key(|index| voters_in(&hosts[*index].rack)) {
            hosts[index].is_voter = true;
        }
    }
}

/// Returns whether the step adds an authority. A repeated step changes nothing.
fn take_step(cluster: &mut Cluster, existing: &Existing, request: &Request) -> Result<bool, Refusal> {
    let awaits_issue = cluster.signing_authority < existing.newest_authority;
    let awaits_retire = cluster.oldest_trusted_authority < cluster.signing_authority;
    if request.authority == Given::Unknown && request.step != Some(Step::Trust) {
        return Err(Refusal::OtherAuthority);
    }
    match request.step {
        None => Ok(false),
        Some(Step::Trust) if awaits_retire => Err(Refusal::NotRetired),
        Some(Step::Trust) => Ok(match request.authority {
            Given::Nothing => !awaits_issue,
            Given::Known => false,
            Given::Unknown => true,
        }),
        Some(Step::Issue) if !awaits_issue && !awaits_retire => Err(Refusal::NoNewAuthority),
        Some(Step::Issue) => {
            cluster.signing_authority = existing.newest_authority;
            Ok(false)
        }
        Some(Step::Retire) => {
            let is_old = |authority: &u32| *authority < cluster.signing_authority;
            if awaits_issue || existing.certificates.values().flatten().any(is_old) {
                return Err(Refusal::NotIssued);
            }
            cluster.oldest_trusted_authority = cluster.signing_authority;
            Ok(false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::arguments::placement;
    use super::*;

    fn hosts(words: &str) -> Request {
        Request { hosts: words.split(' ').map(|word| placement(word).unwrap()).collect(), ..Request::default() }
    }

    fn step(step: Step) -> Request {
        Request { step: Some(step), ..Request::default() }
    }

    /// Carries out a request, and checks that repeating it changes nothing.
    fn run(existing: &mut Existing, request: &Request) -> Plan {
        let first = plan(existing, request).unwrap();
        existing.cluster = Some(first.cluster.clone());
        existing.newest_authority = *first.trusted.end();
        for holder in &first.to_issue {
            existing.certificates.insert(holder.clone(), Some(first.cluster.signing_authority));
        }
        let second = plan(existing, request).unwrap();
        assert_eq!((&second.cluster, second.new_authority, second.to_issue.len()), (&first.cluster, None, 0));
        first
    }

    #[test]
    fn voters_are_spread_over_the_racks_and_never_added() {
        let voters = |plan: Plan| Vec::from_iter(plan.cluster.hosts.iter().filter(|it| it.is_voter).map(|it| it.id));
        assert_eq!(voters(run(&mut Existing::default(), &hosts("a=x b=x c=y d=y e=z"))), [1, 3, 5]);
        assert_eq!(voters(run(&mut Existing::default(), &hosts("a=x b=x c=x d=x"))), [1, 2, 3]);
        let mut existing = Existing::default();
        assert_eq!(voters(run(&mut existing, &hosts("a=x b=y"))), [1]);
        let added = run(&mut existing, &hosts("c=z b=y a=x"));
        assert_eq!(added.to_issue, [Holder::Host("c".into())].into());
        assert_eq!(voters(added), [1]);
    }

    #[test]
    fn a_corrected_list_is_refused() {
        let mut existing = Existing::default();
        run(&mut existing, &hosts("a=x typo=y c=z"));
        let refusal = Refusal::ChangedList { added: "b".into(), omitted: "typo".into() };
        assert_eq!(plan(&existing, &hosts("a=x b=y c=z")), Err(refusal));
        for accepted in ["b=y", "a=z", "a=x typo=y c=z b=y"] {
            assert!(plan(&existing, &hosts(accepted)).is_ok(), "{accepted}");
        }
    }

    #[test]
    fn an_authority_is_replaced_only_in_the_order_of_the_steps() {
        let mut existing = Existing::default();
        run(&mut existing, &hosts("a=x b=y"));
        assert_eq!(plan(&existing, &step(Step::Issue)), Err(Refusal::NoNewAuthority));
        let other = Request { authority: Given::Unknown, ..Request::default() };
        assert_eq!(plan(&existing, &other), Err(Refusal::OtherAuthority));

        let trusting = run(&mut existing, &step(Step::Trust));
        assert_eq!((trusting.trusted, trusting.to_issue.len()), (1..=2, 0));
        assert_eq!(plan(&existing, &step(Step::Retire)), Err(Refusal::NotIssued));

        let issuing = run(&mut existing, &step(Step::Issue));
        assert_eq!((issuing.trusted, issuing.to_issue.len()), (1..=2, 2));
        assert_eq!(plan(&existing, &step(Step::Trust)), Err(Refusal::NotRetired));
        let mut interrupted = existing.clone();
        interrupted.certificates.insert(Holder::Host("b".into()), Some(1));
        assert_eq!(plan(&interrupted, &step(Step::Retire)), Err(Refusal::NotIssued));

        let retiring = run(&mut existing, &step(Step::Retire));
        assert_eq!((retiring.trusted, retiring.to_issue.len()), (2..=2, 0));
    }
}
