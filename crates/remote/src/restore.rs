//! Restores topics from another cluster's directory, which is only read.
//!
//! Any broker plans a topic's restore and has the controller create it (`planning`). Each leader then copies its
//! partition as a series of uploads (`copier`), or into its log if it is not tiered (`refill`). The image and the logs hold
//! the progress, so a restore survives any restart. `points`, `deleted`, `schemas` and `settings` serve restores from a backup.

mod contents;
pub(crate) mod copier;
mod deleted;
mod error;
mod groups;
mod planning;
mod points;
pub(crate) mod refill;
mod schemas;
mod selection;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::{PartitionReport, Plan, Source, State};
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{RestoreState, StoreId};
use vltava_types::{Offset, TopicId};

use crate::catalog::topics::TopicDocument;
use crate::node::Node;
use crate::ownership::{self, Marker};
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::sweeper::{self, notice};
use crate::{Coordinators, RemoteStorage, catalog, document, layout};

const CONCURRENT_REQUESTS: usize = 32;

/// Answers the requests of `vltava restore`.
pub struct Restorer<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    coordinators: &'a dyn Coordinators,
    points: &'a crate::backup::point::Cache,
    own: StoreId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    Live,
    Deleted(Option<u64>),
}

impl RemoteStorage {
    /// Fails unless this broker can use the object store.
    pub fn restorer(&self) -> Result<Restorer<'_>, Failure> {
        let running = self.running.as_ref().map_err(|error| Failure::new(error.to_string()))?;
        let own = self.node.store_id().ok_or_else(|| {
            if let Some(problem) = self.node.problems.get(Job::Write) {
                return Failure::new(problem);
            }
            let pending = match self.node.image().remote.store_id {
                Some(_) => "this broker waits for a new claim to the object store; try again",
                None => "this cluster has no directory in the object store yet; it needs remote.storage.version 1",
            };
            Failure::retriable(self.node.problems.get(Job::Check).unwrap_or_else(|| pending.to_owned()))
        })?;
        Ok(Restorer {
            node: &self.node,
            store: &*running.store,
            coordinators: &*running.coordinators,
            points: &running.points,
            own,
        })
    }
}

