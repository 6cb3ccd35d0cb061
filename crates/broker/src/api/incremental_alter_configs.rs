//! IncrementalAlterConfigs: sets, deletes, appends to and subtracts from configs. Other configs keep their values
//! (KIP-339).

use std::pin::Pin;

use vltava_admin_messages::balancer::BALANCER;
use vltava_admin_messages::clients::CLIENTS;
use vltava_admin_messages::events::{self, EVENTS};
use vltava_admin_messages::history::{self, HISTORY};
use vltava_admin_messages::mirrors::messages::MIRRORS;
use vltava_admin_messages::passwords::PASSWORDS;
use vltava_admin_messages::redrive_checks::REDRIVE_CHECKS;
use vltava_admin_messages::reports::REPORTS;
use vltava_admin_messages::tiering::TIERED_STORAGE;
use vltava_metadata::controller::{ConfigOperation, ControllerError};
use vltava_protocol::make;
use vltava_protocol::messages::TaggedFields;
use vltava_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use vltava_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use vltava_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use vltava_types::ErrorCode;

use crate::api::configs::config_resources::{ALTER_PERMISSIONS, Alteration, alter, check_distinct};
use crate::api::extensions::{
    any_node, balancer, clients, mirrors, passwords, redrive_checks, reports, tiered_storage,
};
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::changes;
use crate::api::request::refused::{error_fields, refuse};

/// Kafka's `AlterConfigOp.OpType`.
const DELETE: i8 = 1;

pub const ACCESS: Access<IncrementalAlterConfigsRequest> = Access::per_resource(
    &const {
        let [topic, group, cluster] = *ALTER_PERMISSIONS;
        let [manage, status] = mirrors::PERMISSIONS;
        let [queue, source, destination] = redrive_checks::PERMISSIONS;
        [
            topic,
            group,
            cluster,
            manage,
            status,
            queue,
            source,
            destination,
            balancer::READ_PERMISSION,
            clients::TOPIC_PERMISSION,
        ]
    },
)
.audited(changes::incremental_alter_configs);

pub async fn handle(
    context: &AccessContext<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    if request.resources.is_empty()
        && let Some(response) = extension(context, &request.unknown_tagged_fields)
    {
        return make!(IncrementalAlterConfigsResponse { unknown_tagged_fields: response.await });
    }
    let alterations = request.resources.iter().map(|resource| Alteration {
        type_code: resource.resource_type,
        name: &resource.resource_name,
        operations: operations(&resource.configs),
    });
    let outcomes = alter(context, alterations.collect(), false, request.validate_only).await;
    let responses = request.resources.iter().zip(&outcomes).map(|(resource, outcome)| {
        let (error_code, error_message) = error_fields(outcome);
        make!(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
        })
    });
    make!(IncrementalAlterConfigsResponse { responses: responses.collect() })
}

/// Starts the admin request that the fields carry, if Kafka has no API for it.
fn extension<'a>(
    context: &'a AccessContext<'_>,
    fields: &'a TaggedFields,
) -> Option<Pin<Box<dyn Future<Output = TaggedFields> + Send + 'a>>> {
    Some(match fields {
        _ if MIRRORS.is_addressed(fields) => Box::pin(mirrors::handle(context, fields)),
        _ if TIERED_STORAGE.is_addressed(fields) => Box::pin(tiered_storage::handle(context, fields)),
        _ if REPORTS.is_addressed(fields) => Box::pin(reports::handle(context, fields)),
        _ if EVENTS.is_addressed(fields) => Box::pin(any_node::handle::<events::Request>(context, fields)),
        _ if HISTORY.is_addressed(fields) => Box::pin(any_node::handle::<history::Request>(context, fields)),
        _ if REDRIVE_CHECKS.is_addressed(fields) => Box::pin(redrive_checks::handle(context, fields)),
        _ if BALANCER.is_addressed(fields) => Box::pin(balancer::handle(context, fields)),
        _ if CLIENTS.is_addressed(fields) => Box::pin(clients::handle(context, fields)),
        _ if PASSWORDS.is_addressed(fields) => Box::pin(passwords::handle(context, fields)),
        _ => return None,
    })
}

fn operations(configs: &[AlterableConfig]) -> Result<Vec<ConfigOperation>, ControllerError> {
    check_distinct(configs.iter().map(|config| config.name.as_str()))?;
    let without_value: Vec<&str> = configs
        .iter()
        .filter(|config| config.config_operation != DELETE && config.value.is_none())
        .map(|config| config.name.as_str())
        .collect();
    if !without_value.is_empty() {
        let message = format!("Null value not supported for : {}", without_value.join(", "));
        return Err(refuse(ErrorCode::InvalidRequest, message));
    }
    configs.iter().map(operation).collect()
}

fn operation(config: &AlterableConfig) -> Result<ConfigOperation, ControllerError> {
    let name = config.name.to_string();
    let value = config.value.as_deref().unwrap_or_default().to_owned();
    match config.config_operation {
        0 => Ok(ConfigOperation::Set { name, value }),
        DELETE => Ok(ConfigOperation::Delete { name }),
        2 => Ok(ConfigOperation::Append { name, value }),
        3 => Ok(ConfigOperation::Subtract { name, value }),
        other => Err(refuse(ErrorCode::InvalidRequest, format!("Unknown operation type {other}"))),
    }
}
