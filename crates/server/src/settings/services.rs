//! The variables that show a container to be meant for another service than a broker.

use std::collections::BTreeMap;

use super::{environment, first_broker_setting};

type Variables = BTreeMap<String, String>;

/// Each selects the rules of its image's Connect worker. `CONNECT_*` variables apply to all.
pub const DEBEZIUM_VARIABLE: &str = "CONFIG_STORAGE_TOPIC";
pub const STRIMZI_VARIABLE: &str = "KAFKA_CONNECT_CONFIGURATION";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Worker,
    Registry,
    /// One that Vltava does not replace.
    Other(&'static str),
}

/// For each service, the variables without which its own image does not start.
const SERVICES: [(&str, Service); 12] = [
    ("SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS", Service::Registry),
    ("SCHEMA_REGISTRY_KAFKASTORE_CONNECTION_URL", Service::Registry),
    ("CONNECT_BOOTSTRAP_SERVERS", Service::Worker),
    ("CONNECT_CONFIG_STORAGE_TOPIC", Service::Worker),
    (DEBEZIUM_VARIABLE, Service::Worker),
    (STRIMZI_VARIABLE, Service::Worker),
    ("KAFKA_REST_BOOTSTRAP_SERVERS", Service::Other("a REST proxy")),
    ("KAFKA_REST_ZOOKEEPER_CONNECT", Service::Other("a REST proxy")),
    ("SCHEMA_REGISTRY_KAFKA_BROKERS", Service::Other("Bitnami's schema registry")),
    ("ZOOKEEPER_CLIENT_PORT", Service::Other("ZooKeeper")),
    ("KSQL_BOOTSTRAP_SERVERS", Service::Other("ksqlDB")),
    ("CONTROL_CENTER_BOOTSTRAP_SERVERS", Service::Other("Control Center")),
];

impl Service {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Worker => "a Connect worker",
            Self::Registry => "a schema registry",
            Self::Other(name) => name,
        }
    }
}

/// A warning for a broker that also has the variables of another service.
pub(super) fn unused_service(variables: &Variables) -> Option<String> {
    let (variable, service) = services(variables).next()?;
    let cause = first_broker_setting()
        .map_or_else(|| "its id or existing data".to_owned(), |name| format!("the variable that sets {name}"));
    Some(format!("starting a broker because of {cause}, although {variable} is for {}", service.name()))
}

/// The services that are configured, each with the variable that shows it.
pub fn services(variables: &Variables) -> impl Iterator<Item = (&'static str, Service)> {
    SERVICES.into_iter().filter(|(variable, _)| environment::given(variables, variable).is_some())
}
