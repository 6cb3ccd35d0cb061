//! Config resources as requests name them, and the logic that AlterConfigs and IncrementalAlterConfigs share.

use std::collections::BTreeSet;

use tokio::time::{Duration, Instant};
use tracing::warn;
use vltava_acl::{self as acl, Operation, Resource};
use vltava_metadata::configs::{Configs, Ignored};
use vltava_metadata::controller::{
    AlterConfigs, ConfigOperation, ControllerError, ControllerRequest, ControllerResponse, check_topic_operations,
};
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_types::{BrokerId, ErrorCode};

use crate::api::RequestContext;
use crate::api::configs::certificate_reload::take_reloads;
use crate::api::configs::config_resource_type::ResourceType;
use crate::api::configs::log_levels;
use crate::api::request::access::AccessContext;
use crate::api::request::refused::{denied, mismatched, refuse, unanswered};
use crate::api::request::repeats::duplicates;
use crate::schemas::protection;
use crate::topic_creation::is_valid_name;

/// The permissions that both APIs check.
pub const ALTER_PERMISSIONS: &[(Operation, acl::ResourceType); 3] = &[
    (Operation::AlterConfigs, acl::ResourceType::Topic),
    (Operation::AlterConfigs, acl::ResourceType::Group),
    (Operation::AlterConfigs, acl::ResourceType::Cluster),
];

/// Authorizes access to a resource's configs. An unknown type passes, since it names nothing and is rejected next.
pub fn authorize_configs(
    context: &AccessContext<'_>,
    operation: Operation,
    type_code: i8,
    name: &str,
) -> Result<(), ControllerError> {
    let resource = match ResourceType::from_code(type_code) {
        Some(ResourceType::Topic) => Resource::topic(name),
        Some(ResourceType::Group) => Resource::group(name),
        Some(ResourceType::Broker | ResourceType::BrokerLogger | ResourceType::ClientMetrics) => Resource::CLUSTER,
        None => return Ok(()),
    };
    context.authorize(operation, resource).map_err(denied)
}

/// Configs as this broker resolves them in the request's image.
pub fn configs<'a>(context: &'a RequestContext<'_>) -> Configs<'a> {
    Configs { image: &context.image, broker_id: context.broker.node_id, properties: &context.broker.config.properties }
}

/// Resolves a topic name to its config resource.
pub fn topic_resource(image: &ClusterImage, name: &str) -> Result<ConfigResource, ControllerError> {
    match image.topic_by_name(name) {
        Some(topic) => Ok(ConfigResource::Topic(topic.topic_id)),
        None if !is_valid_name(name) => {
            Err(refuse(ErrorCode::InvalidTopicException, format!("Topic name is invalid: '{name}'")))
        }
        None => Err(refuse(ErrorCode::UnknownTopicOrPartition, "This server does not host this topic-partition.")),
    }
}

/// The resource whose configs a client wants to change.
pub fn alterable(image: &ClusterImage, type_code: i8, name: &str) -> Result<ConfigResource, ControllerError> {
    let Some(resource_type) = ResourceType::from_code(type_code) else {
        return Err(refuse(ErrorCode::InvalidRequest, format!("Unknown resource type {type_code}")));
    };
    match resource_type {
        ResourceType::Topic if name.is_empty() => {
            Err(refuse(ErrorCode::InvalidRequest, "Default topic resources are not allowed."))
        }
        ResourceType::Topic => topic_resource(image, name),
        ResourceType::Broker if name.is_empty() => Ok(ConfigResource::ClusterDefault),
        ResourceType::Broker => broker_id(name).map(ConfigResource::Broker),
        ResourceType::BrokerLogger => {
            Err(refuse(ErrorCode::InvalidRequest, "Log levels can be changed only with IncrementalAlterConfigs."))
        }
        ResourceType::ClientMetrics => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        ResourceType::Group if name.is_empty() => {
            Err(refuse(ErrorCode::InvalidRequest, "Default group resources are not allowed."))
        }
        ResourceType::Group => Ok(ConfigResource::Group(name.to_owned())),
    }
}

pub fn broker_id(name: &str) -> Result<BrokerId, ControllerError> {
    let message = || format!("Broker id must be an integer, but it is: {name}");
    name.parse().map(BrokerId).map_err(|_| refuse(ErrorCode::InvalidRequest, message()))
}

/// Changes to one resource, as a request asks for them.
pub struct Alteration<'a> {
    pub type_code: i8,
    pub name: &'a str,
    /// An error if the request's operations are invalid.
    pub operations: Result<Vec<ConfigOperation>, ControllerError>,
}

impl Alteration<'_> {
    /// As in Kafka, invalid operations are reported before a missing topic.
    fn resolve(self, context: &AccessContext<'_>) -> Result<(ConfigResource, Vec<ConfigOperation>), ControllerError> {
        let operations = self.operations?;
        authorize_configs(context, Operation::AlterConfigs, self.type_code, self.name)?;
        let resource = alterable(&context.image, self.type_code, self.name);
        if resource.as_ref().is_err_and(|error| error.code == ErrorCode::UnknownTopicOrPartition) {
            check_topic_operations(&operations)?;
        }
        Ok((resource?, operations))
    }

    fn alter_log_levels(self, context: &AccessContext<'_>, validate_only: bool) -> Result<(), ControllerError> {
        let operations = self.operations?;
        authorize_configs(context, Operation::AlterConfigs, self.type_code, self.name)?;
        let own_id = context.broker.node_id;
        if broker_id(self.name)? != own_id {
            let message = format!("Unexpected node id. Expected {own_id}, but received {}", self.name);
            return Err(refuse(ErrorCode::InvalidRequest, message));
        }
        log_levels::alter(&operations, validate_only)
    }
}

