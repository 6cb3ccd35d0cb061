//! Restores a partition that is not tiered: its leader appends the backup's batches at their offsets.
//!
//! The log end offset is the progress, so a new leader continues there.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_admin_messages::inventory::{SCHEMAS_TOPIC, skipped_schema_ids};
use vltava_host::task;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::remote::RestoreState;
use vltava_protocol::batch::stamp;
use vltava_replica::copied_batches::{self, Batch};
use vltava_replica::partition::{Acks, Partition, RefillPosition};
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use super::contents::Piece;
use super::copier::Task;
use super::error::RestoreError;
use crate::backup::point::Entry;
use crate::download;
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::uploader::Uploader;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Log {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
}

/// Why a restore does not advance, in a partition that this broker leads and that is not tiered.
pub fn problem(node: &Node) -> Option<String> {
    let image = node.image();
    image.remote.restores.iter().find_map(|(id, restore)| {
        let is_led = image.partition(id.topic_id, id.partition)?.leader == Some(node.config.node_id);
        match &restore.state {
            _ if !is_led || image.remote.topics.contains_key(&id.topic_id) => None,
            RestoreState::Copying { .. } => node.problems.get(Job::Restore(*id)),
            RestoreState::Stopped { reason } => Some(format!(
                "the restore of {}-{} has stopped: {reason}",
                image.topic_name(id.topic_id)?,
                id.partition
            )),
            RestoreState::Finished { .. } => None,
        }
    })
}

pub(super) async fn run(
    node: &Node,
    store: &dyn Store,
    uploader: &Uploader<'_>,
    task: &Task,
    entry: &Entry,
    pieces: &[Piece],
) -> Result<(), RestoreError> {
    let partition = node.replicas.partition(task.partition).ok_or(RestoreError::LogNotOpen)?;
    let log = Log { partition, leader_epoch: task.leader_epoch };
    let mut next = Offset(entry.start_offset);
    let mut missing = vec![];
    let resumed_at = log.position().await?.offsets.log_end_offset;
    for piece in pieces {
        if let Some(gap) = task.gap(next..piece.offsets.start) {
            return task.end_refill(node, RestoreState::Stopped { reason: gap.to_string() }).await;
        }
        // The skipped pieces are recorded only at the end, so a new leader looks for them again.
        if resumed_at < piece.offsets.end || task.skips_damaged {
            let (upload, _memory) = match download::segment(store, uploader, &piece.keys).await {
                Ok(downloaded) => downloaded,
                Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                Err(_) if task.skips_damaged => continue,
                Err(error) => return task.end_refill(node, RestoreState::Stopped { reason: error.to_string() }).await,
            };
            if next < piece.offsets.start {
                missing.push((next, piece.offsets.start));
                // A later commit of the same producer must not reveal records whose abort was lost.
                log.abort_open_transactions(piece.offsets.start).await?;
            }
            for block in upload.blocks {
                log.append(copied_batches::split(block).map_err(RestoreError::InvalidBatch)?).await?;
            }
            node.problems.clear(Job::Restore(task.partition));
        }
        next = piece.offsets.end;
    }
    let saved_end = Offset(entry.segments.last().map_or(entry.tiered_end, |last| last.end));
    if let Some(gap) = task.gap(next..saved_end) {
        return task.end_refill(node, RestoreState::Stopped { reason: gap.to_string() }).await;
    }
    missing.extend((next < saved_end).then_some((next, saved_end)));
    let end_offset = log.close(task, entry).await?;
    let max_timestamp = TimestampMs(entry.segments.iter().map(|it| it.max_timestamp).max().unwrap_or(-1));
    let leader_epoch = LeaderEpoch(task.leader_epoch.0 + 1);
    task.end_refill(node, RestoreState::Finished { leader_epoch, end_offset, max_timestamp, missing }).await
}

impl Task {
    pub(super) async fn end_refill(&self, node: &Node, state: RestoreState) -> Result<(), RestoreError> {
        if let RestoreState::Stopped { reason } = &state {
            tracing::error!(partition = %self.name, error = reason, "stopping the restore");
        }
        let change = RemoteChange::EndRefill { partition: self.partition, leader_epoch: self.leader_epoch, state };
        node.change(change).await.map_err(RestoreError::Controller)
    }
}

impl Log {
    /// Gives the log the source's start and end offsets, ends its transactions, and returns its end once that is replicated.
    async fn close(&self, task: &Task, entry: &Entry) -> Result<Offset, RestoreError> {
        if entry.end_offset > 0 {
            self.append(vec![copied_batches::placeholder(Offset(entry.end_offset - 1), 0)]).await?;
        }
        self.abort_open_transactions(copied_batches::MAX_OFFSET).await?;
        if task.name.topic == SCHEMAS_TOPIC {
            let mut batch = skipped_schema_ids(self.partition.clock().read().now);
            stamp::set_base_offset(&mut batch, task.end_offset.plus(-1));
            self.append(copied_batches::split(batch.freeze()).map_err(RestoreError::InvalidBatch)?).await?;
        }
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let start = Offset(entry.start_offset);
        loop {
            let RefillPosition { offsets, is_settled, .. } = self.position().await?;
            if offsets.log_start_offset < start && start <= offsets.high_watermark {
                let partition = Arc::clone(&self.partition);
                let epoch = self.leader_epoch;
                task::blocking(move || partition.start_refill_at(epoch, start))
                    .await
                    .map_err(RestoreError::Partition)?;
            } else if is_settled {
                return Ok(offsets.log_end_offset);
            } else if deadline < Instant::now() {
                return Err(RestoreError::ReplicasLag);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn abort_open_transactions(&self, below: Offset) -> Result<(), RestoreError> {
        let position = self.position().await?;
        let free = (position.offsets.log_end_offset.0..below.0).map(Offset);
        let markers = position.open_transactions.iter().zip(free).map(|(open, at)| copied_batches::abort(open, at));
        self.append(markers.collect()).await
    }

    /// Appends the batches that the log lacks, and waits until they are replicated.
    async fn append(&self, mut batches: Vec<Batch>) -> Result<(), RestoreError> {
        let end = self.position().await?.offsets.log_end_offset;
        batches.retain(|batch| end < batch.header.next_offset());
        if batches.is_empty() {
            return Ok(());
        }
        let partition = Arc::clone(&self.partition);
        let epoch = self.leader_epoch;
        let appended =
            task::blocking(move || partition.refill(epoch, &copied_batches::translate(&batches, epoch))).await;
        let appended = appended.map_err(|error| RestoreError::Partition(error.code()))?;
        self.partition.wait_for_acks(Acks::All, &appended).await.map_err(RestoreError::Partition)
    }

    async fn position(&self) -> Result<RefillPosition, RestoreError> {
        let partition = Arc::clone(&self.partition);
        let epoch = self.leader_epoch;
        task::blocking(move || partition.refill_position(epoch)).await.ok_or(RestoreError::NotLeader)
    }
}
