//! CreatePartitions: adds partitions to existing topics.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{
    ControllerError, ControllerRequest, ControllerResponse, CreatePartitionsTopic as Expansion,
};
use vltava_protocol::make;
use vltava_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use vltava_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use vltava_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use vltava_types::{BrokerId, ErrorCode};

use crate::api::RequestContext;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::api::request::mutation_quota;
use crate::api::request::refused::{ControllerTimeout, denied, error_fields, mismatched, refuse, unanswered};
use crate::api::request::repeats::duplicates;
use crate::schemas::protection;

pub const ACCESS: Access<CreatePartitionsRequest> =
    Access::per_resource(&[(Operation::Alter, ResourceType::Topic)]).audited(changes::create_partitions);

pub async fn handle(context: &AccessContext<'_>, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let timeout = ControllerTimeout::start(request.timeout_ms);
    let duplicates = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let mut outcomes: BTreeMap<String, Result<(), ControllerError>> = duplicates
        .iter()
        .map(|name| ((*name).to_owned(), Err(refuse(ErrorCode::InvalidRequest, "Duplicate topic name."))))
        .collect();
    let mut wanted = vec![];
    for topic in request.topics.iter().filter(|topic| !duplicates.contains(topic.name.as_str())) {
        let authorized = context.authorize(Operation::Alter, Resource::topic(&topic.name)).map_err(denied);
        match authorized.and_then(|()| protection::check_expansion(context.broker, &topic.name)) {
            Ok(()) => wanted.push(to_expand(topic)),
            Err(error) => _ = outcomes.insert(topic.name.to_string(), Err(error)),
        }
    }
    if context.meter.limits_mutations() && !wanted.is_empty() {
        let mut validated = BTreeMap::from_iter(expand(context, &wanted, true, timeout).await);
        wanted.retain(|topic| {
            let outcome = validated.remove(&topic.name).unwrap_or(Ok(()));
            let admitted = outcome.and_then(|()| mutation_quota::admit(context, added(&context.image, topic)));
            admitted.map_err(|refused| outcomes.insert(topic.name.clone(), Err(refused))).is_ok()
        });
    }
    if !wanted.is_empty() {
        outcomes.extend(expand(context, &wanted, request.validate_only, timeout).await);
    }
    let results = outcomes.iter().map(|(name, outcome)| {
        let (error_code, error_message) = error_fields(outcome);
        make!(CreatePartitionsTopicResult { name: name.as_str().into(), error_code, error_message })
    });
    make!(CreatePartitionsResponse { results: results.collect() })
}

fn to_expand(topic: &CreatePartitionsTopic) -> Expansion {
    let assignments = topic.assignments.as_ref().map(|assignments| {
        let brokers = |ids: &Vec<i32>| ids.iter().copied().map(BrokerId).collect();
        assignments.iter().map(|assignment| brokers(&assignment.broker_ids)).collect()
    });
    Expansion { name: topic.name.to_string(), count: topic.count, assignments }
}

fn added(image: &ClusterImage, expansion: &Expansion) -> usize {
    let existing = image.topic_by_name(&expansion.name).map_or(0, |topic| topic.partitions.len());
    usize::try_from(expansion.count).unwrap_or(0).saturating_sub(existing)
}

async fn expand(
    context: &RequestContext<'_>,
    wanted: &[Expansion],
    validate_only: bool,
    timeout: ControllerTimeout,
) -> Vec<(String, Result<(), ControllerError>)> {
    let asked = ControllerRequest::CreatePartitions { topics: wanted.to_vec(), validate_only };
    let failure = match timeout.call(context.broker, asked).await {
        Ok(ControllerResponse::CreatePartitions(outcomes)) => {
            if !validate_only {
                let succeeded: BTreeSet<_> =
                    outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(name, _)| name).collect();
                let grown = |image: &ClusterImage| {
                    wanted.iter().filter(|topic| succeeded.contains(&topic.name)).all(|topic| {
                        let count = image.topic_by_name(&topic.name).map_or(i32::MAX as usize, |t| t.partitions.len());
                        count as i64 >= i64::from(topic.count)
                    })
                };
                context.broker.wait_for_image(timeout.deadline, grown).await;
            }
            return outcomes;
        }
        Ok(other) => mismatched(&other),
        Err(_unavailable) => unanswered(ErrorCode::RequestTimedOut),
    };
    wanted.iter().map(|topic| (topic.name.clone(), Err(failure.clone()))).collect()
}
