//! Dynamic configs that are stored although they have no effect, and the security settings that may not be ignored.
//!
//! Invariant: a config that brokers do not apply is stored with a warning, or rejected if ignoring it could weaken
//! security. [`Ignored`] decides that for the controller, the log, the tools and the doctor.

use super::define::ConfigDef;
use super::{broker_config, group_config, topic_config};
use crate::record::ConfigResource;

/// The controller holds elections, and reads this config only from topics and from the defaults of all brokers.
pub(crate) const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";

/// Why a stored config has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ignored {
    NotImplemented,
    /// Only its value in the properties file counts.
    Static,
    /// It is set for one broker.
    NotPerBroker,
}

impl Ignored {
    /// `None` if a dynamic value takes effect. Also for an unknown name, under which a tool may keep its own setting.
    #[must_use]
    pub fn of(resource: &ConfigResource, name: &str) -> Option<Self> {
        let config = match resource {
            ConfigResource::Topic(_) => topic_config(name)?,
            ConfigResource::Group(_) => group_config(name)?,
            ConfigResource::Broker(_) if name == UNCLEAN_LEADER_ELECTION => return Some(Self::NotPerBroker),
            ConfigResource::Broker(_) | ConfigResource::ClusterDefault => {
                return Self::of_broker_config(broker_config(name)?, name);
            }
            ConfigResource::ClientMetrics(_) => return None,
        };
        (!config.is_honoured).then_some(Self::NotImplemented)
    }

    /// The sentence for the log.
    #[must_use]
    pub fn warning(self, name: &str) -> String {
        format!("the dynamic config {} is stored, but has {}", name.escape_default(), self.consequence())
    }

    /// Completes "it has", with advice if there is a way to get the effect.
    #[must_use]
    pub const fn consequence(self) -> &'static str {
        match self {
            Self::NotImplemented => "no effect in Vltava",
            Self::Static => "no effect in Vltava; set it in the properties file",
            Self::NotPerBroker => "no effect in Vltava; set it for a topic or for all brokers",
        }
    }

    fn of_broker_config(config: &ConfigDef, name: &str) -> Option<Self> {
        if !config.is_honoured_as(name) {
            return Some(Self::NotImplemented);
        }
        (!config.applies_without_restart()).then_some(Self::Static)
    }
}

impl ConfigDef {
    /// Whether ignoring this value of a broker config could weaken security. The other security settings tune the JVM or
    /// the renewal of tokens, or configure ways to log in that do not exist here.
    #[must_use]
    pub fn adds_protection(&self, value: &str) -> bool {
        const HARMLESS: [&str; 7] = [
            "delegation.token.",
            "sasl.kerberos.",
            "sasl.login.refresh.",
            "sasl.oauthbearer.scope.claim.name",
            "ssl.allow.",
            "ssl.keymanager.algorithm",
            "ssl.secure.random.implementation",
        ];
        let value = value.trim().to_ascii_uppercase();
        match self.name {
            // A change may close a listener, or give it encryption or a login.
            "listeners" | "listener.security.protocol.map" => true,
            "ssl.trustmanager.algorithm" => !["PKIX", "SUNPKIX", "SUNX509", "X509", "X.509"].contains(&value.as_str()),
            // A provider only offers algorithms. The settings that select them are checked on their own.
            "security.providers" | "ssl.provider" => value.contains("FIPS"),
            // Strimzi's builder keeps Kafka's names, and only attaches the token for its own authorizer.
            "principal.builder.class" if value == "IO.STRIMZI.KAFKA.OAUTH.SERVER.OAUTHKAFKAPRINCIPALBUILDER" => false,
            "principal.builder.class" => self.default.is_none_or(|default| !default.eq_ignore_ascii_case(&value)),
            name => self.is_security_setting() && !HARMLESS.iter().any(|start| name.starts_with(start)),
        }
    }
}
