//! Describes and lists share groups.

use vltava_protocol::make;
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::share_group_describe_response::{self as response, DescribedGroup, TopicPartitions};

use super::{Member, ShareGroup, ShareGroups, assignor};
use crate::group::{GroupCoordinator, Topics};
use crate::records::consumer_group::by_topic;

/// Both the group type and the protocol type.
const SHARE: &str = "share";

impl GroupCoordinator {
    pub(super) fn describe_share_group(&self, group_id: &str) -> DescribedGroup {
        let topics = &(self.consumers.cluster)().topics;
        match self.share_group(group_id) {
            Ok(group) => make!(DescribedGroup {
                group_id: group_id.into(),
                group_state: group.state_name().into(),
                group_epoch: group.metadata.epoch,
                assignment_epoch: group.metadata.epoch,
                assignor_name: assignor::NAME.into(),
                members: group.members.iter().map(|(id, member)| describe_member(id, member, topics)).collect(),
            }),
            Err(error) => make!(DescribedGroup {
                group_id: group_id.into(),
                error_code: error.code.code(),
                error_message: Some(error.message.into()),
            }),
        }
    }
}

impl ShareGroups {
    pub fn listed(&self) -> impl Iterator<Item = ListedGroup> {
        self.groups.iter().map(|(group_id, group)| {
            make!(ListedGroup {
                group_id: group_id.as_str().into(),
                protocol_type: SHARE.into(),
                group_state: group.state_name().into(),
                group_type: SHARE.into(),
            })
        })
    }
}

impl ShareGroup {
    fn state_name(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }
}

fn describe_member(member_id: &str, Member { metadata, assignment }: &Member, topics: &Topics) -> response::Member {
    let assigned = by_topic(&assignment.partitions).into_iter().filter_map(|(id, partitions)| {
        Some(make!(TopicPartitions { topic_id: id.to_wire(), topic_name: topics.name(id)?.into(), partitions }))
    });
    make!(response::Member {
        member_id: member_id.into(),
        rack_id: metadata.rack_id.as_deref().map(Into::into),
        member_epoch: assignment.epoch,
        client_id: metadata.client_id.as_str().into(),
        client_host: metadata.client_host.as_str().into(),
        subscribed_topic_names: metadata.topics.iter().map(|name| name.as_str().into()).collect(),
        assignment: make!(response::Assignment { topic_partitions: assigned.collect() }),
    })
}
