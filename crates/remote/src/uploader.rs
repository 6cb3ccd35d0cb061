//! Uploads the records of the partitions that this broker leads.
//!
//! An upload takes these steps. A crash or an election before the last one leaves only objects for the sweeper.
//! 1. Read the batches that follow the remote log, which checks their CRCs.
//! 2. Store them as one object, and read it back.
//! 3. Store the manifest, and read it back.
//! 4. Have the controller record the segment. Only then may a replica delete its copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, FuturesUnordered};
use futures::{StreamExt, TryStreamExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;
use vltava_host::schedule::{self, Stopwatch};
use vltava_host::{clock, random, task};
use vltava_metadata::controller::ControllerError;
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::remote::{SegmentId, StoreId};
use vltava_replica::memory::MemoryBudget;
use vltava_replica::partition::{Partition, TierPosition};
use vltava_replica::quota::Quota;
use vltava_storage::{LogReader, PacedJob, PartitionName, ReadLimits, StorageError};
use vltava_types::{ErrorCode, Offset, TimestampMs, TopicPartition, mutation};

use crate::layout::{self, SegmentKeys};
use crate::manifest::Manifest;
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{catalog, document, plan};

/// A larger local segment becomes several remote ones. Each is a single PUT, so no multipart upload can be abandoned.
pub const MAX_SEGMENT_BYTES: u32 = if cfg!(vltava_sim) { 2 << 10 } else { 64 << 20 };

/// A larger batch is a block of its own.
pub const BLOCK_BYTES: usize = if cfg!(vltava_sim) { 512 } else { 2 << 20 };

/// A smaller upload counts as this large, which bounds the number of connections.
const MIN_CHARGED_BYTES: u32 = MAX_SEGMENT_BYTES / 8;
const CONCURRENT_READ_BACKS: usize = 4;
const CONTROLLER_RETRY_PAUSE: Duration = Duration::from_millis(500);

pub struct Uploader<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    memory: Semaphore,
    quota: Quota,
}

/// A segment in memory.
pub struct Upload {
    pub manifest: Manifest,
    pub blocks: Vec<Bytes>,
}

/// How an attempt to change a remote log has ended, if it has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The controller has recorded the change.
    Recorded,
    /// There was nothing to do, or the store, the leader or the remote log has changed meanwhile.
    Skipped,
}

#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    #[error(transparent)]
    Read(#[from] StorageError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}", .0.message)]
    Controller(ControllerError),
}

/// A partition with records that are not uploaded.
struct Backlog {
    partition: Arc<Partition>,
    leader: RemoteLeader,
    pending_offset: Offset,
    end: Option<Offset>,
    /// Replaces `end` once the records have waited for the upload interval.
    overdue_end: Option<Offset>,
    /// The time of the last upload, or else of the oldest pending segment.
    known_since: TimestampMs,
}

pub async fn run(node: &Node, uploader: &Uploader<'_>) {
    let survey = |mut job: schedule::Job| async move {
        job.wait(node.task_interval()).await;
        (node.survey(Backlog::of).await, job)
    };
    let mut next_survey = Box::pin(survey(node.job("uploads")));
    let started_at = clock::now();
    let mut uploads = FuturesUnordered::new();
    let mut uploading = BTreeSet::new();
    // When each partition's pending offset was first seen with records.
    let mut waiting: BTreeMap<(TopicPartition, Offset), Stopwatch> = BTreeMap::new();
    loop {
        let (backlogs, job) = tokio::select! {
            biased;
            Some(id) = uploads.next() => {
                uploading.remove(&id);
                continue;
            }
            surveyed = &mut next_survey => surveyed,
        };
        let mut is_keeping_up = true;
        let before = std::mem::take(&mut waiting);
        let interval = node.duration("vltava.remote.storage.upload.interval.ms");
        for Backlog { partition, leader, pending_offset, end, overdue_end, known_since } in backlogs {
            let key = (partition.id(), pending_offset);
            let since =
                *waiting.entry(key).or_insert_with(|| before.get(&key).copied().unwrap_or_else(Stopwatch::start));
            // Records that began to wait before this process started must not wait anew.
            let inherited = Duration::from_millis(started_at.0.saturating_sub(known_since.0).max(0).unsigned_abs());
            let end = if interval <= since.elapsed().saturating_add(inherited) { overdue_end } else { end };
            let Some(end) = end.filter(|end| pending_offset < *end) else { continue };
            // An upload that hangs reports no problem.
            is_keeping_up &= node.problems.get(Job::Upload(partition.id())).is_none()
                && (!uploading.contains(&partition.id()) || since.elapsed() < interval);
            if uploading.insert(partition.id()) {
                uploads.push(uploader.upload_until(partition, leader, end));
            }
        }
        job.succeed_if(is_keeping_up);
        next_survey.set(survey(job));
        node.problems.expire(|id| uploading.contains(&id));
    }
}

