//! DescribeConfigs: the effective value of each config, its source and its synonyms.

use std::collections::{BTreeMap, BTreeSet};

use tracing::Level;
use vltava_acl::{self as acl, Operation};
use vltava_metadata::configs::{ConfigEntry, ConfigSource, ConfigType, Ignored};
use vltava_metadata::controller::ControllerError;
use vltava_metadata::{ConfigImage, ConfigResource};
use vltava_protocol::make;
use vltava_protocol::messages::describe_configs_request::DescribeConfigsResource;
use vltava_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use vltava_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use vltava_types::{ErrorCode, TopicId};

use crate::api::RequestContext;
use crate::api::configs::config_resource_type::ResourceType;
use crate::api::configs::config_resources::{authorize_configs, broker_id, configs, topic_resource};
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::refused::{error_fields, refuse};
use crate::loggers;

/// Kafka's `ConfigSource`s of loggers and of client metrics subscriptions.
const LOGGER_SOURCE: i8 = 6;
const CLIENT_METRICS_SOURCE: i8 = 7;

/// Charged for each config that is resolved but not asked for, which bounds the time of a request with keys.
const OMITTED_CONFIG_BYTES: usize = 128;

/// The end of the client id with which MirrorMaker 2 reads its source's configs, even if the user sets `client.id`.
const MIRROR_MAKER_CLIENT_SUFFIX: &str = "|replication-source-admin";

/// The topic configs that Apache Kafka does not have.
const FOREIGN_PREFIXES: [&str; 2] = ["vltava.", "confluent."];

pub const ACCESS: Access<DescribeConfigsRequest> = Access::per_resource(&[
    (Operation::DescribeConfigs, acl::ResourceType::Topic),
    (Operation::DescribeConfigs, acl::ResourceType::Group),
    (Operation::DescribeConfigs, acl::ResourceType::Cluster),
]);

pub async fn handle(context: &AccessContext<'_>, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    // Charge for a resource's repeats at its first appearance, so that too many are refused before any is described.
    let mut unpaid: BTreeMap<_, usize> = BTreeMap::new();
    for resource in &request.resources {
        *unpaid.entry(identity(resource)).or_default() += 1;
    }
    let mut results = Vec::with_capacity(request.resources.len());
    for resource in &request.resources {
        let (result, omitted) = describe_resource(context, &request, resource);
        let copies = unpaid.remove(&identity(resource)).unwrap_or(0);
        if !context.budget.charge_for(&result, copies)
            || !context.budget.charge(omitted * OMITTED_CONFIG_BYTES * copies)
        {
            break;
        }
        results.push(result);
    }
    make!(DescribeConfigsResponse { results })
}

fn identity(resource: &DescribeConfigsResource) -> impl Ord {
    (resource.resource_type, &resource.resource_name, &resource.configuration_keys)
}

/// Also returns how many of the resource's configs the request did not ask for.
fn describe_resource(
    context: &AccessContext<'_>,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
) -> (DescribeConfigsResult, usize) {
    let entries = entries(context, resource);
    let (error_code, error_message) = error_fields(&entries);
    let mut entries = entries.unwrap_or_default();
    let count = entries.len();
    let keys: BTreeSet<&str> = resource.configuration_keys.iter().flatten().map(|key| key.as_str()).collect();
    entries.retain(|entry| keys.is_empty() || keys.contains(entry.name.as_str()));
    let described = entries.into_iter().map(|entry| {
        let ignored = request.include_documentation.then(|| ignored(context, resource, &entry)).flatten();
        let mut config = describe(context, request, entry);
        // The console and the tools recognize the start of this text.
        if let Some(ignored) = ignored.filter(|_| context.version >= 3) {
            config.documentation = Some(format!("Has {}.", ignored.consequence()).into());
        }
        match ResourceType::from_code(resource.resource_type) {
            Some(ResourceType::ClientMetrics) => config.config_source = CLIENT_METRICS_SOURCE,
            Some(ResourceType::BrokerLogger) => (config.config_source, config.config_type) = (LOGGER_SOURCE, 0),
            _ => {}
        }
        config
    });
    let mut configs: Vec<_> = described.collect();
    configs.shrink_to_fit();
    let omitted = count - configs.len();
    let result = make!(DescribeConfigsResult {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs,
    });
    (result, omitted)
}

/// Why the value of an entry has no effect, if so.
fn ignored(context: &RequestContext<'_>, resource: &DescribeConfigsResource, entry: &ConfigEntry) -> Option<Ignored> {
    let owner = match (ResourceType::from_code(resource.resource_type)?, entry.source) {
        (ResourceType::Topic, _) => ConfigResource::Topic(TopicId::ZERO),
        (ResourceType::Group, _) => ConfigResource::Group(String::new()),
        (ResourceType::Broker, ConfigSource::DynamicBroker) => ConfigResource::Broker(context.broker.node_id),
        (ResourceType::Broker, ConfigSource::DynamicDefaultBroker) => ConfigResource::ClusterDefault,
        (ResourceType::Broker, _) => {
            let ignored = Ignored::of(&ConfigResource::ClusterDefault, &entry.name);
            return ignored.filter(|ignored| *ignored == Ignored::NotImplemented);
        }
        (ResourceType::BrokerLogger | ResourceType::ClientMetrics, _) => return None,
    };
    Ignored::of(&owner, &entry.name)
}

