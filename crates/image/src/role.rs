//! Decides which service a container runs.
//!
//! A container with a broker's settings or data is a broker, because it may hold records. Any other is the service whose
//! variables it has, or else a broker.

use std::collections::BTreeMap;

use anyhow::bail;

use super::worker;
use vltava_server::settings::services::{Service, services};
use vltava_server::settings::{self, environment};

pub enum Role {
    Broker,
    Worker(worker::Settings),
    Registry(BTreeMap<String, String>),
}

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
