//! ConsumerGroupDescribe.

use vltava_protocol::make;
use vltava_protocol::messages::WireId;
use vltava_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use vltava_types::TopicPartition;

use super::Topics;
use super::member::Member;
use crate::group::GroupCoordinator;
use crate::group::epoch_group::EpochGroup as _;
use crate::records::consumer_group::by_topic;

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

impl GroupCoordinator {
    pub(in crate::group) fn describe_consumer_group(&self, group_id: &str) -> DescribedGroup {
        let group = match self.require_consumer_group(group_id) {
            Ok(group) => group,
            Err(error) => {
                let error_code = error.code.code();
                let error_message = Some(error.message.into());
                return make!(DescribedGroup { group_id: group_id.into(), error_code, error_message });
            }
        };
        let cluster = (self.consumers.cluster)();
        make!(DescribedGroup {
            group_id: group_id.into(),
            group_state: group.state_name().into(),
            group_epoch: group.metadata.epoch,
            assignment_epoch: group.target.epoch,
            assignor_name: group.assignor(&self.consumers.config).name().into(),
            members: group.members.iter().map(|(id, member)| describe_member(id, member, &cluster.topics)).collect(),
        })
    }
}

fn describe_member(member_id: &str, member: &Member, topics: &Topics) -> DescribedMember {
    let metadata = &member.metadata;
    make!(DescribedMember {
        member_id: member_id.into(),
        instance_id: metadata.instance_id.as_deref().map(Into::into),
        rack_id: metadata.rack_id.as_deref().map(Into::into),
        member_epoch: member.current.epoch,
        client_id: metadata.client_id.as_str().into(),
        client_host: metadata.client_host.as_str().into(),
        subscribed_topic_names: metadata.topics.iter().map(|name| name.as_str().into()).collect(),
        subscribed_topic_regex: Some(metadata.pattern.as_str().into()),
        assignment: describe_assignment(member.held(), topics),
        target_assignment: describe_assignment(member.target.iter(), topics),
        member_type: if member.is_classic() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
    })
}

fn describe_assignment<'a>(partitions: impl Iterator<Item = &'a TopicPartition>, topics: &Topics) -> Assignment {
    let described = by_topic(partitions).into_iter().filter_map(|(id, partitions)| {
        Some(make!(TopicPartitions { topic_id: id.to_wire(), topic_name: topics.name(id)?.into(), partitions }))
    });
    make!(Assignment { topic_partitions: described.collect() })
}
