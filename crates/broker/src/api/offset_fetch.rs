//! OffsetFetch: returns a group's committed offsets. From version 8 on, a request may name several groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::join_all;
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_metadata::ClusterImage;
use vltava_protocol::make;
use vltava_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use vltava_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use vltava_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse, StrBytes, WireId};
use vltava_types::{ErrorCode, LeaderEpoch, TopicId};

use super::Refusal;
use super::request::access::{Access, AccessContext};
use super::request::error_responses::{ErrorResponse, Failure};
use crate::workarounds::FailedOffsetFetch;

/// The most groups of a request that are fetched concurrently.
const MAX_CONCURRENT_GROUPS: usize = 64;

pub const ACCESS: Access<OffsetFetchRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)]);

pub async fn handle(context: &AccessContext<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    if context.version >= 8 {
        return make!(OffsetFetchResponse { groups: fetch_all(context, request.groups, require_stable).await });
    }
    single_group(fetch(context, only_group(request), require_stable, true).await)
}

impl ErrorResponse for OffsetFetchRequest {
    const TOP_LEVEL_VERSIONS: Range<i16> = 2..8;

    fn error_response(self, failure: &Failure) -> OffsetFetchResponse {
        if failure.version >= 8 {
            let groups = self.groups.iter().map(|group| group_error(failure.version, group, failure.error));
            return make!(OffsetFetchResponse { groups: groups.collect() });
        }
        single_group(group_error(failure.version, &only_group(self), failure.error))
    }
}

/// Never fetches the same group twice concurrently, so the uncharged memory cannot exceed the stored offsets.
async fn fetch_all(
    context: &AccessContext<'_>,
    groups: Vec<OffsetFetchRequestGroup>,
    require_stable: bool,
) -> Vec<OffsetFetchResponseGroup> {
    let mut fetched = Vec::with_capacity(groups.len());
    let is_only_group = groups.len() == 1;
    let mut groups = groups.into_iter().peekable();
    while groups.peek().is_some() && !context.budget.is_exhausted() {
        let mut ids = BTreeSet::new();
        let mut round = Vec::new();
        while round.len() < MAX_CONCURRENT_GROUPS
            && let Some(group) = groups.next_if(|group| ids.insert(group.group_id.clone()))
        {
            round.push(fetch(context, group, require_stable, is_only_group));
        }
        fetched.extend(join_all(round).await);
    }
    fetched
}

/// The group of a request before version 8.
fn only_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            make!(OffsetFetchRequestTopics { name: topic.name, partition_indexes: topic.partition_indexes })
        });
        topics.collect()
    });
    make!(OffsetFetchRequestGroup { group_id: request.group_id, topics })
}

/// Converts a group's result to the response format before version 8.
fn single_group(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            make!(OffsetFetchResponsePartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
            })
        });
        make!(OffsetFetchResponseTopic { name: topic.name, partitions: partitions.collect() })
    });
    make!(OffsetFetchResponse { topics: topics.collect(), error_code: group.error_code })
}

async fn fetch(
    context: &AccessContext<'_>,
    mut request: OffsetFetchRequestGroup,
    require_stable: bool,
    is_only_group: bool,
) -> OffsetFetchResponseGroup {
    if let Err(denied) = context.authorize(Operation::Describe, Resource::group(&request.group_id)) {
        return group_error(context.version, &request, denied);
    }
    let asked = request.clone();
    let mut refused = Vec::new();
    if let Some(topics) = request.topics.take() {
        let (known, unknown) = resolve(&context.image, context.version, topics);
        let (allowed, denied): (_, Vec<_>) = known
            .into_iter()
            .partition(|topic| context.authorize(Operation::Describe, Resource::topic(&topic.name)).is_ok());
        request.topics = Some(allowed);
        refused.extend(unknown.iter().map(|topic| with_error(topic, ErrorCode::UnknownTopicId)));
        refused.extend(denied.iter().map(|topic| with_error(topic, ErrorCode::TopicAuthorizationFailed)));
    }
    let repeated = request.topics.as_deref_mut().and_then(remove_repeats);
    let groups = &context.broker.groups;
    let outcome =
        if require_stable { groups.stable_offset_fetch(request).await } else { groups.offset_fetch(request).await };
    match outcome {
        Err(error) => {
            let failed =
                FailedOffsetFetch { version: context.version, client_id: context.client_id, error: reported(error) };
            if is_only_group && asked.topics.is_some() && context.software.needs_close(failed) {
                context.refuse(Refusal::UnconfirmedCoordinator);
            }
            group_error(context.version, &asked, error)
        }
        Ok(mut group) => {
            for partition in group.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                if partition.committed_leader_epoch == vltava_mirror::COPIED_OFFSET_EPOCH {
                    partition.committed_leader_epoch = LeaderEpoch::NONE.value();
                }
            }
            if asked.topics.is_some() {
                context.broker.group_lags.watcher.visits.on_offset_fetch(context, &group);
            }
            if let Some(repeated) = repeated.filter(|_| group.error_code == ErrorCode::None.code()) {
                group.topics = restore_repeats(&repeated, &group.topics);
            }
            if !context.budget.charge_for(&group, 1) {
                return OffsetFetchResponseGroup::default();
            }
            if asked.topics.is_none() {
                group.topics.retain(|topic| context.allows(Operation::Describe, Resource::topic(&topic.name)));
            }
            if context.version >= 10 && asked.topics.is_none() {
                group.topics.retain_mut(|topic| fill_in_topic_id(&context.image, topic));
            }
            group.topics.extend(refused);
            group
        }
    }
}

