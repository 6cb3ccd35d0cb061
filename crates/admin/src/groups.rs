//! One description for groups of every kind.

mod offsets;
pub mod overview;
pub mod rebalances;
pub mod streams;

use vltava_client::admin::{BrokerAddress, Partition};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::make;
use vltava_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup as DescribedConsumerGroup,
};
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::share_group_describe_response::DescribedGroup as DescribedShareGroup;
use vltava_protocol::messages::{DecodeLimits, ListGroupsRequest, decode_consumer_protocol_assignment};
use vltava_types::ErrorCode;

pub use offsets::Row;

const LIST_GROUPS_VERSION: i16 = 5;

/// The `member_type` of a member that uses the consumer protocol.
const CONSUMER_MEMBER: i8 = 1;

/// A group as its coordinator describes it.
pub struct Group {
    pub kind: Kind,
    pub coordinator: BrokerAddress,
    pub state: String,
    pub assignor: String,
    pub members: Vec<Member>,
    /// A classic group has no epochs.
    pub epoch: Option<i32>,
    pub target_epoch: Option<i32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Consumers of the classic protocol, or only committed offsets.
    Classic,
    /// KIP-848.
    Consumer,
    /// A queue (KIP-932).
    Share,
    /// A Kafka Streams application with `group.protocol=streams` (KIP-1071).
    Streams,
    /// A classic group whose members are not consumers, with its protocol type, such as `connect`.
    Other(String),
}

#[derive(Default)]
pub struct Member {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    /// With the slash that Java prints before an address.
    pub host: String,
    pub partitions: Vec<Partition>,
    pub target: Vec<Partition>,
    pub epoch: Option<i32>,
    /// The member uses the consumer protocol.
    pub is_upgraded: bool,
}

impl Group {
    /// A group of any kind. Each type has its own request, which reports the groups of other types as not found.
    pub async fn describe(admin: &mut Admin, name: &str) -> Result<Self, AdminError> {
        let described = Self::describe_unless_queue(admin, name).await;
        if has_code(&described, ErrorCode::GroupIdNotFound) {
            if let Some(queue) = Self::describe_queue(admin, name).await? {
                return Ok(queue);
            }
            return Self::describe_streams(admin, name).await?.map_or(described, Ok);
        }
        described
    }

    /// A share group or a streams group is GROUP_ID_NOT_FOUND, as for Kafka's consumer group tools.
    pub async fn describe_unless_queue(admin: &mut Admin, name: &str) -> Result<Self, AdminError> {
        let classic = admin.describe_group(name).await;
        if has_code(&classic, ErrorCode::GroupIdNotFound) {
            let consumer = admin.describe_consumer_group(name).await;
            if !has_code(&consumer, ErrorCode::UnsupportedVersion) {
                return consumer.map(Self::of_consumer_group);
            }
        }
        classic.map(Self::of_classic_group)
    }

    /// `None` unless it is a share group.
    pub async fn describe_queue(admin: &mut Admin, name: &str) -> Result<Option<Self>, AdminError> {
        let described = admin.describe_share_group(name).await.map(Self::of_share_group);
        if has_code(&described, ErrorCode::UnsupportedVersion) { Ok(None) } else { if_found(described) }
    }

    pub fn of_share_group((coordinator, group): (BrokerAddress, DescribedShareGroup)) -> Self {
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: (member.assignment.topic_partitions.iter())
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_name.to_string(), *index)))
                .collect(),
            epoch: Some(member.member_epoch),
            ..Member::default()
        });
        Self {
            kind: Kind::Share,
            coordinator,
            state: group.group_state.to_string(),
            assignor: group.assignor_name.to_string(),
            members: members.collect(),
            epoch: Some(group.group_epoch),
            target_epoch: Some(group.assignment_epoch),
        }
    }

    pub fn of_consumer_group((coordinator, group): (BrokerAddress, DescribedConsumerGroup)) -> Self {
        let members = group.members.into_iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance_id: member.instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: partitions(&member.assignment),
            target: partitions(&member.target_assignment),
            epoch: Some(member.member_epoch),
            is_upgraded: member.member_type == CONSUMER_MEMBER,
        });
        Self {
            kind: Kind::Consumer,
            coordinator,
            state: group.group_state.to_string(),
            assignor: group.assignor_name.to_string(),
            members: members.collect(),
            epoch: Some(group.group_epoch),
            target_epoch: Some(group.assignment_epoch),
        }
    }

    pub fn of_classic_group((coordinator, group): (BrokerAddress, DescribedGroup)) -> Self {
        let kind = Kind::of_classic_group(&group.protocol_type);
        let members = group.members.into_iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: if kind.has_offsets() { assigned(member.member_assignment) } else { vec![] },
            ..Member::default()
        });
        Self {
            kind: kind.clone(),
            coordinator,
            state: group.group_state.to_string(),
            assignor: group.protocol_data.to_string(),
            members: members.collect(),
            epoch: None,
            target_epoch: None,
        }
    }
}

impl Kind {
    pub fn of(group: &ListedGroup) -> Self {
        match group.group_type.as_str() {
            "consumer" => Self::Consumer,
            "share" => Self::Share,
            "streams" => Self::Streams,
            _ => Self::of_classic_group(&group.protocol_type),
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
            Self::Other(protocol_type) => protocol_type,
        }
    }

    /// The group type of ListGroups.
    pub fn group_type(&self) -> &str {
        if self.has_offsets() { self.name() } else { "classic" }
    }

    /// Whether its members read partitions.
    pub const fn has_offsets(&self) -> bool {
        !matches!(self, Self::Other(_))
    }

    fn of_classic_group(protocol_type: &str) -> Self {
        match protocol_type {
            "" | "consumer" => Self::Classic,
            other => Self::Other(other.to_owned()),
        }
    }
}

/// `None` if no group of the requested type has the id.
pub fn if_found<T>(described: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    if has_code(&described, ErrorCode::GroupIdNotFound) { Ok(None) } else { described.map(Some) }
}

/// The groups that one broker coordinates, without retries. An empty filter matches every group.
pub(crate) async fn list_groups_on(
    admin: &mut Admin,
    broker: i32,
    states: &[&str],
    types: &[&str],
) -> Result<Vec<ListedGroup>, AdminError> {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).into()).collect();
    let request = make!(ListGroupsRequest { states_filter: texts(states), types_filter: texts(types) });
    let response = admin.client().call_broker(broker, LIST_GROUPS_VERSION, &request).await?;
    ApiError::check(response.error_code, None)?;
    Ok(response.groups)
}

fn has_code<T>(outcome: &Result<T, AdminError>, wanted: ErrorCode) -> bool {
    matches!(outcome, Err(AdminError::Api(ApiError { code, .. })) if *code == wanted)
}

/// Kafka too shows no partitions for an assignment that cannot be decoded.
fn assigned(assignment: bytes::Bytes) -> Vec<Partition> {
    let Ok((_, assignment)) = decode_consumer_protocol_assignment(assignment, DecodeLimits::default()) else {
        return vec![];
    };
    let topics = assignment.assigned_partitions.into_iter();
    topics
        .flat_map(|topic| {
            let name = topic.topic.to_string();
            topic.partitions.into_iter().map(move |partition| (name.clone(), partition))
        })
        .collect()
}

fn partitions(assignment: &Assignment) -> Vec<Partition> {
    let topics = assignment.topic_partitions.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_name.to_string(), *index))).collect()
}
