//! The quorum, the brokers, their addresses and their disks.

mod shrinking;

use std::collections::BTreeSet;

use indicatif::HumanBytes;
use vltava_metadata::balancer::Condition;
use vltava_types::HostPort;

use super::balancer::{is, repair_outlook, voter_outlook};
use crate::failures;
use crate::health::facts::{Broker, Check, Directory, Facts, PartitionState, Quorum, Voter};
use crate::health::finding::{Finding, Severity};
use crate::remedies::Remedy;

/// A voter that lacks more committed entries than this is lagging.
const MAX_VOTER_LAG: i64 = 1_000;

/// A directory with less than this share of its disk free is nearly full.
const MIN_FREE_PERCENT: i64 = 10;

/// The default `message.max.bytes`. A broker refuses a batch that would reach into the reserve, so producers stop up to
/// this far above it.
const BATCH_BYTES: i64 = 1_048_588;

/// Shrinking a topic is advised only if it has this many bytes, or 1 % of the disk, beyond what writes need to resume.
const WORTHWHILE_BYTES: i64 = 64 << 20;

pub const ADD_VOTER: [&str; 4] = ["kafka-metadata-quorum", "--command-config", "server.properties", "add-controller"];
const NEW_VOTER: &str = "with the controller role and a controller listener";

pub fn quorum(facts: &Facts) -> Vec<Finding> {
    let voters = match &facts.quorum {
        Quorum::Unknown | Quorum::Absent => return vec![],
        Quorum::Lost => {
            let problem = "the metadata quorum is lost: no leader can be elected, and no topic or ISR can change";
            let fix = "Start the stopped voters on their own data with `vltava serve FILE`, until a majority runs. If they \
                       run, check the network between their controller listeners. If their disks are gone, use \
                       `vltava quorum recover`; see docs/operate/quorum.md#lost-quorum.";
            return vec![Finding::critical(Check::Quorum, problem, fix)];
        }
        Quorum::Available(voters) => voters,
    };
    let mut findings = vec![];
    let spare = voters.iter().filter(|voter| !voter.is_down).count().saturating_sub(voters.len() / 2 + 1);
    for voter in voters {
        let id = voter.id;
        if voter.is_down {
            let margin = if spare == 0 { "; one more failure stops the cluster" } else { "" };
            let problem = format!("voter {id} is down{margin}");
            findings.push(if facts.is_cut_off(id) {
                reconnect(id, Check::Quorum, problem)
            } else {
                let fix = format!("{} remove it and add another voter:", start_it(voter_outlook(id, facts)));
                Finding::warning(Check::Quorum, problem, fix).with_command(remove_voter(voter))
            });
        } else if voter.lag > MAX_VOTER_LAG {
            let problem = format!("voter {id} is {} entries behind the metadata log", voter.lag);
            let fix = "A voter that has just started catches up by itself. If the lag does not shrink, free or replace \
                       its metadata disk and restart it. Watch the lag:";
            findings.push(Finding::warning(Check::Quorum, problem, fix).with_command(["quorum"]));
        }
    }
    // On one machine, no number of voters outlasts its failure.
    let is_local = |broker: &Broker| HostPort::parse(&broker.address).is_some_and(|address| address.is_loopback());
    let severity = if facts.brokers.values().all(is_local) { Severity::Note } else { Severity::Warning };
    findings.extend(voter_count(voters, facts).map(|finding| Finding { severity, ..finding }));
    findings
}

fn voter_count(voters: &[Voter], facts: &Facts) -> Option<Finding> {
    let brokers = facts.brokers.len();
    match voters {
        [only] if brokers > 1 => {
            let problem =
                format!("node {} is the only voter: if it stops, all {brokers} brokers stop serving", only.id);
            let fix = format!("Run two more nodes {NEW_VOTER}. On each, with its own properties file:");
            Some(Finding::warning(Check::Quorum, problem, fix).with_command(ADD_VOTER))
        }
        [_, _] => {
            let fix = format!("Run a third node {NEW_VOTER}. On that node, with its own properties file:");
            let problem = "the quorum has 2 voters, and is lost if either stops";
            Some(Finding::warning(Check::Quorum, problem, fix).with_command(ADD_VOTER))
        }
        _ if voters.len().is_multiple_of(2) => {
            let in_rack = |id: i32| voters.iter().filter(|other| facts.rack(other.id) == facts.rack(id)).count();
            let surplus = voters.iter().max_by_key(|it| (it.is_down, in_rack(it.id), !it.is_leader, it.id))?;
            let count = voters.len();
            let problem = format!("the quorum has {count} voters, which tolerate no more failures than {}", count - 1);
            let fix = format!("Add a voter, or remove one. Node {} then keeps running without a vote:", surplus.id);
            Some(Finding::warning(Check::Quorum, problem, fix).with_command(remove_voter(surplus)))
        }
        _ => None,
    }
}

