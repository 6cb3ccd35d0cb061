//! kafka-configs: describes and alters the configs of topics, brokers, groups, client metrics, users and clients.

mod changes;
mod clients;
mod entity;

use std::fmt::Write as _;

use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};

use super::connection::reach;
use super::exceptions::java_text;
use super::options::{OptionSpec, Options, flag, value};
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;
use crate::ignored_configs;
use changes::changes;
use entity::{Entity, check};

const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "The bootstrap brokers, as host:port, separated by commas."),
    value("bootstrap-controller", "controller to connect to", "Not supported: ask the brokers."),
    value("command-config", "command config property file", "A properties file with settings of the client."),
    flag("alter", "Alter configs."),
    flag("describe", "List configs."),
    flag("all", "With --describe: include configs that are not set dynamically."),
    value("entity-type", "type", "topics, brokers, broker-loggers, client-metrics, groups, users, clients or ips."),
    value("entity-name", "name", "A topic, a broker's id, a group, a subscription, a user or a client id."),
    flag("entity-default", "The default of all brokers, users or clients."),
    value("add-config", "k1=v1,k2=[v1,v2]", "Configs to set. Put a value that contains commas in brackets."),
    value("add-config-file", "file", "A properties file with configs to set."),
    value("delete-config", "k1,k2", "Configs to set back to their defaults."),
    value("topic", "topic", "The topic."),
    value("client", "client id", "The client id."),
    flag("client-defaults", "The default of all client ids."),
    value("user", "user principal", "The user."),
    flag("user-defaults", "The default of all users."),
    value("broker", "broker id", "The broker."),
    flag("broker-defaults", "The default of all brokers."),
    value("broker-logger", "broker id", "The broker whose loggers to describe or alter."),
    flag("ip-defaults", "The default for all IP addresses."),
    value("ip", "ip", "The IP address."),
    value("group", "group", "The group."),
    value("client-metrics", "name", "The subscription."),
];

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool helps to manipulate and describe entity config for a topic, client, user, broker, ip, \
                   client-metrics or group";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    let entity = check(&options)?;
    let changes = changes(&options)?;
    let bootstrap = options.value("bootstrap-server")?.unwrap_or_default();
    let connection = Target::new(bootstrap, options.value("command-config")?)?;
    let mut admin = reach(&connection, console).await?;
    if entity.has_quotas() {
        if options.has("alter") {
            clients::alter(&entity, &changes, &mut admin).await?;
            console.line(completed(&entity))?;
        } else {
            clients::describe(&entity, &mut admin, console).await?;
        }
        return Ok(0);
    }
    let outcome = match options.has("alter") {
        true => alter(&entity, changes, &mut admin, console).await,
        false => describe(&entity, options.has("all"), &mut admin, console).await,
    };
    match outcome {
        Ok(()) => Ok(0),
        Err(ConfigError::Output(error)) => Err(error.into()),
        Err(ConfigError::Request(error)) => Err(Failure::Message(format!(
            "Error while executing config command with args '{}'\n{}",
            arguments.join(" "),
            java_text(&error)
        ))),
    }
}

