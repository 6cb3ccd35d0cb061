//! Finds the replicas of this broker that cannot rejoin the ISR without an operator, and gives the cause and the
//! remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use vltava_broker::replica_manager::ReplicaManager;
use vltava_metadata::{ClusterImage, PartitionImage};
use vltava_types::{BrokerId, TopicPartition};

/// The maximum number of partitions that one warning names.
const MAX_NAMED: usize = 5;

/// A warning is logged only if it persists this long, so that a restart or an election causes none.
const SETTLE_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// The partition has no leader, and every replica that had all committed records has lost its disk.
    CopiesLost,
    /// The partition has no leader, and this broker's replica is a candidate but is offline. Even an unclean election
    /// does not choose an offline replica, so it helps only if there are other replicas.
    LastCopyOffline { has_other_replicas: bool },
    /// The partition has no leader, and the controller waits for these brokers.
    AwaitsBrokers(BTreeSet<BrokerId>),
    /// The partition has a leader, but this broker's replica is offline.
    Offline,
}

/// Whether only an unclean election can give the partition a leader, because no candidate is left to wait for.
pub(super) fn has_lost_its_copies(partition: &PartitionImage) -> bool {
    partition.leader.is_none() && candidates(partition).next().is_none()
}

/// One warning for each cause. `offline` lists this broker's offline replicas.
pub(super) fn warnings(image: &ClusterImage, node_id: BrokerId, offline: Vec<TopicPartition>) -> Vec<String> {
    let offline = BTreeSet::from_iter(offline);
    let mut stuck: BTreeMap<Cause, Vec<(&str, i32)>> = BTreeMap::new();
    for (id, partition) in image.partitions_hosted_by(node_id) {
        let is_offline = offline.contains(&id);
        let cause = if partition.leader.is_some() {
            is_offline.then_some(Cause::Offline)
        } else if has_lost_its_copies(partition) {
            Some(Cause::CopiesLost)
        } else {
            let down: BTreeSet<_> = candidates(partition).filter(|id| *id != node_id && !image.is_live(*id)).collect();
            if !down.is_empty() {
                Some(Cause::AwaitsBrokers(down))
            } else if is_offline && candidates(partition).any(|id| id == node_id) {
                Some(Cause::LastCopyOffline { has_other_replicas: partition.replicas.len() > 1 })
            } else {
                let others: BTreeSet<_> = candidates(partition).filter(|id| *id != node_id).collect();
                (!others.is_empty()).then_some(Cause::AwaitsBrokers(others))
            }
        };
        if let Some(cause) = cause {
            let topic = image.topic_name(id.topic_id).unwrap_or_default();
            stuck.entry(cause).or_default().push((topic, id.partition.value()));
        }
    }
    stuck.into_iter().map(|(cause, partitions)| explain(&cause, partitions)).collect()
}

/// Logs each new warning, until the quorum member or the replica manager stops.
pub(super) async fn log_warnings(
    mut images: watch::Receiver<Arc<ClusterImage>>,
    node_id: BrokerId,
    replicas: Weak<ReplicaManager>,
) {
    let (mut previous, mut logged) = (vec![], vec![]);
    loop {
        tokio::time::sleep(SETTLE_TIME).await;
        let Some(offline) = replicas.upgrade().map(|replicas| replicas.offline_partitions()) else { return };
        let image = images.borrow_and_update().clone();
        let current = warnings(&image, node_id, offline);
        let settled: Vec<String> = current.iter().filter(|warning| previous.contains(*warning)).cloned().collect();
        settled.iter().filter(|warning| !logged.contains(*warning)).for_each(|warning| tracing::warn!("{warning}"));
        (previous, logged) = (current, settled);
        drop(image);
        if previous == logged && images.changed().await.is_err() {
            return;
        }
    }
}

/// The replicas that the controller may elect without losing committed records.
fn candidates(partition: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    let PartitionImage { isr, eligible_leader_replicas, last_known_eligible_replicas, .. } = partition;
    isr.iter().chain(eligible_leader_replicas).chain(last_known_eligible_replicas).copied()
}

fn explain(cause: &Cause, mut partitions: Vec<(&str, i32)>) -> String {
    partitions.sort_unstable();
    let named = || partitions.iter().take(MAX_NAMED);
    let mut names = named().map(|(topic, index)| format!("{topic}-{index}")).collect::<Vec<_>>().join(", ");
    if partitions.len() > MAX_NAMED {
        names = format!("{names} and {} more", partitions.len() - MAX_NAMED);
    }
    let arguments: String = named().map(|(topic, index)| format!(" {topic}:{index}")).collect();
    let elect = format!("`vltava elect unclean{arguments}`");
    match cause {
        Cause::CopiesLost => format!(
            "no leader for {names}: every replica that was in sync has lost its disk. \
             Run {elect} to continue without the lost records, or delete the topic"
        ),
        Cause::LastCopyOffline { has_other_replicas: true } => format!(
            "no leader for {names}: the last in-sync replica is on this broker, and its log or topic id is missing or its disk has failed or is full. \
             Free space and inodes, restore the log and restart the broker, or run {elect} to continue from a replica that may lack records"
        ),
        Cause::LastCopyOffline { has_other_replicas: false } => format!(
            "no leader for {names}: the only replica is on this broker, and its log or topic id is missing or its disk has failed or is full. \
             Free space and inodes, or restore the log and restart the broker"
        ),
        Cause::AwaitsBrokers(brokers) => format!(
            "no leader for {names}: the controller waits for the replica on broker {}. \
             Start or repair that broker, or run {elect}, which may lose records",
            brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
        ),
        Cause::Offline => format!(
            "this broker's replica of {names} is offline: its log directory has failed, hangs or is full, or its log is corrupt. \
             Check `vltava log-dirs` and the broker's log"
        ),
    }
}
