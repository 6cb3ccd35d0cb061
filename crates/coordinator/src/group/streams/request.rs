//! Checks a StreamsGroupHeartbeat without its group, and converts its parts. docs/reference/limits.md states the limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_protocol::messages::streams_group_heartbeat_request::{self as wire, KeyValue, TaskOffset, TopicInfo};
use vltava_protocol::messages::{StrBytes, StreamsGroupHeartbeatRequest as Request};
use vltava_types::ErrorCode;

use super::partitioning::{MAX_INPUT_PARTITIONS, invalid_topology};
use crate::group::Caller;
use crate::group::consumer::{GroupError, MAX_RECORD_BYTES};
use crate::group::reconcile::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::records::MAX_STRING_LENGTH;
use crate::records::streams_group::{
    CopartitionGroup, InternalTopic, MemberMetadata, Pairs, Role, Subtopology, Task, Tasks, Topology, of_subtopology,
};

/// With [`MAX_INPUT_PARTITIONS`], these two keep the assignment of a member with every task within one record.
const MAX_SUBTOPOLOGIES: usize = 1_000;
const MAX_SUBTOPOLOGY_ID_BYTES: usize = 32;

/// Of a process id, which is compared for each task, and of a host, which is sent to each member.
const MAX_NAME_BYTES: usize = 255;

const MAX_CLIENT_TAGS: usize = 100;

/// Like a null field, this means "unchanged".
const NO_TIMEOUT: i32 = -1;

pub(super) fn validate(request: &Request) -> Result<(), GroupError> {
    check_strings(request)
        .and_then(|()| check_sizes(request))
        .and_then(|()| check_fields_of_epoch(request).map_err(str::to_owned))
        .map_err(|message| GroupError::new(ErrorCode::InvalidRequest, message))
}

fn check_strings(request: &Request) -> Result<(), String> {
    for (field, value) in [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
    ] {
        if value.is_some_and(|value| value.trim().is_empty()) {
            return Err(format!("{field} can't be empty."));
        }
        if value.is_some_and(|value| value.len() > MAX_STRING_LENGTH) {
            return Err(format!("{field} can't be longer than {MAX_STRING_LENGTH} bytes."));
        }
    }
    Ok(())
}

fn check_sizes(request: &Request) -> Result<(), String> {
    let host = request.user_endpoint.as_ref().map(|endpoint| &endpoint.host);
    if request.process_id.iter().chain(host).any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(format!("ProcessId and the host of UserEndpoint can't be longer than {MAX_NAME_BYTES} bytes."));
    }
    let tags = request.client_tags.as_deref().unwrap_or_default();
    let tag_bytes: usize = tags.iter().map(|tag| tag.key.len() + tag.value.len()).sum();
    if tags.len() > MAX_CLIENT_TAGS || tag_bytes > MAX_STRING_LENGTH {
        return Err(format!("ClientTags can't have more than {MAX_CLIENT_TAGS} tags or {MAX_STRING_LENGTH} bytes."));
    }
    for offsets in [&request.task_offsets, &request.task_end_offsets].into_iter().flatten() {
        let tasks = BTreeSet::from_iter(offsets.iter().map(|it| (it.subtopology_id.as_str(), it.partition)));
        if offsets.len() > tasks.len().min(MAX_INPUT_PARTITIONS) {
            return Err(format!(
                "TaskOffsets and TaskEndOffsets must have at most {MAX_INPUT_PARTITIONS} tasks, each once."
            ));
        }
    }
    Ok(())
}

fn check_fields_of_epoch(request: &Request) -> Result<(), &'static str> {
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    if subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()) {
        return Err("Regular expressions for source topics are not supported yet. Use group.protocol=classic.");
    }
    Err(match request.member_epoch {
        JOIN_EPOCH if request.rebalance_timeout_ms == NO_TIMEOUT => {
            "RebalanceTimeoutMs must be provided in first request."
        }
        JOIN_EPOCH if !lists.iter().all(|tasks| tasks.as_ref().is_some_and(Vec::is_empty)) => {
            "ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining."
        }
        JOIN_EPOCH if request.topology.is_none() => "Topology must be non-null when (re-)joining.",
        JOIN_EPOCH => return Ok(()),
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => "InstanceId can't be null.",
        ..STATIC_LEAVE_EPOCH => "MemberEpoch must be greater than or equal to -2.",
        _ if lists.iter().any(|tasks| tasks.is_some() != lists[0].is_some()) => {
            "If one task-type is non-null, all must be non-null."
        }
        _ if request.topology.is_some() => "Topology can only be provided when (re-)joining.",
        _ => return Ok(()),
    })
}

/// `None` if the tasks are unchanged since the member's last heartbeat.
pub(super) fn owned_tasks(request: &Request) -> Option<Tasks> {
    let lists = [request.active_tasks.as_ref()?, request.standby_tasks.as_ref()?, request.warmup_tasks.as_ref()?];
    let tasks = Role::ALL.into_iter().zip(lists).flat_map(|(role, list)| {
        list.iter().flat_map(move |tasks| of_subtopology(role, &tasks.subtopology_id, &tasks.partitions))
    });
    Some(tasks.collect())
}

