//! Layouts that would each need more JVMs. `tests/mirror/test_return_settings.py` starts Kafka from real files.

use std::collections::{BTreeMap, BTreeSet};

use vltava_config::BrokerConfig;
use vltava_metadata::{BrokerRegistration, ClusterImage, ConfigResource, Endpoint, MetadataRecord};
use vltava_types::{BrokerEpoch, IncarnationId, Uuid};

use super::{Certificate, Cluster, Referenced, introduction, properties, spare_ports};
use crate::returning::{Findings, Release, configs};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const DEDICATED: &str = "controller.quorum.voters=1@c:9093 controller.listener.names=CONTROLLER \
                         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT";
const MUTUAL_TLS: &str = "ssl.client.auth=required ssl.keystore.location=node.jks ssl.truststore.location=ca.jks";

type File = BTreeMap<String, String>;

/// Each node is a list of settings, and the nodes have the ids 1, 2 and so on. Returns their files and all findings.
fn check(release: Release, nodes: &[&str]) -> (Vec<File>, String) {
    check_certificates(release, nodes, |_, _| {})
}

/// `change` gets the name and the certificate of each TLS listener.
fn check_certificates(release: Release, nodes: &[&str], change: fn(&str, &mut Certificate)) -> (Vec<File>, String) {
    let configs = Vec::from_iter((1..).zip(nodes).map(|(id, settings)| config(&format!("node.id={id} {settings}"))));
    let mut image = ClusterImage::default();
    for config in &configs {
        image.replay(&registration(config));
    }
    let introduce = |config: &BrokerConfig| {
        let subject = format!("CN=node-{}", config.node_id);
        let certificate = Certificate { principal: Some(format!("User:{subject}")), subject, handshake_failure: None };
        let mut certificates = BTreeMap::new();
        for listener in config.listeners.iter().chain([&config.peer]).filter(|it| it.security_protocol.uses_tls()) {
            let mut own = certificate.clone();
            change(&listener.name, &mut own);
            certificates.insert(listener.name.clone(), own);
        }
        let ports = spare_ports(config, &image, |_| true).expect("all ports are free");
        (config.node_id, introduction(config, &certificates, ports))
    };
    let voters = BTreeSet::from_iter(configs[0].quorum.voters.keys().copied());
    let nodes = configs.iter().map(introduce).collect();
    let cluster = Cluster { image: &image, release, voters: &voters, nodes: &nodes, secret: "s" };
    let mut findings = Findings::default();
    let write = |config| properties(config, &Referenced::default(), &cluster, &mut findings).expect("it has a role");
    let files = configs.iter().map(write).collect();
    (files, Vec::from_iter(findings.notes.into_iter().chain(findings.refusals)).join("\n"))
}

/// Two nodes on the hosts a and b, with TLS for clients. `HOST` in `settings` stands for each node's host.
fn check_pair(controller: &str, settings: &str, change: fn(&str, &mut Certificate)) -> (Vec<File>, String) {
    let node = format!(
        "controller.quorum.voters=1@a:9093,2@b:9093 controller.listener.names=CONTROLLER \
         listeners=SSL://:9092,CONTROLLER://:9093 listener.security.protocol.map=SSL:SSL,CONTROLLER:{controller} \
         advertised.listeners=SSL://HOST.example:9092 {MUTUAL_TLS} {settings}"
    );
    check_certificates(Release::V4_4, &[&node.replace("HOST", "a"), &node.replace("HOST", "b")], change)
}

fn fail_on_ssl(listener: &str, certificate: &mut Certificate) {
    if listener == "SSL" {
        certificate.handshake_failure = Some("the issuer is unknown".to_owned());
    }
}

fn config(settings: &str) -> BrokerConfig {
    let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').expect("a setting"));
    let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    BrokerConfig::from_properties(&properties, "host").expect("the settings are valid").config
}

fn registration(config: &BrokerConfig) -> MetadataRecord {
    let endpoint = |listener: &vltava_config::Listener| Endpoint {
        host: listener.advertised.host.clone(),
        port: listener.advertised.port,
        security_protocol: listener.security_protocol.name().to_owned(),
    };
    MetadataRecord::RegisterBroker(BrokerRegistration {
        broker_id: config.node_id,
        broker_epoch: BrokerEpoch(1),
        incarnation_id: IncarnationId(Uuid([9; 16])),
        listeners: config.listeners.iter().map(|listener| (listener.name.clone(), endpoint(listener))).collect(),
        peer: endpoint(&config.peer),
        rack: None,
        log_dirs: vec![],
        is_broker: config.roles.broker,
        fenced: true,
        in_controlled_shutdown: false,
    })
}

