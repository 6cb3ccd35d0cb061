//! ListOffsets: offsets by time, or the ends of a partition.

use std::collections::BTreeSet;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::list_offsets_request::ListOffsetsPartition;
use vltava_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use vltava_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use crate::api::access::{Access, AccessContext};
use crate::api::routing::{by_topic, hosted_partition_by_name, isolation, strict_epoch_of_client};
use crate::api::{RequestContext, catch_up};
use crate::partition::Isolation;

/// Special timestamps, each with the first version that supports it.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);
const EARLIEST_LOCAL: (i64, i16) = (-4, 8);
const LATEST_TIERED: (i64, i16) = (-5, 9);
const EARLIEST_PENDING_UPLOAD: (i64, i16) = (-6, 11);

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
}

pub const ACCESS: Access<ListOffsetsRequest> = Access::per_resource(&[(Operation::Describe, ResourceType::Topic)]);

/// Treats every caller as a consumer. Only replicas may see offsets above the high watermark, and they do not use this
/// API.
pub async fn handle(context: &AccessContext<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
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
        for (index, asked) in entries {
            let found = match allowed.and(isolation(request.isolation_level)) {
                Ok(_) if repeated.contains(&(name, index)) => Err(ErrorCode::InvalidRequest),
                Ok(isolation) => find(context, name, asked, isolation).await,
                Err(error) => Err(error),
            };
            partitions.push(describe(context.version, index, found));
        }
        topics.push(make!(ListOffsetsTopicResponse { name: name.into(), partitions }));
    }
    make!(ListOffsetsResponse { topics })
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
    let at_end = |(offset, leader_epoch)| Found { offset, timestamp: TimestampMs::NONE, leader_epoch };
    let found = match asked.timestamp {
        LATEST => return partition.latest_offset(isolation, current_leader_epoch).map(at_end),
        timestamp if timestamp == EARLIEST || timestamp == EARLIEST_LOCAL.0 => {
            return partition.earliest_offset(current_leader_epoch).map(at_end);
        }
        // There is no tiered storage, so no offset is tiered or pending upload.
        timestamp if timestamp == LATEST_TIERED.0 || timestamp == EARLIEST_PENDING_UPLOAD.0 => {
            partition.earliest_offset(current_leader_epoch)?;
            None
        }
        // The other lookups use the indexes and the log, and may read a whole segment.
        timestamp => {
            let disk = partition.disk();
            let look_up = move || {
                if timestamp == MAX_TIMESTAMP.0 {
                    let (visible_end, _) = partition.latest_offset(isolation, current_leader_epoch)?;
                    let is_visible = |offset| isolation == Isolation::ReadUncommitted || offset < visible_end;
                    Ok(partition.max_timestamp(current_leader_epoch)?.filter(|found| is_visible(found.offset)))
                } else {
                    partition.offset_for_timestamp(TimestampMs(timestamp), isolation, current_leader_epoch)
                }
            };
            disk.cold_reads.run(look_up).await?
        }
    };
    Ok(found.map_or(Found::NOTHING, |found| Found {
        offset: found.offset,
        timestamp: found.timestamp,
        leader_epoch: found.leader_epoch,
    }))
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
