//! Which listeners for nodes protect records less than the inter-broker listener does.

use crate::{BrokerConfig, SecurityProtocol};

impl BrokerConfig {
    /// Whether a listener for nodes lacks encryption or authentication that the inter-broker listener has.
    #[must_use]
    pub fn is_too_weak_for_records(&self, listener: &str, protocol: SecurityProtocol) -> bool {
        self.record_protection(self.protection(listener, protocol)).is_some()
    }

    /// How the inter-broker listener serves records to other brokers. `None` if the peer listener serves them.
    #[must_use]
    pub fn record_protocol(&self) -> Option<SecurityProtocol> {
        let protection = self.record_protection(self.protection(&self.peer.name, self.peer.security_protocol))?;
        let uses_sasl = self.listener(&self.inter_broker_listener)?.security_protocol.uses_sasl();
        Some(match (uses_sasl, protection.encrypts) {
            (true, true) => SecurityProtocol::SaslSsl,
            (true, false) => SecurityProtocol::SaslPlaintext,
            (false, _) => SecurityProtocol::Ssl,
        })
    }

    /// `None` on a node that is only a controller, which has no records.
    fn record_protection(&self, of_nodes: Protection) -> Option<Protection> {
        let listener = self.listener(&self.inter_broker_listener)?;
        of_nodes.raised_to(self.protection(&listener.name, listener.security_protocol))
    }

    fn protection(&self, listener: &str, protocol: SecurityProtocol) -> Protection {
        Protection { encrypts: protocol.uses_tls(), authenticates: self.authenticates(listener, protocol) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Protection {
    encrypts: bool,
    authenticates: bool,
}

impl Protection {
    /// What either gives, or `None` if `self` gives all of that.
    fn raised_to(self, other: Self) -> Option<Self> {
        let both = Self {
            encrypts: self.encrypts || other.encrypts,
            authenticates: self.authenticates || other.authenticates,
        };
        (both != self).then_some(both)
    }
}