/// Leaves out other subtopologies: a state directory may have tasks of an earlier topology.
pub(super) fn task_offsets(offsets: &[TaskOffset], topology: &Topology) -> BTreeMap<Task, i64> {
    let known = offsets.iter().filter_map(|reported| {
        let (id, _) = topology.subtopologies.get_key_value(reported.subtopology_id.as_str())?;
        Some((Task { role: Role::Active, subtopology: Arc::clone(id), partition: reported.partition }, reported.offset))
    });
    known.collect()
}

pub(super) fn updated_metadata(old: &MemberMetadata, caller: &Caller, request: &Request) -> MemberMetadata {
    let updated = |new: &Option<StrBytes>, old: &Option<String>| new.as_deref().or(old.as_deref()).map(str::to_owned);
    let endpoint = request.user_endpoint.as_ref().map(|endpoint| (endpoint.host.to_string(), endpoint.port));
    MemberMetadata {
        instance_id: updated(&request.instance_id, &old.instance_id),
        rack_id: updated(&request.rack_id, &old.rack_id),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            NO_TIMEOUT => old.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        topology_epoch: request.topology.as_ref().map_or(old.topology_epoch, |topology| topology.epoch),
        process_id: request.process_id.as_deref().map_or_else(|| Arc::clone(&old.process_id), Arc::from),
        // In a join, null means that the member has none.
        endpoint: endpoint.or_else(|| old.endpoint.clone().filter(|_| request.member_epoch != JOIN_EPOCH)),
        client_tags: request.client_tags.as_deref().map_or_else(|| old.client_tags.clone(), pairs),
    }
}

/// Checks all that does not depend on the cluster's topics. The broker has checked the topics' names.
pub(super) fn topology(sent: &wire::Topology) -> Result<Topology, GroupError> {
    if sent.subtopologies.len() > MAX_SUBTOPOLOGIES {
        let count = sent.subtopologies.len();
        return Err(invalid_topology(format!(
            "The topology has {count} subtopologies, and the limit is {MAX_SUBTOPOLOGIES}."
        )));
    }
    let mut subtopologies = BTreeMap::new();
    for sent in &sent.subtopologies {
        let id = sent.subtopology_id.as_str();
        if id.len() > MAX_SUBTOPOLOGY_ID_BYTES {
            return Err(invalid_topology(format!(
                "A subtopology id can't be longer than {MAX_SUBTOPOLOGY_ID_BYTES} bytes."
            )));
        }
        if subtopologies.insert(Arc::from(id), subtopology(sent).map_err(invalid_topology)?).is_some() {
            return Err(invalid_topology(format!("Subtopology {id} appears twice.")));
        }
    }
    let topology = Topology::new(sent.epoch, subtopologies);
    match topology.encoded_len() {
        ..=MAX_RECORD_BYTES => Ok(topology),
        bytes => Err(invalid_topology(format!("The topology has {bytes} bytes, and the limit is {MAX_RECORD_BYTES}."))),
    }
}

fn subtopology(sent: &wire::Subtopology) -> Result<Subtopology, String> {
    let id = &sent.subtopology_id;
    if let Some(TopicInfo { name, partitions, .. }) = sent.state_changelog_topics.iter().find(|it| it.partitions != 0) {
        return Err(format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {partitions}."
        ));
    }
    if sent.source_topics.is_empty() && sent.repartition_source_topics.is_empty() {
        return Err(format!("No source topics found for subtopology {id}"));
    }
    let are_within =
        |indexes: &[i16], count| indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|it| it < count));
    let groups = sent.copartition_groups.iter().map(|group| {
        let source_topics = group.source_topics.clone();
        let repartition_source_topics = group.repartition_source_topics.clone();
        let is_valid = are_within(&source_topics, sent.source_topics.len())
            && are_within(&repartition_source_topics, sent.repartition_source_topics.len());
        let group = is_valid.then_some(CopartitionGroup { source_topics, repartition_source_topics });
        group.ok_or_else(|| format!("A copartition group of subtopology {id} has an index without a topic."))
    });
    let names = |names: &[StrBytes]| names.iter().map(ToString::to_string).collect();
    Ok(Subtopology {
        source_topics: names(&sent.source_topics),
        changelog_topics: internal_topics(&sent.state_changelog_topics)?,
        repartition_sink_topics: names(&sent.repartition_sink_topics),
        repartition_source_topics: internal_topics(&sent.repartition_source_topics)?,
        copartition_groups: groups.collect::<Result<_, _>>()?,
    })
}

fn internal_topics(sent: &[TopicInfo]) -> Result<Vec<InternalTopic>, String> {
    let mut names = BTreeSet::new();
    let topics = sent.iter().map(|TopicInfo { name, partitions, replication_factor, topic_configs, .. }| {
        let configs = pairs(topic_configs);
        if !names.insert(name) || configs.len() < topic_configs.len() {
            return Err(format!("Internal topic {name} or one of its configs appears twice."));
        }
        if *partitions < 0 {
            return Err(format!("Internal topic {name} has a negative partition count."));
        }
        Ok(InternalTopic {
            name: name.to_string(),
            partitions: *partitions,
            replication_factor: *replication_factor,
            configs,
        })
    });
    topics.collect()
}

fn pairs(sent: &[KeyValue]) -> Pairs {
    sent.iter().map(|pair| (pair.key.to_string(), pair.value.to_string())).collect()
}
