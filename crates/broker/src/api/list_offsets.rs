//! ListOffsets: offsets by time, or the ends of a partition.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::list_offsets_request::ListOffsetsPartition;
use vltava_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use vltava_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use vltava_storage::TimestampedOffset;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use crate::api::RequestContext;
use crate::api::configs::config_resources::configs;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::catch_up;
use crate::api::request::routing::{by_topic, hosted_partition_by_name, isolation, strict_epoch_of_client};
use crate::partition::Isolation;

/// Special timestamps, each with the first version that supports it.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);
const EARLIEST_LOCAL: (i64, i16) = (-4, 8);
const LATEST_TIERED: (i64, i16) = (-5, 9);
const EARLIEST_PENDING_UPLOAD: (i64, i16) = (-6, 11);

/// Any replica answers it, and also about records that are not committed.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// How many partitions of a tiered topic are looked up at once.
const CONCURRENT_REMOTE_LOOKUPS: usize = 16;

/// The result for one partition. Unknown fields are -1 on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Found {
    offset: Offset,
    timestamp: TimestampMs,
    leader_epoch: LeaderEpoch,
}

impl Found {
    /// No record matches: not an error.
    const NOTHING: Self = Self { offset: Offset(-1), timestamp: TimestampMs::NONE, leader_epoch: LeaderEpoch::NONE };

    /// An end of the log, which has no timestamp.
    const fn at((offset, leader_epoch): (Offset, LeaderEpoch)) -> Self {
        Self { offset, timestamp: TimestampMs::NONE, leader_epoch }
    }

    fn of_record(record: Option<TimestampedOffset>) -> Self {
        record.map_or(Self::NOTHING, |it| Self {
            offset: it.offset,
            timestamp: it.timestamp,
            leader_epoch: it.leader_epoch,
        })
    }
}

pub const ACCESS: Access<ListOffsetsRequest> = Access::per_resource(&[(Operation::Describe, ResourceType::Topic)]);

/// Treats a caller with a broker's id as a consumer, because replicas do not use this API.
pub async fn handle(context: &AccessContext<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let begun = Instant::now();
    let image = catch_up::image_for_list_offsets(context, &request).await;
    let caught_up = RequestContext { image, ..**context };
    let context = &context.with(&caught_up);
    let repeated = repeated_partitions(&request);
    let entries = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|asked| (topic.name.as_str(), asked.partition_index, asked)));
    let wanted = by_topic(entries);
    let mut topics = Vec::with_capacity(wanted.len());
    for (name, entries) in wanted {
        let allowed = context.authorize(Operation::Describe, Resource::topic(name));
        let mut partitions = Vec::with_capacity(entries.len());
        let is_tiered = context.image.topic_id(name).is_some_and(|id| context.image.remote.topics.contains_key(&id));
        let deadline = is_tiered.then(|| begun + remote_timeout(context, request.timeout_ms));
        let answer = async |index: i32, asked: &ListOffsetsPartition| {
            let found = match (allowed.and(isolation(request.isolation_level)), deadline) {
                (Err(error), _) => Err(error),
                _ if repeated.contains(&(name, index)) => Err(ErrorCode::InvalidRequest),
                _ if request.replica_id == DEBUGGING_REPLICA_ID => {
                    Box::pin(find_for_debugging(context, name, asked, deadline)).await
                }
                (Ok(isolation), None) => find(context, name, asked, isolation).await,
                (Ok(isolation), Some(deadline)) => timeout_at(deadline, find(context, name, asked, isolation))
                    .await
                    .unwrap_or(Err(ErrorCode::RequestTimedOut)),
            };
            describe(context.version, index, found)
        };
        let entries = Vec::from_iter(entries);
        for chunk in entries.chunks(if is_tiered { CONCURRENT_REMOTE_LOOKUPS } else { 1 }) {
            tokio::task::coop::consume_budget().await;
            if let [(index, asked)] = chunk {
                partitions.push(answer(*index, asked).await);
            } else {
                let answers = Vec::from_iter(chunk.iter().map(|(index, asked)| answer(*index, asked)));
                partitions.extend(join_all(answers).await);
            }
        }
        topics.push(make!(ListOffsetsTopicResponse { name: name.into(), partitions }));
    }
    make!(ListOffsetsResponse { topics })
}

/// A request has its own timeout since version 10 (KIP-1075).
fn remote_timeout(context: &RequestContext<'_>, timeout_ms: i32) -> Duration {
    let default = configs(context).broker_number("remote.list.offsets.request.timeout.ms").unwrap_or(0);
    let timeout_ms = if timeout_ms > 0 { timeout_ms.into() } else { default.min(i32::MAX.into()) };
    Duration::from_millis(timeout_ms.unsigned_abs())
}

/// A partition asked for twice is refused.
fn repeated_partitions(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            if !seen.insert((topic.name.as_str(), partition.partition_index)) {
                repeated.insert((topic.name.as_str(), partition.partition_index));
            }
        }
    }
    repeated
}

