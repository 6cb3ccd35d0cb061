//! Copies the segments of the partitions that this broker leads and restores.
//!
//! A tiered partition gets each segment as an upload to its remote log. The end of that log is the progress, so a new
//! attempt or a new leader continues there. A partition that is not tiered is left to [`refill`].

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::remote::{BackupSource, Generation, Restore, RestoreSource, RestoreState};
use vltava_storage::{AbortedTransaction, PartitionName};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};

use super::contents::{self, Piece, SourcePartition};
use super::error::{Damage, RestoreError};
use super::refill;
use crate::backup::point::{self, Entry};
use crate::catalog::topics::TopicDocument;
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::uploader::{Outcome, Uploader};
use crate::{catalog, download, layout};

const CONCURRENT_PARTITIONS: usize = 8;

/// The wait after an attempt that did not succeed, and the longest wait between two searches for new restores.
const PAUSE: Duration = Duration::from_secs(1);

struct Copier<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    uploader: &'a Uploader<'a>,
    points: &'a point::Cache,
}

/// What is left of a partition's restore in one leader epoch.
pub(super) struct Task {
    pub name: PartitionName,
    /// Differs from `name` if the topic is restored under another name.
    source_name: PartitionName,
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// `None` unless the new topic is tiered.
    generation: Option<Generation>,
    source: RestoreSource,
    /// `None` if the source is a remote log, and not a backup point.
    backup: Option<BackupSource>,
    /// The first offset that is not copied yet.
    next_offset: Offset,
    pub end_offset: Offset,
    pub skips_damaged: bool,
}

pub async fn run(node: &Node, store: &dyn Store, uploader: &Uploader<'_>, points: &point::Cache) {
    let copier = Copier { node, store, uploader, points };
    let mut attempts = FuturesUnordered::new();
    let mut running = BTreeSet::new();
    loop {
        for task in tasks_to_start(node, &running) {
            running.insert(task.partition);
            attempts.push(copier.attempt(task).boxed());
        }
        tokio::select! {
            biased;
            Some(partition) = attempts.next() => {
                running.remove(&partition);
            }
            () = sleep(PAUSE.min(node.task_interval())) => {}
        }
    }
}

fn tasks_to_start(node: &Node, running: &BTreeSet<TopicPartition>) -> Vec<Task> {
    let image = node.image();
    if node.store_id().is_none() {
        return vec![];
    }
    let waiting = image.remote.restores.iter().filter(|(partition, _)| !running.contains(partition));
    let tasks = waiting.filter_map(|(partition, restore)| Task::new(&image, node.config.node_id, *partition, restore));
    tasks.take(CONCURRENT_PARTITIONS - running.len()).collect()
}

