//! Copies the cluster's segments from its former directories after a fork (ADR 19).
//!
//! Each leader copies its partitions from the end to the start, and records each copy like an upload. The newest segments
//! are first because local retention waits for them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep};
use vltava_host::{random, task};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::remote::{RemoteSegment, SegmentId, StoreId};
use vltava_replica::partition::Partition;
use vltava_storage::{PartitionName, StorageError};
use vltava_types::{Offset, TopicPartition};

use crate::download;
use crate::layout::{self, SegmentKeys};
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError, first_intact};
use crate::uploader::{self, Outcome, Upload, UploadError, Uploader};

const CONCURRENT_PARTITIONS: usize = 8;
const PAUSE: Duration = Duration::from_secs(1);

struct Mover<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    uploader: &'a Uploader<'a>,
}

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("cannot copy {name} yet: {damage}")]
    LeaderNotReady { name: PartitionName, damage: StoreError },
    #[error(
        "cannot copy {name} below offset {offset}: {damage}; put it back, or give up all records below that offset, \
         intact ones too, with `vltava kafka-delete-records`"
    )]
    NoIntactCopy { name: PartitionName, offset: Offset, damage: StoreError },
    #[error(transparent)]
    Read(#[from] StorageError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Upload(#[from] UploadError),
}

pub async fn run(node: &Node, store: &dyn Store, uploader: &Uploader<'_>) {
    let mover = Mover { node, store, uploader };
    let mut images = node.controller.images();
    while images.wait_for(|image| !image.remote.former_stores.is_empty()).await.is_ok() {
        let image = node.image();
        let store_id = image.remote.store_id.expect("a cluster with former directories has a current one");
        mover.copy_all(store_id).await;
    }
}

impl Mover<'_> {
    /// The partitions take turns, one segment each.
    async fn copy_all(&self, store_id: StoreId) {
        let mut failed_at: BTreeMap<TopicPartition, Instant> = BTreeMap::new();
        while self.is_moving_to(store_id) {
            let interval = self.node.task_interval();
            failed_at.retain(|_, at| at.elapsed() < interval);
            let led = self.node.led_partitions().into_iter().map(|partition| partition.id());
            let due = Vec::from_iter(led.filter(|id| !failed_at.contains_key(id)));
            let copies = stream::iter(due).map(|id| async move { (id, self.copy_next(store_id, id).await) });
            let mut copies = copies.buffer_unordered(CONCURRENT_PARTITIONS);
            let mut has_copied = false;
            while let Some((id, result)) = copies.next().await {
                has_copied |= matches!(result, Ok(Outcome::Recorded));
                failed_at.extend(result.is_err().then(|| (id, Instant::now())));
                self.node.problems.report(Job::Move(id), result.err().map(|error| error.to_string()));
            }
            if !has_copied {
                self.pause().await;
            }
        }
    }

    async fn copy_next(&self, store_id: StoreId, id: TopicPartition) -> Result<Outcome, MoveError> {
        let image = self.node.image();
        let next = last_unmoved(self.node, &image, id).filter(|_| self.node.store_id() == Some(store_id));
        let Some((name, leader, old)) = next else { return Ok(Outcome::Skipped) };
        let download = |former| {
            let keys = SegmentKeys::new(&layout::partition_directory(former, &name, leader.generation), old.id);
            async move { download::segment(self.store, self.uploader, &keys).await }
        };
        let (upload, _memory) = match first_intact(&image.remote.former_stores, download).await {
            Ok(downloaded) => downloaded,
            Err(error @ StoreError::Failed(_)) => return Err(error.into()),
            Err(damage) => {
                let memory = self.uploader.reserve(old.size_bytes).await;
                let Some(partition) = self.node.replicas.partition(id) else { return Ok(Outcome::Skipped) };
                match task::blocking(move || read_local(&partition, leader, old.id)).await? {
                    Local::Found(upload) => (upload, memory),
                    Local::Unknown => return Err(MoveError::LeaderNotReady { name, damage }),
                    Local::StartsAt(offset) => return Err(MoveError::NoIntactCopy { name, offset, damage }),
                }
            }
        };
        // A restore finds the history by the epochs of the first uploads.
        let copy = upload.manifest.segment(old.id.leader_epoch, random::u64() as u32);
        let segment = RemoteSegment { uploaded_at: old.uploaded_at, ..copy };
        let change = |store_id| RemoteChange::Move { leader, store_id, segment };
        Ok(self.uploader.store(&name, leader, segment.id, upload, change).await?)
    }

    fn is_moving_to(&self, store_id: StoreId) -> bool {
        let remote = &self.node.image().remote;
        remote.store_id == Some(store_id) && !remote.former_stores.is_empty()
    }

    async fn pause(&self) {
        sleep(PAUSE.min(self.node.task_interval())).await;
    }
}

/// `None` unless this broker leads the partition.
fn last_unmoved(
    node: &Node,
    image: &ClusterImage,
    id: TopicPartition,
) -> Option<(PartitionName, RemoteLeader, RemoteSegment)> {
    let segment = *image.remote.logs.get(&id)?.last_unmoved()?;
    let state = image.partition(id.topic_id, id.partition).filter(|state| state.leader == Some(node.config.node_id))?;
    let name = PartitionName { topic: image.topics[&id.topic_id].name.clone(), partition: id.partition };
    let generation = image.remote.topics[&id.topic_id];
    Some((name, RemoteLeader { partition: id, generation, leader_epoch: state.leader_epoch }, segment))
}

/// What the leader's disk has of a segment.
enum Local {
    Found(Upload),
    /// The earlier records are missing.
    StartsAt(Offset),
    /// The leader is not ready.
    Unknown,
}

/// Blocks on the disk.
fn read_local(partition: &Partition, leader: RemoteLeader, id: SegmentId) -> Result<Local, StorageError> {
    let Ok(Some(position)) = partition.tier_position(Some(leader.leader_epoch)) else { return Ok(Local::Unknown) };
    let start = id.base_offset.max(position.log_start_offset());
    let local_start = position.reader.log_start_offset();
    if start < local_start {
        return Ok(Local::StartsAt(local_start.min(id.end_offset)));
    }
    if position.last_stable_offset < id.end_offset {
        return Ok(Local::Unknown);
    }
    let upload = uploader::read(partition, &position.reader, start..id.end_offset, u64::MAX)?;
    Ok(if upload.manifest.end_offset() == id.end_offset { Local::Found(upload) } else { Local::Unknown })
}
