//! Recognizes a container that was meant to run a service beside the brokers, such as a Connect worker.
//!
//! Without this check it would start an empty broker of its own, and report that it is ready.

use std::collections::BTreeMap;

use vltava_broker::config::is_removed_setting;
use vltava_metadata::configs::broker_config;

const REGISTRY: &str = "Every broker has a registry. Remove this container, set \
    KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER=0.0.0.0:8081 on the brokers, and give one of them this container's host name \
    as a network alias (docs/develop/schemas.md)";
const CONNECT: &str = "Keep the worker's own image (docs/develop/java-connect.md), or run the command \
    `connect-standalone` with a properties file (docs/develop/connect.md)";
const OWN_IMAGE: &str = "Keep its own image";

/// A variable without which the service's own image does not start, the service, and what to do instead.
const SERVICES: [(&str, &str, &str); 8] = [
    ("SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS", "a schema registry", REGISTRY),
    ("SCHEMA_REGISTRY_KAFKASTORE_CONNECTION_URL", "a schema registry", REGISTRY),
    ("CONNECT_BOOTSTRAP_SERVERS", "a distributed Connect worker", CONNECT),
    ("CONNECT_CONFIG_STORAGE_TOPIC", "a distributed Connect worker", CONNECT),
    ("CONFIG_STORAGE_TOPIC", "a distributed Connect worker", CONNECT),
    ("KAFKA_REST_BOOTSTRAP_SERVERS", "a REST proxy", OWN_IMAGE),
    ("KSQL_BOOTSTRAP_SERVERS", "ksqlDB", OWN_IMAGE),
    ("CONTROL_CENTER_BOOTSTRAP_SERVERS", "Control Center", OWN_IMAGE),
];

/// Names the other service that the variables configure, unless `properties` sets something for a broker.
pub fn mismatch(variables: &BTreeMap<String, String>, properties: &BTreeMap<String, String>) -> Option<String> {
    if properties.keys().any(|name| broker_config(name).is_some() || is_removed_setting(name)) {
        return None;
    }
    let is_set = |name: &str| variables.get(name).is_some_and(|value| !value.trim().is_empty());
    let (variable, service, advice) = SERVICES.iter().find(|(variable, ..)| is_set(variable))?;
    Some(format!("{variable} configures {service}, which this image does not run in a container of its own. {advice}"))
}
