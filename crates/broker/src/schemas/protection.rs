//! Refuses the changes of `_schemas` that would lose schemas. On a broker without the registry it is an ordinary topic.

use vltava_metadata::configs::split_list;
use vltava_metadata::controller::{ConfigOperation, ControllerError, CreateTopic};
use vltava_metadata::features::SCHEMA_VERSION;
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_types::{ErrorCode, TopicId};

use crate::Broker;
use crate::topic_creation::{SCHEMAS_TOPIC, default_topic};

const POLICY: &str = "cleanup.policy";
const DELETABLE: &str = "vltava.schema.registry.deletable";

pub(crate) fn applies_to(broker: &Broker, topic: &str) -> bool {
    topic == SCHEMAS_TOPIC && matches!(broker.config.schema_registry(), Ok(Some(_)))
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
    let setting = image.configs.get(&ConfigResource::Topic(topic_id)).and_then(|configs| configs.get(DELETABLE));
    let is_allowed = setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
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
    let keeps_records = operations.iter().find_map(|operation| match operation {
        ConfigOperation::Set { name, value } | ConfigOperation::Append { name, value } => {
            (name == POLICY).then(|| is_compact(value))
        }
        ConfigOperation::Subtract { name, value } => (name == POLICY).then(|| !value.contains("compact")),
        ConfigOperation::Delete { name } => (name == POLICY).then_some(false),
    });
    require(keeps_records.unwrap_or(!replace_all))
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
