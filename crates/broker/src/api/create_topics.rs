//! CreateTopics: creates topics, with replicas assigned by the controller or by the client.

use std::collections::BTreeMap;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_host::random;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{
    ControllerError, ControllerRequest, ControllerResponse, CreateTopic, CreateTopics, CreatedTopicDetail,
};
use vltava_protocol::make;
use vltava_protocol::messages::create_topics_request::CreatableTopic;
use vltava_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use vltava_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, WireId as _};
use vltava_types::{BrokerId, ErrorCode, PartitionIndex, TopicId};

use crate::api::configs::config_resources::configs;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::api::request::mutation_quota;
use crate::api::request::refused::{ControllerTimeout, error_fields, mismatched, refuse, unanswered};
use crate::api::request::repeats::duplicates;
use crate::schemas::{self, protection};
use crate::topic_creation::{CLUSTER_METADATA_TOPIC, SCHEMAS_TOPIC};

type Outcome = Result<(CreateTopic, CreatedTopicDetail), ControllerError>;

/// The controller's limit on new partitions per request, which also limits the number of topics.
const MAX_CREATED: usize = 10_000;

pub const ACCESS: Access<CreateTopicsRequest> = Access::per_resource(&[
    (Operation::Create, ResourceType::Cluster),
    (Operation::Create, ResourceType::Topic),
    (Operation::DescribeConfigs, ResourceType::Topic),
])
.audited(changes::create_topics);

pub async fn handle(context: &AccessContext<'_>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    if context.version >= 5 && !charge_configs(context, request.topics.len()) {
        return CreateTopicsResponse::default();
    }
    let timeout = ControllerTimeout::start(request.timeout_ms);
    let outcomes = create(context, &request, timeout).await;
    if !request.validate_only {
        // Wait, so that the client's next request to this broker finds the new topics.
        let created: Vec<TopicId> = outcomes.values().flatten().map(|(_, detail)| detail.topic_id).collect();
        let are_known = |image: &ClusterImage| created.iter().all(|id| image.topic(*id).is_some());
        context.broker.wait_for_image(timeout.deadline, are_known).await;
    }
    let topics = outcomes.iter().map(|(name, outcome)| describe(context, name, outcome)).collect();
    make!(CreateTopicsResponse { topics })
}

async fn create(
    context: &AccessContext<'_>,
    request: &CreateTopicsRequest,
    timeout: ControllerTimeout,
) -> BTreeMap<String, Outcome> {
    let mut outcomes = BTreeMap::new();
    let mut wanted = vec![];
    let duplicates = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    for topic in &request.topics {
        if duplicates.contains(topic.name.as_str()) {
            let refused = refuse(ErrorCode::InvalidRequest, "Duplicate topic name.");
            outcomes.insert(topic.name.to_string(), Err(refused));
            continue;
        }
        match to_create(context, topic).and_then(|topic| protection::for_creation(context.broker, topic)) {
            Ok(topic) if topic.name == SCHEMAS_TOPIC && context.client_id == Some(schemas::CLIENT_ID) => {
                wanted.push(protection::for_registry(context.broker, &topic));
            }
            Ok(topic) => wanted.push(topic),
            Err(refused) => _ = outcomes.insert(topic.name.to_string(), Err(refused)),
        }
    }
    if context.meter.limits_mutations() {
        let mut validated = ask_controller(context, wanted.clone(), true, timeout).await;
        for topic in std::mem::take(&mut wanted) {
            let Some(outcome) = validated.remove(&topic.name) else { continue };
            let admit = |(_, detail): (_, CreatedTopicDetail)| {
                mutation_quota::admit(context, usize::try_from(detail.partition_count).unwrap_or(0))
            };
            match outcome.and_then(admit) {
                Ok(()) => wanted.push(topic),
                Err(refused) => _ = outcomes.insert(topic.name, Err(refused)),
            }
        }
    }
    outcomes.extend(ask_controller(context, wanted, request.validate_only, timeout).await);
    outcomes
}

