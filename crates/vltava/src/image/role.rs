//! Decides which service a container runs.
//!
//! A container with a broker's settings or data is a broker, because it may hold records. Any other is the service whose
//! variables it has, or else a broker.

use std::collections::BTreeMap;

use anyhow::bail;

use super::worker;
use crate::settings::{self, environment};

type Variables = BTreeMap<String, String>;

pub enum Role {
    Broker,
    Worker(worker::Settings),
    Registry(BTreeMap<String, String>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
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
    (worker::DEBEZIUM_VARIABLE, Service::Worker),
    (worker::STRIMZI_VARIABLE, Service::Worker),
    ("KAFKA_REST_BOOTSTRAP_SERVERS", Service::Other("a REST proxy")),
    ("KAFKA_REST_ZOOKEEPER_CONNECT", Service::Other("a REST proxy")),
    ("SCHEMA_REGISTRY_KAFKA_BROKERS", Service::Other("Bitnami's schema registry")),
    ("ZOOKEEPER_CLIENT_PORT", Service::Other("ZooKeeper")),
    ("KSQL_BOOTSTRAP_SERVERS", Service::Other("ksqlDB")),
    ("CONTROL_CENTER_BOOTSTRAP_SERVERS", Service::Other("Control Center")),
];

const AS_BROKER: &str = "To run a broker here, give the command `serve --override node.id=1`";

impl Role {
    pub fn of_container() -> anyhow::Result<Self> {
        let variables = settings::variables().collect();
        let Some((variable, service)) = services(&variables).next() else { return Ok(Self::Broker) };
        if settings::describes_broker()? {
            return Ok(Self::Broker);
        }
        if let Some((second, other)) = services(&variables).find(|(_, other)| *other != service) {
            bail!(
                "{variable} configures {}, and {second} configures {}. A container runs one service, so remove one of them",
                service.name(),
                other.name()
            );
        }
        match service {
            Service::Worker => worker::settings(&variables).map(Self::Worker),
            Service::Registry => Ok(Self::Registry(environment::with_prefix("SCHEMA_REGISTRY_", &variables))),
            Service::Other(name) => {
                bail!("{variable} configures {name}, which this image does not run. Keep its own image. {AS_BROKER}")
            }
        }
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Worker(_) => "connect-worker",
            Self::Registry(_) => "schema-registry",
        }
    }
}

impl Service {
    const fn name(self) -> &'static str {
        match self {
            Self::Worker => "a Connect worker",
            Self::Registry => "a schema registry",
            Self::Other(name) => name,
        }
    }
}

/// A warning for a broker that also has the variables of another service.
pub fn unused_service(variables: &Variables) -> Option<String> {
    let (variable, service) = services(variables).next()?;
    let cause = settings::first_broker_setting()
        .map_or_else(|| "its id or existing data".to_owned(), |name| format!("the variable that sets {name}"));
    Some(format!("starting a broker because of {cause}, although {variable} is for {}", service.name()))
}

fn services(variables: &Variables) -> impl Iterator<Item = (&'static str, Service)> {
    SERVICES.into_iter().filter(|(variable, _)| environment::given(variables, variable).is_some())
}
