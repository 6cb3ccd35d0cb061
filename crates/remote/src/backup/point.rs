//! The stored form of a backup point: one head, and one part for each broker.
//!
//! ```text
//! cluster-<store id>/backup/points/<time>-whole.json, or <time>-schemas.json
//! cluster-<store id>/backup/points/<time>-broker-<id>.json
//! cluster-<store id>/backup/logs/<topic id>-<partition>/<base offset>.<end offset>-<time of the previous point>-<nonce>.log
//! ```
//!
//! The head is written last, so a point that has one is complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use vltava_admin_messages::inventory::{LeftBehind, SCHEMAS_TOPIC};
use vltava_metadata::remote::{BackupPoint, StoreId};
use vltava_types::{TimestampMs, TopicId, TopicPartition};

use crate::catalog::topics::TopicDocument;
use crate::layout::{self, SegmentKeys};
use crate::store::{Store, StoreError};
use crate::{Group, document};

/// Stands for the point of a cluster that saved none. It has an empty `_schemas`, whose restore reserves the lost ids.
pub const UNSAVED: TimestampMs = TimestampMs(0);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The time of the point that this one builds on, or 0.
    pub previous: i64,
    pub brokers: Vec<i32>,
    pub topics: BTreeMap<String, Topic>,
    /// Metadata records in Base64: configs of groups and the cluster, ACLs, quotas and credentials.
    pub settings: String,
    pub left_behind: LeftBehind,
    /// What a restore of only the tiered topics lacks.
    pub left_without_backup: LeftBehind,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub id: String,
    /// `None` unless it is tiered.
    pub generation: Option<u64>,
    pub document: TopicDocument,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Part {
    pub partitions: Vec<Entry>,
    /// With topic ids.
    pub groups: Vec<Group<String>>,
}

/// A partition at the point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub topic_id: String,
    pub partition: i32,
    pub start_offset: i64,
    /// The records below it are in the topic's tiered segments.
    pub tiered_end: i64,
    pub end_offset: i64,
    /// The leader epoch of the last record, or -1.
    pub last_epoch: i32,
    pub taken_at: i64,
    /// Oldest first. The first may begin below `start_offset` or `tiered_end`.
    pub segments: Vec<Segment>,
    /// A restore aborts them. Oldest first.
    pub open_transactions: Vec<OpenTransaction>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    pub base: i64,
    pub end: i64,
    pub bytes: u64,
    pub max_timestamp: i64,
    /// The newest point when it was uploaded. Only later points name it.
    pub after: i64,
    pub nonce: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub first_offset: i64,
}

/// A point in memory.
#[derive(Debug, Default)]
pub struct Saved {
    pub head: Head,
    pub partitions: BTreeMap<(String, i32), Entry>,
    pub groups: Vec<Group<String>>,
    /// The point has nothing that was written after this time. Its name is earlier, by the time of its first uploads.
    pub cut_at: i64,
}

/// The point that was last loaded.
#[derive(Default)]
pub struct Cache(Mutex<Option<(PointId, Arc<Saved>)>>);

type PointId = (StoreId, TimestampMs);

impl Cache {
    pub async fn load(
        &self,
        store: &dyn Store,
        store_id: StoreId,
        time: TimestampMs,
    ) -> Result<Arc<Saved>, StoreError> {
        let mut cached = self.0.lock().await;
        if let Some((_, saved)) = cached.as_ref().filter(|(key, _)| *key == (store_id, time)) {
            return Ok(Arc::clone(saved));
        }
        let saved = Arc::new(Saved::load(store, store_id, time).await?);
        *cached = Some(((store_id, time), Arc::clone(&saved)));
        Ok(saved)
    }
}

impl Saved {
    pub async fn load(store: &dyn Store, store_id: StoreId, time: TimestampMs) -> Result<Self, StoreError> {
        if time == UNSAVED {
            return Ok(Self::unsaved());
        }
        let key = |is_whole| head_key(BackupPoint { store_id, time, is_whole });
        let head: Head = match document::read(store, &key(false)).await {
            Err(StoreError::NotFound(_)) => document::read(store, &key(true)).await?,
            read => read?,
        };
        let keys = Vec::from_iter(head.brokers.iter().map(|broker| part_key(store_id, time, *broker)));
        let parts = try_join_all(Vec::from_iter(keys.iter().map(|key| document::read::<Part>(store, key)))).await?;
        let mut saved = Self { head, cut_at: time.0, ..Self::default() };
        for Part { partitions, groups } in parts {
            // All brokers have cut their logs before any dates an entry. The clock that is furthest ahead counts.
            let first_entry = partitions.iter().map(|entry| entry.taken_at).min();
            saved.cut_at = saved.cut_at.max(first_entry.map_or(0, |taken_at| taken_at.saturating_add(1)));
            saved.partitions.extend(partitions.into_iter().map(|it| ((it.topic_id.clone(), it.partition), it)));
            saved.groups.extend(groups);
        }
        Ok(saved)
    }

