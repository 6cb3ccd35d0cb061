//! Raises the log start offsets of tiered partitions. It needs only the controller, so it works without the store.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use vltava_host::task;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::recovery::CLEANUP_PAUSED_UNTIL;
use vltava_replica::partition::Partition;
use vltava_types::{ErrorCode, Offset, TopicPartition};

use crate::node::Node;
use crate::{RemoteStorage, plan};

const CONCURRENT_CHANGES: usize = 8;
const FOLLOWER_CHECK_PAUSE: Duration = Duration::from_millis(250);

pub async fn run(node: &Node) {
    let mut job = node.job("tiered-retention");
    loop {
        job.wait(node.task_interval()).await;
        let paused_until_ms = node.number(CLEANUP_PAUSED_UNTIL);
        let image = node.image();
        let changes = node.survey(move |partition, position| {
            let now = partition.clock().deletion_time();
            // A mirror follows the log start offset of its source.
            let is_mirrored = image.mirrors.topics.contains_key(&partition.id().topic_id);
            if is_mirrored || now.value().unsigned_abs() < paused_until_ms {
                return None;
            }
            let remote = position.tier.log.clone().unwrap_or_default();
            let pending = plan::pending(position);
            let start_offset =
                plan::retention_start(&remote, &pending, &position.config, position.high_watermark, now)?;
            Some(RemoteChange::Trim { leader: position.leader, start_offset })
        });
        let mut results =
            stream::iter(changes.await).map(|change| node.change(change)).buffer_unordered(CONCURRENT_CHANGES);
        let mut has_succeeded = true;
        while let Some(result) = results.next().await {
            has_succeeded &= result.is_ok();
            // After a timeout, the remaining decisions may rest on outdated configs.
            if result.is_err_and(|error| error.code == ErrorCode::RequestTimedOut) {
                break;
            }
        }
        job.succeed_if(has_succeeded);
    }
}

impl RemoteStorage {
    /// [`Partition::delete_records_before`] for both tiers. Returns the log start offset.
    pub async fn delete_records_before(
        &self,
        partition: &Arc<Partition>,
        offset: Option<Offset>,
    ) -> Result<Offset, ErrorCode> {
        // The remote log is first, or a failure would leave a gap between the tiers.
        let trimmed = self.trim(partition, offset).await?;
        let deleting = Arc::clone(partition);
        let local_start = task::blocking(move || deleting.delete_records_before(trimmed.or(offset))).await?;
        if trimmed.is_none() {
            // The topic may have become tiered meanwhile.
            self.trim(partition, offset.or(Some(local_start))).await?;
        }
        Ok(partition.log_start_offset().min(local_start))
    }

    /// Waits until no follower serves the deleted records of a tiered partition. Followers learn the start of the remote
    /// log from the metadata, and report only that of the local one to the leader. The caller sets the timeout.
    pub async fn wait_for_followers(&self, partition: TopicPartition) {
        let image = self.node.image();
        let has_followers =
            image.partition(partition.topic_id, partition.partition).is_some_and(|it| it.replicas.len() > 1);
        if has_followers && image.remote.logs.contains_key(&partition) {
            while self.node.change(RemoteChange::CheckApplied { partition, offset: image.offset }).await.is_err() {
                tokio::time::sleep(FOLLOWER_CHECK_PAUSE).await;
            }
        }
    }

    /// Returns the offset that was meant, if the topic is tiered.
    async fn trim(&self, partition: &Partition, offset: Option<Offset>) -> Result<Option<Offset>, ErrorCode> {
        let Some(position) = partition.tier_position(None)? else { return Ok(None) };
        let start_offset = offset.unwrap_or(position.high_watermark);
        if position.high_watermark < start_offset {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if position.log_start_offset() < start_offset || position.tier.log.is_none() {
            let change = RemoteChange::Trim {
                leader: position.leader,
                start_offset: start_offset.max(position.log_start_offset()),
            };
            self.node.change(change).await.map_err(|error| error.code)?;
        }
        Ok(Some(start_offset))
    }
}
