//! Decides what a run of `vltava init` changes, given what its directory holds. Reads no file, clock or random source.
//!
//! Authorities are numbered. A replacement adds a number, then moves `signing_authority` to it, and then
//! `oldest_trusted_authority`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::arguments::{Placement, Step};

const VOTERS: usize = 3;

/// The content of `cluster.json`.
///
/// Invariant: `oldest_trusted_authority <= signing_authority`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The common name in every node's certificate.
    pub node_name: String,
    pub hosts: Vec<Host>,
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
    place_hosts(&mut cluster.hosts, &request.hosts)?;

    let mut newest = existing.newest_authority;
    let adds_authority = newest == 0 || take_step(&mut cluster, existing, request)?;
    if adds_authority {
        newest += 1;
    }

    let mut holders: BTreeSet<Holder> = cluster.hosts.iter().map(|host| Holder::Host(host.name.clone())).collect();
    holders.extend(existing.certificates.keys().filter(|holder| matches!(holder, Holder::Client(_))).cloned());
    holders.extend(request.clients.iter().cloned().map(Holder::Client));
    let is_current = |holder: &Holder| existing.certificates.get(holder) == Some(&Some(cluster.signing_authority));
    let to_issue: BTreeSet<_> = holders.iter().filter(|holder| request.renew || !is_current(holder)).cloned().collect();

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
    Ok(Cluster { node_name, hosts: Vec::new(), signing_authority: 1, oldest_trusted_authority: 1 })
}

/// Only the first run chooses voters, so a later host changes nothing on the others.
fn place_hosts(hosts: &mut Vec<Host>, placements: &[Placement]) -> Result<(), Refusal> {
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
        let id = hosts.iter().map(|host| host.id).max().unwrap_or(0) + 1;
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
        let added = run(&mut existing, &hosts("c=z a=x"));
        assert_eq!(added.to_issue, [Holder::Host("c".into())].into());
        assert_eq!(voters(added), [1]);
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
