//! The settings of the REST listener.

use vltava_connect_api::{Config, ConfigError, Kind, Properties, Setting};
use vltava_types::HostPort;

use crate::ReadProperties;

pub(crate) const CREDENTIALS: &str = "vltava.rest.credentials.file";
pub(crate) const ALLOWED_HOSTS: &str = "vltava.rest.allowed.hosts";

const ADVERTISED_PORT: &str = "rest.advertised.port";

pub(crate) const SETTINGS: &[Setting] = &[
    Setting::optional("listeners", Kind::String, "One address, written http://host:port."),
    Setting::with_default("rest.port", Kind::Long, "8083", "The port on loopback, if listeners is not set."),
    Setting::optional("rest.advertised.host.name", Kind::String, "The host at which other workers reach this one."),
    Setting::optional(ADVERTISED_PORT, Kind::Long, "The port at which other workers reach this one."),
    Setting::superseded("rest.advertised.listener", "there is only one listener"),
    Setting::optional(CREDENTIALS, Kind::String, "A file of user=password lines, for basic authentication."),
    Setting::optional(ALLOWED_HOSTS, Kind::List, "Further names that the Host header may hold."),
];

pub(crate) struct RestConfig {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) advertised_host: String,
    pub(crate) advertised_port: Option<u16>,
    pub(crate) allowed_hosts: Vec<String>,
    /// Passwords by user, if a login is required.
    pub(crate) users: Option<Properties>,
}

impl RestConfig {
    pub(crate) fn new(config: &Config, read_properties: ReadProperties) -> Result<Self, ConfigError> {
        // These protect a Java worker. To ignore them would leave the API more open than its operator believes.
        if config.get("rest.extension.classes").is_some() {
            return Err(config.invalid(
                "rest.extension.classes",
                format!("Java extensions cannot run; for a login, set {CREDENTIALS}"),
            ));
        }
        if config.values().contains_key("admin.listeners") {
            return Err(config.invalid("admin.listeners", "there is only one listener"));
        }
        let (host, port) = match config.get("listeners") {
            None => ("127.0.0.1".to_owned(), config.number("rest.port", 0)?),
            Some(listener) => address(listener).ok_or_else(|| {
                config.invalid("listeners", "write one address as http://host:port; for HTTPS, use a reverse proxy")
            })?,
        };
        let users = config.get(CREDENTIALS).map(|file| read_properties(file.as_ref())).transpose();
        let users = users.map_err(|error| config.invalid(CREDENTIALS, format!("{error:#}")))?;
        if users
            .as_ref()
            .is_some_and(|users| users.is_empty() || users.values().any(|password| password.trim().is_empty()))
        {
            return Err(config.invalid(CREDENTIALS, "the file must list users, each with a password"));
        }
        let advertised_host = config.get("rest.advertised.host.name").unwrap_or(&host).to_owned();
        let mut allowed_hosts = config.list(ALLOWED_HOSTS);
        allowed_hosts.extend(["localhost".to_owned(), host.clone(), advertised_host.clone()]);
        let advertised_port = config.get(ADVERTISED_PORT).map(|_| config.number(ADVERTISED_PORT, 1)).transpose()?;
        Ok(Self { host, port, advertised_host, advertised_port, allowed_hosts, users })
    }
}

/// As in Kafka, an empty host stands for all interfaces.
fn address(listener: &str) -> Option<(String, u16)> {
    let (scheme, HostPort { host, port }) = HostPort::parse_listener(listener.trim_end_matches('/'))?;
    let host = if host.is_empty() { "0.0.0.0".to_owned() } else { host };
    (scheme == "HTTP" && !listener.contains(',')).then_some((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(settings: &str) -> Option<String> {
        let config =
            RestConfig::new(&Config::parse(settings).with_defaults(SETTINGS).unwrap(), |_| Ok(Properties::new()));
        config.ok().map(|config| format!("{} {}", config.host, config.port))
    }

    #[test]
    fn the_listener_is_on_loopback_unless_configured() {
        assert_eq!(listener("").unwrap(), "127.0.0.1 8083");
        assert_eq!(listener("listeners=HTTP://:80").unwrap(), "0.0.0.0 80");
        assert_eq!(listener("listeners=http://[::1]:80").unwrap(), "::1 80");
    }

    #[test]
    fn protection_that_cannot_be_given_is_an_error() {
        for settings in [
            "listeners=https://a:1",
            "listeners=http://a:1,https://a:2",
            "rest.extension.classes=BasicAuthSecurityRestExtension",
            "admin.listeners=",
            "vltava.rest.credentials.file=empty",
        ] {
            assert_eq!(listener(settings), None, "{settings}");
        }
    }
}
