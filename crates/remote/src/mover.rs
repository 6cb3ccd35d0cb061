//! Copies the cluster's segments from the directories that it has lost to another cluster (ADR 19).
//!
//! A segment keeps its name, so the remote logs do not change. Reads fall back on the former directories until every
//! segment is copied or deleted. The manifests in the new directory are the only record of progress.

use std::collections::VecDeque;

use futures::future::join_all;
use tokio::time::sleep;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::remote::{SegmentId, StoreId};
use vltava_storage::PartitionName;
use vltava_types::{TopicPartition, mutation};

use crate::layout::{self, SegmentKeys};
use crate::manifest::Manifest;
use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError, first_intact};
use crate::uploader::Uploader;
use crate::{document, download, sweeper};

/// Also the most failed copies that are tried again in vain in one task interval.
const CONCURRENT_COPIES: usize = 8;

type Segment = (TopicPartition, SegmentId);

struct Mover<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    uploader: &'a Uploader<'a>,
    store_id: StoreId,
    /// Any later segment is uploaded to the new directory.
    image: &'a ClusterImage,
}

pub async fn run(node: &Node, store: &dyn Store, uploader: &Uploader<'_>) {
    loop {
        sleep(node.task_interval()).await;
        let image = node.image();
        let Some(store_id) = image.remote.store_id else { continue };
        let mover = Mover { node, store, uploader, store_id, image: &image };
        if mover.may_continue().await
            && mover.copy_all().await
            && node.change(RemoteChange::EndMove { store_id }).await.is_ok()
        {
            let former = Vec::from_iter(image.remote.former_stores.iter().copied().map(layout::cluster_directory));
            tracing::info!(?former, "this cluster no longer needs its former directories in the object store");
        }
        node.problems.clear(Job::Move);
    }
}

impl Mover<'_> {
    /// Waits for the store. Returns false if there is no move, or it is another broker's job.
    async fn may_continue(&self) -> bool {
        let is_moving = |image: &ClusterImage| {
            image.remote.store_id == Some(self.store_id) && !image.remote.former_stores.is_empty()
        };
        while is_moving(&self.node.image()) && self.node.is_first_broker() {
            if self.node.store_id() == Some(self.store_id) {
                return true;
            }
            sleep(self.node.task_interval()).await;
        }
        false
    }

    /// Returns whether the move is complete.
    async fn copy_all(&self) -> bool {
        let (mut untried, mut failed) = (oldest_first(self.image), VecDeque::new());
        while self.may_continue().await {
            let is_retry = untried.is_empty();
            let batch = self.next_batch(if is_retry { &mut failed } else { &mut untried });
            if is_retry && (batch.is_empty() || mutation::is_off("remote-move-retry")) {
                return true;
            }
            let results = join_all(batch.iter().map(|segment| self.copy(*segment, is_retry))).await;
            let is_stalled = results
                .iter()
                .all(|result| result.as_ref().is_err_and(|error| is_retry || matches!(error, StoreError::Failed(_))));
            for (segment, error) in batch.into_iter().zip(results).filter_map(|(it, result)| Some((it, result.err()?)))
            {
                failed.push_back(segment);
                let problem = format!("cannot copy {} segment(s) to the new directory: {error}", failed.len());
                self.node.problems.report(Job::Move, Some(problem));
            }
            if is_stalled {
                sleep(self.node.task_interval()).await;
            }
        }
        false
    }

    /// Drops the segments that have been deleted meanwhile.
    fn next_batch(&self, queue: &mut VecDeque<Segment>) -> Vec<Segment> {
        let (newest, generations) = (self.node.image(), &self.image.remote.topics);
        let is_listed = |&(partition, id): &Segment| {
            !sweeper::is_obsolete(&newest, partition, generations[&partition.topic_id], id)
        };
        std::iter::from_fn(|| queue.pop_front()).filter(is_listed).take(CONCURRENT_COPIES).collect()
    }

    async fn copy(&self, segment: Segment, is_retry: bool) -> Result<(), StoreError> {
        let keys = self.keys(self.store_id, segment);
        let download =
            |store_id| async move { download::segment(self.store, self.uploader, &self.keys(store_id, segment)).await };
        // A failed attempt may have damaged the records beside an earlier attempt's manifest.
        let found = match is_retry {
            true => download(self.store_id).await.map(drop),
            false => document::read::<Manifest>(self.store, &keys.manifest).await.map(drop),
        };
        match found {
            Err(StoreError::NotFound(_)) => {}
            Err(StoreError::Corrupt(_)) if is_retry => {}
            found => return found,
        }
        let (upload, _memory) = first_intact(&self.image.remote.former_stores, download).await?;
        self.uploader.throttle(&upload).await;
        self.uploader.write(&keys, upload).await
    }

    fn keys(&self, store_id: StoreId, (TopicPartition { topic_id, partition }, id): Segment) -> SegmentKeys {
        let name = PartitionName { topic: self.image.topics[&topic_id].name.clone(), partition };
        SegmentKeys::new(&layout::partition_directory(store_id, &name, self.image.remote.topics[&topic_id]), id)
    }
}

/// The other cluster's retention deletes in about this order.
fn oldest_first(image: &ClusterImage) -> VecDeque<Segment> {
    let logs = image.remote.logs.iter();
    let mut segments = Vec::from_iter(logs.flat_map(|(partition, log)| log.segments().map(move |it| (partition, it))));
    segments.sort_by_key(|(_, segment)| segment.uploaded_at);
    segments.into_iter().map(|(partition, segment)| (*partition, segment.id)).collect()
}
