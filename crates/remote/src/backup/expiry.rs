//! Deletes the points that are older than the grace period, and the segments that only they name.
//!
//! Each point keeps segments of the previous one or uploads new ones. A segment from before some recorded point is
//! therefore in no later point, unless that point has it too.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::remote::BackupPoint;
use vltava_types::TimestampMs;

use super::point::{self, Head, Saved, Segment};
use crate::node::Node;
use crate::store::{Store, StoreError, retry_if_corrupt};
use crate::{catalog, document};

/// Returns the directories in which an object of the newest point is missing.
pub async fn sweep(node: &Node, store: &dyn Store, newest: BackupPoint) -> Result<BTreeSet<String>, StoreError> {
    let store_id = newest.store_id;
    let points_directory = point::points_directory(newest.store_id);
    let documents = store.list(&points_directory).await?.objects;
    let grace_ms = i64::try_from(node.number("vltava.remote.storage.deletion.grace.ms")).unwrap_or(i64::MAX);
    let horizon = node.replicas.clock().deletion_time().0.saturating_sub(grace_ms);
    let points = point::heads(store_id, &documents);
    // A point with a head may never have been recorded, but the one that it builds on was.
    let mut oldest = newest.time;
    for first in points.iter().filter(|it| horizon < it.time.0) {
        match retry_if_corrupt(|| async { document::read::<Head>(store, &point::head_key(*first)).await }).await {
            Err(StoreError::Corrupt(_)) => {}
            head => {
                oldest = TimestampMs(head?.previous);
                break;
            }
        }
    }
    let oldest = points.iter().map(|it| it.time).find(|time| *time == oldest.min(newest.time));
    let current = objects(&Saved::load(store, store_id, newest.time).await?);
    let needed = match oldest {
        Some(time) => objects(&Saved::load(store, store_id, time).await?),
        None => BTreeMap::new(),
    };
    let is_expired = |time: TimestampMs| oldest.is_some_and(|oldest| time < oldest);
    let expired = documents.iter().filter(|name| point::time_of(name).is_some_and(is_expired));
    delete(node, store, &points_directory, expired.collect()).await?;

    let parent = point::logs_directory(store_id);
    let mut damaged = BTreeSet::from_iter(current.keys().cloned());
    for name in store.list(&parent).await?.directories {
        let directory = format!("{parent}/{name}");
        let stored = BTreeSet::from_iter(store.list(&directory).await?.objects);
        if current.get(&name).is_some_and(|objects| objects.is_subset(&stored)) {
            damaged.remove(&name);
        }
        let is_named =
            |object| [&current, &needed].iter().any(|it| it.get(&name).is_some_and(|it| it.contains(object)));
        let is_old = |object: &str| Segment::parse(object).is_some_and(|it| is_expired(TimestampMs(it.after)));
        delete(node, store, &directory, stored.iter().filter(|it| is_old(it) && !is_named(*it)).collect()).await?;
    }
    if let Some(first) = damaged.first() {
        tracing::warn!(directory = first, "the backup lacks objects; the next point uploads their partitions again");
    }
    Ok(damaged)
}

/// The names of a point's objects, by directory.
fn objects(saved: &Saved) -> BTreeMap<String, BTreeSet<String>> {
    let names = |segment: &Segment| ["log", "json"].map(|suffix| format!("{}.{suffix}", segment.stem()));
    let entries = saved.partitions.values().filter(|entry| !entry.segments.is_empty());
    entries.map(|entry| (entry.directory_name(), entry.segments.iter().flat_map(names).collect())).collect()
}

async fn delete(node: &Node, store: &dyn Store, directory: &str, names: Vec<&String>) -> Result<(), StoreError> {
    if !names.is_empty() && !node.access().is_some_and(|access| access.may_delete()) {
        return Err(StoreError::Failed("deletions are suspended".to_owned()));
    }
    catalog::discard(store, names.iter().map(|name| format!("{directory}/{name}")).collect()).await
}