async fn find(
    context: &RequestContext<'_>,
    topic: &str,
    asked: &ListOffsetsPartition,
    isolation: Isolation,
) -> Result<Found, ErrorCode> {
    check_timestamp(context.version, asked.timestamp)?;
    let partition = hosted_partition_by_name(context.broker, &context.image, topic, asked.partition_index)?;
    let current_leader_epoch = strict_epoch_of_client(asked.current_leader_epoch);
    let found = match asked.timestamp {
        LATEST => return partition.latest_offset(isolation, current_leader_epoch).map(Found::at),
        EARLIEST => return partition.earliest_offset(current_leader_epoch).map(Found::at),
        timestamp if timestamp == EARLIEST_LOCAL.0 => {
            return partition.earliest_local_offset(current_leader_epoch).map(Found::at);
        }
        timestamp if timestamp == LATEST_TIERED.0 => {
            let remote = partition
                .tier_position(current_leader_epoch)?
                .and_then(|position| position.tier.log)
                .unwrap_or_default();
            let last = remote.end_offset().plus(-1);
            return Ok(remote.epoch_of(last).map_or(Found::NOTHING, |epoch| Found::at((last, epoch))));
        }
        timestamp if timestamp == EARLIEST_PENDING_UPLOAD.0 => {
            let Some(position) = partition.tier_position(current_leader_epoch)? else { return Ok(Found::NOTHING) };
            let offset = position.pending_offset();
            return Ok(Found::at((offset, position.reader.epochs().epoch_of(offset).unwrap_or(LeaderEpoch::NONE))));
        }
        // The other lookups use the indexes and the log, and may read a whole segment.
        timestamp if timestamp == MAX_TIMESTAMP.0 => {
            let (visible_end, _) = partition.latest_offset(isolation, current_leader_epoch)?;
            let found = Box::pin(context.broker.remote.max_timestamp(&partition, current_leader_epoch)).await?;
            found.filter(|found| isolation == Isolation::ReadUncommitted || found.offset < visible_end)
        }
        timestamp => {
            let remote = &context.broker.remote;
            let timestamp = TimestampMs(timestamp);
            Box::pin(remote.offset_for_timestamp(&partition, timestamp, isolation, current_leader_epoch)).await?
        }
    };
    Ok(Found::of_record(found))
}

/// Only the leader knows the remote segments, so a follower refuses what may concern them.
async fn find_for_debugging(
    context: &RequestContext<'_>,
    topic: &str,
    asked: &ListOffsetsPartition,
    deadline: Option<Instant>,
) -> Result<Found, ErrorCode> {
    check_timestamp(context.version, asked.timestamp)?;
    let partition = hosted_partition_by_name(context.broker, &context.image, topic, asked.partition_index)?;
    let view = partition.view_for_debugging(strict_epoch_of_client(asked.current_leader_epoch))?;
    let timestamp = asked.timestamp;
    let end_offset = view.end.0;
    let found = match (timestamp, deadline) {
        (LATEST, _) => return Ok(Found::at(view.end)),
        (EARLIEST, _) => return Ok(Found::at(view.start)),
        _ if timestamp == EARLIEST_LOCAL.0 => return Ok(Found::at(view.local_start)),
        (_, Some(deadline)) => {
            let found = find(context, topic, asked, Isolation::ReadUncommitted);
            return timeout_at(deadline, found).await.unwrap_or(Err(ErrorCode::RequestTimedOut));
        }
        (0.., None) => {
            partition.search_view(view, move |log| log.offset_for_timestamp(TimestampMs(timestamp), end_offset)).await?
        }
        _ if timestamp == MAX_TIMESTAMP.0 => partition.search_view(view, |log| log.max_timestamp()).await?,
        _ => None,
    };
    Ok(Found::of_record(found))
}

fn check_timestamp(version: i16, timestamp: i64) -> Result<(), ErrorCode> {
    let is_known = match timestamp {
        0.. | LATEST | EARLIEST => true,
        _ => [MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD]
            .iter()
            .any(|(known, since)| timestamp == *known && version >= *since),
    };
    if is_known { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
}

fn describe(version: i16, partition_index: i32, found: Result<Found, ErrorCode>) -> ListOffsetsPartitionResponse {
    let error = match found {
        Ok(_) => ErrorCode::None,
        // The code was added with version 5; older clients retry on this one.
        Err(ErrorCode::OffsetNotAvailable) if version < 5 => ErrorCode::LeaderNotAvailable,
        Err(error) => error,
    };
    let found = found.unwrap_or(Found::NOTHING);
    let mut response = make!(ListOffsetsPartitionResponse {
        partition_index,
        error_code: error.code(),
        timestamp: found.timestamp.value(),
        offset: found.offset.value(),
    });
    if version >= 4 {
        response.leader_epoch = found.leader_epoch.value();
    }
    response
}

#[cfg(test)]
mod tests {
    use vltava_types::ErrorCode;

    use super::check_timestamp;

    #[test]
    fn special_timestamps_are_known_from_their_version_on() {
        for (timestamp, since) in [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11), (0, 1), (i64::MAX, 1)] {
            for version in 1..=11 {
                assert_eq!(check_timestamp(version, timestamp).is_ok(), version >= since, "{timestamp} at {version}");
            }
        }
        assert_eq!(check_timestamp(11, -7), Err(ErrorCode::UnsupportedVersion));
    }
}