#[derive(Debug, thiserror::Error)]
enum ConfigError {
    #[error(transparent)]
    Output(#[from] std::io::Error),
    #[error(transparent)]
    Request(#[from] AdminError),
}

async fn alter(
    entity: &Entity,
    changes: Vec<ConfigChange>,
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Result<(), ConfigError> {
    let name = entity.name.as_deref().unwrap_or_default();
    let kind = entity.resource_type();
    admin.alter_configs(asked(kind, name), kind, name, &changes).await?;
    ignored_configs::warn(admin, asked(kind, name), (kind, name), &changes, console).await?;
    Ok(console.line(completed(entity))?)
}

fn completed(entity: &Entity) -> String {
    match entity.name.as_deref().unwrap_or_default() {
        "" => format!("Completed updating default config for {} in the cluster.", entity.kind),
        name => format!("Completed updating config for {} {name}.", entity.singular()),
    }
}

/// The broker that must be asked: only a broker itself knows its own configs.
fn asked(kind: ConfigResourceType, name: &str) -> Option<i32> {
    match kind {
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => name.parse().ok(),
        _ => None,
    }
}

async fn describe(
    entity: &Entity,
    is_all: bool,
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Result<(), ConfigError> {
    let kind = entity.resource_type();
    let names = match &entity.name {
        Some(name) if is_all || name.is_empty() => vec![name.clone()],
        named => {
            let known = known_names(kind, admin).await?;
            match named {
                None => known,
                Some(name) if known.contains(name) => vec![name.clone()],
                Some(name) => {
                    let singular = entity.singular();
                    let line = format!("The {singular} '{name}' doesn't exist and doesn't have dynamic config.");
                    return Ok(console.line(line)?);
                }
            }
        }
    };
    for name in names {
        admin.restart_time_limit();
        let results = admin.describe_configs(asked(kind, &name), &[(kind, name.clone())]).await;
        let results = unless_broker_is_down(results, admin, kind, &name).await?;
        let title = match name.as_str() {
            "" => format!("Default configs for {} in the cluster are:", entity.kind),
            name => {
                format!("{} configs for {} {name} are:", if is_all { "All" } else { "Dynamic" }, entity.singular())
            }
        };
        console.line(title)?;
        let mut entries = vec![];
        for result in results {
            ApiError::check(result.error_code, result.error_message.as_ref()).map_err(AdminError::Api)?;
            entries.extend(result.configs);
        }
        let source = (!is_all).then(|| Entity::dynamic_source(kind, &name));
        console.text(lines(&entries, source))?;
    }
    Ok(())
}

type Described = Vec<DescribeConfigsResult>;

/// A broker that is down cannot report its own configs, but any other broker knows its dynamic ones.
async fn unless_broker_is_down(
    results: Result<Described, AdminError>,
    admin: &mut Admin,
    kind: ConfigResourceType,
    name: &str,
) -> Result<Described, AdminError> {
    match results {
        Err(AdminError::Client(vltava_client::ClientError::NoBroker)) => {
            admin.describe_configs(None, &[(kind, name.to_owned())]).await
        }
        results => results,
    }
}

/// The names of all entities of a kind.
async fn known_names(kind: ConfigResourceType, admin: &mut Admin) -> Result<Vec<String>, AdminError> {
    match kind {
        ConfigResourceType::Topic => {
            let topics = admin.topics(None).await?;
            Ok(topics.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect())
        }
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            let brokers = admin.describe_cluster(false).await?.brokers;
            let mut names: Vec<String> = brokers.iter().map(|broker| broker.broker_id.to_string()).collect();
            names.push(String::new());
            Ok(names)
        }
        ConfigResourceType::ClientMetrics => admin.list_config_resources(kind).await,
        ConfigResourceType::Group => {
            let mut names = admin.list_config_resources(kind).await?;
            names.extend(admin.list_groups(&[], &[]).await?.iter().map(|group| group.group_id.to_string()));
            names.sort();
            names.dedup();
            Ok(names)
        }
    }
}

/// One line for each config, or for those from one source.
fn lines(entries: &[DescribeConfigsResourceResult], source: Option<i8>) -> String {
    let mut entries: Vec<_> =
        entries.iter().filter(|entry| source.is_none_or(|source| entry.config_source == source)).collect();
    entries.sort_by_key(|entry| entry.name.clone());
    let shown = |value: &Option<_>| value.as_ref().map_or_else(|| "null".to_owned(), ToString::to_string);
    let mut text = String::new();
    for entry in entries {
        let synonyms = entry
            .synonyms
            .iter()
            .map(|synonym| format!("{}:{}={}", source_name(synonym.source), synonym.name, shown(&synonym.value)));
        let synonyms = synonyms.collect::<Vec<_>>().join(", ");
        let name = &entry.name;
        let value = shown(&entry.value);
        let is_sensitive = entry.is_sensitive;
        let _ = writeln!(text, "  {name}={value} sensitive={is_sensitive} synonyms={{{synonyms}}}");
    }
    text
}

/// Kafka's name of a `ConfigSource`.
pub(crate) const fn source_name(source: i8) -> &'static str {
    match source {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use vltava_protocol::make;
    use vltava_protocol::messages::describe_configs_response::DescribeConfigsSynonym;

    use super::{DescribeConfigsResourceResult, lines};

    #[test]
    fn configs_are_shown_with_their_sources() {
        let synonym =
            |source, value: &str| make!(DescribeConfigsSynonym { name: "n".into(), value: Some(value.into()), source });
        let entries = [
            make!(DescribeConfigsResourceResult { name: "z".into(), value: None, config_source: 5 }),
            make!(DescribeConfigsResourceResult {
                name: "n".into(),
                value: Some("1".into()),
                config_source: 1,
                synonyms: vec![synonym(1, "1"), synonym(5, "2")],
            }),
        ];
        expect![[r#"
            :
              n=1 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:n=1, DEFAULT_CONFIG:n=2}
              z=null sensitive=false synonyms={}
        "#]]
        .assert_eq(&format!(":\n{}", lines(&entries, None)));
        assert_eq!(lines(&entries, Some(1)).lines().count(), 1);
    }
}
