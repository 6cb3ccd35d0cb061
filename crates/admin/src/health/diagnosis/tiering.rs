//! Tiered storage, as each broker reports it.

use std::collections::{BTreeMap, BTreeSet};

use crate::failures::some_of;
use crate::health::facts::{Check, Facts};
use crate::health::finding::{Finding, Severity};
use crate::tiering::{PartitionStatus, Status};

/// Brokers with the same problem share a finding.
pub fn stores(facts: &Facts) -> Vec<Finding> {
    let is_wanted = facts.tiering.iter().any(|status| status.is_enabled);
    let mut affected: BTreeMap<(bool, &str), Vec<&Status>> = BTreeMap::new();
    for status in &facts.tiering {
        let missing = (is_wanted && !status.is_enabled).then_some("other brokers have one");
        if let Some(problem) = status.store_problem.as_deref().or(missing) {
            affected.entry((status.is_enabled, problem)).or_default().push(status);
        }
    }
    let findings = affected.into_iter().map(|((is_enabled, problem), brokers)| {
        let has_unreadable = brokers.iter().flat_map(|it| &it.partitions).any(PartitionStatus::has_remote_only_records);
        let severity = if has_unreadable { Severity::Critical } else { Severity::Warning };
        let (state, fix) = match is_enabled {
            true => {
                ("the object store is unusable", "Repair the store, or correct vltava.remote.storage.* and restart.")
            }
            false => (
                "there is no object store",
                "Set remote.log.storage.system.enable and vltava.remote.storage.* on every node, and restart.",
            ),
        };
        let brokers = some_of(brokers.iter().map(|status| format!("broker {}", status.broker_id)));
        let fix = format!("{fix} Until then uploads wait, disks fill, and reads of uploaded records may fail.");
        Finding::new(severity, Check::TieredStorage, format!("{state} on {brokers}: {problem}"), fix)
    });
    findings.collect()
}

/// The failures of brokers that can reach their store.
pub fn objects(facts: &Facts) -> Vec<Finding> {
    let connected = Vec::from_iter(facts.tiering.iter().filter(|status| status.store_problem.is_none()));
    let mut findings = vec![];
    if let Some(problem) = summary(&connected, |partition| partition.read_problem.as_deref()) {
        let fix = "Put the object back from a backup or an earlier version. Its name has its first and end offsets. If it \
                   is gone for good, move consumers to that end offset. This is reported for ten minutes after a failed read.";
        findings.push(Finding::critical(Check::TieredStorage, format!("reads fail in {problem}"), fix));
    }
    if let Some(problem) = summary(&connected, |partition| partition.gap_problem.as_deref()) {
        let fix = "After a start from a backup, `vltava restore` in a new cluster finds them in the original's directory. \
                   Otherwise a replica deleted them before the topic was tiered. `vltava kafka-delete-records` can start the \
                   log after them.";
        findings.push(Finding::critical(Check::TieredStorage, format!("consumers skip records of {problem}"), fix));
    }
    if let Some(problem) = summary(&connected, |partition| partition.upload_problem.as_deref()) {
        let fix =
            "Check the store's space and the permission to write. The brokers retry, and keep the records on disk.";
        findings.push(Finding::warning(Check::TieredStorage, format!("uploads fail in {problem}"), fix));
    }
    if let Some(problem) = connected.iter().find_map(|status| status.deletion_problem.as_ref()) {
        let fix = "Check the permissions to list and delete. The brokers retry.";
        findings.push(Finding::warning(
            Check::TieredStorage,
            format!("obsolete objects are not deleted: {problem}"),
            fix,
        ));
    }
    if let Some(problem) = connected.iter().find_map(|status| status.catalog_problem.as_ref()) {
        let fix = "Check the store's space and the permissions to write, list and delete. The brokers retry.";
        let problem = format!("a restore would get stale configs or positions: {problem}");
        findings.push(Finding::warning(Check::TieredStorage, problem, fix));
    }
    findings.extend(earlier_uploads(&connected));
    findings.extend(claims(&connected));
    findings.extend(unfinished_move(&connected));
    findings
}

