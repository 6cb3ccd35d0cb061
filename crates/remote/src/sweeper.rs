//! Deletes the objects of trimmed segments, deleted topics and failed uploads.
//!
//! An object is deleted only if an image shows that no later image can list it. Generations, leader epochs and the ends of
//! remote logs only grow, so any image is safe to use, however old, and no grace period is needed. The sweeper keeps no
//! durable state: it follows the images, and lists the whole store when it starts and after each sweep interval.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{Generation, RemoteLog, SegmentId, StoreId};
use vltava_types::{PartitionIndex, TopicId, TopicPartition, mutation};

use crate::catalog::{self, topics::TopicCatalog};
use crate::layout::{self, SegmentKeys};
use crate::node::Node;
use crate::status::Job;
use crate::store::{Listing, Store, StoreError};

const CONCURRENT_LISTINGS: usize = 8;

/// Whether the segment is in no remote log, and can never be added to one.
pub fn is_obsolete(image: &ClusterImage, partition: TopicPartition, generation: Generation, id: SegmentId) -> bool {
    if image.remote.topics.get(&partition.topic_id) != Some(&generation) {
        return generation < image.remote.next_generation;
    }
    let log = image.remote.logs.get(&partition);
    let is_unmoved = |log: &RemoteLog| {
        log.last_unmoved().is_some_and(|last| log.start_offset() < id.end_offset && id.end_offset <= last.id.end_offset)
    };
    // The object may be a copy that is about to be recorded.
    if log.is_some_and(|log| is_unmoved(log)) && !mutation::is_off("remote-move-proof") {
        return false;
    }
    let is_deposed = image
        .partition(partition.topic_id, partition.partition)
        .is_some_and(|state| id.leader_epoch < state.leader_epoch);
    let is_passed = log.is_some_and(|log| id.base_offset < log.end_offset());
    !log.is_some_and(|log| log.contains(id)) && (is_deposed || is_passed || mutation::is_off("remote-sweep-proof"))
}