/// Removes repeated partitions, because the coordinator would copy the offset metadata for each repeat. Returns the
/// original topics if there were repeats.
fn remove_repeats(topics: &mut [OffsetFetchRequestTopics]) -> Option<Vec<OffsetFetchRequestTopics>> {
    let original = topics.to_vec();
    let mut seen: BTreeMap<StrBytes, BTreeSet<i32>> = BTreeMap::new();
    for topic in topics.iter_mut() {
        let seen = seen.entry(topic.name.clone()).or_default();
        topic.partition_indexes.retain(|index| seen.insert(*index));
    }
    (original != *topics).then_some(original)
}

/// The repeats of a partition share its metadata.
fn restore_repeats(
    asked: &[OffsetFetchRequestTopics],
    fetched: &[OffsetFetchResponseTopics],
) -> Vec<OffsetFetchResponseTopics> {
    let mut found = BTreeMap::new();
    for topic in fetched {
        found.extend(topic.partitions.iter().map(|partition| ((&topic.name, partition.partition_index), partition)));
    }
    let topics = asked.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().filter_map(|index| found.get(&(&topic.name, *index)).copied());
        make!(OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.cloned().collect(),
        })
    });
    topics.collect()
}

/// Fills in each topic's name or id, whichever the request version omits. The id distinguishes the offsets of a deleted
/// topic from those of a new topic with the same name.
///
/// Returns the resolved topics, and separately those with unknown ids. An unknown name stays without an id, and matches
/// any offset committed under that name.
fn resolve(
    image: &ClusterImage,
    version: i16,
    topics: Vec<OffsetFetchRequestTopics>,
) -> (Vec<OffsetFetchRequestTopics>, Vec<OffsetFetchRequestTopics>) {
    let resolved = topics.into_iter().map(|mut topic| {
        if version >= 10 {
            topic.name = image.topic_name(TopicId::from_wire(topic.topic_id)).unwrap_or_default().into();
        } else {
            topic.topic_id = image.topic_id(&topic.name).unwrap_or_default().to_wire();
        }
        topic
    });
    resolved.partition(|topic| version < 10 || !topic.name.is_empty())
}

/// Gives offsets that were stored without a topic id the id of the current topic. Returns `false` if there is no such
/// topic, because the response could not identify it.
fn fill_in_topic_id(image: &ClusterImage, topic: &mut OffsetFetchResponseTopics) -> bool {
    if TopicId::from_wire(topic.topic_id).is_zero()
        && let Some(known) = image.topic_by_name(&topic.name)
    {
        topic.topic_id = known.topic_id.to_wire();
    }
    !TopicId::from_wire(topic.topic_id).is_zero()
}

const fn reported(error: ErrorCode) -> ErrorCode {
    match error {
        // Both errors trigger coordinator discovery, but older consumers know only NOT_COORDINATOR here.
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        error => error,
    }
}

fn group_error(version: i16, asked: &OffsetFetchRequestGroup, error: ErrorCode) -> OffsetFetchResponseGroup {
    let error = reported(error);
    if version >= 2 {
        return make!(OffsetFetchResponseGroup { group_id: asked.group_id.clone(), error_code: error.code() });
    }
    // Version 1 has no top-level error code.
    let topics = asked.topics.iter().flatten().map(|topic| with_error(topic, error));
    make!(OffsetFetchResponseGroup { group_id: asked.group_id.clone(), topics: topics.collect() })
}

fn with_error(topic: &OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|partition_index| {
        make!(OffsetFetchResponsePartitions {
            partition_index: *partition_index,
            committed_offset: -1,
            committed_leader_epoch: LeaderEpoch::NONE.value(),
            metadata: Some("".into()),
            error_code: error.code(),
        })
    });
    make!(OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    })
}