async fn ask_controller(
    context: &AccessContext<'_>,
    topics: Vec<CreateTopic>,
    validate_only: bool,
    timeout: ControllerTimeout,
) -> BTreeMap<String, Outcome> {
    if topics.is_empty() {
        return BTreeMap::new();
    }
    let asked = ControllerRequest::CreateTopics(CreateTopics { topics: topics.clone(), validate_only });
    let failure = match timeout.call(context.broker, asked).await {
        Ok(ControllerResponse::CreateTopics(created)) => {
            let mut created: BTreeMap<_, _> = created.into_iter().map(|topic| (topic.name, topic.result)).collect();
            let outcome = |topic: CreateTopic| {
                let result =
                    created.remove(&topic.name).unwrap_or_else(|| Err(refuse(ErrorCode::UnknownServerError, "")));
                (topic.name.clone(), result.map(|detail| (topic, detail)))
            };
            return topics.into_iter().map(outcome).collect();
        }
        Ok(other) => mismatched(&other),
        Err(_unavailable) => unanswered(ErrorCode::RequestTimedOut),
    };
    topics.into_iter().map(|topic| (topic.name, Err(failure.clone()))).collect()
}

/// Create on the cluster covers every topic.
pub fn authorize_creation(context: &AccessContext<'_>, topic: &str) -> Result<(), ErrorCode> {
    if context.allows(Operation::Create, Resource::CLUSTER) {
        return Ok(());
    }
    context.authorize(Operation::Create, Resource::topic(topic))
}

/// Validates one topic of the request and converts it for the controller.
fn to_create(context: &AccessContext<'_>, topic: &CreatableTopic) -> Result<CreateTopic, ControllerError> {
    if topic.name.as_str() == CLUSTER_METADATA_TOPIC {
        let message = format!("Creation of internal topic {CLUSTER_METADATA_TOPIC} is prohibited.");
        return Err(refuse(ErrorCode::InvalidRequest, message));
    }
    authorize_creation(context, &topic.name).map_err(|error| refuse(error, "Authorization failed."))?;
    if !topic.assignments.is_empty() && topic.replication_factor != -1 {
        let message = "A manual partition assignment was specified, but replication factor was not set to -1.";
        return Err(refuse(ErrorCode::InvalidRequest, message));
    }
    if !topic.assignments.is_empty() && topic.num_partitions != -1 {
        let message = "A manual partition assignment was specified, but numPartitions was not set to -1.";
        return Err(refuse(ErrorCode::InvalidRequest, message));
    }
    let mut assignments = BTreeMap::new();
    for assignment in &topic.assignments {
        let partition = PartitionIndex(assignment.partition_index);
        let brokers = assignment.broker_ids.iter().copied().map(BrokerId).collect();
        if assignments.insert(partition, brokers).is_some() {
            let message = format!("Found multiple manual partition assignments for partition {partition}");
            return Err(refuse(ErrorCode::InvalidReplicaAssignment, message));
        }
    }
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let message = format!("Null value not supported for topic configs: {}", config.name);
            return Err(refuse(ErrorCode::InvalidConfig, message));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    Ok(CreateTopic {
        name: topic.name.to_string(),
        topic_id: TopicId::from_random(random::bytes()),
        partition_count: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments,
        configs,
        clamp_replication_factor: false,
    })
}

fn describe(context: &AccessContext<'_>, name: &str, outcome: &Outcome) -> CreatableTopicResult {
    let (error_code, error_message) = error_fields(outcome);
    let mut result = make!(CreatableTopicResult { name: name.into(), error_code, error_message });
    let Ok((topic, detail)) = outcome else { return result };
    if context.version >= 7 {
        result.topic_id = detail.topic_id.to_wire();
    }
    if context.version >= 5 && !context.allows(Operation::DescribeConfigs, Resource::topic(name)) {
        result.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
    } else if context.version >= 5 {
        result.num_partitions = detail.partition_count;
        result.replication_factor = detail.replication_factor;
        result.configs = Some(describe_configs(context, &topic.configs, detail.replication_factor));
    }
    result
}

/// The response lists every config of each new topic. That is charged beforehand, while the request can still be refused.
fn charge_configs(context: &AccessContext<'_>, topics: usize) -> bool {
    context.budget.charge_for(&describe_configs(context, &BTreeMap::new(), 1), topics.min(MAX_CREATED))
}

fn describe_configs(
    context: &AccessContext<'_>,
    overrides: &BTreeMap<String, String>,
    replication_factor: i16,
) -> Vec<CreatableTopicConfigs> {
    let entries = configs(context).describe_topic_with(overrides, replication_factor.unsigned_abs().into());
    let entries = entries.into_iter().map(|entry| {
        make!(CreatableTopicConfigs {
            name: entry.name.into(),
            value: entry.value.map(Into::into),
            read_only: entry.is_read_only,
            config_source: entry.source.code(),
            is_sensitive: entry.is_sensitive,
        })
    });
    let mut configs: Vec<_> = entries.collect();
    configs.shrink_to_fit();
    configs
}
