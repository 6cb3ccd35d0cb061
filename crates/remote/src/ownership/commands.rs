//! `vltava store fork` and `vltava store adopt`, with which an operator lets a second writer continue.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use vltava_admin_messages::tiering::Failure;
use vltava_host::random;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{Generation, RemoteLog, StoreId};
use vltava_types::{PartitionIndex, TopicPartition};

use super::{claims, directory, holder, list_claims, marks};
use crate::backup::point;
use crate::catalog::{self, topics::TopicCatalog};
use crate::store::Store;
use crate::sweeper::notice::Notice;
use crate::{RemoteStorage, confirmation, document, layout};

const CONCURRENT_LISTINGS: usize = 32;

/// What a partition's directory holds besides the segments of the image.
struct Unlisted {
    directory: String,
    names: BTreeSet<String>,
    has_later_records: bool,
}

impl RemoteStorage {
    /// Leaves the directory `from` for a new one, and returns that. The leaders then copy their segments there.
    pub async fn fork(&self, from: &str) -> Result<String, Failure> {
        let image = self.node.image();
        let (store, store_id) = self.directory()?;
        if image.remote.store_id != Some(store_id) || layout::cluster_directory(store_id) != from {
            let marker = document::read::<super::Marker>(store, &layout::marker(store_id)).await?;
            let is_repeated = marker.moved_from.as_deref() == Some(from);
            return is_repeated.then(|| layout::cluster_directory(store_id)).ok_or_else(changed);
        }
        // A broker with a wrong store must not take the cluster there.
        store.get(&layout::marker(store_id), None).await?;
        let created = StoreId(random::u64());
        let is_recorded = directory::create(&self.node, store, &image, created, Some(store_id)).await?;
        is_recorded.then(|| layout::cluster_directory(created)).ok_or_else(changed)
    }

    /// Makes this cluster the only writer of its directory, and returns that.
    pub async fn adopt(&self, discards_uploads: bool) -> Result<String, Failure> {
        let node = &*self.node;
        let (store, store_id) = self.directory()?;
        store.get(&layout::marker(store_id), None).await?;
        let floor = claims::floor(node.image().remote.claim);
        let (stored, names) = list_claims(store, store_id, floor).await?;
        let image = node.image();
        let name = layout::cluster_directory(store_id);
        if !claims::has_conflict(image.remote.claim, &stored) {
            marks::forget(store, store_id, &names).await?;
            return Ok(name);
        }
        if REMOTE_STORAGE_VERSION.level(&image) < 2 {
            return Err(Failure::new("an adoption needs remote.storage.version 2; run `vltava features upgrade`"));
        }
        if !super::record(node, store_id, image.remote.claim, holder(node)).await {
            return Err(changed());
        }
        let topics = store.list(&layout::topics_directory(store_id)).await?.directories;
        let generations = topics.iter().filter_map(|name| layout::parse_topic_directory(name));
        let next_generation = generations.map(|it| Generation(it.0.saturating_add(1))).max().unwrap_or_default();
        let (mut versioned, unlisted) = survey(store, store_id, &image).await?;
        let later = unlisted.iter().find(|it| it.has_later_records).map(|it| it.directory.as_str());
        let later = later.or((image.remote.next_generation < next_generation).then_some("its own topics"));
        if let Some(place) = later.filter(|_| !discards_uploads) {
            return Err(Failure::new(format!(
                "the other cluster has uploaded records that this one lacks, for example to {place}; `vltava store fork` \
                 keeps them, and --discard-uploads deletes them after the grace period"
            )));
        }

        let mut points = point::list(store, store_id).await?;
        points.retain(|it| image.remote.backup.is_none_or(|own| own.store_id != store_id || own.time < it.time));
        if !discards_uploads && points.iter().any(|it| it.is_whole) {
            return Err(Failure::new(
                "the other cluster has taken backup points; `vltava store fork` keeps them, and --discard-uploads deletes them",
            ));
        }

        let claim = claims::adoption(stored.into_iter().fold(image.remote.claim, Ord::max));
        store.put(&layout::claim(store_id, claim), vec![]).await?;
        marks::forget(store, store_id, &names).await?;
        // A restore must find neither the other cluster's segments nor its documents, whose names may be greater.
        for Unlisted { directory, names, .. } in unlisted.into_iter().filter(|it| !it.names.is_empty()) {
            document::write(store, &layout::notice(&directory), &Notice::of_foreign(names)).await?;
        }
        store.delete(points.into_iter().map(point::head_key).collect()).await?;
        TopicCatalog::default().update(node, store, store_id, &image).await?;
        let groups = layout::groups_directory(store_id);
        versioned.extend(store.list(&groups).await?.directories.iter().map(|name| format!("{groups}/{name}")));
        for directory in versioned {
            catalog::delete_above(store, &directory, image.offset).await?;
        }
        let change = RemoteChange::AdoptStore { store_id, claim, holder: holder(node), next_generation };
        node.change(change).await.map(|()| name).map_err(|error| Failure::retriable(error.message))
    }

    fn directory(&self) -> Result<(&dyn Store, StoreId), Failure> {
        let store = &*self.running.as_ref().map_err(|error| Failure::new(error.to_string()))?.store;
        let store_id = self.node.image().remote.store_id;
        Ok((store, store_id.ok_or_else(|| Failure::new("this cluster has no directory in the object store"))?))
    }
}

fn changed() -> Failure {
    Failure::retriable("the controller did not confirm the cluster's directory and claim")
}

/// The directories of the tiered topics, and what those of their partitions hold.
async fn survey(
    store: &dyn Store,
    store_id: StoreId,
    image: &ClusterImage,
) -> Result<(Vec<String>, Vec<Unlisted>), Failure> {
    let mut topics = vec![];
    let mut partitions = BTreeSet::new();
    for (topic_id, generation) in Vec::from_iter(image.remote.topics.iter().map(|(id, it)| (*id, *it))) {
        let directory = layout::topic_directory(store_id, &image.topics[&topic_id].name, generation);
        let stored = store.list(&directory).await?.directories;
        let stored = stored.iter().filter_map(|name| name.parse().ok().map(PartitionIndex));
        for partition in stored.chain(image.remote.logs_of(topic_id).map(|(id, _)| id.partition)) {
            partitions.insert((format!("{directory}/{partition}"), TopicPartition { topic_id, partition }));
        }
        topics.push(directory);
    }
    let unlisted = stream::iter(partitions).map(|(directory, id)| async move {
        let objects = store.list(&directory).await?.objects;
        compare(directory, objects, &image.remote.logs.get(&id).cloned().unwrap_or_default())
    });
    Ok((topics, unlisted.buffered(CONCURRENT_LISTINGS).try_collect().await?))
}

/// Fails if an object is missing, because local retention would then delete the last copy of its records.
fn compare(directory: String, objects: Vec<String>, log: &RemoteLog) -> Result<Unlisted, Failure> {
    if let Some((_, key)) = confirmation::missing(&directory, &objects, log).first() {
        return Err(Failure::new(format!(
            "the object {key} is missing; `vltava store fork` uploads such records again if a disk has them"
        )));
    }
    let unlisted = objects.into_iter().filter_map(|name| Some((layout::parse_segment_object(&name)?, name)));
    let (ids, names): (Vec<_>, _) = unlisted.filter(|(id, _)| !log.contains(*id)).unzip();
    Ok(Unlisted { directory, names, has_later_records: ids.iter().any(|id| log.end_offset() < id.end_offset) })
}