pub async fn run(node: &Node, store: &dyn Store) {
    // The image that was last swept, and the time of the last full listing.
    let mut last: Option<(Arc<ClusterImage>, Instant)> = None;
    let mut topics = TopicCatalog::default();
    loop {
        sleep(node.task_interval()).await;
        let image = node.image();
        let Some(access) = node.access().filter(|it| image.remote.store_id == Some(it.store_id)) else { continue };
        let interval = node.duration("vltava.remote.storage.sweep.interval.ms");
        last.take_if(|(before, listed_at)| {
            before.remote.store_id != image.remote.store_id || interval <= listed_at.elapsed()
        });
        if !access.is_on_duty || mutation::is_off("remote-sweep") {
            node.problems.clear(Job::Sweep);
            node.problems.clear(Job::Catalog);
            topics = TopicCatalog::default();
            continue;
        }
        let store_id = access.store_id;
        let sweep = Sweep { node, store, store_id, image };
        // The catalog is first, or a restore would take trimmed segments for lost ones. A failure does not prevent the
        // deletions, because a full store needs them.
        let failure = topics.update(node, store, store_id, &sweep.image).await.err();
        node.problems.report(Job::Catalog, failure.map(|error| format!("cannot save the settings of topics: {error}")));
        if !access.may_delete() {
            continue;
        }
        let swept = match &last {
            Some((before, listed_at)) => sweep.changes_since(before).await.map(|()| *listed_at),
            None => sweep.everything().await.map(|()| Instant::now()),
        };
        match swept {
            Ok(listed_at) => {
                node.problems.clear(Job::Sweep);
                last = Some((sweep.image, listed_at));
            }
            Err(_) if !sweep.may_delete() => {}
            Err(error) if node.problems.set(Job::Sweep, &error) => {
                tracing::warn!(%error, "cannot delete obsolete objects; retrying")
            }
            Err(_) => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    /// The topics that were deleted or are no longer tiered.
    Ended,
}

struct Sweep<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    store_id: StoreId,
    image: Arc<ClusterImage>,
}

impl Sweep<'_> {
    fn may_delete(&self) -> bool {
        self.node.access().is_some_and(|access| access.store_id == self.store_id && access.may_delete())
    }

    /// A long sweep must notice a hold or a rival.
    async fn delete(&self, keys: Vec<String>) -> Result<(), StoreError> {
        if !self.may_delete() {
            return Err(StoreError::Failed("deletions are suspended".to_owned()));
        }
        self.store.delete(keys).await
    }

    async fn changes_since(&self, before: &ClusterImage) -> Result<(), StoreError> {
        let (old, new) = (&before.remote, &self.image.remote);
        if old.next_generation != new.next_generation || old.topics.len() != new.topics.len() {
            self.topics(Scope::Ended).await?;
        }
        let mut keys = vec![];
        let changed = Vec::from_iter(
            new.logs.changes_since(&old.logs).filter_map(|it| Some((*it.key, it.after?.start_offset()))),
        );
        for (id, start_offset) in changed {
            let (generation, topic) = (new.topics[&id.topic_id], &self.image.topics[&id.topic_id].name);
            let directory = format!("{}/{}", layout::topic_directory(self.store_id, topic, generation), id.partition);
            let known = old
                .logs
                .get(&id)
                .filter(|_| old.topics.get(&id.topic_id) == Some(&generation))
                .cloned()
                .unwrap_or_default();
            let is_trimmed = known.start_offset() < start_offset;
            if known.end_offset() < start_offset || (is_trimmed && known.last_unmoved().is_some()) {
                // Segments or their copies may have come and gone between the two images.
                self.partition(&directory, id, generation).await?;
            } else {
                let trimmed = known.segments().take_while(|segment| segment.id.end_offset <= start_offset);
                keys.extend(trimmed.flat_map(|segment| SegmentKeys::new(&directory, segment.id).for_deletion()));
            }
        }
        self.delete(keys).await
    }

    async fn everything(&self) -> Result<(), StoreError> {
        self.topics(Scope::All).await?;
        let parent = layout::groups_directory(self.store_id);
        for name in self.store.list(&parent).await?.directories {
            let directory = format!("{parent}/{name}");
            catalog::prune(self.store, &directory, &self.store.list(&directory).await?.objects).await?;
        }
        Ok(())
    }

    async fn topics(&self, scope: Scope) -> Result<(), StoreError> {
        let live: BTreeMap<Generation, TopicId> =
            self.image.remote.topics.iter().map(|(id, generation)| (*generation, *id)).collect();
        let parent = layout::topics_directory(self.store_id);
        for name in self.store.list(&parent).await?.directories {
            if let Some(generation) = layout::parse_topic_directory(&name)
                && (scope == Scope::All || !live.contains_key(&generation))
            {
                let topic_id = live.get(&generation).copied().unwrap_or(TopicId::ZERO);
                self.topic(&format!("{parent}/{name}"), topic_id, generation).await?;
            }
        }
        Ok(())
    }

    /// `topic_id` is zero if no topic has the generation.
    async fn topic(&self, directory: &str, topic_id: TopicId, generation: Generation) -> Result<(), StoreError> {
        let Listing { objects, directories: names } = self.store.list(directory).await?;
        if topic_id.is_zero() && generation < self.image.remote.next_generation {
            self.delete(catalog::keys(directory, &objects)).await?;
        } else {
            catalog::prune(self.store, directory, &objects).await?;
        }
        let indexes = Vec::from_iter(names.iter().filter_map(|name| name.parse().ok().map(PartitionIndex)));
        let swept =
            stream::iter(indexes).map(Ok).try_for_each_concurrent(CONCURRENT_LISTINGS, |partition| async move {
                self.partition(&format!("{directory}/{partition}"), TopicPartition { topic_id, partition }, generation)
                    .await
            });
        swept.await
    }

    async fn partition(
        &self,
        directory: &str,
        partition: TopicPartition,
        generation: Generation,
    ) -> Result<(), StoreError> {
        let mut names = self.store.list(directory).await?.objects;
        names.retain(|name| {
            layout::parse_segment_object(name).is_some_and(|id| is_obsolete(&self.image, partition, generation, id))
        });
        let keys = names.iter().map(|name| format!("{directory}/{name}")).collect();
        self.delete(keys).await
    }
}

#[cfg(test)]
mod tests;