fn entries(
    context: &AccessContext<'_>,
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, ControllerError> {
    let name = resource.resource_name.as_str();
    authorize_configs(context, Operation::DescribeConfigs, resource.resource_type, name)?;
    let refuse = |message: String| Err(refuse(ErrorCode::InvalidRequest, message));
    let own_id = context.broker.node_id;
    match ResourceType::from_code(resource.resource_type) {
        Some(ResourceType::Topic) => match topic_resource(&context.image, name)? {
            ConfigResource::Topic(topic_id) => Ok(topic_entries(context, topic_id)),
            _ => Ok(vec![]),
        },
        Some(ResourceType::Broker) if name.is_empty() => Ok(configs(context).describe_cluster_default()),
        // Only a broker itself knows its properties file.
        Some(ResourceType::Broker) if broker_id(name)? == own_id => Ok(configs(context).describe_broker()),
        Some(ResourceType::Broker) => {
            refuse(format!("Unexpected broker id, expected {own_id} or empty string, but received {name}"))
        }
        Some(ResourceType::BrokerLogger) if name.is_empty() => refuse("Broker id must not be empty".to_owned()),
        Some(ResourceType::BrokerLogger) if broker_id(name)? == own_id => {
            let entry = |(name, level): (&str, Level)| plain_entry(name, level.as_str(), ConfigType::String);
            Ok(loggers::levels().into_iter().map(entry).collect())
        }
        Some(ResourceType::BrokerLogger) => {
            refuse(format!("Unexpected broker id, expected {own_id} but received {name}"))
        }
        Some(ResourceType::ClientMetrics) if name.is_empty() => {
            refuse("Client metrics subscription name must not be empty".to_owned())
        }
        Some(ResourceType::ClientMetrics) => {
            let subscription = context.image.configs.get(&ConfigResource::ClientMetrics(name.to_owned()));
            Ok(subscription.map(|configs| client_metrics(configs)).unwrap_or_default())
        }
        Some(ResourceType::Group) if name.is_empty() => refuse("Group name must not be empty".to_owned()),
        Some(ResourceType::Group) => Ok(configs(context).describe_group(name)),
        None => refuse(format!("Unsupported resource type: {}", resource.resource_type)),
    }
}

/// MirrorMaker 2 creates each copy with the configs that it reads here. Kafka refuses a topic with one that it does not
/// know, and may then create it on first use with none of the others, such as its retention.
///
/// MirrorMaker also skips read-only configs, but AKHQ silently drops changes of those. So only MirrorMaker is kept from them.
fn topic_entries(context: &RequestContext<'_>, topic_id: TopicId) -> Vec<ConfigEntry> {
    let mut entries = configs(context).describe_topic(topic_id);
    if context.client_id.is_some_and(|id| id.ends_with(MIRROR_MAKER_CLIENT_SUFFIX)) {
        entries.retain(|entry| !FOREIGN_PREFIXES.iter().any(|prefix| entry.name.starts_with(prefix)));
    }
    entries
}

fn client_metrics(configs: &ConfigImage) -> Vec<ConfigEntry> {
    let entry = |(name, value): (&String, &String)| {
        plain_entry(name, value, if name == "interval.ms" { ConfigType::Int } else { ConfigType::List })
    };
    configs.iter().map(entry).collect()
}

/// An entry without a definition.
fn plain_entry(name: &str, value: &str, config_type: ConfigType) -> ConfigEntry {
    ConfigEntry {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        source: ConfigSource::Default,
        config_type,
        is_sensitive: false,
        is_read_only: false,
        synonyms: vec![],
        documentation: "",
    }
}

fn describe(
    context: &RequestContext<'_>,
    request: &DescribeConfigsRequest,
    entry: ConfigEntry,
) -> DescribeConfigsResourceResult {
    let mut result = make!(DescribeConfigsResourceResult {
        name: entry.name.into(),
        value: entry.value.map(Into::into),
        read_only: entry.is_read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.is_sensitive,
    });
    if request.include_synonyms {
        let synonyms = entry.synonyms.into_iter().map(|synonym| {
            let value = synonym.value.map(Into::into);
            make!(DescribeConfigsSynonym { name: synonym.name.into(), value, source: synonym.source.code() })
        });
        result.synonyms = synonyms.collect();
    }
    if context.version >= 3 {
        result.config_type = entry.config_type.code();
        if request.include_documentation {
            result.documentation = Some(entry.documentation.into());
        }
    }
    result
}
