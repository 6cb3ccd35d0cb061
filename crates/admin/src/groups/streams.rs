//! Streams groups (KIP-1071) as groups of consumers: a member reads the input partitions of its active tasks.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{BrokerAddress, Partition};
use vltava_client::{Admin, AdminError};
use vltava_protocol::messages::streams_group_describe_response::{Assignment, DescribedGroup, Subtopology};
use vltava_protocol::streams::ASSIGNOR;
use vltava_types::ErrorCode;

use super::{Group, Kind, Member, has_code, if_found};
use crate::lookup::partitions_of;

impl Group {
    /// `None` unless it is a streams group.
    pub async fn describe_streams(admin: &mut Admin, name: &str) -> Result<Option<Self>, AdminError> {
        let described = admin.describe_streams_group(name).await;
        if has_code(&described, ErrorCode::UnsupportedVersion) {
            return Ok(None);
        }
        let Some((coordinator, group)) = if_found(described)? else { return Ok(None) };
        let existing = partitions_of(&admin.topics(Some(&Vec::from_iter(input_topics(&group)))).await?);
        Ok(Some(Self::of_streams_group(coordinator, &group, |partition| existing.contains_key(partition))))
    }

    /// `exists` is needed because an input may have fewer partitions than its subtopology has tasks.
    pub fn of_streams_group(
        coordinator: BrokerAddress,
        group: &DescribedGroup,
        exists: impl Fn(&Partition) -> bool,
    ) -> Self {
        let by_id: BTreeMap<_, _> = subtopologies(group).map(|it| (&it.subtopology_id, it)).collect();
        let partitions = |assignment: &Assignment| {
            let mut partitions = Vec::new();
            for tasks in &assignment.active_tasks {
                for topic in by_id.get(&tasks.subtopology_id).into_iter().flat_map(|subtopology| inputs(subtopology)) {
                    partitions.extend(tasks.partitions.iter().map(|index| (topic.clone(), *index)).filter(&exists));
                }
            }
            partitions
        };
        let members = group.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance_id: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: partitions(&member.assignment),
            target: partitions(&member.target_assignment),
            epoch: Some(member.member_epoch),
            is_upgraded: false,
        });
        Self {
            kind: Kind::Streams,
            coordinator,
            state: group.group_state.to_string(),
            assignor: ASSIGNOR.to_owned(),
            members: members.collect(),
            epoch: Some(group.group_epoch),
            target_epoch: Some(group.assignment_epoch),
        }
    }
}

/// The source topics and the repartition topics.
pub fn input_topics(group: &DescribedGroup) -> BTreeSet<String> {
    subtopologies(group).flat_map(inputs).collect()
}

pub fn source_topics(group: &DescribedGroup) -> BTreeSet<String> {
    subtopologies(group).flat_map(|subtopology| &subtopology.source_topics).map(ToString::to_string).collect()
}

/// The changelog and repartition topics that belong to the application. A table may use its source topic, or any other
/// topic, as its changelog, so only those count that Kafka Streams has named after the group.
pub fn internal_topics(group: &DescribedGroup) -> BTreeSet<String> {
    let sources = source_topics(group);
    let prefix = format!("{}-", group.group_id);
    let topics =
        subtopologies(group).flat_map(|it| it.repartition_source_topics.iter().chain(&it.state_changelog_topics));
    topics
        .map(|topic| topic.name.to_string())
        .filter(|name| name.starts_with(&prefix) && !sources.contains(name))
        .collect()
}

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = String> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartitioned).map(ToString::to_string)
}
