//! One description for groups of both protocols.

use vltava_client::admin::{BrokerAddress, Partition};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup as DescribedConsumerGroup,
};
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::{DecodeLimits, decode_consumer_protocol_assignment};
use vltava_types::ErrorCode;

/// The `member_type` of a member that uses the consumer protocol.
const CONSUMER_MEMBER: i8 = 1;

/// A group as its coordinator describes it.
pub struct Group {
    pub coordinator: BrokerAddress,
    pub state: String,
    pub assignor: String,
    pub members: Vec<Member>,
    /// A classic group has no epochs.
    pub epoch: Option<i32>,
    pub target_epoch: Option<i32>,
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
    /// Asks with DescribeGroups first, which brokers without the consumer protocol serve too.
    pub async fn describe(admin: &mut Admin, name: &str) -> Result<Self, AdminError> {
        match admin.describe_group(name).await {
            Err(AdminError::Api(ApiError { code: ErrorCode::GroupIdNotFound, message: Some(message) }))
                if message.ends_with("is not a classic group.") =>
            {
                admin.describe_consumer_group(name).await.map(Self::of_consumer_group)
            }
            described => described.map(Self::of_classic_group),
        }
    }

    fn of_consumer_group((coordinator, group): (BrokerAddress, DescribedConsumerGroup)) -> Self {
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
            coordinator,
            state: group.group_state.to_string(),
            assignor: group.assignor_name.to_string(),
            members: members.collect(),
            epoch: Some(group.group_epoch),
            target_epoch: Some(group.assignment_epoch),
        }
    }

    fn of_classic_group((coordinator, group): (BrokerAddress, DescribedGroup)) -> Self {
        let members = group.members.into_iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: assigned(member.member_assignment),
            ..Member::default()
        });
        Self {
            coordinator,
            state: group.group_state.to_string(),
            assignor: group.protocol_data.to_string(),
            members: members.collect(),
            epoch: None,
            target_epoch: None,
        }
    }
}

/// An assignment that cannot be decoded does not belong to a consumer. Kafka shows no partitions for it either.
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