    pub fn entry(&self, id: TopicPartition) -> Option<&Entry> {
        self.partitions.get(&(id.topic_id.to_string(), id.partition.0))
    }

    fn unsaved() -> Self {
        let document = TopicDocument {
            name: SCHEMAS_TOPIC.to_owned(),
            replication_factor: -1,
            configs: [("cleanup.policy".to_owned(), "compact".to_owned())].into(),
            start_offsets: vec![None],
            ..TopicDocument::default()
        };
        let topic = Topic { id: TopicId::ZERO.to_string(), generation: None, document };
        Self {
            partitions: [((topic.id.clone(), 0), Entry::default())].into(),
            head: Head { topics: [(SCHEMAS_TOPIC.to_owned(), topic)].into(), ..Head::default() },
            ..Self::default()
        }
    }
}

impl Entry {
    /// The end offset after a restore, which aborts the open transactions.
    pub fn restored_end(&self) -> i64 {
        self.end_offset + self.open_transactions.len() as i64
    }

    pub fn directory_name(&self) -> String {
        format!("{}-{}", self.topic_id, self.partition)
    }

    pub fn keys(&self, store_id: StoreId, segment: &Segment) -> SegmentKeys {
        let stem = format!("{}/{}/{}", logs_directory(store_id), self.directory_name(), segment.stem());
        SegmentKeys { records: format!("{stem}.log"), manifest: format!("{stem}.json") }
    }
}

impl Segment {
    pub fn stem(&self) -> String {
        format!("{:020}.{:020}-{}-{:016x}", self.base, self.end, self.after, self.nonce)
    }

    /// What an object's name says. Accepts only the names that [`Entry::keys`] gives.
    pub fn parse(name: &str) -> Option<Self> {
        let stem = name.strip_suffix(".log").or_else(|| name.strip_suffix(".json"))?;
        let mut parts = stem.split(['.', '-']);
        let mut number = || parts.next()?.parse().ok();
        let base = number()?;
        let end = number()?;
        let after = number()?;
        let segment = Self { base, end, after, nonce: u64::from_str_radix(parts.next()?, 16).ok()?, ..Self::default() };
        (segment.stem() == stem).then_some(segment)
    }
}

/// A cluster's complete points, oldest first.
pub async fn list(store: &dyn Store, store_id: StoreId) -> Result<Vec<BackupPoint>, StoreError> {
    Ok(heads(store_id, &store.list(&points_directory(store_id)).await?.objects))
}

/// The points that have a head among the objects of [`points_directory`], oldest first.
pub fn heads(store_id: StoreId, objects: &[String]) -> Vec<BackupPoint> {
    let point = |name: &String| {
        let point = BackupPoint { store_id, time: time_of(name)?, is_whole: name.ends_with("-whole.json") };
        head_key(point).ends_with(&format!("/{name}")).then_some(point)
    };
    let mut points = Vec::from_iter(objects.iter().filter_map(point));
    points.sort_by_key(|point| point.time);
    points
}

/// The point that a head or a part belongs to.
pub fn time_of(name: &str) -> Option<TimestampMs> {
    let (digits, _) = name.strip_suffix(".json")?.split_once('-').filter(|(digits, _)| digits.len() == 20)?;
    digits.parse().ok().map(TimestampMs)
}

pub fn head_key(BackupPoint { store_id, time, is_whole }: BackupPoint) -> String {
    format!("{}/{:020}-{}.json", points_directory(store_id), time.0, if is_whole { "whole" } else { "schemas" })
}

pub fn part_key(store_id: StoreId, time: TimestampMs, broker_id: i32) -> String {
    format!("{}/{:020}-broker-{broker_id}.json", points_directory(store_id), time.0)
}

pub fn points_directory(store_id: StoreId) -> String {
    format!("{}/backup/points", layout::cluster_directory(store_id))
}

pub fn logs_directory(store_id: StoreId) -> String {
    format!("{}/backup/logs", layout::cluster_directory(store_id))
}
