//! Finds the replicas of this broker that cannot rejoin the ISR without an operator, and gives the cause and the
//! remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tracing::warn;
use vltava_admin_messages::remedies::{Cause, Outage};
use vltava_broker::replica_manager::{OfflineCause, ReplicaManager};
use vltava_metadata::{ClusterImage, ElectionState, PartitionImage};
use vltava_types::{BrokerId, TopicPartition};

/// A warning is logged only if it persists this long, so that a restart or an election causes none.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Whether the partition has no leader, and no candidate is left to wait for.
pub(super) fn has_lost_its_copies(partition: &PartitionImage) -> bool {
    partition.leader.is_none() && !partition.replicas.iter().any(|replica| partition.is_leader_candidate(*replica))
}

/// One for each cause. `offline` has this broker's offline replicas.
pub(super) fn outages(
    image: &ClusterImage,
    node_id: BrokerId,
    offline: &BTreeMap<TopicPartition, OfflineCause>,
) -> Vec<Outage> {
    let mut stuck: BTreeMap<(bool, Cause, bool), Vec<(String, i32)>> = BTreeMap::new();
    for (id, partition) in image.partitions_hosted_by(node_id) {
        let own = offline.get(&id).map(|cause| local_cause(*cause, node_id.value()));
        let cause =
            if partition.leader.is_some() { own } else { Some(why_leaderless(image, id, partition, node_id, own)) };
        if let Some(cause) = cause {
            let topic = image.topic_name(id.topic_id).unwrap_or_default().to_owned();
            let may_elect_unasked = partition.leader.is_none() && may_elect_unasked(image, partition, node_id, &cause);
            stuck
                .entry((partition.leader.is_some(), cause, may_elect_unasked))
                .or_default()
                .push((topic, id.partition.value()));
        }
    }
    let outages = stuck.into_iter().map(|((has_leader, cause, may_elect_unasked), mut partitions)| {
        partitions.sort_unstable();
        Outage { cause, has_leader, may_elect_unasked, partitions }
    });
    outages.collect()
}

pub(super) fn warnings(image: &ClusterImage, node_id: BrokerId, replicas: &ReplicaManager) -> Vec<String> {
    outages(image, node_id, &replicas.offline_causes()).iter().map(Outage::to_string).collect()
}

/// `own` is why this broker's replica is offline, if it is.
fn why_leaderless(
    image: &ClusterImage,
    id: TopicPartition,
    partition: &PartitionImage,
    node_id: BrokerId,
    own: Option<Cause>,
) -> Cause {
    let state = ElectionState::of(image, id);
    let replicas = |is_wanted: &dyn Fn(BrokerId) -> bool| -> BTreeSet<i32> {
        partition.replicas.iter().filter(|replica| is_wanted(**replica)).map(|replica| replica.value()).collect()
    };
    let is_down = |replica| replica != node_id && !image.is_live(replica);
    let is_needed = |replica| partition.is_leader_candidate(replica) || state.outage.lost.contains(&replica);
    let down = replicas(&is_down);
    let mut missing = replicas(&|replica| !is_down(replica) && state.outage.lost.contains(&replica));
    if !state.outage.later_logs.is_empty() {
        return Cause::StaleMetadata { brokers: replicas(&|replica| state.outage.later_logs.contains(&replica)) };
    }
    match own.filter(|_| is_needed(node_id) || has_lost_its_copies(partition)) {
        Some(Cause::MissingLogs { brokers }) => missing.extend(brokers),
        Some(own) => return own,
        None => {}
    }
    // Only its own broker knows whether a running candidate still has its log.
    let is_running_candidate = |replica| !is_down(replica) && partition.is_leader_candidate(replica);
    if !is_needed(node_id) && missing.is_empty() && !replicas(&is_running_candidate).is_empty() {
        return Cause::Unknown;
    }
    // The remedy may end with an election, so it names every disk that could still hold the records.
    match (missing.is_empty(), down.is_empty()) {
        (false, false) => Cause::MissingAndDown { missing, down },
        (true, false) => Cause::BrokersDown { brokers: down },
        (false, true) if has_lost_its_copies(partition) || missing.contains(&node_id.value()) => {
            Cause::MissingLogs { brokers: missing }
        }
        // Below `controller.version` 4 the metadata does not say whose log is missing.
        _ if has_lost_its_copies(partition) => Cause::MissingLogs { brokers: replicas(&|_| true) },
        _ => Cause::Unknown,
    }
}

/// Whether a candidate runs with its log, so that the wait for the brokers that are down may have a time limit.
fn may_elect_unasked(image: &ClusterImage, partition: &PartitionImage, node_id: BrokerId, cause: &Cause) -> bool {
    let missing = match cause {
        Cause::BrokersDown { .. } => &BTreeSet::new(),
        Cause::MissingAndDown { missing, .. } => missing,
        _ => return false,
    };
    let has_log =
        |replica: BrokerId| (replica == node_id || image.is_live(replica)) && !missing.contains(&replica.value());
    partition.replicas.iter().any(|replica| partition.is_leader_candidate(*replica) && has_log(*replica))
}

fn local_cause(cause: OfflineCause, broker: i32) -> Cause {
    match cause {
        OfflineCause::Missing => Cause::MissingLogs { brokers: [broker].into() },
        OfflineCause::Unreadable => Cause::UnreadableLog { broker },
        OfflineCause::FailedDisk => Cause::FailedDisk { broker },
        OfflineCause::FullDisk => Cause::FullDisk { broker },
        OfflineCause::TooManyFiles => Cause::TooManyFiles { broker },
        _ => Cause::OfflineReplica { broker },
    }
}

/// Logs each new warning, until the quorum member or the replica manager stops.
pub(super) async fn log_warnings(
    mut images: watch::Receiver<Arc<ClusterImage>>,
    node_id: BrokerId,
    replicas: Weak<ReplicaManager>,
) {
    let mut previous = vec![];
    let mut logged = vec![];
    loop {
        tokio::time::sleep(SETTLE_TIME).await;
        let image = images.borrow_and_update().clone();
        let Some(current) = replicas.upgrade().map(|replicas| warnings(&image, node_id, &replicas)) else { return };
        let settled: Vec<String> = current.iter().filter(|warning| previous.contains(*warning)).cloned().collect();
        settled.iter().filter(|warning| !logged.contains(*warning)).for_each(|warning| warn!("{warning}"));
        (previous, logged) = (current, settled);
        drop(image);
        if previous == logged && images.changed().await.is_err() {
            return;
        }
    }
}