#[test]
fn a_lone_node_with_defaults_gets_a_controller_on_the_loopback_interface() {
    let (files, _) = check(Release::V4_1, &[""]);
    assert_eq!(files[0]["listeners"], "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093");
    assert_eq!(files[0]["controller.quorum.voters"], "1@localhost:9093");
    assert_eq!(files[0]["transaction.state.log.min.isr"], "1");
}

#[test]
fn nodes_on_one_machine_get_distinct_ports() {
    let node = |port| format!("controller.quorum.voters=1@h:9092,2@h:9093 listeners=PLAINTEXT://h:{port}");
    let (files, _) = check(Release::V4_4, &[&node(9092), &node(9093)]);
    assert!(files.iter().all(|file| file["controller.quorum.voters"] == "1@h:9094,2@h:9096"));
}

#[test]
fn spare_ports_avoid_other_programs_and_own_listeners() {
    let config = config("vltava.http.listener=localhost:9096");
    assert_eq!(spare_ports(&config, &ClusterImage::default(), |port| port != 9093), Some([9097, 9098]));
}

#[test]
fn a_dedicated_controller_enforces_the_rules_of_the_brokers() {
    let controller = format!("{DEDICATED} process.roles=controller listeners=CONTROLLER://c:9093");
    let broker = format!("{DEDICATED} listeners=PLAINTEXT://b:9092 {AUTHORIZER} super.users=User:admin");
    let (files, findings) = check(Release::V4_4, &[&controller, &broker]);
    for name in ["authorizer.class.name", "super.users"] {
        assert_eq!(files[0][name], files[1][name]);
    }
    // Anonymous clients must not get the rights of the nodes.
    assert!(files[0]["super.users"].starts_with("User:admin;User:kafka-nodes-"));
    assert_eq!(files[1]["inter.broker.listener.name"], "KAFKA_BROKERS");
    let login = &files[1]["listener.name.controller.plain.sasl.jaas.config"];
    let password = login.split('"').nth(1).expect("it is the first option");
    assert_eq!(password.len(), 64);
    assert!(!findings.contains(password));
}

#[test]
fn the_subjects_of_certificates_need_no_login() {
    let node = |host| {
        format!(
            "controller.quorum.voters=1@a:9092,2@b:9092 listeners=SSL://{host}:9092 ssl.client.auth=required \
             ssl.keystore.location=node.jks ssl.truststore.location=ca.jks {AUTHORIZER}"
        )
    };
    let (files, _) = check(Release::V4_4, &[&node("a"), &node("b")]);
    assert_eq!(files[1]["super.users"], "User:CN=node-1;User:CN=node-2");
    assert_eq!(files[1]["listener.security.protocol.map"], "SSL:SSL,CONTROLLER:SSL");
}

#[test]
fn the_only_broker_connects_to_itself_on_the_loopback_interface_if_its_handshake_fails() {
    let lone = format!("listeners=SSL://b:9092 {MUTUAL_TLS}");
    let controller = format!("{DEDICATED} process.roles=controller listeners=CONTROLLER://c:9093");
    let broker = format!("{DEDICATED},SSL:SSL {lone}");
    for nodes in [&[lone.as_str()][..], &[controller.as_str(), broker.as_str()]] {
        let (files, findings) = check_certificates(Release::V4_4, nodes, fail_on_ssl);
        let file = &files[nodes.len() - 1];
        assert_eq!(file["inter.broker.listener.name"], "KAFKA_BROKERS");
        assert!(file["listeners"].starts_with("SSL://b:9092,KAFKA_BROKERS://localhost:"));
        assert!(!findings.contains("must connect to itself"), "{findings}");
        assert!(!findings.contains("shows their password"), "{findings}");
    }
}

#[test]
fn brokers_whose_handshake_fails_take_the_host_and_the_stores_on_which_vltava_replicated() {
    let (files, findings) = check_pair("SSL", "listener.name.controller.ssl.keystore.location=/peer.jks", fail_on_ssl);
    assert_eq!(files[1]["advertised.listeners"], "SSL://b.example:9092,KAFKA_BROKERS://b:9095,CONTROLLER://b:9093");
    assert!(files[1]["listener.security.protocol.map"].contains("KAFKA_BROKERS:SASL_SSL"));
    assert_eq!(files[1]["listener.name.kafka_brokers.ssl.keystore.location"], "/peer.jks");
    assert!(!findings.contains("must connect to itself"), "{findings}");

    let (files, _) = check_pair("PLAINTEXT", "", fail_on_ssl);
    assert!(files[1]["listener.security.protocol.map"].contains("KAFKA_BROKERS:SASL_PLAINTEXT"));
}