impl Backlog {
    fn of(partition: &Arc<Partition>, position: &TierPosition) -> Option<Self> {
        let pending = plan::pending(position);
        let config = position.config.tiering?;
        let stable_end = if mutation::is_off("remote-stable-offset") {
            position.high_watermark
        } else {
            position.last_stable_offset
        };
        let end = |is_overdue| plan::upload_end(&pending, &config, stable_end, is_overdue, clock::now());
        let last_upload = position.tier.log.as_ref().and_then(|log| log.segments().last());
        pending.first().map(|oldest| Self {
            partition: Arc::clone(partition),
            leader: position.leader,
            pending_offset: position.pending_offset(),
            end: end(false),
            overdue_end: end(true),
            known_since: last_upload.map_or(oldest.max_timestamp, |segment| segment.uploaded_at),
        })
    }
}

impl<'a> Uploader<'a> {
    pub fn new(node: &'a Node, store: &'a dyn Store) -> Self {
        // A file system has no limit for each connection, and more uploads would share its bandwidth until all time out.
        let is_directory =
            node.config.properties.get("vltava.remote.storage.url").is_some_and(|url| url.starts_with("file:"));
        let segments = buffered_segments(if is_directory { 0 } else { MemoryBudget::new(&node.config).total_bytes() });
        Self { node, store, memory: Semaphore::new(segments * MAX_SEGMENT_BYTES as usize), quota: Quota::default() }
    }

    async fn upload_until(&self, partition: Arc<Partition>, leader: RemoteLeader, end: Offset) -> TopicPartition {
        let job = Job::Upload(partition.id());
        let problems = &self.node.problems;
        loop {
            match self.upload_next(&partition, leader, end).await {
                Ok(Outcome::Recorded) => problems.report(job, None),
                Ok(Outcome::Skipped) => return partition.id(),
                Err(error) => {
                    if problems.set(job, &error) {
                        tracing::warn!(partition = %partition.name(), error = error.to_string(), "an upload failed; the records stay on disk");
                    }
                    return partition.id();
                }
            }
        }
    }

    async fn upload_next(
        &self,
        partition: &Arc<Partition>,
        leader: RemoteLeader,
        end: Offset,
    ) -> Result<Outcome, UploadError> {
        let mut permit = self.reserve(MAX_SEGMENT_BYTES.into()).await;
        if self.node.store_id().is_none() {
            return Ok(Outcome::Skipped);
        }
        let source = Arc::clone(partition);
        let Some(upload) = task::blocking(move || read_next(&source, leader, end)).await? else {
            return Ok(Outcome::Skipped);
        };
        let _permit = permit.split(charge(upload.manifest.size_bytes()) as usize);
        drop(permit);
        self.publish(partition.name(), leader, upload).await
    }

    /// Steps 1 to 3 for a backup. `read` takes a limit in bytes, and may block. `None` if it finds no batch.
    pub async fn copy(
        &self,
        read: impl FnOnce(u64) -> Result<Upload, StorageError> + Send + 'static,
        keys: impl FnOnce(&Manifest) -> SegmentKeys,
    ) -> Result<Option<Manifest>, UploadError> {
        let mut permit = self.reserve(MAX_SEGMENT_BYTES.into()).await;
        let upload = task::blocking(move || read(MAX_SEGMENT_BYTES.into())).await?;
        let manifest = upload.manifest.clone();
        let _permit = permit.split(charge(manifest.size_bytes()) as usize);
        drop(permit);
        if upload.blocks.is_empty() {
            return Ok(None);
        }
        self.node.throttle(&self.quota, "remote.log.manager.copy.max.bytes.per.second", manifest.size_bytes()).await;
        self.write(&keys(&manifest), upload).await?;
        Ok(Some(manifest))
    }

