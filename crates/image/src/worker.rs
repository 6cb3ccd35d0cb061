//! A distributed Connect worker's properties, from the variables of Confluent's, Debezium's or Strimzi's image.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use vltava_connect::Properties;

use vltava_server::settings::environment::{self, given, linked};
use vltava_server::settings::services::{DEBEZIUM_VARIABLE, STRIMZI_VARIABLE};

type Variables = BTreeMap<String, String>;

/// To ignore these would leave the connections without TLS or a login.
const STRIMZI_SECURITY: [&str; 2] = ["KAFKA_CONNECT_TLS", "KAFKA_CONNECT_SASL_MECHANISM"];

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Debezium's variables that have a default there. That image lets even the default replace a `CONNECT_*` variable. So
/// does this one, or the worker would continue with another group or record format.
const DEBEZIUM_OVERRIDES: [(&str, &str, &str); 5] = [
    ("GROUP_ID", "group.id", "1"),
    ("KEY_CONVERTER", "key.converter", JSON),
    ("VALUE_CONVERTER", "value.converter", JSON),
    ("OFFSET_FLUSH_INTERVAL_MS", "offset.flush.interval.ms", "60000"),
    ("SHUTDOWN_TIMEOUT", "task.shutdown.graceful.timeout.ms", "10000"),
];

const DEBEZIUM_NAMES: [(&str, &str); 7] = [
    ("BOOTSTRAP_SERVERS", "bootstrap.servers"),
    (DEBEZIUM_VARIABLE, "config.storage.topic"),
    ("OFFSET_STORAGE_TOPIC", "offset.storage.topic"),
    ("STATUS_STORAGE_TOPIC", "status.storage.topic"),
    ("REST_PORT", "rest.port"),
    ("ADVERTISED_HOST_NAME", "rest.advertised.host.name"),
    ("ADVERTISED_PORT", "rest.advertised.port"),
];

/// From Kafka's sample file, which Debezium's image edits. The cluster's replication factor replaces that file's 1.
const DEBEZIUM_DEFAULTS: [(&str, &str); 4] = [
    ("status.storage.topic", "connect-status"),
    ("config.storage.replication.factor", "-1"),
    ("offset.storage.replication.factor", "-1"),
    ("status.storage.replication.factor", "-1"),
];

const REQUIRED: [&str; 5] =
    ["bootstrap.servers", "group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"];

pub struct Settings {
    /// Always has `listeners`.
    pub properties: Properties,
    pub warnings: Vec<String>,
}

pub fn settings(variables: &Variables) -> anyhow::Result<Settings> {
    let mut properties = environment::with_prefix("CONNECT_", variables);
    let is_given = |name| given(variables, name).is_some();
    let is_debezium =
        is_given(DEBEZIUM_VARIABLE) || (is_given("BOOTSTRAP_SERVERS") && !is_given("CONNECT_BOOTSTRAP_SERVERS"));
    let warnings = if is_debezium { apply_debezium(variables, &mut properties) } else { vec![] };
    if let Some(text) = given(variables, STRIMZI_VARIABLE) {
        for name in STRIMZI_SECURITY {
            ensure!(
                given(variables, name).is_none_or(|value| value == "false"),
                "{name} is not supported; set security.protocol, ssl.* and sasl.* in {STRIMZI_VARIABLE} instead"
            );
        }
        properties.extend(vltava_properties::parse(text).context(STRIMZI_VARIABLE)?);
        if let Some(servers) = given(variables, "KAFKA_CONNECT_BOOTSTRAP_SERVERS") {
            properties.insert("bootstrap.servers".to_owned(), servers.to_owned());
        }
    }
    for name in REQUIRED {
        let prefix = if is_debezium { "" } else { "CONNECT_" };
        let variable = name.to_ascii_uppercase().replace('.', "_");
        ensure!(given(&properties, name).is_some(), "a Connect worker needs {name}: set {prefix}{variable}");
    }
    // Nothing outside a container reaches the worker's default, which is loopback.
    let port = properties.remove("rest.port").unwrap_or_else(|| "8083".to_owned());
    if given(&properties, "listeners").is_none() {
        properties.insert("listeners".to_owned(), format!("http://0.0.0.0:{}", port.trim()));
    }
    Ok(Settings { properties, warnings })
}

/// Returns warnings.
fn apply_debezium(variables: &Variables, properties: &mut Properties) -> Vec<String> {
    let mut warnings = vec![];
    for (variable, name, default) in DEBEZIUM_OVERRIDES {
        let value = given(variables, variable).unwrap_or(default);
        if properties.insert(name.to_owned(), value.to_owned()).is_some_and(|replaced| replaced.trim() != value) {
            warnings.push(format!("as in Debezium's image, {name} is {value}: only {variable} changes it"));
        }
    }
    for (variable, name) in DEBEZIUM_NAMES {
        if let Some(value) = given(variables, variable) {
            properties.insert(name.to_owned(), value.to_owned());
        }
    }
    let host = given(variables, "HOST_NAME").filter(|host| *host != "0.0.0.0");
    let servers = linked(variables, 9092);
    let derived = [("rest.advertised.host.name", host), ("bootstrap.servers", servers.as_deref())];
    let derived = derived.into_iter().filter_map(|(name, value)| Some((name, value?)));
    for (name, value) in derived.chain(DEBEZIUM_DEFAULTS) {
        properties.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    warnings
}
