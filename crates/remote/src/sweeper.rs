//! Deletes the objects of trimmed and merged segments, deleted topics and failed uploads, after a grace period (ADR 19).
//!
//! An object is obsolete if an image shows that no later image can list it. Generations, leader epochs and the ends of
//! remote logs only grow, so any image is safe to use, however old. Each sweep lists the topics' directories and keeps a
//! [`notice`] of what is obsolete. It deletes what has been so for the whole period, unless another cluster has a hold.

pub mod notice;

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use vltava_host::schedule::Stopwatch;
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{Generation, RemoteLog, RestoreSource, RestoreState, SegmentId};
use vltava_types::{PartitionIndex, TopicId, TopicPartition, mutation};

use crate::backup;
use crate::catalog::{self, topics::TopicCatalog};
use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Listing, Store, StoreError};
use crate::{confirmation, document, layout};
use notice::{Notice, TopicNotice};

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
    // It may be a merge that is about to be recorded, also of segments that this image does not have yet.
    let is_merge = |log: &RemoteLog| {
        let begins = log.segment_from(id.base_offset).is_some_and(|first| first.id.base_offset == id.base_offset);
        log.can_merge(id) || (begins && log.end_offset() < id.end_offset && !is_deposed)
    };
    if log.is_some_and(|log| is_merge(log)) && !mutation::is_off("remote-merge-proof") {
        return false;
    }
    let is_passed = log.is_some_and(|log| id.base_offset < log.end_offset());
    !log.is_some_and(|log| log.contains(id)) && (is_deposed || is_passed || mutation::is_off("remote-sweep-proof"))
}

/// Whether the generation's topic was deleted, or is no longer tiered.
pub fn has_ended(image: &ClusterImage, generation: Generation) -> bool {
    generation < image.remote.next_generation && image.remote.topics.values().all(|live| *live != generation)
}

pub async fn run(node: &Node, store: &dyn Store) {
    let mut topics = TopicCatalog::default();
    let mut tenure = None;
    let mut noticed = None;
    let mut swept_at = None;
    let mut job = node.job("bucket-sweep");
    loop {
        job.wait(node.task_interval()).await;
        let image = node.image();
        let Some(access) = node.access().filter(|it| image.remote.store_id == Some(it.store_id)) else { continue };
        let current = Some((access.store_id, access.adoptions));
        if std::mem::replace(&mut tenure, current) != current {
            (topics, noticed, swept_at) = (TopicCatalog::default(), None, None);
        }
        if !access.is_on_duty || mutation::is_off("remote-sweep") {
            node.problems.clear(Job::Sweep);
            node.problems.clear(Job::Catalog);
            topics = TopicCatalog::default();
            job.succeed();
            continue;
        }
        let interval = node.duration("vltava.remote.storage.sweep.interval.ms");
        let is_due = swept_at.is_none_or(|at: Stopwatch| interval <= at.elapsed());
        let sweep = Sweep { node, store, access };
        let generations = (image.remote.next_generation, image.remote.topics.len());
        // The catalog is first, or a restore would take trimmed segments for lost ones. A failure does not prevent the
        // deletions, because a full store needs them.
        let mut saved = topics.update(node, store, access.store_id, &image).await;
        if is_due || noticed != Some(generations) {
            let result = sweep.notice_ended_topics().await;
            noticed = result.is_ok().then_some(generations);
            saved = saved.and(result);
        }
        node.problems
            .report(Job::Catalog, saved.err().map(|error| format!("cannot save the settings of topics: {error}")));
        if is_due {
            match sweep.everything().await {
                Ok(()) => {
                    node.problems.report(Job::Sweep, None);
                    swept_at = Some(Stopwatch::start());
                }
                Err(error) => {
                    // A lock can last for years, so it waits for the next regular sweep.
                    if let StoreError::Refused(_) = error {
                        swept_at = Some(Stopwatch::start());
                    }
                    if sweep.access().is_ok() && node.problems.set(Job::Sweep, &error) {
                        tracing::warn!(%error, "cannot delete obsolete objects; retrying");
                    }
                }
            }
        }
        job.succeed_if(node.problems.get(Job::Sweep).or_else(|| node.problems.get(Job::Catalog)).is_none());
    }
}