impl Copier<'_> {
    /// Tries the task once, reports its problem, and returns its partition.
    async fn attempt(&self, mut task: Task) -> TopicPartition {
        let result = self.restore(&mut task).await;
        let problem = result.as_ref().err().map(|error| format!("cannot restore {}: {error}", task.name));
        self.node.problems.report(Job::Restore(task.partition), problem);
        if !matches!(result, Ok(Outcome::Recorded)) {
            sleep(PAUSE).await;
        }
        task.partition
    }

    async fn restore(&self, task: &mut Task) -> Result<Outcome, RestoreError> {
        let entry = self.load_backup_entry(task).await?;
        let source = SourcePartition { topic: task.source, name: &task.source_name, entry: entry.as_ref() };
        let offsets = task.next_offset..task.end_offset;
        let pieces = contents::pieces(self.store, source, offsets, task.leader_epoch).await?;
        if let Some(generation) = task.generation {
            let leader = RemoteLeader { partition: task.partition, generation, leader_epoch: task.leader_epoch };
            return self.copy(task, leader, entry.as_ref(), pieces).await;
        }
        let entry = entry.ok_or(RestoreError::NotTiered)?;
        refill::run(self.node, self.store, self.uploader, task, &entry, &pieces).await?;
        Ok(Outcome::Recorded)
    }

    /// The partition's entry in the backup point, if the restore uses it. Also sets the task's `source_name`.
    async fn load_backup_entry(&self, task: &mut Task) -> Result<Option<Entry>, RestoreError> {
        let Some(BackupSource { store_id, time, topic_id }) = task.backup else { return Ok(None) };
        let point = self.points.load(self.store, store_id, time).await?;
        let id = topic_id.to_string();
        let Some((name, _)) = point.head.topics.iter().find(|(_, topic)| topic.id == id) else {
            return Err(RestoreError::TopicNotInBackup);
        };
        task.source_name.topic.clone_from(name);
        let Some(entry) = point.entry(TopicPartition { topic_id, ..task.partition }) else { return Ok(None) };
        // A plan that ends beyond the point has chosen the later tiered segments instead.
        if task.source.generation != contents::UNTIERED && entry.restored_end() < task.end_offset.0 {
            return Ok(None);
        }
        Ok(Some(entry.clone()))
    }

    /// Uploads the pieces to the remote log, and ends the restore.
    ///
    /// A failed call to the store is an error, so that it is retried. An object that is missing or corrupt is damage.
    async fn copy(
        &self,
        task: &mut Task,
        leader: RemoteLeader,
        entry: Option<&Entry>,
        mut pieces: Vec<Piece>,
    ) -> Result<Outcome, RestoreError> {
        let mut aborted = vec![];
        if let Some(entry) = entry {
            match contents::aborted(self.store, &pieces, entry).await {
                Ok(found) => aborted = found,
                Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                // Without every manifest, the backup's pieces could reveal aborted records.
                Err(_) if task.skips_damaged => pieces.retain(|piece| !piece.is_of_backup),
                Err(error) => return self.on_damage(task, leader, Damage::Object(error)).await,
            }
        }
        for Piece { offsets, keys, is_of_backup } in pieces {
            if let Some(gap) = task.gap(task.next_offset..offsets.start) {
                return self.on_damage(task, leader, gap).await;
            }
            let (mut upload, _memory) = match download::segment(self.store, self.uploader, &keys).await {
                Ok(downloaded) => downloaded,
                Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                Err(error) if task.skips_damaged => {
                    tracing::warn!(partition = %task.name, %error, "the restore skips a segment");
                    continue;
                }
                Err(error) => return self.on_damage(task, leader, Damage::Object(error)).await,
            };
            // The log may start within its first segment.
            upload.manifest.base_offset = offsets.start.max(task.next_offset).0;
            if is_of_backup {
                let overlapping = aborted.iter().filter(|transaction| overlaps(transaction, &offsets));
                upload.manifest.aborted = overlapping.copied().map(Into::into).collect();
            }
            if self.uploader.publish(&task.name, leader, upload).await? == Outcome::Skipped {
                return Ok(Outcome::Skipped);
            }
            self.node.problems.clear(Job::Restore(task.partition));
            task.next_offset = offsets.end;
        }
        // One more segment aborts the transactions that were open at the backup point.
        if let Some(closing) = entry.and_then(contents::closing)
            && closing.manifest.base_offset == task.next_offset.0
        {
            task.next_offset = closing.manifest.end_offset();
            if self.uploader.publish(&task.name, leader, closing).await? == Outcome::Skipped {
                return Ok(Outcome::Skipped);
            }
        }
        if let Some(gap) = task.gap(task.next_offset..task.end_offset) {
            return self.on_damage(task, leader, gap).await;
        }
        tracing::info!(partition = %task.name, end_offset = %task.next_offset, "finishing the restore");
        self.record_end(leader, None).await
    }

    /// Stops the restore, unless the source has only deleted records from before the first one that is copied.
    async fn on_damage(&self, task: &Task, leader: RemoteLeader, damage: Damage) -> Result<Outcome, RestoreError> {
        if task.backup.is_some() {
            return self.stop(task, leader, damage).await;
        }
        // A running source may have deleted its first records since the plan.
        let start_offset = self.source_start_offset(task).await?.min(task.end_offset);
        if start_offset <= task.next_offset {
            return self.stop(task, leader, damage).await;
        }
        let own_start_offset = self.node.image().remote.logs.get(&task.partition).map(|log| log.start_offset());
        if own_start_offset == Some(task.next_offset) {
            // Nothing is copied yet, so the next attempt can begin where the source does.
            self.node.change(RemoteChange::Trim { leader, start_offset }).await.map_err(RestoreError::Controller)?;
            return Ok(Outcome::Recorded);
        }
        // The copied records are now the only ones, so the operator decides about the gap after them.
        let deleted = Damage::DeletedAtSource { first: task.next_offset, last: start_offset.plus(-1) };
        self.stop(task, leader, deleted).await
    }

    async fn stop(&self, task: &Task, leader: RemoteLeader, damage: Damage) -> Result<Outcome, RestoreError> {
        let error = damage.to_string();
        tracing::error!(partition = %task.name, error, "stopping the restore");
        self.record_end(leader, Some(error)).await
    }

    async fn record_end(&self, leader: RemoteLeader, damage: Option<String>) -> Result<Outcome, RestoreError> {
        match self.node.change(RemoteChange::EndRestore { leader, damage }).await {
            Ok(()) => Ok(Outcome::Recorded),
            Err(error) if error.code == ErrorCode::NotLeaderOrFollower => Ok(Outcome::Skipped),
            Err(error) => Err(RestoreError::Controller(error)),
        }
    }

    /// The partition's start offset in the source's catalog, or 0 if the catalog does not have it.
    async fn source_start_offset(&self, task: &Task) -> Result<Offset, RestoreError> {
        let directory = layout::topic_directory(task.source.store_id, &task.name.topic, task.source.generation);
        let document = match catalog::read::<TopicDocument>(self.store, &directory).await {
            Ok(Some(document)) => document,
            Err(error @ StoreError::Failed(_)) => return Err(error.into()),
            Ok(None) | Err(_) => return Ok(Offset(0)),
        };
        let Ok(index) = usize::try_from(task.partition.partition.0) else { return Ok(Offset(0)) };
        let start_offset = document.start_offsets.get(index).copied().flatten();
        Ok(Offset(start_offset.unwrap_or(0)))
    }
}

