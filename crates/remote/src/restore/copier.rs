//! Copies the segments of the partitions that this broker leads and restores.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::remote::{BackupSource, Generation, Restore, RestoreSource, RestoreState};
use vltava_storage::PartitionName;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition};

use super::contents::{self, Piece};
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
    /// Differs if the topic is restored under another name.
    source_name: PartitionName,
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// `None` unless the new topic is tiered.
    generation: Option<Generation>,
    source: RestoreSource,
    backup: Option<BackupSource>,
    next_offset: Offset,
    pub end_offset: Offset,
    pub skips_damaged: bool,
}

pub async fn run(node: &Node, store: &dyn Store, uploader: &Uploader<'_>, points: &point::Cache) {
    let copier = Copier { node, store, uploader, points };
    let (mut copies, mut copying) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        for task in tasks(node, &copying) {
            copying.insert(task.partition);
            copies.push(copier.attempt(task).boxed());
        }
        tokio::select! {
            biased;
            Some(id) = copies.next() => {
                copying.remove(&id);
            }
            () = sleep(PAUSE.min(node.task_interval())) => {}
        }
    }
}

fn tasks(node: &Node, copying: &BTreeSet<TopicPartition>) -> Vec<Task> {
    let image = node.image();
    let tasks = image.remote.restores.iter().filter_map(|(id, restore)| {
        let Restore { source, start_offset, end_offset, state: RestoreState::Copying { skips_damaged } } = *restore
        else {
            return None;
        };
        let state = image.partition(id.topic_id, id.partition)?;
        (state.leader == Some(node.config.node_id) && !copying.contains(id) && node.store_id().is_some()).then(|| {
            let name = PartitionName { topic: image.topics[&id.topic_id].name.clone(), partition: id.partition };
            Task {
                source_name: name.clone(),
                name,
                partition: *id,
                leader_epoch: state.leader_epoch,
                generation: image.remote.topics.get(&id.topic_id).copied(),
                source,
                backup: image.remote.backup_sources.get(&id.topic_id).copied(),
                next_offset: image.remote.logs.get(id).map_or(start_offset, |log| log.end_offset()),
                end_offset,
                skips_damaged,
            }
        })
    });
    tasks.take(CONCURRENT_PARTITIONS - copying.len()).collect()
}

