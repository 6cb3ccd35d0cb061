//! The settings of a separate registry, under the names of Confluent's.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail, ensure};
use vltava_broker::topic_creation::SCHEMAS_TOPIC;
use vltava_client::{Security, Settings};
use vltava_registry::Level;
use vltava_security::tls::{self, Acceptor};
use vltava_types::HostPort;

const BOOTSTRAP: &str = "kafkastore.bootstrap.servers";

/// These protect Confluent's registry. To ignore one would leave the API more open than its operator believes.
const GUARDS: [&str; 5] = [
    "authentication.method",
    "resource.extension.class",
    "schema.registry.resource.extension.class",
    "rest.servlet.initializor.classes",
    "rest.servlet.initializer.classes",
];

/// These are expected to have no effect: no registry is elected, and none calls another.
const UNNEEDED: [&str; 8] = [
    "host.name",
    "debug",
    "kafkastore.connection.url",
    "kafkastore.group.id",
    "schema.registry.group.id",
    "inter.instance.protocol",
    "schema.registry.inter.instance.protocol",
    "cub.kafka.timeout",
];

pub struct Config {
    pub bootstrap: String,
    pub security: Security,
    /// Of a new `_schemas`; -1 leaves it to the brokers.
    pub replication_factor: i16,
    pub compatibility: Option<Level>,
    pub listeners: Vec<(HostPort, Option<Acceptor>)>,
    pub warnings: Vec<String>,
}

impl Config {
    pub fn new(mut properties: BTreeMap<String, String>) -> anyhow::Result<Self> {
        vltava_properties::providers::resolve_and_follow(&mut properties)?;
        properties.retain(|name, value| {
            // An empty algorithm turns the check of the host name off.
            (!value.trim().is_empty() || name.ends_with("identification.algorithm"))
                && !UNNEEDED.contains(&name.as_str())
                && !name.starts_with("config.providers")
        });
        let addresses = listeners(&properties);
        properties.retain(|name, _| name != "listeners" && name != "port");
        let mut take = |name: &str| properties.remove(name).map(|value| value.trim().to_owned());

        let bootstrap = take(BOOTSTRAP).with_context(|| {
            format!("set {BOOTSTRAP}, or in a container SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS, to the brokers")
        })?;
        HostPort::parse_bootstrap(&bootstrap).context(BOOTSTRAP)?;
        if let Some(topic) = take("kafkastore.topic").filter(|topic| topic != SCHEMAS_TOPIC) {
            bail!(
                "kafkastore.topic is {topic}, but a cluster has one registry, in {SCHEMAS_TOPIC}: copy any records of \
                 {topic} there, and remove the setting"
            );
        }
        for name in GUARDS {
            ensure!(
                take(name).is_none_or(|value| value.eq_ignore_ascii_case("NONE")),
                "{name} is not supported: for logins and ACLs, use the brokers' own registry \
                 (vltava.schema.registry.listener)"
            );
        }
        let replicas = take("kafkastore.topic.replication.factor");
        let replicas = replicas.map_or(Some(-1), |text| text.parse().ok().filter(|count| *count > 0));
        let level = take("schema.compatibility.level").or(take("avro.compatibility.level"));
        let compatibility = level.map(|name| name.to_ascii_uppercase().parse()).transpose().map_err(|_| {
            anyhow!("schema.compatibility.level must be one of {}", Level::ALL.map(Level::name).join(", "))
        })?;
        let client_auth = client_auth(take("ssl.client.authentication").or(take("ssl.client.auth")));
        let mut server_tls: BTreeMap<_, _> =
            tls::SETTING_NAMES.iter().filter_map(|name| Some((*name, take(name)?))).collect();
        server_tls.insert("ssl.client.auth", client_auth.clone());
        let listeners = addresses.split(',').map(|text| listener(text, &server_tls)).collect::<Result<Vec<_>, _>>()?;

        let (store, others): (Vec<_>, Vec<_>) =
            properties.into_iter().partition(|(name, _)| name.starts_with("kafkastore."));
        let mut store: Settings =
            store.into_iter().map(|(name, value)| (name.replacen("kafkastore.", "", 1), value)).collect();
        let security = Security::from_settings(&mut store).context("the kafkastore.* settings cannot be used")?;
        let unused =
            store.names().map(|name| format!("kafkastore.{name}")).chain(others.into_iter().map(|(name, _)| name));
        let mut warnings: Vec<_> = unused.map(|name| format!("{name} has no effect on this registry")).collect();
        let is_open = |(address, tls): &(HostPort, Option<Acceptor>)| {
            !address.is_loopback() && (tls.is_none() || client_auth != "required")
        };
        if (security.sasl().is_some() || security.tls().is_some()) && listeners.iter().any(is_open) {
            warnings.push(format!(
                "everyone who reaches this registry has its Kafka user's rights on {SCHEMAS_TOPIC}: require client \
                 certificates, or use the brokers' own registry, which has logins and ACLs"
            ));
        }
        Ok(Self {
            bootstrap,
            security,
            replication_factor: replicas.context("kafkastore.topic.replication.factor must be a positive number")?,
            compatibility,
            listeners,
            warnings,
        })
    }
}

/// The URLs to listen at, separated by commas.
pub fn listeners(properties: &BTreeMap<String, String>) -> String {
    let get = |name| properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    get("listeners").map_or_else(|| format!("http://0.0.0.0:{}", get("port").unwrap_or("8081")), str::to_owned)
}

fn listener(text: &str, tls: &BTreeMap<&str, String>) -> anyhow::Result<(HostPort, Option<Acceptor>)> {
    let parsed = HostPort::parse_listener(text.trim().trim_end_matches('/'));
    let Some((scheme, mut address)) = parsed.filter(|(scheme, _)| scheme == "HTTP" || scheme == "HTTPS") else {
        bail!("listeners has {text:?}; write http://host:port or https://host:port");
    };
    if address.host.is_empty() {
        address.host = "0.0.0.0".to_owned();
    }
    let acceptor = (scheme == "HTTPS").then(|| Acceptor::new(&|name| tls.get(name).cloned())).transpose();
    Ok((address, acceptor.with_context(|| format!("the ssl.* settings of {text} cannot be used"))?))
}

/// Confluent's older setting is a boolean.
fn client_auth(setting: Option<String>) -> String {
    match setting.map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("false") => "none",
        Some("true") => "required",
        Some(other) => other,
    }
    .to_owned()
}
