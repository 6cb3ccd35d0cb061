//! Finds the cluster and connects to it: bootstrap addresses, client settings, and advice when no broker answers.

pub mod advice;
pub mod local_cluster;
mod plaintext;
pub mod probe;
#[doc(hidden)]
pub mod ready;
mod refused;

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::{Admin, ClientError, Options, Security, SettingError, Settings};
use vltava_security::SecurityProtocol;
use vltava_types::HostPort;

use crate::console::Console;
use crate::error::Failure;
use crate::settings_file::read_settings;
pub use plaintext::Connection;
pub(crate) use refused::fail_if_refused;

/// Kafka's default for `default.api.timeout.ms` and `max.block.ms`.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The bootstrap addresses of a cluster, and the client settings for it.
#[derive(Clone, Debug)]
pub struct Target {
    /// `host:port`, separated by commas.
    pub bootstrap: String,
    pub options: Options,
    /// How long one command may take (`default.api.timeout.ms`).
    pub limit: Duration,
    security: Security,
}

impl Target {
    /// Kafka's defaults, or the settings of a file that `--command-config` names.
    pub fn new(bootstrap: &str, command_config: Option<&str>) -> Result<Self, Failure> {
        let settings = command_config.map(read_settings).transpose()?.unwrap_or_default();
        Self::from_settings(bootstrap, &settings)
    }

    /// Like [`Target::new`], from settings that are already read. Settings that have no effect here are ignored.
    /// Invalid security settings, timeouts and addresses are errors.
    pub fn from_settings(bootstrap: &str, settings: &BTreeMap<String, String>) -> Result<Self, Failure> {
        let mut options = Options::default();
        let security = Security::from_settings(&mut settings.iter().collect::<Settings>()).map_err(invalid)?;
        if let Some(client_id) = settings.get("client.id") {
            options.client_id.clone_from(client_id);
        }
        if let Some(timeout) = milliseconds(settings, "request.timeout.ms")? {
            options.timeout = timeout;
        }
        let limit = milliseconds(settings, "default.api.timeout.ms")?.unwrap_or(DEFAULT_TIMEOUT);
        parse_addresses(bootstrap)?;
        Ok(Self { bootstrap: bootstrap.to_owned(), options, limit, security })
    }

    /// A client that has not connected yet.
    #[must_use]
    pub fn client(&self) -> Admin {
        Admin::with_security(&self.bootstrap, self.options.clone(), self.security.clone(), self.limit)
    }

    pub(crate) const fn security(&self) -> &Security {
        &self.security
    }

    #[must_use]
    pub fn is_secured(&self) -> bool {
        self.security.protocol() != SecurityProtocol::Plaintext
    }

    /// Why the cluster was not reached, and what to try.
    #[must_use]
    pub fn explain(&self, error: &ClientError) -> String {
        let advice = match error {
            ClientError::Authentication(cause) => return format!("cannot authenticate to {}: {cause}", self.bootstrap),
            _ if error.is_http_port() || error.is_unsupported() => {
                return format!("no broker answered at {}: {error}", self.bootstrap);
            }
            // Brokers close the connection of a client that skips the login.
            ClientError::Closed if !self.security.protocol().uses_sasl() => {
                "use a broker's listener, not a controller's; if the listener needs TLS or SASL, give the client's settings with --command-config"
            }
            ClientError::Io(cause) if cause.kind() == std::io::ErrorKind::ConnectionReset => {
                "check the address; a starting node serves no clients until a majority of the metadata quorum runs, and `vltava health` on its machine says what it waits for"
            }
            ClientError::TimedOut => "it may hang, or a firewall may drop its packets; check the address",
            _ => &advice::when_refused(&self.bootstrap),
        };
        format!("no broker answered at {} ({error}); {advice}", self.bootstrap)
    }

    /// Connects to the cluster. If it has to wait, it prints one notice on standard error.
    pub async fn admin(&self, console: &mut Console<'_>) -> Result<Admin, ClientError> {
        let mut admin = self.client();
        admin
            .reach(|error| {
                let _ = console.complain(format_args!(
                    "no broker answers at {} yet ({error}); waiting up to {} s",
                    self.bootstrap,
                    self.limit.as_secs()
                ));
            })
            .await?;
        Ok(admin)
    }
}

fn invalid(error: SettingError) -> Failure {
    Failure::Message(error.to_string())
}

fn milliseconds(settings: &BTreeMap<String, String>, name: &str) -> Result<Option<Duration>, Failure> {
    let Some(text) = settings.get(name) else { return Ok(None) };
    match text.trim().parse() {
        Ok(milliseconds) => Ok(Some(Duration::from_millis(milliseconds))),
        Err(_) => {
            Err(Failure::Message(format!("Invalid value {text} for configuration {name}: Not a number of type INT")))
        }
    }
}

/// Rejects a malformed address before the client spends its timeout on it.
fn parse_addresses(bootstrap: &str) -> Result<Vec<HostPort>, Failure> {
    HostPort::parse_bootstrap(bootstrap).map_err(|error| Failure::Message(error.to_string()))
}

/// Whether both lists are valid, and `brokers` has each of `addresses`. No name is resolved.
pub(crate) fn is_subset(addresses: &str, brokers: &str) -> bool {
    let identity = |address: &HostPort| match address.host.to_ascii_lowercase() {
        host if host == "localhost" => ("127.0.0.1".to_owned(), address.port),
        host => (host, address.port),
    };
    let (Ok(addresses), Ok(brokers)) = (parse_addresses(addresses), parse_addresses(brokers)) else { return false };
    addresses.iter().all(|address| brokers.iter().any(|broker| identity(broker) == identity(address)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use expect_test::{Expect, expect};

    use super::Target;

    fn check(bootstrap: &str, settings: &[(&str, &str)], expected: Expect) {
        let settings: BTreeMap<_, _> =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let text = match Target::from_settings(bootstrap, &settings) {
            Ok(found) => format!("{} as {} within {:?}", found.bootstrap, found.options.client_id, found.limit),
            Err(failure) => failure.to_string(),
        };
        expected.assert_eq(&text);
    }

    #[test]
    fn invalid_settings_and_addresses_are_rejected() {
        check("a:1,b:2", &[("client.id", "me")], expect!["a:1,b:2 as me within 60s"]);
        check("a:1", &[("default.api.timeout.ms", "1500")], expect!["a:1 as vltava within 1.5s"]);
        check(
            "a:1",
            &[("security.protocol", "TLS")],
            expect![
                "Invalid value TLS for configuration security.protocol: String must be one of (case insensitive): SASL_SSL, PLAINTEXT, SSL, SASL_PLAINTEXT"
            ],
        );
        check(
            "a:1",
            &[("request.timeout.ms", "soon")],
            expect!["Invalid value soon for configuration request.timeout.ms: Not a number of type INT"],
        );
        check("localhost", &[], expect!["Invalid url in bootstrap.servers: localhost"]);
        check(",", &[], expect!["No resolvable bootstrap urls given in bootstrap.servers"]);
    }
}
