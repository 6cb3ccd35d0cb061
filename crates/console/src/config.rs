//! The console's start-up settings, and the choice of the broker listener that it uses.

use std::collections::BTreeMap;
use std::str::FromStr;

use axum::http::Uri;
use vltava_security::SecurityProtocol;
use vltava_security::sasl::Mechanism;

/// The `ssl.*` settings that the console takes from a listener. The key store is not among them: its certificate is the
/// node's identity.
const TRUST_SETTINGS: [&str; 5] = [
    "ssl.endpoint.identification.algorithm",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The settings of one console.
#[non_exhaustive]
pub struct Config {
    /// `Err` is the reason that the pages show in place of the cluster.
    pub access: Result<Access, String>,
    pub hosts: Hosts,
    pub connect: Option<ConnectUrl>,
    pub registry: Option<RegistryAccess>,
    /// Refuses every change, whatever the user's ACLs allow.
    pub is_read_only: bool,
    /// Whether the console itself is served over HTTPS, and not merely by a proxy.
    pub is_https: bool,
}

/// How the console reaches the brokers. Holds the trust store's password, so it has no `Debug`.
pub struct Access {
    pub(crate) bootstrap: String,
    /// Kafka client settings without any identity.
    pub(crate) settings: BTreeMap<&'static str, String>,
    /// The mechanisms that users can log in with. Empty if there is no login.
    pub(crate) mechanisms: Vec<&'static str>,
}

/// How the console reaches the schema registry. It sends the user's credentials, as to the brokers.
pub struct RegistryAccess {
    pub(crate) url: String,
    /// `None` without TLS.
    pub(crate) trust: Option<BTreeMap<&'static str, String>>,
}

/// The values of the `Host` header that are accepted besides loopback. Others could be DNS rebinding.
#[derive(Clone, Debug, Default)]
pub struct Hosts {
    pub names: Vec<String>,
    pub any_ip_address: bool,
}

/// The address of a Connect worker's REST API.
#[derive(Clone, Debug)]
pub struct ConnectUrl(pub(crate) Uri);

/// One client listener of the broker that serves the console.
pub struct Listener<'a> {
    pub name: &'a str,
    pub protocol: SecurityProtocol,
    pub advertised: String,
    pub is_inter_broker: bool,
    /// The broker's properties.
    pub properties: &'a BTreeMap<String, String>,
}

impl Config {
    /// A console for loopback only, without Connect.
    #[must_use]
    pub fn new(access: Result<Access, String>) -> Self {
        Self { access, hosts: Hosts::default(), connect: None, registry: None, is_read_only: false, is_https: false }
    }
}

impl Access {
    /// PLAINTEXT to these bootstrap servers.
    #[must_use]
    pub fn plaintext(bootstrap: &str) -> Self {
        Self { bootstrap: bootstrap.to_owned(), settings: BTreeMap::new(), mechanisms: Vec::new() }
    }

    /// Uses the named listener, or else chooses one. On a secured cluster it chooses only a listener with a login,
    /// because anonymous listeners there are usually privileged and protected by the network.
    pub fn choose(listeners: &[Listener<'_>], named: Option<&str>, has_authorizer: bool) -> Result<Self, String> {
        let mut candidates: Vec<&Listener<'_>> = listeners.iter().collect();
        let authenticates = |listener: &Listener<'_>| listener.protocol.uses_sasl() || listener.client_auth() != "none";
        if let Some(name) = named {
            candidates.retain(|listener| listener.name.eq_ignore_ascii_case(name));
        } else if listeners.iter().any(authenticates) {
            candidates.retain(|listener| listener.protocol.uses_sasl() || listener.client_auth() == "required");
            candidates.sort_by_key(|listener| (!listener.protocol.uses_sasl(), listener.is_inter_broker));
        } else if has_authorizer {
            candidates.clear();
        } else {
            // Brokers can reach each other on this listener, which is not guaranteed for a container's published ports.
            candidates.sort_by_key(|listener| !listener.is_inter_broker);
        }
        let mut problems = Vec::new();
        for listener in candidates {
            match listener.access() {
                Ok(access) => return Ok(access),
                Err(problem) => problems.push(problem),
            }
        }
        Err(if listeners.is_empty() {
            "this node is a controller without client listeners: open the console of a broker".to_owned()
        } else if problems.is_empty() {
            "this cluster is secured, and this broker has no SASL listener to log in to: add one, or name a listener \
             for anonymous access in vltava.console.listener.name"
                .to_owned()
        } else {
            format!("{}: add a SASL listener with SCRAM or PLAIN", problems.join("; "))
        })
    }
}

impl RegistryAccess {
    /// The registry in this process, which has the certificate of `secured_as`.
    #[must_use]
    pub fn local(url: String, secured_as: &Listener<'_>) -> Self {
        // The address is this process's own socket, which the certificate need not name.
        let any_name = ("ssl.endpoint.identification.algorithm", String::new());
        Self { url, trust: secured_as.protocol.uses_tls().then(|| secured_as.trust().chain([any_name]).collect()) }
    }
}

impl Listener<'_> {
    fn trust(&self) -> impl Iterator<Item = (&'static str, String)> {
        TRUST_SETTINGS.into_iter().filter_map(|name| Some((name, self.setting(name)?.to_owned())))
    }

