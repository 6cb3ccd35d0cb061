//! The settings and files of each broker of a local cluster.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::ensure;
use vltava_broker::config::BrokerConfig;
use vltava_cli::bootstrap::local_cluster::{broker_directory, http_port};

use super::secure::Secrets;
use super::{ports, registry, temporary};
use crate::cluster::ClusterArguments;
use vltava_server::logging::Rotation;
use vltava_server::settings::split_override;

const HTTP_LISTENER: &str = "vltava.http.listener";

/// The settings and files of one broker.
#[derive(Clone)]
pub struct Plan {
    pub(super) node_id: u16,
    /// For clients.
    pub(super) address: String,
    pub(super) properties: String,
    /// Where the schema registry listens in this run, unless `--override` sets that.
    pub(super) registry: Option<SocketAddr>,
    /// The same for the probes, the metrics and the console.
    pub(super) http: Option<SocketAddr>,
    pub(super) directory: PathBuf,
    pub(super) log_file: PathBuf,
    pub(super) rotation: Rotation,
    /// Whether the properties hold a password.
    pub(super) is_secret: bool,
    pub(super) tether: Option<Arc<temporary::Tether>>,
}

impl Plan {
    /// What the broker logs about these overrides, such as a mistyped name.
    pub(super) fn warnings(&self, overrides: &[String]) -> Vec<String> {
        let properties = vltava_properties::parse(&self.properties).unwrap_or_default();
        let Ok(read) = BrokerConfig::from_properties(&properties, "localhost") else { return vec![] };
        let names = Vec::from_iter(overrides.iter().filter_map(|pair| Some(split_override(pair).ok()?.0)));
        let warnings = read.warnings.iter().map(ToString::to_string);
        warnings.filter(|warning| names.iter().any(|name| warning.contains(name))).collect()
    }

    /// Only the ports for clients and for the quorum are fixed. Commands find the HTTP listener in the properties.
    pub(super) async fn avoid_taken_ports(&mut self) -> anyhow::Result<()> {
        if let Some(address) = &mut self.registry {
            *address =
                ports::or_free(*address, ("the schema registry", "--schema-registry-port"), self.node_id).await?;
        }
        if let Some(address) = &mut self.http {
            let old = std::mem::replace(
                address,
                ports::or_free(*address, ("the HTTP listener", "--base-port"), self.node_id).await?,
            );
            let [old, new] = [old, *address].map(|address| format!("{HTTP_LISTENER}={address}\n"));
            self.properties = self.properties.replace(&old, &new);
        }
        Ok(())
    }
}

