//! The settings that `vltava init` writes for hosts and clients.

use std::path::Path;

use vltava_types::HostPort;

use super::directory::{COMMON_SETTINGS, TRUST_STORE};
use super::plan::{Cluster, Host};
use crate::password::ADMIN_FILE;
use crate::settings::{self, MECHANISM, to_properties};

pub const UNIT: &str = include_str!(concat!(env!("OUT_DIR"), "/vltava.service"));
pub const INSTALL_SCRIPT: &str = include_str!("install.sh");

const INSTALLED: &str = "/etc/vltava";

const LOGIN_PORT: u16 = 9092;
pub const CONTROLLER_PORT: u16 = 9093;
const CERTIFICATE_PORT: u16 = 9094;

/// The first content of the settings that all hosts share.
pub fn common(cluster: &Cluster) -> String {
    let installed = Path::new(INSTALLED);
    let password = format!("${{directory:{INSTALLED}:{ADMIN_FILE}}}");
    let key_store = installed.join("node.pem");
    let mut security = settings::of_node(&key_store, &installed.join(TRUST_STORE), &cluster.node_name, &password);
    // Nodes control the cluster anyway. As super users, their certificates can reset a lost password.
    if let Some((_, users)) = security.iter_mut().find(|(name, _)| *name == "super.users") {
        *users += &format!(";User:CN={}", cluster.node_name);
    }
    let security = to_properties(security);
    format!(
        "\
# The settings of all hosts. After a change, run `vltava init`, install the files, and restart one node at a time.
log.dirs=/var/lib/vltava

# Clients log in on CLIENT, or present a certificate on CERTIFICATE.
listeners=CLIENT://:{LOGIN_PORT},CONTROLLER://:{CONTROLLER_PORT},CERTIFICATE://:{CERTIFICATE_PORT}
listener.security.protocol.map=CLIENT:SASL_SSL,CONTROLLER:SSL,CERTIFICATE:SSL
listener.name.certificate.ssl.client.auth=required
inter.broker.listener.name=CLIENT
controller.listener.names=CONTROLLER

# Nodes identify each other by the name in their certificates. The first start creates the super user admin.
config.providers=directory
config.providers.directory.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{security}
# Port 9644 has no TLS. Metrics that name topics or groups need metrics.token. The console has TLS and a login.
vltava.http.listener=0.0.0.0:9644
vltava.console.https.listener=0.0.0.0:9645
"
    )
}

pub fn server(cluster: &Cluster, host: &Host, common: &str) -> String {
    let roles = if host.is_voter { "broker,controller" } else { "broker" };
    let voters = voters(cluster).map(|voter| format!("{}@{}", voter.id, HostPort::join(&voter.name, CONTROLLER_PORT)));
    let listeners = [("CLIENT", LOGIN_PORT), ("CONTROLLER", CONTROLLER_PORT), ("CERTIFICATE", CERTIFICATE_PORT)];
    let advertised = listeners.map(|(name, port)| format!("{name}://{}", HostPort::join(&host.name, port)));
    let own = to_properties([
        ("node.id", host.id.to_string()),
        ("process.roles", roles.to_owned()),
        ("broker.rack", host.rack.clone()),
        ("controller.quorum.voters", Vec::from_iter(voters).join(",")),
        ("advertised.listeners", advertised.join(",")),
    ]);
    format!("# `vltava init` writes this file from {COMMON_SETTINGS}. Make your changes there.\n{own}\n{common}")
}

pub fn admin(cluster: &Cluster, trust_store: &Path, password: &str) -> String {
    let mut settings = vec![bootstrap_servers(cluster, LOGIN_PORT)];
    settings.extend(settings::of_admin(trust_store, MECHANISM, password));
    to_properties(settings)
}

pub fn client(cluster: &Cluster, key_store: &Path, trust_store: &Path) -> String {
    to_properties([
        bootstrap_servers(cluster, CERTIFICATE_PORT),
        ("security.protocol", "SSL".to_owned()),
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.location", key_store.display().to_string()),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.location", trust_store.display().to_string()),
    ])
}

fn bootstrap_servers(cluster: &Cluster, port: u16) -> (&'static str, String) {
    let addresses: Vec<String> = voters(cluster).map(|voter| HostPort::join(&voter.name, port)).collect();
    ("bootstrap.servers", addresses.join(","))
}

fn voters(cluster: &Cluster) -> impl Iterator<Item = &Host> {
    cluster.hosts.iter().filter(|host| host.is_voter)
}