    fn access(&self) -> Result<Access, String> {
        let name = self.name;
        if self.client_auth() == "required" {
            return Err(format!(
                "listener {name} needs a client certificate, which the console cannot present for you"
            ));
        }
        let mut access = Access::plaintext(&self.advertised);
        access.settings.insert("security.protocol", self.protocol.name().to_owned());
        if self.protocol.uses_tls() {
            access.settings.extend(self.trust());
        }
        if self.protocol.uses_sasl() {
            let enabled = self.setting("sasl.enabled.mechanisms").unwrap_or_default().split(',');
            let enabled = enabled.filter_map(|name| Mechanism::from_name(name.trim()));
            access.mechanisms = enabled.filter(|known| *known != Mechanism::OAuthBearer).map(Mechanism::name).collect();
            if access.mechanisms.is_empty() {
                return Err(format!("listener {name} has no SASL mechanism that takes a password"));
            }
        }
        Ok(access)
    }

    /// As in Kafka, a SASL_SSL listener asks for certificates only if the setting has its prefix.
    fn client_auth(&self) -> String {
        let mode = match self.protocol {
            SecurityProtocol::Ssl => self.setting("ssl.client.auth"),
            SecurityProtocol::SaslSsl => self.prefixed_setting("ssl.client.auth"),
            SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext => None,
        };
        mode.map(str::trim).filter(|mode| !mode.is_empty()).unwrap_or("none").to_ascii_lowercase()
    }

    fn setting(&self, name: &str) -> Option<&str> {
        self.prefixed_setting(name).or_else(|| self.properties.get(name).map(String::as_str))
    }

    fn prefixed_setting(&self, name: &str) -> Option<&str> {
        let wanted = format!("listener.name.{}.{name}", self.name);
        self.properties.iter().find(|(name, _)| name.eq_ignore_ascii_case(&wanted)).map(|(_, value)| value.as_str())
    }
}

impl FromStr for ConnectUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = |uri: &Uri| uri.scheme_str() == Some("http") && uri.query().is_none() && !text.contains('@');
        text.parse().ok().filter(is_plain).map(Self).ok_or("it is written http://host:port, without credentials")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Listeners are `NAME:PROTOCOL`; the first is the inter-broker listener.
    fn choose(listeners: &str, properties: &str, named: Option<&str>, has_authorizer: bool) -> Result<Access, String> {
        let pairs = properties.split_whitespace().filter_map(|pair| pair.split_once('='));
        let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let pairs = listeners.split_whitespace().filter_map(|pair| pair.split_once(':'));
        let listeners = pairs.enumerate().map(|(index, (name, protocol))| Listener {
            name,
            protocol: SecurityProtocol::from_name(protocol).unwrap(),
            advertised: name.to_owned(),
            is_inter_broker: index == 0,
            properties: &properties,
        });
        Access::choose(&listeners.collect::<Vec<_>>(), named, has_authorizer)
    }

    #[test]
    fn a_login_is_preferred_to_an_anonymous_listener_and_never_gets_the_nodes_key() {
        let properties = "sasl.enabled.mechanisms=OAUTHBEARER,PLAIN ssl.keystore.location=node.pem \
                          ssl.client.auth=required ssl.truststore.location=all.pem \
                          listener.name.users.ssl.truststore.location=ca.pem";
        let access = choose("INSIDE:PLAINTEXT USERS:SASL_SSL", properties, None, false).unwrap();
        assert_eq!((access.bootstrap.as_str(), access.mechanisms), ("USERS", vec!["PLAIN"]));
        let expected = [("security.protocol", "SASL_SSL".into()), ("ssl.truststore.location", "ca.pem".into())];
        assert_eq!(access.settings, expected.into());
    }

    #[test]
    fn a_secured_cluster_without_a_password_login_has_no_console() {
        for (listeners, properties, has_authorizer, cause) in [
            ("A:PLAINTEXT B:SSL", "ssl.client.auth=required", false, "listener B needs a client certificate"),
            ("A:SASL_SSL", "listener.name.a.ssl.client.auth=REQUIRED", false, "listener A needs a client certificate"),
            ("A:PLAINTEXT B:SASL_SSL", "sasl.enabled.mechanisms=OAUTHBEARER", false, "takes a password"),
            ("A:SSL", "ssl.client.auth=requested", false, "no SASL listener"),
            ("A:PLAINTEXT", "", true, "no SASL listener"),
            ("", "", false, "open the console of a broker"),
        ] {
            let problem = choose(listeners, properties, None, has_authorizer).err().unwrap();
            assert!(problem.contains(cause), "{listeners}: {problem}");
        }
    }

    #[test]
    fn an_open_cluster_uses_the_inter_broker_listener_unless_another_is_named() {
        assert_eq!(choose("A:SSL B:PLAINTEXT", "", None, false).unwrap().bootstrap, "A");
        assert_eq!(choose("A:SASL_SSL B:PLAINTEXT", "", Some("b"), true).unwrap().bootstrap, "B");
    }

    #[test]
    fn a_connect_url_is_plain_http() {
        assert!("http://connect:8083/".parse::<ConnectUrl>().is_ok());
        for bad in ["connect:8083", "ftp://connect", "http://user:secret@connect", "http://connect/?a"] {
            assert!(bad.parse::<ConnectUrl>().is_err(), "{bad}");
        }
    }
}
