//! Copies the segments of the partitions that this broker leads and restores.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::remote::{Restore, RestoreState};
use vltava_storage::PartitionName;
use vltava_types::{ErrorCode, Offset, TopicPartition};

use super::selection;
use crate::catalog::topics::TopicDocument;
use crate::layout::{self, SegmentKeys};
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::sweeper::notice;
use crate::uploader::Uploader;
use crate::{catalog, download};

const CONCURRENT_PARTITIONS: usize = 8;
const PAUSE: Duration = Duration::from_secs(1);

struct Copier<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    uploader: &'a Uploader<'a>,
}

/// What is left of a partition's restore in one leader epoch.
struct Task {
    name: PartitionName,
    leader: RemoteLeader,
    directory: String,
    next_offset: Offset,
    end_offset: Offset,
    skips_damaged: bool,
}

pub async fn run(node: &Node, store: &dyn Store, uploader: &Uploader<'_>) {
    let copier = Copier { node, store, uploader };
    let (mut copies, mut copying) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        for task in tasks(node, &copying) {
            copying.insert(task.leader.partition);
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
        let Restore { source, end_offset, state: RestoreState::Copying { skips_damaged }, .. } = *restore else {
            return None;
        };
        let state = image.partition(id.topic_id, id.partition)?;
        (state.leader == Some(node.config.node_id) && !copying.contains(id) && node.store_id().is_some()).then(|| {
            let name = PartitionName { topic: image.topics[&id.topic_id].name.clone(), partition: id.partition };
            Task {
                directory: layout::partition_directory(source.store_id, &name, source.generation),
                name,
                leader: RemoteLeader {
                    partition: *id,
                    generation: image.remote.topics[&id.topic_id],
                    leader_epoch: state.leader_epoch,
                },
                next_offset: image.remote.logs[id].end_offset(),
                end_offset,
                skips_damaged,
            }
        })
    });
    tasks.take(CONCURRENT_PARTITIONS - copying.len()).collect()
}

impl Copier<'_> {
    async fn attempt(&self, mut task: Task) -> TopicPartition {
        let result = self.copy(&mut task).await;
        let problem = result.as_ref().err().map(|error| format!("cannot restore {}: {error}", task.name));
        self.node.problems.report(Job::Restore(task.leader.partition), problem);
        if result != Ok(true) {
            sleep(PAUSE).await;
        }
        task.leader.partition
    }

    /// Returns false if the store, the leader or the remote log has changed meanwhile.
    async fn copy(&self, task: &mut Task) -> Result<bool, String> {
        let objects = notice::list_own(self.store, &task.directory).await.map_err(|error| error.to_string())?;
        let mut stored = selection::complete(&objects);
        // The source may still be running.
        stored.retain(|id| id.leader_epoch < task.leader.leader_epoch);
        for id in selection::choose(stored, task.next_offset, task.end_offset) {
            if let Some(gap) = task.gap_below(id.base_offset) {
                return self.end(task, Some(gap)).await;
            }
            let keys = SegmentKeys::new(&task.directory, id);
            let (mut upload, _memory) = match download::segment(self.store, self.uploader, &keys).await {
                Ok(downloaded) => downloaded,
                Err(StoreError::Failed(error)) => return Err(error),
                Err(error) if task.skips_damaged => {
                    tracing::warn!(partition = %task.name, %error, "the restore skips a segment");
                    continue;
                }
                Err(error) => return self.end(task, Some(error.to_string())).await,
            };
            // The log may start within its first segment.
            upload.manifest.base_offset = id.base_offset.max(task.next_offset).0;
            if !self.uploader.publish(&task.name, task.leader, upload).await? {
                return Ok(false);
            }
            self.node.problems.clear(Job::Restore(task.leader.partition));
            task.next_offset = id.end_offset;
        }
        self.end(task, task.gap_below(task.end_offset)).await
    }

    async fn end(&self, task: &Task, mut damage: Option<String>) -> Result<bool, String> {
        // A running source may have deleted its first records since the plan.
        if damage.is_some()
            && let start_offset = self.source_start(task).await?.min(task.end_offset)
            && task.next_offset < start_offset
        {
            let log = self.node.image().remote.logs.get(&task.leader.partition).cloned();
            if log.is_some_and(|log| log.start_offset() == task.next_offset) {
                let change = RemoteChange::Trim { leader: task.leader, start_offset };
                return self.node.change(change).await.map(|()| true).map_err(|error| error.message);
            }
            // The copied records are now the only ones, so the operator decides about the gap after them.
            let (first, last) = (task.next_offset, start_offset.plus(-1));
            damage = Some(format!("the source cluster deleted offsets {first}-{last} before they were copied"));
        }
        match &damage {
            Some(error) => tracing::error!(partition = %task.name, error, "stopping the restore"),
            None => tracing::info!(partition = %task.name, end_offset = %task.next_offset, "finishing the restore"),
        }
        match self.node.change(RemoteChange::EndRestore { leader: task.leader, damage }).await {
            Err(error) if error.code != ErrorCode::NotLeaderOrFollower => Err(error.message),
            result => Ok(result.is_ok()),
        }
    }

    async fn source_start(&self, task: &Task) -> Result<Offset, String> {
        let id = task.leader.partition;
        let (topic_directory, _) = task.directory.rsplit_once('/').expect("a partition's directory is in its topic's");
        let document = match catalog::read::<TopicDocument>(self.store, topic_directory).await {
            Err(StoreError::Failed(error)) => return Err(error),
            read => read.ok().flatten(),
        };
        let start = document.and_then(|it| *it.start_offsets.get(usize::try_from(id.partition.0).ok()?)?);
        Ok(Offset(start.unwrap_or(0)))
    }
}

impl Task {
    /// The reason to stop, if the next stored record is at `offset`.
    fn gap_below(&self, offset: Offset) -> Option<String> {
        let (first, last) = (self.next_offset, offset.plus(-1));
        (first <= last && !self.skips_damaged)
            .then(|| format!("offsets {first}-{last} are missing from {}", self.directory))
    }
}
