//! StreamsGroupDescribe.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::make;
use vltava_protocol::messages::StrBytes;
use vltava_protocol::messages::streams_group_describe_response::{
    self as wire, Assignment, DescribedGroup, Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo,
};

use super::ReportedOffsets;
use super::members::Member;
use crate::group::epoch_group::EpochGroup as _;
use crate::group::{GroupCoordinator, Topics};
use crate::records::streams_group::{InternalTopic, Pairs, Role, Task, Topology, by_subtopology};

impl GroupCoordinator {
    pub(in crate::group) fn describe_streams_group(&self, group_id: &str) -> DescribedGroup {
        let group = match self.require_streams_group(group_id) {
            Ok(group) => group,
            Err(error) => {
                let error_code = error.code.code();
                let error_message = Some(error.message.into());
                return make!(DescribedGroup { group_id: group_id.into(), error_code, error_message });
            }
        };
        let cluster = (self.consumers.cluster)();
        let topology = group.topology.clone().unwrap_or_default();
        let is_ready = self.streams.partitioning(group_id, &topology, &cluster).is_ok_and(|it| it.obstacle.is_none());
        let reported = |member_id| self.streams.volatile.get(group_id)?.reported.get(member_id);
        make!(DescribedGroup {
            group_id: group_id.into(),
            group_state: group.state_name().into(),
            group_epoch: group.metadata.epoch,
            assignment_epoch: group.target.epoch,
            topology: Some(describe_topology(&topology, is_ready.then_some(&*cluster.topics))),
            members: group.members.iter().map(|(id, member)| describe_member(id, member, reported(id))).collect(),
        })
    }
}

/// With `topics`, internal topics have their real partition counts, and otherwise those that the application asked for.
fn describe_topology(topology: &Topology, topics: Option<&Topics>) -> wire::Topology {
    let names =
        |names: &[String]| BTreeSet::from_iter(names).into_iter().map(|name| StrBytes::from(name.as_str())).collect();
    let describe = |topic: &InternalTopic| {
        make!(TopicInfo {
            name: topic.name.as_str().into(),
            partitions: topics.and_then(|topics| topics.get(&topic.name)).map_or(topic.partitions, |(_, count)| count),
            replication_factor: topic.replication_factor,
            topic_configs: describe_pairs(&topic.configs),
        })
    };
    let internal = |topics: &[InternalTopic]| {
        let mut described: Vec<TopicInfo> = topics.iter().map(describe).collect();
        described.sort_by(|left, right| left.name.cmp(&right.name));
        described
    };
    let subtopologies = topology.subtopologies.iter().map(|(id, subtopology)| {
        make!(wire::Subtopology {
            subtopology_id: StrBytes::from(&**id),
            source_topics: names(&subtopology.source_topics),
            repartition_sink_topics: names(&subtopology.repartition_sink_topics),
            state_changelog_topics: internal(&subtopology.changelog_topics),
            repartition_source_topics: internal(&subtopology.repartition_source_topics),
        })
    });
    make!(wire::Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) })
}

fn describe_member(member_id: &str, member: &Member, reported: Option<&ReportedOffsets>) -> wire::Member {
    let metadata = &member.metadata;
    make!(wire::Member {
        member_id: member_id.into(),
        member_epoch: member.current.epoch,
        instance_id: metadata.instance_id.as_deref().map(Into::into),
        rack_id: metadata.rack_id.as_deref().map(Into::into),
        client_id: metadata.client_id.as_str().into(),
        client_host: metadata.client_host.as_str().into(),
        topology_epoch: metadata.topology_epoch,
        process_id: StrBytes::from(&*metadata.process_id),
        user_endpoint: metadata
            .endpoint
            .as_ref()
            .map(|(host, port)| make!(Endpoint { host: host.as_str().into(), port: *port })),
        client_tags: describe_pairs(&metadata.client_tags),
        task_offsets: reported.map(|it| describe_offsets(&it.positions)).unwrap_or_default(),
        task_end_offsets: reported.map(|it| describe_offsets(&it.ends)).unwrap_or_default(),
        assignment: describe_assignment(member.current.assigned.keys()),
        target_assignment: describe_assignment(member.target.iter()),
    })
}

fn describe_assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
        let listed = by_subtopology(tasks.clone(), role).into_iter();
        listed.map(|(id, partitions)| make!(TaskIds { subtopology_id: id.into(), partitions })).collect()
    });
    make!(Assignment { active_tasks, standby_tasks, warmup_tasks })
}

fn describe_offsets(offsets: &BTreeMap<Task, i64>) -> Vec<TaskOffset> {
    let described = offsets.iter().map(|(task, offset)| {
        make!(TaskOffset {
            subtopology_id: StrBytes::from(&*task.subtopology),
            partition: task.partition,
            offset: *offset
        })
    });
    described.collect()
}

fn describe_pairs(pairs: &Pairs) -> Vec<KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| make!(KeyValue { key: key.as_str().into(), value: value.as_str().into() }))
        .collect()
}
