//! What the share APIs have in common: their checks, and the acknowledgements of ShareFetch and ShareAcknowledge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_acl::{Operation, Resource};
use vltava_coordinator::share::{Acknowledgements, ShareConfig};
use vltava_metadata::controller::ControllerError;
use vltava_protocol::messages::{StrBytes, Uuid, WireId as _};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, TopicId, TopicPartition, mutation};

use super::access::AccessContext;
use super::refused::{denied, refuse};
use super::routing::{LeaderHints, hosted_partition};
use crate::Broker;
use crate::api::RequestContext;
use crate::partition::Partition;
use crate::shares::check_enabled;
use crate::shares::hosted::HostedPartition;
use crate::shares::sessions::Member;

/// The length of a UUID, which is Kafka's limit.
const MAX_MEMBER_ID_CHARS: usize = 36;

/// Covers a failover of the coordinator, and ends before a client's default timeout.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

const LEADERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A value, or an error code with its message.
pub type Outcome<T> = Result<T, ControllerError>;

/// The partitions of a request, each with its acknowledgement batches: first offset, last offset and types.
pub type Batches<'a> = BTreeMap<TopicPartition, Vec<(i64, i64, &'a [i8])>>;

/// Collects the [`Batches`] of a ShareFetch or ShareAcknowledge request, whose generated types differ.
macro_rules! batches_of {
    ($request:expr) => {{
        let mut all = $crate::api::request::share_requests::Batches::new();
        for topic in &$request.topics {
            for partition in &topic.partitions {
                let id = $crate::api::request::share_requests::partition_id(topic.topic_id, partition.partition_index);
                let batches = partition.acknowledgement_batches.iter();
                let batches = batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
                all.entry(id).or_default().extend(batches);
            }
        }
        all
    }};
}
pub(crate) use batches_of;

pub fn partition_id(topic_id: Uuid, index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId::from_wire(topic_id), partition: PartitionIndex(index) }
}

pub fn authorize_group(context: &AccessContext<'_>, group_id: Option<&StrBytes>) -> Result<(), ErrorCode> {
    context.authorize(Operation::Read, Resource::group(group_id.ok_or(ErrorCode::InvalidRequest)?))
}

/// Checks that share groups are enabled, and the ids of a member's request.
pub fn member(
    context: &RequestContext<'_>,
    group_id: Option<&StrBytes>,
    member_id: Option<&StrBytes>,
) -> Outcome<Member> {
    check_enabled(&context.image)?;
    let invalid = |what| refuse(ErrorCode::InvalidRequest, format!("Invalid {what} id in the request."));
    let group_id = group_id.filter(|id| i16::try_from(id.len()).is_ok()).ok_or_else(|| invalid("group"))?;
    let member_id = member_id.filter(|id| (1..=MAX_MEMBER_ID_CHARS).contains(&id.chars().count()));
    Ok(Member {
        group_id: group_id.as_str().into(),
        member_id: member_id.ok_or_else(|| invalid("member"))?.as_str().into(),
    })
}

/// Checks that share groups are enabled, and the id of an administrator's request.
pub fn check_group(context: &RequestContext<'_>, group_id: &str) -> Outcome<()> {
    check_enabled(&context.image)?;
    if group_id.is_empty() { Err(refuse(ErrorCode::InvalidGroupId, "The group id is empty.")) } else { Ok(()) }
}

pub fn check_describable(context: &AccessContext<'_>, group_id: &str) -> Outcome<()> {
    context.authorize(Operation::Describe, Resource::group(group_id)).map_err(denied)?;
    check_group(context, group_id)
}

/// The id of a topic whose offsets the caller may change.
pub fn readable_topic(context: &AccessContext<'_>, name: &str) -> Outcome<TopicId> {
    context.authorize(Operation::Read, Resource::topic(name)).map_err(denied)?;
    context.image.topic_id(name).ok_or_else(unknown_partition)
}

pub fn unknown_partition() -> ControllerError {
    refuse(ErrorCode::UnknownTopicOrPartition, "This server does not host this topic-partition.")
}

