//! Reads what the decisions about Kafka's settings need from this machine: certificates, JAAS entries and free ports.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::TcpListener;

use anyhow::Context as _;
use vltava_broker::config::BrokerConfig;
use vltava_broker::security::Security;
use vltava_host::fs;
use vltava_kraft::returning::settings::{self, Certificate, Cluster, Introduction, Referenced};
use vltava_kraft::returning::{Findings, configs};
use vltava_metadata::ClusterImage;
use vltava_security::sasl::{JaasFile, LoginModule};
use vltava_security::tls::{Acceptor, Connector, StoreKind};

const HANDSHAKE_BUFFER_BYTES: usize = 64 * 1024;

pub(super) fn introduce(
    config: &BrokerConfig,
    security: &Security,
    image: &ClusterImage,
) -> anyhow::Result<Introduction> {
    let host = if config.peer.bind.is_wildcard() { "0.0.0.0" } else { config.peer.bind.host.as_str() };
    let is_free = |port| !TcpListener::bind((host, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    let spare_ports = settings::spare_ports(config, image, is_free).context("no port is free for Kafka's listeners")?;
    Ok(settings::introduction(config, &certificates(config, security), spare_ports))
}

/// The text of this node's properties file.
pub(super) fn properties(
    config: &BrokerConfig,
    cluster: &Cluster<'_>,
    findings: &mut Findings,
) -> anyhow::Result<String> {
    let mut referenced = Referenced::default();
    referenced.working_directory = std::env::current_dir().context("cannot find the working directory")?;
    let entry = |module: &LoginModule| (module.class.clone(), module.options.clone());
    for (section, modules) in JaasFile::of_server().sections() {
        referenced.jaas.insert(section.clone(), modules.iter().map(entry).collect());
    }
    // `Security::load` has read all that a listener uses, so an error here concerns an unused setting.
    for (name, value) in &config.properties {
        if name.ends_with("sasl.jaas.config")
            && let Ok(module) = LoginModule::parse(value)
        {
            referenced.jaas.insert(name.to_ascii_lowercase(), vec![entry(&module)]);
        } else if name.ends_with("store.location")
            && let Ok(content) = fs::read(value.trim())
        {
            referenced.stores.insert(value.trim().to_owned(), content);
        }
    }
    let Some(properties) = settings::properties(config, &referenced, cluster, findings) else {
        return Ok("# Kafka has no use for this node.\n".to_owned());
    };
    let mut text = String::new();
    if let Some(command) = configs::command_for_unclean_topics(cluster.image) {
        text = format!("# Once all replicas are in sync, this allows unclean elections again:\n# {command}\n");
    }
    Ok(text + &vltava_properties::write(&properties))
}

/// By listener.
fn certificates(config: &BrokerConfig, security: &Security) -> BTreeMap<String, Certificate> {
    let mut certificates = BTreeMap::new();
    for (name, info) in security.certificates() {
        // A key store begins with the node's own certificate.
        if info.store != StoreKind::KeyStore || certificates.contains_key(name) {
            continue;
        }
        let mut certificate = Certificate::default();
        if let Some(tls) = security.listener(name).and_then(|listener| listener.tls()) {
            let host = &config.listener(name).unwrap_or(&config.peer).advertised.host;
            certificate.handshake_failure = connect_to_itself(config, name, tls, host).err().map(|it| it.to_string());
            certificate.principal = tls.principal_of(&info.subject).ok().map(|principal| principal.as_str().to_owned());
        }
        certificate.subject = info.subject;
        certificates.insert(name.to_owned(), certificate);
    }
    certificates
}

/// A TLS handshake in memory, with the listener's stores on both sides.
fn connect_to_itself(config: &BrokerConfig, listener: &str, acceptor: &Acceptor, host: &str) -> anyhow::Result<()> {
    let connector = Connector::new(&|name| config.listener_setting(listener, name).map(str::to_owned))?;
    let handshake = || -> anyhow::Result<()> {
        let (client, server) = tokio::io::duplex(HANDSHAKE_BUFFER_BYTES);
        let connect = Box::pin(connector.connect(host, client));
        let accept = Box::pin(acceptor.accept(server));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        runtime.block_on(futures::future::try_join(connect, accept))?;
        Ok(())
    };
    // The caller's thread may belong to a runtime, and could then not block on another.
    std::thread::scope(|scope| scope.spawn(handshake).join()).expect("a handshake does not panic")
}
