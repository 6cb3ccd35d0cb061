//! Keeps a description of each tiered topic in its directory.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use vltava_host::clock;
use vltava_host::schedule::Stopwatch;
use vltava_metadata::configs::{copy_class, topic_configs};
use vltava_metadata::remote::{Generation, RestoreState, StoreId};
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_types::{TimestampMs, TopicId, TopicPartition};

use crate::layout;
use crate::node::Node;
use crate::store::{Listing, Store, StoreError};

const CONCURRENT_WRITES: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDocument {
    pub name: String,
    /// Empty in the documents of releases up to 0.1.3.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
    /// The cluster's defaults for the configs that could delete restored records.
    pub defaults: BTreeMap<String, String>,
    /// For each partition. `None` before its first upload or deletion.
    pub start_offsets: Vec<Option<i64>>,
    /// This and the following fields are lower bounds, because they change too often to be kept current.
    pub end_offsets: Vec<i64>,
    pub leader_epoch: i32,
    pub next_producer_id: i64,
}

/// The documents that this broker has written, with their times.
#[derive(Default)]
pub struct TopicCatalog(BTreeMap<(StoreId, Generation), (TopicDocument, Stopwatch)>);

impl TopicCatalog {
    /// Writes the documents that differ from the image.
    pub async fn update(
        &mut self,
        node: &Node,
        store: &dyn Store,
        store_id: StoreId,
        image: &ClusterImage,
    ) -> Result<(), StoreError> {
        let mut before = std::mem::take(&mut self.0);
        let mut changed = vec![];
        let interval = node.duration("vltava.remote.storage.upload.interval.ms");
        for (&topic_id, &generation) in &image.remote.topics {
            let new = TopicDocument::of(node, image, topic_id);
            match before.remove(&(store_id, generation)) {
                Some((old, at))
                    if old.has_settings_of(&new) && (old.end_offsets == new.end_offsets || at.elapsed() < interval) =>
                {
                    self.0.insert((store_id, generation), (old, at));
                }
                _ => changed.push((generation, new)),
            }
        }
        let write = |(generation, document): (Generation, TopicDocument)| async move {
            let directory = layout::topic_directory(store_id, &document.name, generation);
            super::replace(store, &directory, &layout::topic_document(image.offset, clock::now()), Some(&document))
                .await?;
            Ok::<_, StoreError>((generation, document))
        };
        let mut writes = stream::iter(changed).map(write).buffer_unordered(CONCURRENT_WRITES);
        while let Some((generation, document)) = writes.next().await.transpose()? {
            self.0.insert((store_id, generation), (document, Stopwatch::start()));
        }
        Ok(())
    }
}

/// Makes sure that the catalog knows a partition before its first segment is stored.
pub async fn announce(node: &Node, store: &dyn Store, store_id: StoreId, id: TopicPartition) -> Result<(), StoreError> {
    let image = node.image();
    let has_segments = image.remote.logs.get(&id).is_some_and(|log| log.size_bytes() > 0);
    let Some(generation) = image.remote.topics.get(&id.topic_id).filter(|_| !has_segments) else { return Ok(()) };
    let topic = &image.topics[&id.topic_id];
    let directory = layout::topic_directory(store_id, &topic.name, *generation);
    if let Ok(Some(TopicDocument { start_offsets, .. })) = super::read(store, &directory).await
        && topic.partitions.len() <= start_offsets.len()
    {
        return Ok(());
    }
    let document = TopicDocument::of(node, &image, id.topic_id);
    // The topic's partitions announce it at once, and so share one name.
    match super::replace(store, &directory, &layout::topic_document(image.offset, TimestampMs(0)), Some(&document))
        .await
    {
        // Another broker has replaced it before it was read back.
        Err(StoreError::NotFound(_)) if !super::versions(store, &directory).await?.is_empty() => Ok(()),
        written => written,
    }
}

/// Some servers, such as SeaweedFS, still list a directory after its objects were deleted.
pub async fn has_objects(store: &dyn Store, directory: &str, mut listing: Listing) -> Result<bool, StoreError> {
    while listing.objects.is_empty()
        && let Some(partition) = listing.directories.pop()
    {
        listing.objects = store.list(&format!("{directory}/{partition}")).await?.objects;
    }
    Ok(!listing.objects.is_empty())
}

/// The cluster's defaults for the configs that could delete restored records.
pub fn defaults(node: &Node, image: &ClusterImage) -> BTreeMap<String, String> {
    let configs = node.config.with_image(image);
    let entry = |name: &str| Some((name.to_owned(), configs.topic_value(TopicId::ZERO, name)?.value?));
    let names = topic_configs().iter().map(|config| config.name);
    names.filter(|name| copy_class(name).is_default_saved()).filter_map(entry).collect()
}

impl TopicDocument {
    pub fn of(node: &Node, image: &ClusterImage, topic_id: TopicId) -> Self {
        let topic = &image.topics[&topic_id];
        let remote = &image.remote;
        let ids = || topic.indexed_partitions().map(|(partition, _)| TopicPartition { topic_id, partition });
        let end_offset = |id| match remote.restores.get(&id) {
            // A restore from this unfinished copy must not look complete.
            Some(restore) if !matches!(restore.state, RestoreState::Finished { .. }) => restore.end_offset.0,
            _ => remote.logs.get(&id).map_or(0, |log| log.end_offset().0),
        };
        let replicas = topic.partitions.first().map_or(1, |first| first.replicas.len() - first.removing_replicas.len());
        Self {
            name: topic.name.clone(),
            id: topic_id.to_string(),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            configs: image
                .configs
                .get(&ConfigResource::Topic(topic_id))
                .map(|it| BTreeMap::clone(it))
                .unwrap_or_default(),
            defaults: defaults(node, image),
            start_offsets: ids().map(|id| Some(remote.logs.get(&id)?.start_offset().0)).collect(),
            end_offsets: ids().map(end_offset).collect(),
            leader_epoch: topic.indexed_partitions().map(|(_, state)| state.leader_epoch.0).max().unwrap_or(0),
            next_producer_id: image.next_producer_id.0,
        }
    }

    fn has_settings_of(&self, other: &Self) -> bool {
        (self.replication_factor, &self.configs, &self.defaults, &self.start_offsets)
            == (other.replication_factor, &other.configs, &other.defaults, &other.start_offsets)
    }
}