impl Restorer<'_> {
    pub async fn sources(&self) -> Result<Vec<Source>, Failure> {
        self.sources_of(Wanted::Live).await
    }

    /// The deleted topics that are still in the store, this cluster's too: of one generation, or the newest of each name.
    pub async fn deleted_sources(&self, generation: Option<u64>) -> Result<Vec<Source>, Failure> {
        self.sources_of(Wanted::Deleted(generation)).await
    }

    async fn sources_of(&self, wanted: Wanted) -> Result<Vec<Source>, Failure> {
        let mut sources = vec![];
        for store_id in ownership::clusters(self.store).await? {
            let topics = if store_id == self.own && wanted == Wanted::Live {
                continue;
            } else {
                self.topics(store_id, wanted).await?
            };
            if !topics.is_empty() {
                sources.push(Source { topics, ..self.describe(store_id).await });
            }
        }
        Ok(sources)
    }

    pub fn progress(&self, topics: &BTreeSet<String>, metadata_offset: i64) -> Result<Plan, Failure> {
        let image = self.image_from(metadata_offset)?;
        let mut plan = Plan { metadata_offset: image.offset.0, ..Plan::default() };
        for topic in topics {
            let found = image.topic_id(topic).map(|id| reports(&image, id)).filter(|found| !found.is_empty());
            plan.partitions.extend(
                found.ok_or_else(|| Failure::new(format!("topic {topic} was deleted, or is no longer tiered")))?,
            );
        }
        Ok(plan)
    }

    /// Without its topics.
    async fn describe(&self, store_id: StoreId) -> Source {
        let marker = document::read::<Marker>(self.store, &layout::marker(store_id)).await;
        let (cluster_id, created_at) = marker.ok().map(|it| (it.cluster_id, it.created_at)).unzip();
        Source { directory: layout::cluster_directory(store_id), cluster_id, created_at, topics: BTreeMap::new() }
    }

    async fn topics(&self, store_id: StoreId, wanted: Wanted) -> Result<BTreeMap<String, u64>, StoreError> {
        let parent = layout::topics_directory(store_id);
        let mut topics = BTreeMap::new();
        let names = stream::iter(self.store.list(&parent).await?.directories);
        let mut found = names.map(|name| self.topic(store_id, name, wanted)).buffered(CONCURRENT_REQUESTS);
        while let Some(topic) = found.next().await {
            if let Some((name, generation)) = topic? {
                let newest = topics.entry(name).or_default();
                *newest = generation.max(*newest);
            }
        }
        Ok(topics)
    }

    /// The full name and the generation, if the directory holds a wanted topic.
    async fn topic(
        &self,
        store_id: StoreId,
        name: String,
        wanted: Wanted,
    ) -> Result<Option<(String, u64)>, StoreError> {
        let (Some(generation), Some((topic, _))) = (layout::parse_topic_directory(&name), name.rsplit_once('-')) else {
            return Ok(None);
        };
        let directory = format!("{}/{name}", layout::topics_directory(store_id));
        let listing = self.store.list(&directory).await?;
        // The cluster's own notice may not be written yet.
        let is_deleted = notice::is_among(&listing.objects)
            || (store_id == self.own && sweeper::has_ended(&self.node.image(), generation));
        let is_wanted = match wanted {
            Wanted::Live => !is_deleted,
            Wanted::Deleted(only) => is_deleted && only.is_none_or(|only| only == generation.0),
        };
        if !is_wanted {
            return Ok(None);
        }
        if topic.len() == layout::MAX_TOPIC_CHARS {
            match catalog::read::<TopicDocument>(self.store, &directory).await {
                Ok(Some(document)) => return Ok(Some((document.name, generation.0))),
                Err(error @ StoreError::Failed(_)) => return Err(error),
                // The topic's restore reports it.
                _ => {}
            }
        }
        Ok(catalog::topics::has_objects(self.store, &directory, listing)
            .await?
            .then(|| (topic.to_owned(), generation.0)))
    }

    fn source(&self, directory: &str) -> Result<StoreId, Failure> {
        let store_id = layout::parse_cluster_directory(directory);
        store_id.ok_or_else(|| Failure::new(format!("{directory:.100} is not a cluster's directory")))
    }

    fn image_from(&self, metadata_offset: i64) -> Result<Arc<ClusterImage>, Failure> {
        let image = Some(self.node.image()).filter(|image| metadata_offset <= image.offset.0);
        image.ok_or_else(|| Failure::retriable("the broker's metadata is out of date"))
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self { message: error.to_string(), is_retriable: matches!(error, StoreError::Failed(_)) }
    }
}

fn reports(image: &ClusterImage, topic_id: TopicId) -> Vec<PartitionReport> {
    let reports = image.remote.restores_of(topic_id).map(|(id, restore)| {
        let log = image.remote.logs.get(&id).cloned().unwrap_or_default();
        let copied = log.end_offset().max(restore.start_offset);
        let (state, end_offset, max_timestamp, missing) = match &restore.state {
            RestoreState::Copying { .. } => {
                let has_leader = image.partition(topic_id, id.partition).is_some_and(|state| state.leader.is_some());
                let offsets_left = restore.end_offset.0 - copied.0;
                (State::Copying { offsets_left, has_leader }, copied, -1, vec![])
            }
            RestoreState::Stopped { reason } => (State::Stopped(reason.clone()), copied, log.max_timestamp().0, vec![]),
            RestoreState::Finished { end_offset, max_timestamp, missing, .. } => {
                (State::Finished, *end_offset, max_timestamp.0, numbers(missing))
            }
        };
        PartitionReport {
            topic: image.topics[&topic_id].name.clone(),
            partition: id.partition.0,
            start_offset: restore.start_offset.0,
            end_offset: end_offset.0,
            max_timestamp,
            missing,
            state,
        }
    });
    reports.collect()
}

fn numbers(ranges: &[(Offset, Offset)]) -> Vec<(i64, i64)> {
    ranges.iter().map(|(start, end)| (start.0, end.0)).collect()
}