/// Plans the brokers, with node ids from 1. Three port ranges follow each other from the base port: clients, the
/// metadata quorum, and HTTP.
pub fn plan(arguments: &ClusterArguments, secrets: Option<&Secrets>) -> anyhow::Result<Vec<Plan>> {
    let count = arguments.brokers;
    let host = match arguments.host {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    };
    let last_port = u32::from(arguments.base_port) + 3 * u32::from(count) - 1;
    ensure!(
        arguments.base_port > 0 && last_port <= u32::from(u16::MAX),
        "ports {} to {last_port} are needed, which is out of range: choose another --base-port",
        arguments.base_port
    );
    let mut overrides = Vec::new();
    for pair in &arguments.overrides {
        overrides.push(split_override(pair)?);
    }
    let data_dir = std::path::absolute(&arguments.data_dir)?;
    let peer_port = |index: u16| arguments.base_port + count + index;
    let is_overridden = |setting: &str| overrides.iter().any(|(name, _)| name == setting);
    let voters: Vec<String> = (0..count).map(|index| format!("{}@{host}:{}", index + 1, peer_port(index))).collect();
    let (for_clients, for_nodes) = if secrets.is_some() { ("SASL_SSL", "SSL") } else { ("PLAINTEXT", "PLAINTEXT") };
    let plans = (0..count).map(|index| {
        let node_id = index + 1;
        let client_port = arguments.base_port + index;
        let directory = broker_directory(&data_dir, node_id.into());
        let http = SocketAddr::new(arguments.host, http_port(arguments.base_port, count, index));
        let mut settings = vec![
            ("node.id", node_id.to_string()),
            ("process.roles", "broker,controller".to_owned()),
            ("listeners", format!("{for_clients}://{host}:{client_port},CONTROLLER://{host}:{}", peer_port(index))),
            ("advertised.listeners", format!("{for_clients}://{host}:{client_port}")),
            ("listener.security.protocol.map", format!("{for_clients}:{for_clients},CONTROLLER:{for_nodes}")),
            ("inter.broker.listener.name", for_clients.to_owned()),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.voters", voters.join(",")),
            ("log.dirs", directory.join("data").display().to_string()),
            (HTTP_LISTENER, http.to_string()),
            ("default.replication.factor", count.min(3).to_string()),
            // When all brokers stop at once, the last ones have no broker to transfer leadership to.
            ("vltava.controlled.shutdown.timeout.ms", "5000".to_owned()),
            // With three or more brokers, an acknowledged record is on at least two.
            ("min.insync.replicas", if count >= 3 { "2" } else { "1" }.to_owned()),
            // The brokers share one disk, so no move would free space on it.
            ("vltava.balancer.max.disk.percent", "100".to_owned()),
        ];
        if arguments.temporary {
            settings.extend(temporary::SETTINGS.map(|(name, value)| (name, value.to_owned())));
        }
        let registry = registry::address(arguments, index).filter(|_| !is_overridden(registry::SETTING));
        settings.extend(registry.map(|address| (registry::SETTING, address.to_string())));
        settings.extend(secrets.into_iter().flat_map(Secrets::node_settings));
        settings.retain(|(name, _)| !is_overridden(name));
        let mut properties = String::from("# Written by `vltava cluster` at each start; change it with --override.\n");
        for (name, value) in settings.iter().map(|(name, value)| (*name, value.as_str())) {
            properties.push_str(&format!("{name}={}\n", escape(value)));
        }
        for (name, value) in &overrides {
            properties.push_str(&format!("{name}={}\n", escape(value)));
        }
        let log_file = data_dir.join("logs").join(format!("broker-{node_id}.log"));
        Plan {
            node_id,
            address: SocketAddr::new(arguments.host, client_port).to_string(),
            properties,
            registry,
            http: Some(http).filter(|_| !is_overridden(HTTP_LISTENER)),
            tether: None,
            directory,
            log_file,
            rotation: arguments.rotation,
            is_secret: secrets.is_some(),
        }
    });
    Ok(plans.collect())
}

/// Escapes backslashes, the only characters in these values that are special in a properties file.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::plan;
    use crate::cluster::ClusterArguments;

    fn arguments(brokers: u16, base_port: u16, overrides: &[&str]) -> ClusterArguments {
        ClusterArguments {
            brokers,
            data_dir: "/d".into(),
            base_port,
            schema_registry_port: 8081,
            host: [127, 0, 0, 1].into(),
            overrides: overrides.iter().map(|pair| (*pair).to_owned()).collect(),
            start_timeout: 1,
            secure: false,
            temporary: false,
            control: false,
            apply: None,
            output: crate::cluster::ClusterOutput::Text,
            rotation: super::Rotation::DEFAULT,
        }
    }

    #[test]
    fn quorum_ports_follow_client_ports() {
        let plans =
            plan(&arguments(3, 9092, &["min.insync.replicas=1", "log.retention.hours=1"]), None).expect("valid");
        expect![[r#"
            # Written by `vltava cluster` at each start; change it with --override.
            node.id=3
            process.roles=broker,controller
            listeners=PLAINTEXT://127.0.0.1:9094,CONTROLLER://127.0.0.1:9097
            advertised.listeners=PLAINTEXT://127.0.0.1:9094
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
            inter.broker.listener.name=PLAINTEXT
            controller.listener.names=CONTROLLER
            controller.quorum.voters=1@127.0.0.1:9095,2@127.0.0.1:9096,3@127.0.0.1:9097
            log.dirs=/d/broker-3/data
            vltava.http.listener=127.0.0.1:9100
            default.replication.factor=3
            vltava.controlled.shutdown.timeout.ms=5000
            vltava.balancer.max.disk.percent=100
            vltava.schema.registry.listener=127.0.0.1:8281
            min.insync.replicas=1
            log.retention.hours=1
        "#]]
        .assert_eq(&plans[2].properties);
    }

    #[test]
    fn ports_out_of_range_are_refused() {
        expect!["ports 65533 to 65541 are needed, which is out of range: choose another --base-port"]
            .assert_eq(&plan(&arguments(3, 65533, &[]), None).err().expect("out of range").to_string());
    }
}
