//! Finds the schema registry, and decides which credentials it gets.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use futures::{StreamExt as _, stream};
use http::Uri;
use tokio::time::timeout;
use vltava_client::Security;
use vltava_client::admin::ConfigResourceType;
use vltava_schema_client::{Client, Config};
use vltava_security::sasl::Mechanism;
use vltava_types::HostPort;

use super::Common;
use super::common::{BOOTSTRAP_SERVERS, GRACE_PERIOD};

const LISTENER: &str = "vltava.schema.registry.listener";
const USUAL_PORT: u16 = 8081;

/// Enough servers to outlast a restart, without asking every broker of a large cluster.
const MAX_SERVERS: usize = 3;

/// Once one server is known, a slower broker is left out.
const FURTHER_SERVER_WAIT: Duration = Duration::from_millis(250);

pub(super) const NOT_FOUND: &str = "no schema registry was found: name it with --schema-registry URL, or set vltava.schema.registry.listener on the brokers";

#[derive(Debug, Default, Args)]
pub struct Registry {
    /// The schema registry [default: schema.registry.url of --command-config, or the one that the brokers serve].
    #[arg(long, env = "VLTAVA_SCHEMA_REGISTRY", hide_env_values = true, value_name = "URL")]
    #[arg(alias = "schema-registry-url")]
    schema_registry: Option<String>,
}

impl Registry {
    pub(super) async fn connect(&self, common: &Common, pairs: &[String]) -> anyhow::Result<Client> {
        self.find(common, pairs).await?.context(NOT_FOUND)
    }

    /// The URLs that the user has given.
    pub(super) fn named<'a>(&'a self, settings: &'a BTreeMap<String, String>) -> Option<&'a String> {
        self.schema_registry.as_ref().filter(|url| !url.is_empty()).or(settings.get(Config::URL))
    }

    /// `None` if no registry is named and the cluster has none.
    pub(super) async fn find(&self, common: &Common, pairs: &[String]) -> anyhow::Result<Option<Client>> {
        let settings = common.settings(pairs)?;
        let target = common.target(pairs)?;
        let connector = Connector { common, settings: &settings, security: target.security() };
        if let Some(urls) = self.named(&settings) {
            // A profile's credentials are for its own registry only.
            if common.profile()?.is_some_and(|profile| profile.settings.get(Config::URL) != Some(urls)) {
                let given = pairs.iter().filter_map(|text| super::pair(text).ok()).collect();
                return Connector { settings: &given, ..connector }.client(urls, false).map(Some);
            }
            let brokers = HostPort::parse_bootstrap(&settings[BOOTSTRAP_SERVERS])?;
            let is_broker = |host: String| {
                brokers.iter().any(|broker| {
                    broker.host.eq_ignore_ascii_case(&host) || (broker.is_loopback() && is_loopback(&host))
                })
            };
            let is_on_brokers = Config::new(urls)?.urls().iter().all(|url| host(url).is_some_and(is_broker));
            return connector.client(urls, is_on_brokers).map(Some);
        }

        let mut admin = target.client();
        admin.reach_any(GRACE_PERIOD).await.map_err(|error| anyhow::anyhow!(target.explain(&error)))?;
        // This also selects a broker that answers.
        admin.check_quorum(common.quorum_wait()).await;
        let cluster = admin.describe_cluster(false).await.context("cannot look for the schema registry")?;
        let mut urls = Vec::new();
        let mut guesses = Vec::new();
        let questions = cluster.brokers.iter().map(|broker| {
            let mut admin = target.client();
            let resource = [(ConfigResourceType::Broker, broker.broker_id.to_string())];
            let described = async move {
                admin.reach_any(GRACE_PERIOD).await.ok()?;
                admin.describe_configs(Some(broker.broker_id), &resource).await.ok()
            };
            async move { (broker, timeout(common.limit() / 2, described).await.ok().flatten()) }
        });
        let mut answers = stream::iter(questions).buffer_unordered(MAX_SERVERS);
        while let Ok(Some((broker, described))) =
            timeout(if urls.is_empty() { common.limit() } else { FURTHER_SERVER_WAIT }, answers.next()).await
        {
            match described.as_deref() {
                Some([result]) if result.error_code == 0 => {
                    let config =
                        |name: &str| result.configs.iter().find(|entry| &*entry.name == name)?.value.as_deref();
                    urls.extend(served_url(&broker.host, config));
                }
                _ => guesses.push(url(connector.security.tls().is_some(), &broker.host, USUAL_PORT)),
            }
            if urls.len().max(guesses.len()) == MAX_SERVERS {
                break;
            }
        }
        if !urls.is_empty() {
            return connector.client(&urls.join(","), true).map(Some);
        }
        // This user may not read the brokers' settings. A guessed server gets no password until it names this cluster.
        for guess in guesses {
            let anonymous = Client::new(connector.with_cluster_tls(Config::new(&guess)?).with_timeout(GRACE_PERIOD))?;
            if anonymous.belongs_to(&cluster.cluster_id).await.unwrap_or(false) {
                return connector.client(&guess, true).map(Some);
            }
        }
        Ok(None)
    }
}