impl Copier<'_> {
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
        let mut entry = None;
        if let Some(BackupSource { store_id, time, topic_id }) = task.backup {
            let saved = self.points.load(self.store, store_id, time).await?;
            let id = topic_id.to_string();
            let (name, _) =
                saved.head.topics.iter().find(|(_, it)| it.id == id).ok_or(RestoreError::TopicNotInBackup)?;
            task.source_name.topic.clone_from(name);
            // A plan that ends beyond the point has chosen the later tiered segments instead.
            let is_planned =
                |it: &&Entry| task.source.generation == contents::UNTIERED || task.end_offset.0 <= it.restored_end();
            entry = saved.entry(TopicPartition { topic_id, ..task.partition }).filter(is_planned).cloned();
        }
        let (source, offsets) = ((task.source, &task.source_name, entry.as_ref()), task.next_offset..task.end_offset);
        let pieces = contents::pieces(self.store, source, offsets, task.leader_epoch).await?;
        match (task.generation, &entry) {
            (Some(generation), _) => {
                let leader = RemoteLeader { partition: task.partition, generation, leader_epoch: task.leader_epoch };
                self.copy(task, leader, entry.as_ref(), pieces).await
            }
            (None, Some(entry)) => refill::run((self.node, self.store, self.uploader), task, entry, &pieces)
                .await
                .map(|()| Outcome::Recorded),
            (None, None) => Err(RestoreError::NotTiered),
        }
    }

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
                Err(error) => return self.end(task, leader, Some(Damage::Object(error))).await,
            }
        }
        for Piece { offsets, keys, is_of_backup } in pieces {
            if let Some(gap) = task.gap(task.next_offset..offsets.start) {
                return self.end(task, leader, Some(gap)).await;
            }
            let (mut upload, _memory) = match download::segment(self.store, self.uploader, &keys).await {
                Ok(downloaded) => downloaded,
                Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                Err(error) if task.skips_damaged => {
                    tracing::warn!(partition = %task.name, %error, "the restore skips a segment");
                    continue;
                }
                Err(error) => return self.end(task, leader, Some(Damage::Object(error))).await,
            };
            // The log may start within its first segment.
            upload.manifest.base_offset = offsets.start.max(task.next_offset).0;
            if is_of_backup {
                let overlapping =
                    aborted.iter().filter(|it| it.first_offset < offsets.end && offsets.start <= it.last_offset);
                upload.manifest.aborted = overlapping.copied().map(Into::into).collect();
            }
            if self.uploader.publish(&task.name, leader, upload).await? == Outcome::Skipped {
                return Ok(Outcome::Skipped);
            }
            self.node.problems.clear(Job::Restore(task.partition));
            task.next_offset = offsets.end;
        }
        if let Some(closing) =
            entry.and_then(contents::closing).filter(|it| it.manifest.base_offset == task.next_offset.0)
        {
            task.next_offset = closing.manifest.end_offset();
            if self.uploader.publish(&task.name, leader, closing).await? == Outcome::Skipped {
                return Ok(Outcome::Skipped);
            }
        }
        self.end(task, leader, task.gap(task.next_offset..task.end_offset)).await
    }

    async fn end(
        &self,
        task: &Task,
        leader: RemoteLeader,
        mut damage: Option<Damage>,
    ) -> Result<Outcome, RestoreError> {
        // A running source may have deleted its first records since the plan.
        if damage.is_some()
            && task.backup.is_none()
            && let start_offset = self.source_start(task).await?.min(task.end_offset)
            && task.next_offset < start_offset
        {
            let log = self.node.image().remote.logs.get(&task.partition).cloned();
            if log.is_some_and(|log| log.start_offset() == task.next_offset) {
                let change = RemoteChange::Trim { leader, start_offset };
                return self.node.change(change).await.map(|()| Outcome::Recorded).map_err(RestoreError::Controller);
            }
            // The copied records are now the only ones, so the operator decides about the gap after them.
            let (first, last) = (task.next_offset, start_offset.plus(-1));
            damage = Some(Damage::DeletedAtSource { first, last });
        }
        let damage = damage.map(|damage| damage.to_string());
        match &damage {
            Some(error) => tracing::error!(partition = %task.name, error, "stopping the restore"),
            None => tracing::info!(partition = %task.name, end_offset = %task.next_offset, "finishing the restore"),
        }
        match self.node.change(RemoteChange::EndRestore { leader, damage }).await {
            Ok(()) => Ok(Outcome::Recorded),
            Err(error) if error.code == ErrorCode::NotLeaderOrFollower => Ok(Outcome::Skipped),
            Err(error) => Err(RestoreError::Controller(error)),
        }
    }

    async fn source_start(&self, task: &Task) -> Result<Offset, RestoreError> {
        let id = task.partition;
        let topic_directory = &layout::topic_directory(task.source.store_id, &task.name.topic, task.source.generation);
        let document = match catalog::read::<TopicDocument>(self.store, topic_directory).await {
            Err(error @ StoreError::Failed(_)) => return Err(error.into()),
            read => read.ok().flatten(),
        };
        let start = document.and_then(|it| *it.start_offsets.get(usize::try_from(id.partition.0).ok()?)?);
        Ok(Offset(start.unwrap_or(0)))
    }
}

impl Task {
    /// The reason to stop, if no segment has these offsets.
    pub fn gap(&self, offsets: Range<Offset>) -> Option<Damage> {
        (!offsets.is_empty() && !self.skips_damaged).then(|| {
            let directory =
                layout::partition_directory(self.source.store_id, &self.source_name, self.source.generation);
            Damage::Gap { first: offsets.start, last: offsets.end.plus(-1), directory }
        })
    }
}
