//! Replaces adjacent small segments with one, so that the image stays small (ADR 18).
//!
//! The merged segment is stored and verified like an upload. Its parts then leave through the grace period.

mod joining;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use vltava_host::random;
use vltava_host::schedule::Stopwatch;
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{RemoteSegment, SegmentId};
use vltava_storage::PartitionName;
use vltava_types::TopicPartition;

use crate::document;
use crate::layout::{self, SegmentKeys};
use crate::manifest::Manifest;
use crate::node::Node;
use crate::plan::merges::{self, Limits};
use crate::status::Job;
use crate::store::{Store, StoreError, retry_if_corrupt};
use crate::uploader::{MAX_SEGMENT_BYTES, Outcome, Upload, UploadError, Uploader};
use joining::Joiner;

const CONCURRENT_DOWNLOADS: usize = 8;

/// A failed merge is repeated after this many task intervals. The partition's other merges continue.
const RETRY_INTERVALS: u32 = 10;

struct Merge {
    name: PartitionName,
    leader: RemoteLeader,
    parts: Vec<RemoteSegment>,
}

#[derive(Debug, thiserror::Error)]
enum MergeError {
    #[error("their manifests contradict the metadata")]
    ManifestMismatch,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Upload(#[from] UploadError),
}

/// One merge runs at a time, which leaves half of the memory to the uploads.
pub async fn run(node: &Node, store: &dyn Store, uploader: &Uploader<'_>) {
    let mut failed_at = BTreeMap::<(TopicPartition, SegmentId), Stopwatch>::new();
    let mut has_merged = false;
    let mut job = node.job("segment-merges");
    loop {
        job.wait(if std::mem::take(&mut has_merged) { Duration::ZERO } else { node.task_interval() }).await;
        let interval_ms = node.number("vltava.remote.storage.merge.interval.ms") as i64;
        if interval_ms == 0 || node.access().is_none() || REMOTE_STORAGE_VERSION.level(&node.image()) < 2 {
            job.succeed_if(node.access().is_some());
            continue;
        }
        failed_at.retain(|_, at| at.elapsed() < node.task_interval() * RETRY_INTERVALS);
        let failed = failed_at.clone();
        let due = node.survey(move |partition, position| {
            let log = position.tier.log.as_ref().filter(|log| log.last_unmoved().is_none())?;
            position.config.tiering.filter(|config| !config.is_copy_disabled)?;
            let segments = Vec::from_iter(log.segments().copied());
            let limits = Limits::new(&position.config, interval_ms, MAX_SEGMENT_BYTES.into());
            let mut due = merges::due(&segments, limits).into_iter();
            let parts = due.find(|parts| !failed.contains_key(&(partition.id(), parts[0].id)))?.to_vec();
            Some(Merge { name: partition.name().clone(), leader: position.leader, parts })
        });
        for merge in due.await {
            let id = merge.leader.partition;
            let result = merge.run(node, store, uploader).await;
            has_merged |= matches!(result, Ok(Outcome::Recorded));
            failed_at.extend(result.is_err().then(|| ((id, merge.parts[0].id), Stopwatch::start())));
            let problem = result.err().map(|error| format!("cannot merge segments of {}: {error}", merge.name));
            node.problems.report(Job::Merge(id), problem);
        }
        job.succeed_if(has_merged || failed_at.is_empty());
    }
}

impl Merge {
    async fn run(&self, node: &Node, store: &dyn Store, uploader: &Uploader<'_>) -> Result<Outcome, MergeError> {
        let leader = self.leader;
        let image = node.image();
        let is_led = image.partition(leader.partition.topic_id, leader.partition.partition).map(|it| it.leader_epoch);
        let is_current = is_led == Some(leader.leader_epoch)
            && image.remote.logs.get(&leader.partition).is_some_and(|log| log.contains(self.parts[0].id));
        let Some(store_id) = node.store_id().filter(|_| is_current) else { return Ok(Outcome::Skipped) };
        let directory = layout::partition_directory(store_id, &self.name, leader.generation);
        let _memory = uploader.reserve(self.parts.iter().map(|part| part.size_bytes).sum()).await;
        let keys = Vec::from_iter(self.parts.iter().map(|part| SegmentKeys::new(&directory, part.id)));
        let mut parts = stream::iter(keys).map(|keys| download(store, keys)).buffered(CONCURRENT_DOWNLOADS);
        let mut joiner = Joiner::default();
        while let Some(part) = parts.next().await {
            joiner.add(part?);
        }
        // A restore finds the history by the epochs of the first uploads.
        let upload = joiner.finish();
        let last = self.parts[self.parts.len() - 1].id;
        let segment = upload.manifest.segment(last.leader_epoch, random::u64() as u32);
        if (segment.id.base_offset, segment.id.end_offset) != (self.parts[0].id.base_offset, last.end_offset) {
            return Err(MergeError::ManifestMismatch);
        }
        let change = |store_id| RemoteChange::Merge { leader, store_id, segment };
        Ok(uploader.store(&self.name, leader, segment.id, upload, change).await?)
    }
}

async fn download(store: &dyn Store, keys: SegmentKeys) -> Result<Upload, StoreError> {
    let keys = &keys;
    retry_if_corrupt(|| async move {
        let manifest: Manifest = document::read(store, &keys.manifest).await?;
        crate::download::records(store, keys, manifest).await
    })
    .await
}