struct Connector<'a> {
    common: &'a Common,
    settings: &'a BTreeMap<String, String>,
    security: &'a Security,
}

impl Connector<'_> {
    /// A registry on the brokers' hosts gets the Kafka client's TLS settings and credentials, unless it has its own.
    fn client(&self, urls: &str, is_on_brokers: bool) -> anyhow::Result<Client> {
        let lookup =
            |name: &str| if name == Config::URL { Some(urls.to_owned()) } else { self.settings.get(name).cloned() };
        let mut config = Config::from_settings(&lookup)?.with_timeout(self.common.limit());
        if is_on_brokers {
            config = self.with_cluster_tls(config);
            if let Some(sasl) = self.security.sasl().filter(|_| !config.has_credentials()) {
                let is_already_exposed =
                    self.security.tls().is_none() && !matches!(sasl.mechanism(), Mechanism::Scram(_));
                if is_already_exposed || config.urls().iter().all(|url| is_private(url)) {
                    config = config.with_sasl(sasl.clone());
                }
            }
        }
        Ok(Client::new(config)?)
    }

    fn with_cluster_tls(&self, config: Config) -> Config {
        match self.security.tls() {
            Some(tls) if !config.has_tls_settings() => config.with_tls(tls.clone()),
            _ => config,
        }
    }
}

/// The URL of the registry that a broker with these settings serves.
fn served_url<'a>(advertised_host: &str, config: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let bound = HostPort::parse(config(LISTENER)?)?;
    let name = config(&format!("{LISTENER}.name")).unwrap_or_default();
    let mut protocols =
        config("listener.security.protocol.map").unwrap_or_default().split(',').filter_map(|pair| pair.split_once(':'));
    let protocol = protocols
        .find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name))
        .map_or(name, |(_, protocol)| protocol);
    let is_tls = protocol.trim().to_ascii_uppercase().ends_with("SSL");
    // A remote broker's loopback address is not this machine's, and a certificate has the advertised name.
    let is_bound_usable = !bound.is_wildcard() && !is_tls && bound.is_loopback() == is_loopback(advertised_host);
    Some(url(is_tls, if is_bound_usable { &bound.host } else { advertised_host }, bound.port))
}

fn url(is_tls: bool, host: &str, port: u16) -> String {
    let scheme = if is_tls { "https" } else { "http" };
    format!("{scheme}://{}", HostPort::join(host, port))
}

fn host(url: &str) -> Option<String> {
    Some(url.parse::<Uri>().ok()?.host()?.trim_matches(['[', ']']).to_ascii_lowercase())
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Whether a password in a request is hidden from the network.
fn is_private(url: &str) -> bool {
    url.starts_with("https:") || host(url).is_some_and(|host| is_loopback(&host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brokers_settings_give_its_registrys_url() {
        let served = |advertised, listener, name| {
            served_url(advertised, |setting| match setting {
                LISTENER => Some(listener),
                "listener.security.protocol.map" => Some("INSIDE:PLAINTEXT, OUTSIDE:SASL_SSL"),
                _ => Some(name),
            })
        };
        assert_eq!(served("b1", "0.0.0.0:8081", "INSIDE").unwrap(), "http://b1:8081");
        assert_eq!(served("b1", "10.0.0.1:9", "INSIDE").unwrap(), "http://10.0.0.1:9");
        assert_eq!(served("b1", "127.0.0.1:9", "INSIDE").unwrap(), "http://b1:9");
        assert_eq!(served("::1", "[::]:9", "outside").unwrap(), "https://[::1]:9");
        assert_eq!(served("b1", "", "INSIDE"), None);
    }

    #[test]
    fn only_tls_and_loopback_hide_a_password() {
        let urls = ["https://b1", "http://[::1]:1/path", "http://b1:1", "http://b1/x://localhost"];
        assert_eq!(urls.map(is_private), [true, true, false, false]);
    }
}
