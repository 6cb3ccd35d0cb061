//! Finds the deleted topics that backup points or tiered segments still hold.

use std::collections::BTreeMap;

use futures::{FutureExt, StreamExt, stream};
use vltava_admin_messages::inventory::SCHEMAS_TOPIC;
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::DeletedTopic;
use vltava_metadata::remote::{BackupPoint, Generation, StoreId};
use vltava_types::TopicId;

use super::points::CONCURRENT_POINTS;
use super::{Restorer, Wanted};
use crate::backup::point::{self, Head};
use crate::catalog::topics::TopicDocument;
use crate::store::{StoreError, retry_if_corrupt};
use crate::sweeper::notice::TopicNotice;
use crate::{catalog, document, layout};

/// A topic in the last point that has it.
struct LastSaved {
    id: String,
    generation: Option<u64>,
    time: i64,
    /// Just before the next point.
    at: i64,
}

impl Restorer<'_> {
    /// The newest deleted topic of each name, or that of one generation.
    pub async fn deleted_topics(
        &self,
        from: &str,
        generation: Option<u64>,
    ) -> Result<BTreeMap<String, DeletedTopic>, Failure> {
        let store_id = self.source(from)?;
        let points = point::list(self.store, store_id).await?;
        let mut saved = self.last_saved(store_id, &points, generation).await?;
        let mut deleted = BTreeMap::new();
        for (name, generation) in self.topics(store_id, Wanted::Deleted(generation)).await? {
            let directory = layout::topic_directory(store_id, &name, Generation(generation));
            let deleted_at = match document::read::<TopicNotice>(self.store, &layout::notice(&directory)).await {
                Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                notice => notice.map_or(i64::MAX, |notice| notice.since),
            };
            let last = saved.get(&name).and_then(|all| all.first());
            let mut is_newer = last.is_none_or(|it| it.generation != Some(generation) && it.time < deleted_at);
            if let Some(untiered) = last.filter(|it| is_newer && it.generation.is_none()) {
                is_newer = self.generation_of(store_id, &name, &untiered.id).await? != Some(generation);
            }
            let topic: &mut DeletedTopic = deleted.entry(name.clone()).or_default();
            let next = points.iter().find(|it| deleted_at <= it.time.0).or(points.last());
            topic.schemas_until = next.map_or(0, |it| it.time.0);
            if is_newer {
                // The notice follows the deletion by up to an interval, and its subjects may have gone with it.
                let margin_ms = i64::try_from(self.node.task_interval().as_millis() * 2).unwrap_or(i64::MAX);
                let before = deleted_at.min(self.node.replicas.clock().latest().0).saturating_sub(margin_ms);
                topic.time = points.iter().rfind(|it| it.time.0 <= before).or(points.first()).map_or(0, |it| it.time.0);
                topic.predecessors = saved.remove(&name).into_iter().flatten().map(|it| it.at).collect();
            }
        }
        for (name, mut all) in saved {
            let topic = deleted.entry(name).or_default();
            let LastSaved { id, time, at, .. } = all.remove(0);
            (topic.id, topic.time, topic.at) = (Some(id), time, at);
            topic.predecessors = all.iter().map(|it| it.at).collect();
        }
        Ok(deleted)
    }

    /// The last generation in which a topic was tiered.
    pub(super) async fn generation_of(
        &self,
        store_id: StoreId,
        name: &str,
        id: &str,
    ) -> Result<Option<u64>, StoreError> {
        let parent = layout::topics_directory(store_id);
        let mut found = None;
        for listed in self.store.list(&parent).await?.directories {
            let Some(generation) = layout::parse_topic_directory(&listed) else { continue };
            let directory = layout::topic_directory(store_id, name, generation);
            if directory == format!("{parent}/{listed}")
                && catalog::read::<TopicDocument>(self.store, &directory).await?.is_some_and(|it| it.id == id)
            {
                found = found.max(Some(generation.0));
            }
        }
        Ok(found)
    }

    /// The deleted topics of each name, newest first. Of another cluster, a topic counts as deleted if the newest point lacks it.
    async fn last_saved(
        &self,
        store_id: StoreId,
        points: &[BackupPoint],
        generation: Option<u64>,
    ) -> Result<BTreeMap<String, Vec<LastSaved>>, StoreError> {
        let read = |point: BackupPoint| async move {
            let key = point::head_key(point);
            (point.time.0, retry_if_corrupt(|| document::read::<Head>(self.store, &key)).await)
        };
        let reads = Vec::from_iter(points.iter().rev().filter(|it| it.is_whole).map(|point| read(*point).boxed()));
        let mut heads = stream::iter(reads).buffered(CONCURRENT_POINTS);
        let image = self.node.image();
        let mut newest = None;
        let mut found = BTreeMap::new();
        let mut next_time = self.node.replicas.clock().latest().0.max(points.last().map_or(0, |it| it.time.0)) + 1;
        while let Some((time, head)) = heads.next().await {
            let at = std::mem::replace(&mut next_time, time) - 1;
            let topics = match head {
                Ok(head) => head.topics,
                // It has just expired.
                Err(StoreError::NotFound(_)) => continue,
                Err(error @ StoreError::Failed(_)) => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "the search for deleted topics skips a damaged backup point");
                    continue;
                }
            };
            let newest = newest.get_or_insert_with(|| topics.clone());
            for (name, topic) in topics {
                let is_live = if store_id == self.own {
                    topic.id.parse().is_ok_and(|id| image.topic(TopicId(id)).is_some())
                } else {
                    newest.get(&name).is_some_and(|it| it.id == topic.id)
                };
                if !is_live && name != SCHEMAS_TOPIC && generation.is_none_or(|it| topic.generation == Some(it)) {
                    let all: &mut Vec<LastSaved> = found.entry(name).or_default();
                    if all.last().is_none_or(|later| later.id != topic.id) {
                        all.push(LastSaved { id: topic.id, generation: topic.generation, time, at });
                    }
                }
            }
        }
        Ok(found)
    }
}