#[test]
fn a_failed_handshake_is_refused_where_no_other_listener_can_serve() {
    let (_, findings) = check_pair("SSL", "", |listener, certificate| {
        certificate.handshake_failure = (listener == "CONTROLLER").then(String::new);
    });
    assert!(findings.contains("node 2 must connect to itself with the stores of listener CONTROLLER"), "{findings}");

    let controller = format!("{DEDICATED} process.roles=controller listeners=CONTROLLER://c:9093");
    let broker = |host| format!("{DEDICATED},SSL:SSL listeners=SSL://{host}:9092 {MUTUAL_TLS}");
    let (_, findings) = check_certificates(Release::V4_4, &[&controller, &broker("a"), &broker("b")], fail_on_ssl);
    assert!(findings.contains("node 3 must connect to itself with the stores of listener SSL"), "{findings}");
    assert!(findings.contains("the issuer is unknown"), "{findings}");
}

#[test]
fn brokers_log_in_if_no_mapping_rule_matches_their_certificates() {
    assert_eq!(check_pair("PLAINTEXT", "", |_, _| {}).0[1]["inter.broker.listener.name"], "SSL");
    let (files, _) = check_pair("PLAINTEXT", "", |_, certificate| certificate.principal = None);
    assert!(files[1]["advertised.listeners"].contains("KAFKA_BROKERS://b.example:"));
}

#[test]
fn brokers_use_an_address_of_localhost_only_on_one_host_and_with_the_bound_port() {
    // Each node has its peer host, its bound port and its advertised port.
    for (nodes, expected) in [
        ([("a", 9092, 9092), ("b", 9092, 9192)], "KAFKA_BROKERS://b:"),
        ([("a", 9092, 9092), ("b", 9192, 9192)], "KAFKA_BROKERS://b:"),
        ([("h", 9092, 9092), ("h", 9192, 9292)], "KAFKA_BROKERS://h:"),
        ([("h", 9092, 9092), ("h", 9192, 9192)], "PLAINTEXT://localhost:9192"),
        ([("127.0.0.1", 9092, 9092), ("127.0.0.2", 9192, 9192)], "PLAINTEXT://localhost:9192"),
    ] {
        let voters = format!("1@{}:8001,2@{}:8002", nodes[0].0, nodes[1].0);
        let node = |index: usize| {
            let (_, bound, advertised) = nodes[index];
            format!(
                "{DEDICATED} controller.quorum.voters={voters} listeners=PLAINTEXT://:{bound},CONTROLLER://:{} \
                 advertised.listeners=PLAINTEXT://localhost:{advertised}",
                8001 + index
            )
        };
        let (files, _) = check(Release::V4_4, &[&node(0), &node(1)]);
        assert!(files[1]["advertised.listeners"].contains(expected), "{nodes:?}");
        assert!(files.iter().all(|file| expected.starts_with(&file["inter.broker.listener.name"])), "{nodes:?}");
    }
}

#[test]
fn a_release_gets_only_the_settings_that_it_accepts() {
    let settings =
        "group.share.delivery.count.limit=20 group.consumer.assignment.interval.ms=5 vltava.durability=flush";
    let (old, findings) = check(Release::V4_2, &[settings]);
    assert_eq!(old[0]["group.share.delivery.count.limit"], "10");
    assert!(findings.contains("group.share.delivery.count.limit becomes 10"), "{findings}");
    assert!(!old[0].keys().any(|name| name.starts_with("vltava.") || name.ends_with("assignment.interval.ms")));
    assert_eq!(check(Release::V4_3, &[settings]).0[0]["group.consumer.assignment.interval.ms"], "5");
}

#[test]
fn dynamic_configs_take_the_names_that_kafka_reads() {
    let mut image = ClusterImage::default();
    for (name, value) in [("log.retention.hours", "1000"), ("unclean.leader.election.enable", "true")] {
        let name = name.to_owned();
        let value = Some(value.to_owned());
        image.replay(&MetadataRecord::Config { resource: ConfigResource::ClusterDefault, name, value });
    }
    let mut findings = Findings::default();
    let entries = configs::to_kafka(&image, Release::V4_4, &mut findings);
    let entries = Vec::from_iter(entries.iter().map(|entry| format!("{}={}", entry.name, entry.value)));
    assert_eq!(entries, ["log.retention.ms=3600000000", "min.insync.replicas=1"]);
    assert!(String::from_iter(findings.notes).contains("--entity-default --add-config unclean.leader.election"));
}
