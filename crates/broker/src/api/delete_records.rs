//! DeleteRecords: advances the log start offset. Responds once every replica that could become leader has durably
//! advanced its own, so neither an election nor a crash brings deleted records back.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use vltava_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use vltava_types::{ErrorCode, Offset, PartitionIndex, TopicPartition};

use crate::api::RequestContext;
use crate::api::configs::config_resources::configs;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::api::request::refused::{MIN_COMMIT_TIMEOUT, timeout};
use crate::api::request::routing::by_topic;
use crate::partition::Partition;
use crate::topic_creation::is_internal;

/// The special offset that deletes everything below the high watermark.
const HIGH_WATERMARK: i64 = -1;

pub const ACCESS: Access<DeleteRecordsRequest> = Access::per_resource(&[(Operation::Delete, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let deadline = Instant::now() + timeout(request.timeout_ms);
    let pending = context.begin_change();
    let starts = log_start_offsets(context, &request);
    let entries = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|asked| (topic.name.as_str(), asked.partition_index, asked.offset))
    });
    let topics = by_topic(entries).into_iter().map(|(name, offsets)| async move {
        let allowed = context.authorize(Operation::Delete, Resource::topic(name));
        let partitions = offsets.into_iter().map(|(index, offset)| async move {
            let index = PartitionIndex(index);
            let outcome = match allowed {
                Ok(()) => delete(context, name, index, offset, deadline).await,
                Err(denied) => Err(denied),
            };
            let (low_watermark, error) = match outcome {
                Ok(low_watermark) => (low_watermark.value(), ErrorCode::None),
                Err(error) => (-1, error),
            };
            let error_code = error.code();
            make!(DeleteRecordsPartitionResult { partition_index: index.value(), low_watermark, error_code })
        });
        make!(DeleteRecordsTopicResult { name: name.into(), partitions: join_all(partitions).await })
    });
    let response = make!(DeleteRecordsResponse { topics: join_all(topics).await });
    pending.finish(&changes::delete_records(&starts, &response));
    response
}

fn log_start_offsets<'a>(
    context: &RequestContext<'_>,
    request: &'a DeleteRecordsRequest,
) -> BTreeMap<(&'a str, i32), Offset> {
    let starts = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(move |asked| {
            let topic_id = context.image.topic_id(&topic.name)?;
            let partition = PartitionIndex(asked.partition_index);
            let replica = context.broker.replicas.partition(TopicPartition { topic_id, partition })?;
            Some(((topic.name.as_str(), asked.partition_index), replica.log_start_offset()))
        })
    });
    starts.collect()
}

async fn delete(
    context: &RequestContext<'_>,
    topic: &str,
    index: PartitionIndex,
    offset: i64,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let image = context.image.topic_by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let has_followers = image.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?.replicas.len() > 1;
    if is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    context.image.mirrors.check_writable(image.topic_id).map_err(|error| error.code)?;
    if !configs(context).topic(image.topic_id).is_deleted {
        return Err(ErrorCode::PolicyViolation);
    }
    let before = match offset {
        HIGH_WATERMARK => None,
        0.. => Some(Offset(offset)),
        _ => return Err(ErrorCode::OffsetOutOfRange),
    };
    let id = TopicPartition { topic_id: image.topic_id, partition: index };
    let partition = context.broker.replicas.partition(id).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let deleting = Box::pin(context.broker.remote.delete_records_before(&partition, before));
    let deleted = tokio::time::timeout_at(deadline.max(Instant::now() + MIN_COMMIT_TIMEOUT), deleting).await;
    let start = deleted.unwrap_or(Err(ErrorCode::RequestTimedOut))?;
    // Retention may have advanced the start further than requested. Wait only for the requested offset.
    let target = before.map_or(start, |before| before.min(start));
    // The timeout bounds the wait for followers, not the leader's own checkpoint.
    let deadline = if has_followers { deadline } else { deadline.max(Instant::now() + MIN_COMMIT_TIMEOUT) };
    let replicated = async {
        let low_watermark = wait_for_replicas(&partition, target).await?;
        Box::pin(context.broker.remote.wait_for_followers(id)).await;
        Ok(low_watermark)
    };
    let low_watermark =
        tokio::time::timeout_at(deadline, replicated).await.unwrap_or(Err(ErrorCode::RequestTimedOut))?;
    // The metadata log restores a deletion if a leader loses its checkpoint.
    let _ = tokio::time::timeout_at(deadline, Box::pin(context.broker.replicas.wait_for_recorded_deletion(id))).await;
    Ok(low_watermark)
}

/// Waits until no replica that could become leader can serve a record below `target` again.
async fn wait_for_replicas(partition: &Arc<Partition>, target: Offset) -> Result<Offset, ErrorCode> {
    let waiter = Arc::new(Notify::new());
    let _subscription = partition.subscribe(&waiter);
    loop {
        match partition.low_watermark()? {
            // The replicas report their local logs, and a remote log may start earlier.
            Some(low_watermark) if low_watermark >= target => {
                return Ok(low_watermark.min(partition.log_start_offset()));
            }
            Some(_) | None => waiter.notified().await,
        }
    }
}
