//! Where a broker serves the schema registry, and which client listener secures it.

use crate::{BrokerConfig, HostPort, Listener, SecurityProtocol};

const ADDRESS: &str = "vltava.schema.registry.listener";
const LISTENER_NAME: &str = "vltava.schema.registry.listener.name";

/// The schema registry's listener.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaRegistryListener {
    pub address: HostPort,
    /// The client listener whose certificates and logins it shares.
    pub secured_as: Listener,
}

impl BrokerConfig {
    /// `None` if the registry is off or this node is not a broker. The error names the invalid setting.
    pub fn schema_registry(&self) -> Result<Option<SchemaRegistryListener>, String> {
        let Some(text) = self.values().text(ADDRESS).filter(|_| self.roles.broker) else { return Ok(None) };
        // A scheme would suggest that it selects TLS.
        let address = HostPort::parse(&text).filter(|_| !text.contains("://"));
        let address = address.ok_or_else(|| format!("{ADDRESS} is {text:?}; it is written host:port"))?;
        let listener = match self.values().text(LISTENER_NAME) {
            Some(name) => Some(
                self.listener(&name.to_ascii_uppercase())
                    .ok_or_else(|| format!("{LISTENER_NAME} is {name}, which is not a client listener"))?,
            ),
            None => self.listeners.iter().min_by_key(|listener| self.registry_rank(listener)),
        };
        Ok(listener.map(|listener| SchemaRegistryListener { address, secured_as: listener.clone() }))
    }

    /// Records what is really served, because tools find the registry with DescribeConfigs.
    pub fn set_schema_registry(&mut self, bound: Option<&SchemaRegistryListener>) {
        self.properties.remove(ADDRESS);
        if let Some(bound) = bound {
            self.properties.insert(ADDRESS.to_owned(), bound.address.to_string());
            self.properties.insert(LISTENER_NAME.to_owned(), bound.secured_as.name.clone());
        }
    }

    /// Lowest is best. Anonymous listeners come last: on a secured cluster they are usually privileged.
    fn registry_rank(&self, listener: &Listener) -> (u8, bool) {
        let protection = match listener.security_protocol {
            SecurityProtocol::SaslSsl => 0,
            SecurityProtocol::SaslPlaintext => 1,
            SecurityProtocol::Ssl if self.authenticates(&listener.name, SecurityProtocol::Ssl) => 2,
            SecurityProtocol::Ssl => 3,
            SecurityProtocol::Plaintext => 4,
        };
        (protection, listener.name == self.inter_broker_listener)
    }
}