fn remove_voter(voter: &Voter) -> [String; 5] {
    // A directory id may begin with a hyphen.
    let directory = format!("--controller-directory-id={}", voter.directory_id);
    ["kafka-metadata-quorum", "remove-controller", "--controller-id", &voter.id.to_string(), &directory]
        .map(str::to_owned)
}

pub fn brokers(facts: &Facts) -> Vec<Finding> {
    let finding = |(id, broker): (&i32, &Broker)| {
        if broker.is_fenced {
            return Some(fenced(*id, facts));
        }
        let address = &broker.address;
        let failure = broker.address_failure.as_ref()?;
        if !broker.is_silent && super::addresses::is_shared(address, facts) {
            return None;
        }
        let problem = format!("broker {id} is not reachable at its advertised address {address}: {failure}");
        let advertise = "restart it with an address that they can reach: `vltava serve FILE --override \
                         advertised.listeners=LISTENER://HOST:PORT`.";
        let mut servers = facts.servers.iter().filter(|server| server.address != *address);
        let running = servers.find(|server| server.report.as_ref().is_some_and(|node| node.report.node_id == *id));
        let fix = if let Some(server) = running {
            format!("It runs, and answers at {}. If clients cannot reach {address} either, {advertise}", server.address)
        } else if broker.is_silent {
            format!(
                "It has probably stopped or hangs. Start it with `vltava serve FILE`. Only if it runs and clients cannot \
                 reach it either, {advertise}"
            )
        } else {
            format!("If clients cannot reach it either, {advertise}")
        };
        Some(Finding::critical(Check::Addresses, problem, fix))
    };
    facts.brokers.iter().filter_map(finding).collect()
}

fn fenced(id: i32, facts: &Facts) -> Finding {
    let problem = format!("broker {id} is fenced: it is stopped, starting, or isolated from the quorum");
    if facts.is_cut_off(id) {
        return reconnect(id, Check::Brokers, problem);
    }
    let start = start_it(repair_outlook(id, facts));
    let id_text = id.to_string();
    if !can_move_all(id, facts) {
        let fix = format!("{start} start a new broker with node.id={id} and an empty directory in its place.");
        return Finding::warning(Check::Brokers, problem, fix);
    }
    if facts.partitions.values().any(|state| state.replicas.contains(&id)) {
        let drained = drained_with(id, facts);
        let others = Vec::from_iter(drained.iter().filter(|other| **other != id));
        let shared = facts.partitions.values().filter(|state| state.replicas.iter().any(|it| drained.contains(it)));
        let replicas = shared.flat_map(|state| &state.replicas);
        let awaited = BTreeSet::from_iter(replicas.filter(|it| facts.is_down(**it) && !drained.contains(it)));
        let action = match awaited.is_empty() {
            true => "move".to_owned(),
            false => format!("bring back {} first, and then move", failures::brokers(awaited)),
        };
        let fix = match others.is_empty() {
            true => format!("{start} {action} its replicas to other brokers:"),
            false => {
                format!("{start} and {} too, {action} their replicas to other brokers:", failures::brokers(others))
            }
        };
        return Finding::warning(Check::Brokers, problem, fix)
            .with_command(["brokers", "drain"])
            .with_operands(drained);
    }
    let fix = format!("{start} unregister it:");
    Finding::warning(Check::Brokers, problem, fix).with_command(["kafka-cluster", "unregister", "--id", &id_text])
}

fn reconnect(id: i32, check: Check, problem: String) -> Finding {
    let remedy = Remedy::Reconnect([id].into());
    Finding::warning(check, problem, remedy.to_string()).with_remedy(remedy)
}

/// The advice for a node that is down, up to the step to take by hand. `outlook` is what the balancer will do.
fn start_it(outlook: Option<String>) -> String {
    let outlook = outlook.map(|sentence| format!(" {sentence}")).unwrap_or_default();
    format!("Start it with `vltava serve FILE`.{outlook} Only if it is gone for good,")
}

/// The brokers that a drain of `id` must name. A move replaces all of a partition's absent replicas or none, so stopped
/// brokers that share a partition are drained together. One in maintenance is expected back.
fn drained_with(id: i32, facts: &Facts) -> BTreeSet<i32> {
    let known = facts.balancer.iter().flat_map(|status| &status.brokers);
    let in_maintenance = BTreeSet::from_iter(known.filter(|it| is(it, Condition::Maintenance)).map(|it| it.id));
    let is_stopped =
        |other: &i32| facts.is_down(*other) && !facts.is_cut_off(*other) && !in_maintenance.contains(other);
    let stopped = |state: &PartitionState| Vec::from_iter(state.replicas.iter().copied().filter(is_stopped));
    let mut shared = BTreeSet::from_iter(facts.partitions.values().map(stopped).filter(|all| all.len() > 1));
    let mut drained = BTreeSet::from([id]);
    loop {
        let joined = Vec::from_iter(shared.extract_if(.., |all| all.iter().any(|it| drained.contains(it))).flatten());
        if joined.is_empty() {
            return drained;
        }
        drained.extend(joined);
    }
}

