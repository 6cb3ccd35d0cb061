//! Refuses the changes of `_schemas` that would lose schemas.
//!
//! It is an ordinary topic on a broker without the registry, until a registry outside the brokers has marked it.

use std::time::Duration;

use vltava_metadata::configs::split_list;
use vltava_metadata::controller::{
    AlterConfigs, ConfigOperation, ControllerError, ControllerRequest, ControllerResponse, CreateTopic,
};
use vltava_metadata::features::SCHEMA_VERSION;
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_types::{ErrorCode, TopicId};

use crate::Broker;
use crate::topic_creation::{SCHEMAS_TOPIC, default_topic};

const POLICY: &str = "cleanup.policy";
const DELETABLE: &str = "vltava.schema.registry.deletable";

/// Shorter than the registry's timeout of a request.
const MARK_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn applies_to(broker: &Broker, topic: &str) -> bool {
    let is_marked = || {
        let image = broker.image();
        image.topic_id(topic).and_then(|topic_id| deletable(&image, topic_id)) == Some(false)
    };
    topic == SCHEMAS_TOPIC && (has_registry(broker) || is_marked())
}

fn has_registry(broker: &Broker) -> bool {
    matches!(broker.config.schema_registry(), Ok(Some(_)))
}

/// Makes every broker protect the topic, unless an operator has set its config.
pub(crate) async fn mark(broker: &Broker, image: &ClusterImage, topic_id: TopicId) -> Result<(), String> {
    if deletable(image, topic_id).is_some() {
        return Ok(());
    }
    let operation = ConfigOperation::Set { name: DELETABLE.to_owned(), value: "false".to_owned() };
    let resources = vec![(ConfigResource::Topic(topic_id), vec![operation])];
    let request = AlterConfigs { resources, replace_all: false, validate_only: false };
    match broker.ask_controller(ControllerRequest::AlterConfigs(request), MARK_TIMEOUT).await {
        Ok(ControllerResponse::AlterConfigs(decided)) => {
            decided.into_iter().try_for_each(|(_, outcome)| outcome.map_err(|error| error.message))
        }
        Ok(_) | Err(_) => Err("the controller does not answer".to_owned()),
    }
}

/// A registry outside the brokers gets the topic that theirs would create. It chooses only the replication factor.
pub(crate) fn for_registry(broker: &Broker, asked: &CreateTopic) -> CreateTopic {
    let mut topic = default_topic(&broker.config, SCHEMAS_TOPIC);
    if asked.replication_factor != -1 {
        topic.replication_factor = asked.replication_factor;
    }
    topic
}

/// The registry's defaults replace the cluster's.
pub(crate) fn for_creation(broker: &Broker, mut topic: CreateTopic) -> Result<CreateTopic, ControllerError> {
    if applies_to(broker, &topic.name) {
        if topic.partition_count == -1 && topic.assignments.is_empty() {
            topic.partition_count = 1;
        }
        for (name, value) in default_topic(&broker.config, SCHEMAS_TOPIC).configs {
            topic.configs.entry(name).or_insert(value);
        }
        require(topic.partition_count <= 1 && topic.assignments.len() <= 1 && is_compact(&topic.configs[POLICY]))?;
    }
    Ok(topic)
}

pub(crate) fn check_expansion(broker: &Broker, topic: &str) -> Result<(), ControllerError> {
    require(!applies_to(broker, topic))
}

/// An empty registry gives out the ids again, and old records would be decoded with the wrong schemas.
pub(crate) fn check_deletion(broker: &Broker, image: &ClusterImage, topic_id: TopicId) -> Result<(), ControllerError> {
    let is_registry = image.topic_name(topic_id).is_some_and(|name| applies_to(broker, name));
    let is_allowed = deletable(image, topic_id) == Some(true);
    if !is_registry || is_allowed || SCHEMA_VERSION.level(image) < 1 {
        return Ok(());
    }
    let message = format!(
        "_schemas holds the schema registry. Without it, ids are reused and old records are misread. \
         To delete it anyway, first set {DELETABLE}=true on the topic."
    );
    Err(ControllerError { code: ErrorCode::PolicyViolation, message })
}

pub(crate) fn check_configs(
    broker: &Broker,
    image: &ClusterImage,
    resource: &ConfigResource,
    operations: &[ConfigOperation],
    replace_all: bool,
) -> Result<(), ControllerError> {
    let ConfigResource::Topic(topic_id) = resource else { return Ok(()) };
    if !image.topic(*topic_id).is_some_and(|topic| applies_to(broker, &topic.name)) {
        return Ok(());
    }
    let names_mark =
        |operation: &ConfigOperation| matches!(operation, ConfigOperation::Set { name, .. } if name == DELETABLE);
    if replace_all && !has_registry(broker) && !operations.iter().any(names_mark) {
        let message = format!(
            "_schemas holds a separate schema registry, so a change of all its configs must keep {DELETABLE}=false."
        );
        return Err(ControllerError { code: ErrorCode::PolicyViolation, message });
    }
    let keeps_records = operations.iter().find_map(|operation| match operation {
        ConfigOperation::Set { name, value } | ConfigOperation::Append { name, value } => {
            (name == POLICY).then(|| is_compact(value))
        }
        ConfigOperation::Subtract { name, value } => (name == POLICY).then(|| !value.contains("compact")),
        ConfigOperation::Delete { name } => (name == POLICY).then_some(false),
    });
    require(keeps_records.unwrap_or(!replace_all))
}

/// The topic's own config, without a default.
fn deletable(image: &ClusterImage, topic_id: TopicId) -> Option<bool> {
    Some(image.configs.get(&ConfigResource::Topic(topic_id))?.get(DELETABLE)?.trim().eq_ignore_ascii_case("true"))
}

fn is_compact(policy: &str) -> bool {
    split_list(policy) == ["compact"]
}

fn require(is_safe: bool) -> Result<(), ControllerError> {
    let message = "_schemas holds the schema registry, so it must have one partition and cleanup.policy=compact.";
    if is_safe {
        Ok(())
    } else {
        Err(ControllerError { code: ErrorCode::PolicyViolation, message: message.to_owned() })
    }
}
