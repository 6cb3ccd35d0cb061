//! Confirms that the store has the segments that were uploaded before this process started (ADR 19).
//!
//! The broker may have been restarted with a copy of the store that has the newest claim, but not the newest uploads. It
//! therefore lists each of its partitions once, and local retention keeps the records of every segment that is missing.
//! Later uploads need no listing, because their leader reads them back.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{RemoteLog, SegmentId};
use vltava_types::TopicPartition;

use crate::layout::{self, SegmentKeys};
use crate::node::Node;
use crate::ownership;
use crate::status::Job;
use crate::store::{Store, StoreError};

const CONCURRENT_LISTINGS: usize = 8;

/// A round ends after this many listings that change nothing, so an incomplete store causes a constant rate of requests.
const MAX_FUTILE_LISTINGS: usize = 8;
const CLAIM_CHECK_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Confirmed,
    /// The partition may be assigned to this broker later.
    NotHosted,
    FoundMissing,
    /// The listing failed, or objects are still missing.
    Futile,
}

pub async fn run(node: &Node, store: &dyn Store) {
    // Until the claim is confirmed, another broker may upload to another store.
    while node.access().is_none() {
        sleep(CLAIM_CHECK_PAUSE.min(node.task_interval())).await;
    }
    let mut queue = VecDeque::from_iter(node.image().remote.logs.keys().copied());
    node.replicas.await_confirmation(queue.iter().copied());
    while !queue.is_empty() {
        let mut unconfirmed = vec![];
        let mut futile = 0;
        while !queue.is_empty() && futile < MAX_FUTILE_LISTINGS && node.access().is_some() {
            let batch = Vec::from_iter(queue.drain(..queue.len().min(CONCURRENT_LISTINGS)));
            let outcomes = join_all(batch.iter().map(|id| confirm(node, store, *id))).await;
            for (id, outcome) in batch.into_iter().zip(outcomes) {
                futile += usize::from(outcome == Outcome::Futile);
                unconfirmed.extend((outcome != Outcome::Confirmed).then_some(id));
            }
        }
        queue.extend(unconfirmed);
        sleep(ownership::interval(node)).await;
    }
}

async fn confirm(node: &Node, store: &dyn Store, id: TopicPartition) -> Outcome {
    let image = node.image();
    if image.remote.logs.contains_key(&id) && node.replicas.partition(id).is_none() {
        return Outcome::NotHosted;
    }
    let mut missing = match find_missing(store, &image, id).await {
        Ok(missing) => missing,
        Err(error) => {
            node.problems.report(Job::Confirm, Some(format!("cannot confirm the uploaded segments: {error}")));
            return Outcome::Futile;
        }
    };
    node.problems.clear(Job::Confirm);
    // The partition must know first which segments are unmoved or deleted.
    let mut images = node.replicas.assigned_images();
    let later = images.wait_for(|it| image.offset <= it.offset).await.map(|it| it.remote.logs.get(&id).cloned());
    let Ok(log) = later else { return Outcome::Futile };
    // The sweeper may have deleted a segment that was trimmed or merged during the listing.
    missing.retain(|(segment, _)| log.as_ref().is_some_and(|log| log.contains(*segment)));
    node.replicas.on_store_listed(id, missing.iter().map(|(it, _)| it.base_offset..it.end_offset).collect());

    let Some((_, key)) = missing.first() else {
        node.problems.clear(Job::Missing(id));
        return Outcome::Confirmed;
    };
    let others =
        if missing.len() > 1 { format!(", and {} segments are affected", missing.len()) } else { String::new() };
    let problem = format!("the object {key} is missing{others}");
    if !node.problems.set(Job::Missing(id), &problem) {
        return Outcome::Futile;
    }
    tracing::error!(name: "has-own-check", problem, "the object store lacks uploads; local retention keeps their records");
    Outcome::FoundMissing
}

/// The partition's incomplete segments, oldest first, each with the key of a missing object.
async fn find_missing(
    store: &dyn Store,
    image: &ClusterImage,
    id: TopicPartition,
) -> Result<Vec<(SegmentId, String)>, StoreError> {
    let remote = &image.remote;
    let log = remote.logs.get(&id).filter(|log| moved_segments(log).next().is_some());
    let (Some(store_id), Some(generation), Some(log)) = (remote.store_id, remote.topics.get(&id.topic_id), log) else {
        return Ok(vec![]);
    };
    let topic = layout::topic_directory(store_id, &image.topics[&id.topic_id].name, *generation);
    let directory = format!("{topic}/{}", id.partition);
    Ok(missing(&directory, &store.list(&directory).await?.objects, log))
}

/// The segments that should be in `directory` but lack an object among `names`, each with that object's key.
pub fn missing(directory: &str, names: &[String], log: &RemoteLog) -> Vec<(SegmentId, String)> {
    let keys = BTreeSet::from_iter(names.iter().map(|name| format!("{directory}/{name}")));
    let missing_key = |id| SegmentKeys::new(directory, id).for_deletion().into_iter().find(|key| !keys.contains(key));
    moved_segments(log).filter_map(|id| Some((id, missing_key(id)?))).collect()
}

/// The segments that are not in a former directory.
fn moved_segments(log: &RemoteLog) -> impl Iterator<Item = SegmentId> {
    let last_unmoved = log.last_unmoved().map(|last| last.id);
    log.segments().map(|segment| segment.id).filter(move |id| last_unmoved.is_none_or(|last| last < *id))
}