impl Task {
    /// `None` unless the restore is copying and `broker_id` leads the partition.
    fn new(image: &ClusterImage, broker_id: BrokerId, partition: TopicPartition, restore: &Restore) -> Option<Self> {
        let RestoreState::Copying { skips_damaged } = restore.state else { return None };
        let topic_id = partition.topic_id;
        let state = image.partition(topic_id, partition.partition)?;
        if state.leader != Some(broker_id) {
            return None;
        }
        let name = PartitionName { topic: image.topics[&topic_id].name.clone(), partition: partition.partition };
        Some(Self {
            source_name: name.clone(),
            name,
            partition,
            leader_epoch: state.leader_epoch,
            generation: image.remote.topics.get(&topic_id).copied(),
            source: restore.source,
            backup: image.remote.backup_sources.get(&topic_id).copied(),
            next_offset: image.remote.logs.get(&partition).map_or(restore.start_offset, |log| log.end_offset()),
            end_offset: restore.end_offset,
            skips_damaged,
        })
    }

    /// The reason to stop, if no segment has these offsets.
    pub fn gap(&self, offsets: Range<Offset>) -> Option<Damage> {
        if offsets.is_empty() || self.skips_damaged {
            return None;
        }
        let directory = layout::partition_directory(self.source.store_id, &self.source_name, self.source.generation);
        Some(Damage::Gap { first: offsets.start, last: offsets.end.plus(-1), directory })
    }
}

fn overlaps(transaction: &AbortedTransaction, offsets: &Range<Offset>) -> bool {
    transaction.first_offset < offsets.end && offsets.start <= transaction.last_offset
}
