//! The configs of topics and brokers: described and changed.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::json;
use vltava_acl::Operation;
use vltava_admin::config_names;
use vltava_admin::forecast::Change;
use vltava_admin::offers::can_set_broker_config;
use vltava_admin::units::{config_text, config_value};
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{ApiError, ClientError};
use vltava_protocol::make;
use vltava_protocol::messages::describe_configs_request::DescribeConfigsResource;
use vltava_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::brokers::{self, Broker};
use super::{Named, Reply, done, forecast, offers};
use crate::Error;
use crate::cluster::{Cluster, may};
use crate::sessions::User;

const DESCRIBE_CONFIGS_VERSION: i16 = 4;

/// `ConfigSource` on the wire.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
const STATIC_BROKER_CONFIG: i8 = 4;

#[derive(Deserialize)]
pub struct TopicConfig {
    name: String,
    config: String,
    /// Null removes the override.
    value: Option<String>,
    #[serde(default)]
    allow_destructive: bool,
}

#[derive(Deserialize)]
pub struct BrokerConfig {
    /// Null changes the default of all brokers.
    id: Option<i32>,
    config: String,
    /// Null removes the override.
    value: Option<String>,
    #[serde(default)]
    allow_destructive: bool,
}

pub async fn of_topic(user: User, Query(Named { name }): Query<Named>) -> Reply {
    let response = user.cluster.call_any(DESCRIBE_CONFIGS_VERSION, &request(ConfigResourceType::Topic, &name)).await?;
    let topic = offers::topic(&user, &name).await?;
    let scopes = |config: &str| topic.can_configure(config).then(|| vec!["topic"]);
    reply(response, &scopes, |source| match source {
        DYNAMIC_TOPIC_CONFIG => "topic",
        DYNAMIC_BROKER_CONFIG..=STATIC_BROKER_CONFIG => "broker",
        _ => "default",
    })
}

/// Only a broker itself knows its properties file.
pub async fn of_broker(User { cluster, .. }: User, Query(Broker { id }): Query<Broker>) -> Reply {
    let request = request(ConfigResourceType::Broker, &id.to_string());
    let response = cluster.call(&brokers::address(&cluster, id).await?, DESCRIBE_CONFIGS_VERSION, &request).await?;
    let may_change = may(&cluster.describe().await?, Operation::AlterConfigs);
    let scopes = |config: &str| {
        let all = [("broker", Some(id)), ("cluster", None)].into_iter();
        let settable = all.filter(|(_, broker)| can_set_broker_config(*broker, config));
        may_change.then(|| Vec::from_iter(settable.map(|(scope, _)| scope)))
    };
    reply(response, &scopes, |source| match source {
        DYNAMIC_BROKER_CONFIG => "broker",
        DYNAMIC_DEFAULT_BROKER_CONFIG => "cluster",
        STATIC_BROKER_CONFIG => "static",
        _ => "default",
    })
}

pub async fn change_topic(user: User, Json(new): Json<TopicConfig>) -> Reply {
    let change = change(new.config, new.value.as_deref())?;
    alter(user, None, (ConfigResourceType::Topic, &new.name), change, new.allow_destructive).await
}

pub async fn change_broker(user: User, Json(new): Json<BrokerConfig>) -> Reply {
    let change = change(new.config, new.value.as_deref())?;
    let name = new.id.map(|id| id.to_string()).unwrap_or_default();
    alter(user, new.id, (ConfigResourceType::Broker, &name), change, new.allow_destructive).await
}

async fn alter(
    user: User,
    broker: Option<i32>,
    (kind, name): (ConfigResourceType, &str),
    change: ConfigChange,
    allow_destructive: bool,
) -> Reply {
    if let Some(refusal) = config_names::refusal(kind, std::slice::from_ref(&change)) {
        return Err(Error::invalid(refusal));
    }
    let mut admin = user.cluster.admin().await?;
    if !allow_destructive {
        let wanted = Change::Configs { kind, name: name.to_owned(), changes: vec![change.clone()] };
        forecast::refuse_if_destructive(wanted, &mut admin, user.name).await?;
    }
    admin.alter_configs(broker, kind, name, &[change]).await?;
    done()
}

/// Turns the durations and sizes among typed configs into numbers.
pub fn without_units(configs: impl IntoIterator<Item = (String, String)>) -> Result<Vec<(String, String)>, Error> {
    configs
        .into_iter()
        .map(|(name, text)| config_value(&name, &text).map(|value| (name, value)).map_err(Error::from))
        .collect()
}

/// The configs that have a value, from the broker at `address` or from any.
pub async fn values(
    cluster: &Cluster,
    address: Option<&str>,
    kind: ConfigResourceType,
    name: &str,
) -> Result<BTreeMap<String, String>, Error> {
    let mut request = request(kind, name);
    request.include_documentation = false;
    let mut response = match address {
        Some(address) => cluster.call(address, DESCRIBE_CONFIGS_VERSION, &request).await?,
        None => cluster.call_any(DESCRIBE_CONFIGS_VERSION, &request).await?,
    };
    let result = response.results.pop().ok_or(ClientError::Incomplete)?;
    Error::check(result.error_code)?;
    Ok(result.configs.into_iter().filter_map(|it| Some((it.name.to_string(), it.value?.to_string()))).collect())
}

pub fn change(name: String, text: Option<&str>) -> Result<ConfigChange, Error> {
    let value = text.map(|text| config_value(&name, text)).transpose()?;
    Ok(ConfigChange { name, value })
}

fn request(kind: ConfigResourceType, name: &str) -> DescribeConfigsRequest {
    let resource = make!(DescribeConfigsResource {
        resource_type: kind as i8,
        resource_name: name.into(),
        configuration_keys: None,
    });
    make!(DescribeConfigsRequest { resources: vec![resource], include_documentation: true })
}

/// The most specific sources come first. Brokers leave out the values of sensitive configs.
/// `scopes` says where a config can be set, and is `None` if not even an override can be removed.
fn reply(
    mut response: DescribeConfigsResponse,
    scopes: &dyn Fn(&str) -> Option<Vec<&'static str>>,
    source_name: fn(i8) -> &'static str,
) -> Reply {
    let mut result = response.results.pop().ok_or(ClientError::Incomplete)?;
    ApiError::check(result.error_code, result.error_message.as_ref())?;
    result.configs.sort_by_key(|config| (config.config_source, config.name.clone()));
    let configs = result.configs.iter().map(|config| {
        json!({
            "name": config.name.as_str(),
            "value": config.value.as_deref(),
            "text": config.value.as_deref().and_then(|value| config_text(config.name.as_str(), value)),
            "source": source_name(config.config_source),
            "sensitive": config.is_sensitive,
            "read_only": config.read_only,
            "scopes": scopes(config.name.as_str()),
            "documentation": config.documentation.as_deref(),
        })
    });
    Ok(Json(json!({ "configs": configs.collect::<Vec<_>>() })))
}