    /// Waits for the memory of one upload.
    pub async fn reserve(&self, bytes: u64) -> SemaphorePermit<'_> {
        self.memory.acquire_many(charge(bytes)).await.expect("the semaphore is never closed")
    }

    /// Steps 2 to 4.
    pub async fn publish(
        &self,
        name: &PartitionName,
        leader: RemoteLeader,
        upload: Upload,
    ) -> Result<Outcome, UploadError> {
        let segment = upload.manifest.segment(leader.leader_epoch, random::u64() as u32);
        let epochs = upload.manifest.epochs();
        let change = |store_id| RemoteChange::Append { leader, store_id, segment, epochs };
        self.store(name, leader, segment.id, upload, change).await
    }

    /// [`Uploader::publish`] under a given name, with the change that records it.
    pub async fn store(
        &self,
        name: &PartitionName,
        leader: RemoteLeader,
        id: SegmentId,
        upload: Upload,
        change: impl FnOnce(StoreId) -> RemoteChange,
    ) -> Result<Outcome, UploadError> {
        let bytes = upload.manifest.size_bytes();
        self.node.throttle(&self.quota, "remote.log.manager.copy.max.bytes.per.second", bytes).await;
        let Some(store_id) = self.node.store_id() else { return Ok(Outcome::Skipped) };
        catalog::topics::announce(self.node, self.store, store_id, leader.partition).await?;
        let keys = SegmentKeys::new(&layout::partition_directory(store_id, name, leader.generation), id);
        if let Err(error) = self.write(&keys, upload).await {
            self.discard(keys).await;
            return Err(error.into());
        }
        let change = change(store_id);
        let error = loop {
            match self.node.change(change.clone()).await {
                Ok(()) => return Ok(Outcome::Recorded),
                Err(error) if error.code != ErrorCode::RequestTimedOut => break error,
                Err(_) => sleep(CONTROLLER_RETRY_PAUSE).await,
            }
        };
        // An earlier attempt may have been recorded, so the objects are left to the sweeper.
        match error.code {
            ErrorCode::NotLeaderOrFollower | ErrorCode::InvalidUpdateVersion => Ok(Outcome::Skipped),
            _ => Err(UploadError::Controller(error)),
        }
    }

    async fn write(&self, keys: &SegmentKeys, Upload { manifest, blocks }: Upload) -> Result<(), StoreError> {
        self.store.put(&keys.records, blocks).await?;
        let blocks = stream::iter(manifest.blocks.clone()).map(Ok);
        let verified = blocks.try_for_each_concurrent(CONCURRENT_READ_BACKS, |block| async move {
            if mutation::is_off("remote-verification")
                || block.matches(&self.store.get(&keys.records, Some(block.range())).await?)
            {
                return Ok(());
            }
            Err(StoreError::Corrupt(keys.records.clone()))
        });
        verified.await?;
        document::write(self.store, &keys.manifest, &manifest).await
    }

    /// If this fails, the sweeper deletes the objects later.
    async fn discard(&self, keys: SegmentKeys) {
        let _ = self.store.delete(keys.for_deletion().into()).await;
    }
}

/// How many full segments are uploaded at once: one for each 2 GiB of the broker's memory. A cloud limits the rate of
/// each connection.
fn buffered_segments(memory_bytes: usize) -> usize {
    (memory_bytes / (2 << 30)).clamp(2, 16)
}

fn charge(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).clamp(MIN_CHARGED_BYTES, MAX_SEGMENT_BYTES)
}

/// Step 1. Blocks on the disk. `None` if nothing is left below `end`, or uploads have to stop.
fn read_next(partition: &Partition, leader: RemoteLeader, end: Offset) -> Result<Option<Upload>, StorageError> {
    let Ok(Some(position)) = partition.tier_position(None) else { return Ok(None) };
    if position.leader != leader || position.config.tiering.is_none_or(|config| config.is_copy_disabled) {
        return Ok(None);
    }
    // The rest of a segment has no batch if the topic was once compacted or mirrored.
    for range in plan::pending(&position) {
        match read(
            partition,
            &position.reader,
            position.pending_offset()..range.end_offset.min(end),
            MAX_SEGMENT_BYTES.into(),
        ) {
            Ok(upload) if upload.blocks.is_empty() => {}
            Ok(mut upload) => {
                // Records without timestamps expire by this time.
                upload.manifest.uploaded_at = partition.clock().latest().value();
                return Ok(Some(upload));
            }
            Err(StorageError::Truncated) => break,
            Err(error) => {
                partition.on_read_error(&error);
                return Err(error);
            }
        }
    }
    Ok(None)
}

/// Stops after the block that reaches `max_bytes`. Yields to the commits of the partition's disk.
pub fn read(
    partition: &Partition,
    reader: &LogReader,
    offsets: Range<Offset>,
    max_bytes: u64,
) -> Result<Upload, StorageError> {
    let base_offset = offsets.start;
    let end_offset = offsets.end;
    let mut manifest =
        Manifest { base_offset: base_offset.value(), uploaded_at: clock::now().value(), ..Manifest::default() };
    let mut blocks = vec![];
    while manifest.size_bytes() < max_bytes {
        let limits = ReadLimits { max_bytes: BLOCK_BYTES, end_offset, at_least_one_batch: true };
        let block = partition.disk().log_dir.pacer().step(PacedJob::Upload, || {
            let block = reader.read(manifest.end_offset(), limits);
            let bytes = block.as_ref().map_or(0, Bytes::len);
            (block, bytes as u64)
        })?;
        if block.is_empty() {
            break;
        }
        manifest.add_block(&block);
        // A short read keeps its whole buffer.
        blocks.push(if block.len() < BLOCK_BYTES * 3 / 4 { Bytes::copy_from_slice(&block) } else { block });
    }
    let offsets = base_offset..manifest.end_offset();
    let first = reader.epochs().epoch_of(base_offset).map(|epoch| (epoch.value(), base_offset.value()));
    let later = reader
        .epochs()
        .entries()
        .iter()
        .filter(|entry| (base_offset.plus(1)..offsets.end).contains(&entry.start_offset));
    manifest.leader_epochs =
        first.into_iter().chain(later.map(|entry| (entry.epoch.value(), entry.start_offset.value()))).collect();
    if !mutation::is_off("remote-aborted-list") {
        manifest.aborted = reader.aborted_transactions(offsets)?.into_iter().map(Into::into).collect();
    }
    Ok(Upload { manifest, blocks })
}
