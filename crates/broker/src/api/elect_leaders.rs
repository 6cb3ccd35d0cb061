//! ElectLeaders: triggers preferred or unclean leader elections (KIP-183, KIP-460).

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Duration, Instant, timeout_at};
use vltava_acl::Operation;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse, ElectionType};
use vltava_protocol::make;
use vltava_protocol::messages::elect_leaders_request::TopicPartitions;
use vltava_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use vltava_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use vltava_types::{ErrorCode, PartitionIndex, TopicPartition};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::refused::{ControllerTimeout, error_fields, mismatched, refuse, unanswered};

/// The controller gives up much sooner, but this broker may have skipped the images that showed the plan.
const MAX_ELECTION_WAIT: Duration = Duration::from_secs(15);

/// By topic and partition.
type Outcomes = BTreeMap<String, BTreeMap<i32, Result<(), ControllerError>>>;

pub const ACCESS: Access<ElectLeadersRequest> =
    Access::cluster(Operation::Alter).with_denial_message().audited(changes::elect_leaders);

pub async fn handle(context: &RequestContext<'_>, request: ElectLeadersRequest) -> ElectLeadersResponse {
    respond(context.version, &request, &elect(context, &request).await)
}

fn respond(
    version: i16,
    request: &ElectLeadersRequest,
    elected: &Result<Outcomes, ControllerError>,
) -> ElectLeadersResponse {
    let unknown = Err(refuse(ErrorCode::UnknownTopicOrPartition, "No such topic or partition."));
    let describe = |topic: &str, indexes: &[i32]| {
        let results = indexes.iter().map(|&partition_id| {
            let (error_code, error_message) = match elected {
                Ok(outcomes) => {
                    error_fields(outcomes.get(topic).and_then(|topic| topic.get(&partition_id)).unwrap_or(&unknown))
                }
                Err(_) => error_fields(elected),
            };
            make!(PartitionResult { partition_id, error_code, error_message })
        });
        make!(ReplicaElectionResult { topic: topic.into(), partition_result: results.collect() })
    };
    let replica_election_results = match &request.topic_partitions {
        Some(topics) => topics.iter().map(|topic| describe(&topic.topic, &topic.partitions)).collect(),
        None => {
            let topics = elected.iter().flatten();
            topics.map(|(topic, outcomes)| describe(topic, &outcomes.keys().copied().collect::<Vec<_>>())).collect()
        }
    };
    let mut response = make!(ElectLeadersResponse { replica_election_results });
    if version >= 1 {
        response.error_code = error_fields(elected).0;
    }
    response
}

/// Unknown partitions have no outcome.
async fn elect(context: &RequestContext<'_>, request: &ElectLeadersRequest) -> Result<Outcomes, ControllerError> {
    // Version 0 supports only preferred elections.
    let election_type = match request.election_type {
        0 => ElectionType::Preferred,
        1 => ElectionType::Unclean,
        other => return Err(refuse(ErrorCode::InvalidRequest, format!("Unknown election type {other}"))),
    };
    let partitions = request.topic_partitions.as_deref().map(|topics| known_partitions(&context.image, topics));
    let mut outcomes = Outcomes::new();
    match &partitions {
        Some(partitions) if partitions.is_empty() => return Ok(outcomes),
        Some(_) => {}
        // Kafka lists every topic, including those that needed no election.
        None => outcomes.extend(context.image.topic_ids.keys().map(|name| (name.clone(), BTreeMap::new()))),
    }
    let asked = ControllerRequest::ElectLeaders { election_type, partitions };
    let timeout = ControllerTimeout::start(request.timeout_ms);
    match timeout.call(context.broker, asked).await {
        Ok(ControllerResponse::ElectLeaders(mut elected)) => {
            wait_for_planned_elections(context, election_type, &mut elected, timeout.deadline).await;
            for (partition, outcome) in elected {
                let (topic, index) = named(context, partition);
                outcomes.entry(topic).or_default().insert(index, outcome);
            }
            Ok(outcomes)
        }
        Ok(other) => Err(mismatched(&other)),
        Err(_unavailable) => Err(unanswered(ErrorCode::RequestTimedOut)),
    }
}

/// The controller only plans to replace a working leader, or to elect the empty log that replaces a lost one. Replaces
/// each success with the outcome of that plan.
async fn wait_for_planned_elections(
    context: &RequestContext<'_>,
    election_type: ElectionType,
    elected: &mut [(TopicPartition, Result<(), ControllerError>)],
    deadline: Instant,
) {
    let mut images = context.broker.controller.images();
    let deadline = deadline.min(Instant::now() + MAX_ELECTION_WAIT);
    // Each with whether an image has shown its plan.
    let mut pending = Vec::from_iter(elected.iter_mut().filter(|(_, outcome)| outcome.is_ok()).map(|it| (it, false)));
    loop {
        let image = images.borrow_and_update().clone();
        pending.retain_mut(|((id, outcome), was_planned)| {
            let is_planned = image.successors.contains_key(id);
            *was_planned |= is_planned;
            let Some(partition) = image.partition(id.topic_id, id.partition) else { return false };
            if election_type == ElectionType::Unclean {
                return partition.leader.is_none();
            }
            let is_elected = partition.leader == partition.preferred_leader();
            if is_planned || !(is_elected || *was_planned) {
                return true;
            }
            if !is_elected {
                let message = "The preferred leader did not catch up with the current leader in time.";
                *outcome = Err(refuse(ErrorCode::PreferredLeaderNotAvailable, message));
            }
            false
        });
        if pending.is_empty() || !matches!(timeout_at(deadline, images.changed()).await, Ok(Ok(()))) {
            break;
        }
    }
    for ((_, outcome), _) in pending {
        *outcome = Err(refuse(ErrorCode::RequestTimedOut, "The election has not ended yet."));
    }
}

fn known_partitions(image: &ClusterImage, topics: &[TopicPartitions]) -> Vec<TopicPartition> {
    let mut known = BTreeSet::new();
    for asked in topics {
        let Some(topic) = image.topic_by_name(&asked.topic) else { continue };
        let indexes =
            asked.partitions.iter().copied().map(PartitionIndex).filter(|index| topic.partition(*index).is_some());
        known.extend(indexes.map(|partition| TopicPartition { topic_id: topic.topic_id, partition }));
    }
    known.into_iter().collect()
}

fn named(context: &RequestContext<'_>, partition: TopicPartition) -> (String, i32) {
    // The controller may know a topic that this image does not have yet.
    let newest = context.broker.image();
    let topic = context.image.topic(partition.topic_id).or_else(|| newest.topic(partition.topic_id));
    (topic.map(|topic| topic.name.clone()).unwrap_or_default(), partition.partition.value())
}