/// A request may name each config of a resource once.
pub fn check_distinct<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), ControllerError> {
    if duplicates(names).is_empty() {
        return Ok(());
    }
    Err(refuse(ErrorCode::InvalidRequest, "Error due to duplicate config keys"))
}

/// Sends the valid alterations to the controller. Returns one result for each alteration, in order.
pub async fn alter(
    context: &AccessContext<'_>,
    alterations: Vec<Alteration<'_>>,
    replace_all: bool,
    validate_only: bool,
) -> Vec<Result<(), ControllerError>> {
    let mut resources: Vec<(ConfigResource, Vec<ConfigOperation>)> = vec![];
    // For each alteration: its index in `resources` if it needs the controller, or its validation error.
    let mut places: Vec<Result<Option<usize>, ControllerError>> = vec![];
    let repeated = duplicates(alterations.iter().map(|alteration| (alteration.type_code, alteration.name)));
    for alteration in alterations {
        let place = if repeated.contains(&(alteration.type_code, alteration.name)) {
            Err(refuse(ErrorCode::InvalidRequest, "Each resource must appear at most once."))
        } else if alteration.type_code == ResourceType::BrokerLogger.code() && !replace_all {
            alteration.alter_log_levels(context, validate_only).map(|()| None)
        } else {
            let resolved = match alteration.resolve(context) {
                Ok((resource, operations)) => {
                    let others = take_reloads(context.broker, &resource, operations, validate_only).await;
                    others.map(|operations| (resource, operations))
                }
                refused => refused,
            };
            resolved.and_then(|(resource, operations)| {
                if let ConfigResource::Group(group_id) = &resource {
                    configs(context)
                        .check_group_bounds(group_id, &operations, replace_all)
                        .map_err(|message| refuse(ErrorCode::InvalidConfig, message))?;
                }
                protection::check_configs(context.broker, &context.image, &resource, &operations, replace_all)?;
                resources.push((resource, operations));
                Ok(Some(resources.len() - 1))
            })
        };
        places.push(place);
    }

    let mut outcomes = vec![Err(refuse(ErrorCode::UnknownServerError, "")); resources.len()];
    if !resources.is_empty() {
        let deadline = Instant::now() + context.broker.config.network.request_timeout;
        let request = AlterConfigs { resources: resources.clone(), replace_all, validate_only };
        match context.broker.controller.call(ControllerRequest::AlterConfigs(request), deadline).await {
            Ok(ControllerResponse::AlterConfigs(decided)) => {
                for (outcome, (_, decision)) in outcomes.iter_mut().zip(decided) {
                    *outcome = decision;
                }
            }
            Ok(other) => outcomes.fill(Err(mismatched(&other))),
            Err(_unavailable) => outcomes.fill(Err(unanswered(ErrorCode::RequestTimedOut))),
        }
        if !validate_only {
            warn_of_ignored(&resources, &outcomes);
            wait_until_seen(context, &resources, &outcomes, deadline).await;
        }
    }
    places.into_iter().map(|place| place?.map_or(Ok(()), |index| outcomes[index].clone())).collect()
}

/// Logs a warning for settings that have no effect, because the response has no field for it.
fn warn_of_ignored(resources: &[(ConfigResource, Vec<ConfigOperation>)], outcomes: &[Result<(), ControllerError>]) {
    let mut warnings = BTreeSet::new();
    for ((resource, operations), outcome) in resources.iter().zip(outcomes) {
        if outcome.is_ok() {
            warnings.extend(operations.iter().filter_map(|operation| match operation {
                ConfigOperation::Set { name, .. }
                | ConfigOperation::Append { name, .. }
                | ConfigOperation::Subtract { name, .. } => Some(Ignored::of(resource, name)?.warning(name)),
                ConfigOperation::Delete { .. } => None,
            }));
        }
    }
    warnings.iter().for_each(|warning| warn!("{warning}"));
}

/// Waits until this broker's image has the new values, so that the client can read its own writes here.
async fn wait_until_seen(
    context: &RequestContext<'_>,
    resources: &[(ConfigResource, Vec<ConfigOperation>)],
    outcomes: &[Result<(), ControllerError>],
    deadline: Instant,
) {
    let mut expected = vec![];
    for ((resource, operations), outcome) in resources.iter().zip(outcomes) {
        if outcome.is_err() {
            continue;
        }
        for operation in operations {
            match operation {
                ConfigOperation::Set { name, value } => expected.push((resource, name, Some(value.as_str()))),
                ConfigOperation::Delete { name } => expected.push((resource, name, None)),
                // The result depends on the previous value, so there is no known value to wait for.
                ConfigOperation::Append { .. } | ConfigOperation::Subtract { .. } => {}
            }
        }
    }
    let is_seen =
        |image: &ClusterImage| expected.iter().all(|(resource, name, value)| image.config(resource, name) == *value);
    // Wait only briefly: another client may overwrite the value before it appears.
    let soon = deadline.min(Instant::now() + Duration::from_secs(1));
    context.broker.wait_for_image(soon, is_seen).await;
}
