//! The requests that change many topics at once, or only validate such a change.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_acl::Operation;
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Admin, AdminError, ApiError, ClientError};
use vltava_protocol::make;
use vltava_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use vltava_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use vltava_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use vltava_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DescribeClusterRequest, IncrementalAlterConfigsRequest,
    RequestResponsePair, StrBytes,
};
use vltava_types::ErrorCode;

use super::desired::Resource;
use super::step::Alteration;
use crate::failures::Failed;
use crate::offers::Rights;

/// The items of one request. Each request has the whole time limit.
pub const BATCH: usize = 100;

pub const CREATE_TOPICS_VERSION: i16 = 7;
const CREATE_PARTITIONS_VERSION: i16 = 3;
const INCREMENTAL_ALTER_CONFIGS_VERSION: i16 = 1;
const DESCRIBE_CLUSTER_VERSION: i16 = 0;

/// `AlterConfigOp.OpType` on the wire.
const SET: i8 = 0;
const DELETE: i8 = 1;

const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// By the items' names.
pub type Outcomes = BTreeMap<String, Result<(), ApiError>>;

pub fn new_topic(name: &str, partitions: Option<i32>, factor: Option<i16>, configs: &[Alteration]) -> CreatableTopic {
    let configs = configs.iter().map(|config| {
        make!(CreatableTopicConfig { name: config.name.as_str().into(), value: config.to.as_deref().map(Into::into) })
    });
    make!(CreatableTopic {
        name: name.into(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: factor.unwrap_or(-1),
        configs: configs.collect(),
    })
}

pub fn new_partitions(name: &str, count: i32) -> CreatePartitionsTopic {
    make!(CreatePartitionsTopic { name: name.into(), count, assignments: None })
}

pub fn new_configs(resource: &Resource, alterations: &[Alteration]) -> AlterConfigsResource {
    let (kind, name) = resource.on_wire();
    changed_configs(kind, &name, &Vec::from_iter(alterations.iter().map(Alteration::change)))
}

pub fn changed_configs(kind: ConfigResourceType, name: &str, changes: &[ConfigChange]) -> AlterConfigsResource {
    let configs = changes.iter().map(|change| {
        make!(AlterableConfig {
            name: change.name.as_str().into(),
            config_operation: if change.value.is_some() { SET } else { DELETE },
            value: change.value.as_deref().map(Into::into),
        })
    });
    make!(AlterConfigsResource { resource_type: kind as i8, resource_name: name.into(), configs: configs.collect() })
}

pub async fn create_topics(
    admin: &mut Admin,
    topics: Vec<CreatableTopic>,
    validate_only: bool,
) -> Result<Outcomes, AdminError> {
    let request = make!(CreateTopicsRequest { topics, timeout_ms: timeout_ms(admin), validate_only });
    let response = call(admin, None, CREATE_TOPICS_VERSION, &request).await?;
    Ok(response.topics.iter().map(|it| outcome(&it.name, it.error_code, it.error_message.as_ref())).collect())
}

pub async fn create_partitions(
    admin: &mut Admin,
    topics: Vec<CreatePartitionsTopic>,
    validate_only: bool,
) -> Result<Outcomes, AdminError> {
    let request = make!(CreatePartitionsRequest { topics, timeout_ms: timeout_ms(admin), validate_only });
    let response = call(admin, None, CREATE_PARTITIONS_VERSION, &request).await?;
    Ok(response.results.iter().map(|it| outcome(&it.name, it.error_code, it.error_message.as_ref())).collect())
}

/// The resources must have one type.
pub async fn alter_configs(
    admin: &mut Admin,
    broker: Option<i32>,
    resources: Vec<AlterConfigsResource>,
    validate_only: bool,
) -> Result<Outcomes, AdminError> {
    let request = make!(IncrementalAlterConfigsRequest { resources, validate_only });
    let response = call(admin, broker, INCREMENTAL_ALTER_CONFIGS_VERSION, &request).await?;
    let results = response.responses.iter();
    Ok(results.map(|it| outcome(&it.resource_name, it.error_code, it.error_message.as_ref())).collect())
}

/// The requests for users and ACLs cannot be validated, but this is the right that they need.
pub async fn may_alter_cluster(admin: &mut Admin) -> Result<bool, AdminError> {
    let request = make!(DescribeClusterRequest { include_cluster_authorized_operations: true });
    let operations = call(admin, None, DESCRIBE_CLUSTER_VERSION, &request).await?.cluster_authorized_operations;
    Ok(Rights(operations).allow(Operation::Alter))
}

/// Whether the caller lacks a right.
pub const fn is_denial(error: &ApiError) -> bool {
    use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
    matches!(error.code, ClusterAuthorizationFailed | GroupAuthorizationFailed | TopicAuthorizationFailed)
}

pub fn has_denial(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref::<Failed>(), Some(Failed { cause: AdminError::Api(cause), .. }) if is_denial(cause))
}

fn outcome(name: &str, code: i16, message: Option<&StrBytes>) -> (String, Result<(), ApiError>) {
    (name.to_owned(), ApiError::check(code, message))
}

pub fn timeout_ms(admin: &Admin) -> i32 {
    i32::try_from(admin.time_left().as_millis()).unwrap_or(i32::MAX)
}

async fn call<R: RequestResponsePair>(
    admin: &mut Admin,
    broker: Option<i32>,
    version: i16,
    request: &R,
) -> Result<R::Response, ClientError> {
    loop {
        let time_left = admin.time_left();
        let attempt = async {
            match broker {
                Some(broker) => admin.client().call_broker(broker, version, request).await,
                None => admin.client().call_any(version, request).await,
            }
        };
        let outcome = timeout(time_left, attempt).await.unwrap_or(Err(ClientError::TimedOut));
        match outcome {
            Err(error) if error.is_retriable() && admin.time_left() > RETRY_BACKOFF => sleep(RETRY_BACKOFF).await,
            outcome => return outcome,
        }
    }
}