/// Moves a refusal to the inner result, because a locked object must not end the sweep.
fn refusal(result: Result<(), StoreError>) -> Result<Result<(), StoreError>, StoreError> {
    match result {
        Ok(()) | Err(StoreError::Refused(_)) => Ok(result),
        Err(error) => Err(error),
    }
}

struct Sweep<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    access: Access,
}

struct TopicDirectory {
    path: String,
    generation: Generation,
    /// `None` if the generation has ended.
    topic_id: Option<TopicId>,
}

impl Sweep<'_> {
    /// A long sweep must notice a hold or a conflicting claim.
    fn access(&self) -> Result<Access, StoreError> {
        let is_same = |it: &Access| (it.store_id, it.adoptions) == (self.access.store_id, self.access.adoptions);
        self.node.access().filter(is_same).ok_or_else(|| StoreError::Failed("the claim is not confirmed".to_owned()))
    }

    /// The time for new notices, and the latest one of those that are due. Read it after the image.
    fn times(&self) -> Result<(i64, i64), StoreError> {
        let access = self.access()?;
        let time = self.node.replicas.clock().read();
        if time.awaits_reading {
            return Err(StoreError::Failed("no other node's clock has been read yet".to_owned()));
        }
        let grace_ms = self.node.number("vltava.remote.storage.deletion.grace.ms") as i64;
        let due = time.deletion_time.0.saturating_sub(if mutation::is_off("remote-grace") { 0 } else { grace_ms });
        let due = backup::kept(self.node).map_or(due, |point| due.min(point.time.0 - 1));
        Ok((time.latest.0, if access.may_delete() { due } else { i64::MIN }))
    }

    /// Without those of generations that the image does not have yet.
    async fn topic_directories(&self) -> Result<Vec<TopicDirectory>, StoreError> {
        let store_id = self.access.store_id;
        let parent = layout::topics_directory(self.access.store_id);
        let names = self.store.list(&parent).await?.directories;
        let image = self.node.image();
        // After an adoption, a topic of the other cluster may have the generation of one of these.
        let live =
            BTreeMap::from_iter(
                image.remote.topics.iter().map(|(id, generation)| {
                    (layout::topic_directory(store_id, &image.topics[id].name, *generation), *id)
                }),
            );
        let directories = names.iter().filter_map(|name| {
            let generation = layout::parse_topic_directory(name).filter(|it| *it < image.remote.next_generation)?;
            let path = format!("{parent}/{name}");
            Some(TopicDirectory { topic_id: live.get(&path).copied(), path, generation })
        });
        Ok(directories.collect())
    }

    /// This does not wait for a sweep, because a restore brings back every topic without a notice.
    async fn notice_ended_topics(&self) -> Result<(), StoreError> {
        for TopicDirectory { path, topic_id, .. } in self.topic_directories().await? {
            let listing = if topic_id.is_none() { self.store.list(&path).await? } else { continue };
            if self.topic_notice(&path, &listing).await?.is_none()
                && catalog::topics::has_objects(self.store, &path, listing).await?
            {
                let notice = TopicNotice { adoptions: self.access.adoptions, since: self.times()?.0 };
                document::write(self.store, &layout::notice(&path), &notice).await?;
            }
        }
        Ok(())
    }

    async fn topic_notice(&self, path: &str, listing: &Listing) -> Result<Option<TopicNotice>, StoreError> {
        let notice = notice::read::<TopicNotice>(self.store, path, &listing.objects).await?;
        Ok(notice.filter(|notice| notice.adoptions == self.access.adoptions))
    }

    async fn everything(&self) -> Result<(), StoreError> {
        // A full store refuses new notices, and needs the deletions in the later directories.
        let mut written = Ok(());
        for TopicDirectory { path, generation, topic_id } in self.topic_directories().await? {
            let listing = self.store.list(&path).await?;
            match topic_id {
                Some(topic_id) => written = written.and(self.live_topic(&path, listing, topic_id, generation).await?),
                None => written = written.and(refusal(self.ended_topic(&path, listing, generation).await)?),
            }
        }
        let parent = layout::groups_directory(self.access.store_id);
        for name in self.store.list(&parent).await?.directories {
            let directory = format!("{parent}/{name}");
            self.access()?;
            catalog::prune(self.store, &directory, &self.store.list(&directory).await?.objects).await?;
        }
        written
    }

    async fn ended_topic(&self, path: &str, listing: Listing, generation: Generation) -> Result<(), StoreError> {
        let Some(TopicNotice { since, .. }) = self.topic_notice(path, &listing).await? else { return Ok(()) };
        let source = RestoreSource { store_id: self.access.store_id, generation };
        let is_due = || {
            let is_restoring = (self.node.image().remote.restores.values())
                .any(|restore| restore.source == source && !matches!(restore.state, RestoreState::Finished { .. }));
            Ok::<_, StoreError>(since <= self.times()?.1 && !is_restoring)
        };
        let mut deleted = Ok(());
        for partition in partitions(&listing) {
            if !is_due()? {
                return Ok(());
            }
            let directory = format!("{path}/{partition}");
            let mut names = self.store.list(&directory).await?.objects;
            names.retain(|name| layout::parse_segment_object(name).is_some() || name == layout::NOTICE);
            deleted = deleted.and(refusal(self.delete(&directory, &names).await)?);
        }
        deleted?;
        if is_due()? {
            // The notice is last, or a restore would take the rest for a damaged topic.
            self.store.delete(catalog::keys(path, &listing.objects)).await?;
            self.store.delete(vec![layout::notice(path)]).await?;
        }
        Ok(())
    }

    /// The inner result is that of writing the notices.
    async fn live_topic(
        &self,
        path: &str,
        listing: Listing,
        topic_id: TopicId,
        generation: Generation,
    ) -> Result<Result<(), StoreError>, StoreError> {
        self.access()?;
        if notice::is_among(&listing.objects) {
            // A clone deleted the topic before this cluster adopted the directory.
            self.store.delete(vec![layout::notice(path)]).await?;
        }
        catalog::prune(self.store, path, &listing.objects).await?;
        let swept = stream::iter(partitions(&listing)).map(|partition| async move {
            self.partition(&format!("{path}/{partition}"), TopicPartition { topic_id, partition }, generation).await
        });
        let written: Vec<_> = swept.buffer_unordered(CONCURRENT_LISTINGS).try_collect().await?;
        Ok(written.into_iter().collect())
    }

    async fn partition(
        &self,
        directory: &str,
        partition: TopicPartition,
        generation: Generation,
    ) -> Result<Result<(), StoreError>, StoreError> {
        let objects = self.store.list(directory).await?.objects;
        let before: Notice = notice::read(self.store, directory, &objects).await?.unwrap_or_default();
        let image = self.node.image();
        let (now, due) = self.times()?;
        if image.remote.topics.get(&partition.topic_id) != Some(&generation) {
            return Ok(Ok(()));
        }
        let log = image.remote.logs.get(&partition).cloned().unwrap_or_default();
        // A copy of the store may have the parts of a merged segment, but not that segment.
        let missing = confirmation::missing(directory, &objects, &log);
        let is_last_copy = |id: SegmentId| {
            missing.iter().any(|(it, _)| it.base_offset < id.end_offset && id.base_offset < it.end_offset)
        };
        let unlisted = objects.iter().filter_map(|name| {
            let id = layout::parse_segment_object(name).filter(|id| !log.contains(*id))?;
            Some((name.clone(), is_obsolete(&image, partition, generation, id) && !is_last_copy(id)))
        });
        let mut next = before.review(unlisted, self.access.adoptions, now);
        let with_due = next.clone();
        let mut names = next.take_due(due);
        names.extend((next.since.is_empty() && notice::is_among(&objects)).then(|| layout::NOTICE.to_owned()));
        let deleted = refusal(self.delete(directory, &names).await)?;
        let next = if deleted.is_ok() { next } else { with_due };
        if next.since.is_empty() || next == before {
            return Ok(deleted);
        }
        Ok(document::write(self.store, &layout::notice(directory), &next).await.and(deleted))
    }

    async fn delete(&self, directory: &str, names: &[String]) -> Result<(), StoreError> {
        if names.is_empty() {
            return Ok(());
        }
        self.store.delete(names.iter().map(|name| format!("{directory}/{name}")).collect()).await
    }
}

fn partitions(listing: &Listing) -> Vec<PartitionIndex> {
    listing.directories.iter().filter_map(|name| name.parse().ok().map(PartitionIndex)).collect()
}

#[cfg(test)]
mod tests;