/// The local replica of a partition that the caller may read.
pub fn readable_partition(context: &AccessContext<'_>, id: TopicPartition) -> Result<Arc<Partition>, ErrorCode> {
    let name = context.image.topic_name(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    context.authorize(Operation::Read, Resource::topic(name))?;
    hosted_partition(context.broker, &context.image, id.topic_id, id.partition.value())
}

/// Applies the acknowledgements of each partition that has any, and waits until they are replicated.
pub async fn acknowledge(
    context: &AccessContext<'_>,
    member: &Member,
    batches: &Batches<'_>,
    is_renewal: bool,
    config: &ShareConfig,
) -> BTreeMap<TopicPartition, Outcome<()>> {
    let given = batches.iter().filter(|(_, batches)| !batches.is_empty());
    let applied: Vec<_> =
        given.map(|(id, batches)| (*id, apply(context, member, *id, batches, is_renewal, config))).collect();
    let deadline = Instant::now() + STORE_TIMEOUT;
    let mut outcomes = BTreeMap::new();
    for (id, applied) in applied {
        let outcome = match applied {
            Ok(_) if mutation::is_off("share-durable-acknowledgement") => Ok(()),
            Ok((hosted, version)) => stored(context.broker, &hosted, version, deadline).await.map_err(|error| {
                refuse(error, "The acknowledgement was not replicated in time. The records may be delivered again.")
            }),
            Err(error) => Err(error),
        };
        outcomes.insert(id, outcome);
    }
    outcomes
}

/// A leader that may have been replaced stops waiting, because its client fetches from no broker until it has the response.
async fn stored(broker: &Broker, hosted: &HostedPartition, version: u64, deadline: Instant) -> Result<(), ErrorCode> {
    loop {
        let is_replaced = broker.replicas.may_be_replaced();
        let next_check = Instant::now() + if is_replaced { Duration::ZERO } else { LEADERSHIP_CHECK_INTERVAL };
        match tokio::time::timeout_at(next_check.min(deadline), hosted.stored(version)).await {
            Ok(outcome) => return outcome,
            Err(_) if is_replaced => return Err(ErrorCode::NotLeaderOrFollower),
            Err(_) if deadline <= next_check => return Err(ErrorCode::CoordinatorNotAvailable),
            Err(_) => {}
        }
    }
}

/// Returns the share partition, and the version of its state that the response must wait for.
fn apply(
    context: &AccessContext<'_>,
    member: &Member,
    id: TopicPartition,
    batches: &[(i64, i64, &[i8])],
    is_renewal: bool,
    config: &ShareConfig,
) -> Outcome<(Arc<HostedPartition>, u64)> {
    let log = readable_partition(context, id).map_err(|error| refuse(error, ""))?;
    let acknowledgements = Acknowledgements::parse(batches.iter().copied(), is_renewal)
        .map_err(|error| refuse(error.code(), error.to_string()))?;
    if log.leader_epoch().is_none() || !log.is_serving() {
        return Err(refuse(ErrorCode::NotLeaderOrFollower, ""));
    }
    let not_held = || refuse(ErrorCode::InvalidRecordState, "The member holds no records of this partition.");
    let hosted = context.broker.shares.get(&(Arc::clone(&member.group_id), id)).ok_or_else(not_held)?;
    let version = hosted.update(|machine, now_ms| {
        machine.acknowledge(&member.member_id, &acknowledgements, config, now_ms).map(|()| machine.version())
    });
    Ok((hosted, version.ok_or_else(not_held)?.map_err(|error| refuse(error.code(), error.to_string()))?))
}

/// The id and epoch for `CurrentLeader`. As in Kafka, both are 0 unless an error sends the client elsewhere.
pub fn current_leader(hints: &mut LeaderHints, broker: &Broker, id: TopicPartition, error_codes: &[i16]) -> (i32, i32) {
    let misdirected = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
    if !misdirected.iter().any(|error| error_codes.contains(&error.code())) {
        return (0, 0);
    }
    let (leader, epoch) = hints.name(broker, id).unwrap_or((BrokerId::NONE, LeaderEpoch::NONE));
    (leader.value(), epoch.value())
}

/// Groups the entries of a response by topic id.
pub fn by_topic_id<T>(entries: impl Iterator<Item = (TopicPartition, T)>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
    entries.for_each(|(id, entry)| topics.entry(id.topic_id).or_default().push(entry));
    topics.into_iter().map(|(topic_id, entries)| (topic_id.to_wire(), entries))
}