/// A move copies from the leader to live brokers that have no replica yet, or are already receiving one.
pub fn can_move_all(id: i32, facts: &Facts) -> bool {
    let drained = drained_with(id, facts);
    let can_move = |state: &PartitionState| {
        let leaving = state.replicas.iter().filter(|it| drained.contains(it) && !state.adding.contains(it)).count();
        let is_target = |other: &i32| !state.replicas.contains(other) || state.adding.contains(other);
        let targets = facts.brokers.iter().filter(|(other, broker)| !broker.is_fenced && is_target(other));
        state.leader.is_some() && targets.take(leaving.max(1)).count() == leaving.max(1)
    };
    facts.partitions.values().filter(|state| state.replicas.iter().any(|it| drained.contains(it))).all(can_move)
}

pub fn disks(facts: &Facts) -> Vec<Finding> {
    let directories = facts.brokers.iter().flat_map(|(id, broker)| {
        broker.directories.iter().flatten().map(move |directory| (*id, broker.reserve_bytes, directory))
    });
    directories.filter_map(|(id, reserve_bytes, directory)| disk(id, reserve_bytes, directory, facts)).collect()
}

/// Follows up on the advice for a full disk, once all disks are known to have space.
pub fn emptied_topics(facts: &Facts) -> Vec<Finding> {
    let has_space = facts.brokers.values().all(|broker| broker.is_fenced || broker.directories.is_some())
        && disks(facts).iter().all(|finding| finding.severity != Severity::Critical);
    if has_space { shrinking::still_emptied(facts) } else { vec![] }
}

pub fn has_disk_problem(id: i32, facts: &Facts) -> bool {
    let Some(broker) = facts.brokers.get(&id) else { return false };
    broker.directories.iter().flatten().any(|directory| disk(id, broker.reserve_bytes, directory, facts).is_some())
}

pub fn set_aside_data(facts: &Facts) -> Vec<Finding> {
    let finding = |id, Directory { path, last_copies, .. }: &Directory| {
        let problem = format!(
            "log directory {path} of broker {id} has set-aside data that may be the last copy (items: {last_copies})"
        );
        let fix = format!("Run `vltava set-aside list {path}` on its host. Export or adopt each item, then drop it.");
        (*last_copies > 0).then(|| Finding::warning(Check::Disks, problem, fix))
    };
    let brokers = facts.brokers.iter();
    brokers
        .flat_map(|(id, broker)| broker.directories.iter().flatten().filter_map(move |it| finding(*id, it)))
        .collect()
}

fn disk(id: i32, reserve_bytes: i64, directory: &Directory, facts: &Facts) -> Option<Finding> {
    let subject = format!("log directory {} of broker {id}", directory.path);
    if directory.is_offline {
        let fix = "Repair or replace the disk, and restart the broker with `vltava serve FILE`. It copies its replicas again.";
        return Some(Finding::critical(Check::Disks, format!("{subject} is offline"), fix));
    }
    let (usable, total) = directory.space?;
    let needed = reserve_bytes.saturating_add(BATCH_BYTES);
    let (severity, state) = if usable < needed {
        (Severity::Critical, "is full and refuses writes")
    } else if usable - reserve_bytes < total / 100 * MIN_FREE_PERCENT {
        (Severity::Warning, "is nearly full")
    } else {
        return None;
    };
    let size = |bytes: i64| HumanBytes(bytes.unsigned_abs());
    let problem = format!("{subject} {state}: {} of {} are free", size(usable), size(total));
    let is_full = severity == Severity::Critical;
    let missing_bytes = (needed - usable).max(0);
    let worthwhile_bytes = missing_bytes + (total / 100).min(WORTHWHILE_BYTES);
    let Some(shrinking) = shrinking::best(directory, worthwhile_bytes, is_full, facts) else {
        let fix = "Enlarge the disk, delete other files on it, or delete topics. See what the broker stores:";
        return Some(Finding::new(severity, Check::Disks, problem, fix).with_command([
            "log-dirs",
            "--broker",
            &id.to_string(),
        ]));
    };
    let finding = Finding::new(severity, Check::Disks, problem, format!("Enlarge the disk. Or {}:", shrinking.effect));
    let mut command = vec!["configs", "set", "topic"];
    if shrinking.is_destructive {
        command.push("--allow-destructive");
    }
    Some(finding.with_command(command).with_operands(shrinking.operands))
}
