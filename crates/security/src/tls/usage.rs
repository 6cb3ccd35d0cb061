//! The extended key usages that peers demand of this side's certificate.

use super::reload::Stores;
use super::{ConfigError, certificate};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    Server,
    Client,
}

impl Usage {
    /// The error, if peers that have this side's trust store refuse its certificate for this usage.
    pub fn missing_in(self, stores: &Stores) -> Option<ConfigError> {
        let leaf = stores.identity.as_ref()?.cert.first()?;
        if stores.trust.as_ref().is_some_and(|trust| trust.contains(leaf)) {
            return None;
        }
        let parsed = certificate::parse(leaf)?;
        // A certificate without the extension has every usage.
        let usages = parsed.extended_key_usage().ok()??.value;
        let lacks = match self {
            Self::Server if !usages.server_auth => "serverAuth, so clients refuse it",
            Self::Client if !usages.client_auth => {
                "clientAuth, so other nodes refuse this node whenever it starts with it. Public authorities omit that \
                 usage: give the listener for nodes a certificate from a private authority, or use SASL between nodes"
            }
            Self::Server | Self::Client => return None,
        };
        Some(ConfigError(format!("the key store's certificate {:?} lacks the usage {lacks}", stores.own()?.subject)))
    }
}
