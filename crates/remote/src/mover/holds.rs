//! Suspends the deletions in the former directories while they have segments to copy, and ends the move.

use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::remote::StoreId;
use vltava_storage::PartitionName;

use super::Mover;
use crate::layout;
use crate::status::Job;
use crate::store::StoreError;

impl Mover<'_> {
    pub(super) async fn hold(&self, store_id: StoreId) {
        let mut next_review = None;
        while self.is_moving_to(store_id) {
            let (image, access) = (self.node.image(), self.node.access());
            let result = match next_review {
                _ if !access.is_some_and(|access| access.store_id == store_id && access.is_on_duty) => Ok(()),
                _ if !image.remote.has_unmoved() => self.end(&image, store_id).await,
                None => self.set_holds(&image, store_id, true).await.map(|()| next_review = Some(Instant::now())),
                Some(due) if Instant::now() < due => Ok(()),
                Some(_) => self.review(&image, store_id).await.map(|next| next_review = Some(next)),
            };
            let problem = result.err().map(|error| format!("cannot change the hold on a former directory: {error}"));
            self.node.problems.report(Job::Hold, problem);
            self.pause().await;
        }
        self.node.problems.clear(Job::Hold);
    }

    /// Releases the holds if all unmoved segments are gone. Returns when to repeat it, for one listing per task interval.
    async fn review(&self, image: &ClusterImage, store_id: StoreId) -> Result<Instant, StoreError> {
        let (mut is_needed, mut next_review) = (false, Instant::now());
        for (id, log) in Vec::from_iter(image.remote.logs.iter().filter(|(_, log)| log.last_unmoved().is_some())) {
            let name = PartitionName { topic: image.topics[&id.topic_id].name.clone(), partition: id.partition };
            for former in &image.remote.former_stores {
                let directory = layout::partition_directory(*former, &name, image.remote.topics[&id.topic_id]);
                let names = self.store.list(&directory).await?.objects;
                is_needed |=
                    names.iter().filter_map(|name| layout::parse_segment_object(name)).any(|id| log.contains(id));
                next_review += self.node.task_interval();
            }
            if is_needed {
                break;
            }
        }
        self.set_holds(image, store_id, is_needed).await.map(|()| next_review)
    }

    async fn end(&self, image: &ClusterImage, store_id: StoreId) -> Result<(), StoreError> {
        self.set_holds(image, store_id, false).await?;
        if self.node.change(RemoteChange::EndMove { store_id }).await.is_ok() {
            let former = Vec::from_iter(image.remote.former_stores.iter().copied().map(layout::cluster_directory));
            tracing::info!(?former, "this cluster no longer needs its former directories in the object store");
        }
        Ok(())
    }

    /// Looks first, because a directory may be gone, and a clone may only be allowed to read there.
    async fn set_holds(&self, image: &ClusterImage, store_id: StoreId, is_needed: bool) -> Result<(), StoreError> {
        for former in &image.remote.former_stores {
            let names = self.store.list(&layout::claims_directory(*former)).await?.objects;
            let key = layout::hold(*former, store_id);
            match (names.iter().any(|name| layout::parse_hold(name) == Some(store_id)), is_needed) {
                (false, true) if !names.is_empty() => self.store.put(&key, vec![]).await?,
                (true, false) => self.store.delete(vec![key]).await?,
                _ => {}
            }
        }
        Ok(())
    }
}