/// The uploads from before a broker's start, which a copy of the store may lack.
fn earlier_uploads(brokers: &[&Status]) -> Vec<Finding> {
    let mut findings = vec![];
    if let Some(problem) = summary(brokers, |partition| partition.missing_problem.as_deref()) {
        let problem = format!("the object store lacks uploads of {problem}");
        let fix = "If the store is a copy, keep the original, and copy the missing objects from its `topics` directory without \
                   overwriting or deleting any. The brokers keep the records that they still have, so disks may fill. If the \
                   objects are gone, `vltava store fork` uploads those records again and names the rest.";
        findings.push(Finding::critical(Check::TieredStorage, problem, fix));
    }
    // A broker without a claim lists nothing, and has a finding already.
    let listing = brokers.iter().filter(|status| !status.is_second_writer && status.claim_problem.is_none());
    let waiting = Vec::from_iter(listing.filter(|status| status.partitions.iter().any(|it| it.is_unconfirmed)));
    if !waiting.is_empty() {
        let brokers = some_of(waiting.iter().map(|status| format!("broker {}", status.broker_id)));
        let problem = format!("earlier uploads are not yet confirmed in the object store by {brokers}");
        let fix = "A broker lists its partitions after each start, and local retention waits for that. If you have changed \
                   the store, keep the old one until then.";
        findings.push(Finding::new(Severity::Note, Check::TieredStorage, problem, fix));
    }
    findings
}

fn claims(brokers: &[&Status]) -> Vec<Finding> {
    let mut findings = vec![];
    if let Some(directory) = brokers.iter().find_map(|it| it.directory.as_ref().filter(|_| it.is_second_writer)) {
        let problem = format!("uploads have stopped, because a cluster from the same disks has written to {directory}");
        let fix = "In a backup, a clone or a recovered quorum, run `vltava store fork`. In the original, stop or fork the other \
                   cluster and run `vltava store adopt`. Until then all records stay readable, and the disks fill.";
        findings.push(Finding::critical(Check::TieredStorage, problem, fix));
    }
    if let Some(problem) = brokers.iter().find_map(|status| status.claim_problem.clone()) {
        let fix = "Check the store's space and the permissions to write and delete. Without a new claim, a restarted broker uploads \
                   and deletes nothing.";
        findings.push(Finding::warning(Check::TieredStorage, problem, fix));
    }
    if let Some(hold) = brokers.iter().find_map(|status| status.hold.as_ref()) {
        let problem = "no objects are deleted while a cluster from the same disks still lists them".to_owned();
        let fix =
            format!("Run `vltava doctor` on that backup or clone. If it no longer exists, delete the object {hold}.");
        findings.push(Finding::warning(Check::TieredStorage, problem, fix));
    }
    if brokers.iter().any(|status| status.may_be_copy) {
        let problem =
            "no objects are deleted, because a copied log directory or new broker addresses suggest a clone".to_owned();
        let fix = "In a clone, run `vltava store fork`. If the cluster has only moved, run \
                   `vltava store adopt`.";
        findings.push(Finding::warning(Check::TieredStorage, problem, fix));
    }
    findings
}

/// Each blocked partition has a finding, because each needs its own offset.
fn unfinished_move(brokers: &[&Status]) -> Vec<Finding> {
    let former = brokers.iter().map(|status| &status.former_directories).find(|former| !former.is_empty());
    let state = former.map(|former| {
        let problem = format!("history is still in {}, from which this cluster has forked", former.join(", "));
        Finding::warning(Check::TieredStorage, problem, "Keep that directory until the brokers have copied it.")
    });
    let fix = "The leader retries, and intact records stay readable. `vltava restore --skip-damaged` can rebuild a topic from \
               all that the former directory has.";
    let partitions = brokers.iter().flat_map(|status| &status.partitions);
    let problems = BTreeSet::from_iter(partitions.filter_map(|partition| partition.move_problem.clone()));
    state.into_iter().chain(problems.into_iter().map(|it| Finding::warning(Check::TieredStorage, it, fix))).collect()
}

/// The partitions that have a problem, and the first one's. Each problem names another object.
fn summary(brokers: &[&Status], problem: fn(&PartitionStatus) -> Option<&str>) -> Option<String> {
    let partitions = brokers.iter().flat_map(|status| &status.partitions);
    let problems: BTreeMap<_, _> =
        partitions.filter_map(|it| Some(((&it.topic, it.partition), problem(it)?))).collect();
    let first = problems.values().next()?;
    Some(format!("{}: {first}", some_of(problems.keys().map(|(topic, index)| format!("{topic}-{index}")))))
}
