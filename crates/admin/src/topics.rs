//! Creates, grows and deletes topics.

use std::collections::BTreeMap;

use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_metadata::replica_defaults::FULL_REPLICATION_FACTOR;
use vltava_protocol::make;
use vltava_protocol::messages::CreateTopicsRequest;
use vltava_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use vltava_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use vltava_types::ErrorCode;

use crate::apply::requests::{CREATE_TOPICS_VERSION, timeout_ms};
use crate::schemas;

/// `None` is the cluster's default.
pub async fn create(
    admin: &mut Admin,
    name: &str,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    configs: &[(impl AsRef<str> + Sync, impl AsRef<str> + Sync)],
) -> Result<(), AdminError> {
    let configs = configs.iter().map(|(name, value)| {
        make!(CreatableTopicConfig { name: name.as_ref().into(), value: Some(value.as_ref().into()) })
    });
    let topic = make!(CreatableTopic {
        name: name.into(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replication_factor.unwrap_or(-1),
        configs: configs.collect(),
    });
    admin.create_topic(topic).await
}

/// A topic's effective configs, or those that it would get if a write created it. `None` if they cannot be read, as without
/// the permission.
pub async fn configs(admin: &mut Admin, name: &str) -> Option<BTreeMap<String, String>> {
    let described = admin.describe_configs(None, &[(ConfigResourceType::Topic, name.to_owned())]).await.ok()?.pop()?;
    if described.error_code == 0 {
        let configs = described.configs.into_iter();
        return Some(configs.filter_map(|it| Some((it.name.to_string(), it.value?.to_string()))).collect());
    }
    if described.error_code != ErrorCode::UnknownTopicOrPartition.code() {
        return None;
    }
    let topics = vec![make!(CreatableTopic { name: name.into(), num_partitions: -1, replication_factor: -1 })];
    let request = make!(CreateTopicsRequest { topics, timeout_ms: timeout_ms(admin), validate_only: true });
    let validated = admin.client().call_any(CREATE_TOPICS_VERSION, &request).await.ok()?.topics.pop()?;
    let configs = validated.configs.filter(|configs| !configs.is_empty())?.into_iter();
    Some(configs.filter_map(|it| Some((it.name.to_string(), it.value?.to_string()))).collect())
}

/// `count` is the new number of partitions.
pub async fn grow(admin: &mut Admin, name: &str, count: i32) -> Result<(), AdminError> {
    admin.create_partitions(vec![make!(CreatePartitionsTopic { name: name.into(), count, assignments: None })]).await
}

/// Lifts the protection of `_schemas` only after a refusal, because other brokers do not know its config.
pub async fn delete(
    admin: &mut Admin,
    topics: &[String],
    delete_schemas: bool,
) -> Result<BTreeMap<String, Result<(), ApiError>>, AdminError> {
    let mut outcomes = admin.delete_each_topic(topics).await?;
    if delete_schemas
        && let Some(Err(refusal)) = outcomes.get_mut(schemas::TOPIC)
        && refusal.code == ErrorCode::PolicyViolation
    {
        let change = ConfigChange { name: schemas::DELETABLE.to_owned(), value: Some("true".to_owned()) };
        match admin.alter_configs(None, ConfigResourceType::Topic, schemas::TOPIC, &[change]).await {
            Ok(()) => outcomes.extend(admin.delete_each_topic(&[schemas::TOPIC.to_owned()]).await?),
            Err(AdminError::Api(error)) => *refusal = error,
            Err(error) => return Err(error),
        }
    }
    Ok(outcomes)
}

/// Whether a topic may get more replicas when brokers join. Clients cannot see whether its replication factor was chosen.
#[must_use]
pub fn may_grow(replication_factor: usize, brokers: usize) -> bool {
    (brokers..usize::from(FULL_REPLICATION_FACTOR.unsigned_abs())).contains(&replication_factor)
}
