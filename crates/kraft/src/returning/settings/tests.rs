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

type File = BTreeMap<String, String>;

/// Each node is a list of settings, and the nodes have the ids 1, 2 and so on. Returns their files and all findings.
fn check(release: Release, nodes: &[&str]) -> (Vec<File>, String) {
    let configs = Vec::from_iter((1..).zip(nodes).map(|(id, settings)| config(&format!("node.id={id} {settings}"))));
    let mut image = ClusterImage::default();
    for config in &configs {
        image.replay(&registration(config));
    }
    let introduce = |config: &BrokerConfig| {
        let subject = format!("CN=node-{}", config.node_id);
        let certificate = Certificate { principal: Some(format!("User:{subject}")), subject, lacks_host: false };
        let ports = spare_ports(config, &image, |_| true).expect("all ports are free");
        (config.node_id, introduction(config, &[("SSL".to_owned(), certificate)].into(), ports))
    };
    let voters = BTreeSet::from_iter(configs[0].quorum.voters.keys().copied());
    let nodes = configs.iter().map(introduce).collect();
    let cluster = Cluster { image: &image, release, voters: &voters, nodes: &nodes, secret: "s" };
    let mut findings = Findings::default();
    let write = |config| properties(config, &Referenced::default(), &cluster, &mut findings).expect("it has a role");
    let files = configs.iter().map(write).collect();
    (files, Vec::from_iter(findings.notes.into_iter().chain(findings.refusals)).join("\n"))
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
        let (name, value) = (name.to_owned(), Some(value.to_owned()));
        image.replay(&MetadataRecord::Config { resource: ConfigResource::ClusterDefault, name, value });
    }
    let mut findings = Findings::default();
    let entries = configs::to_kafka(&image, Release::V4_4, &mut findings);
    let entries = Vec::from_iter(entries.iter().map(|entry| format!("{}={}", entry.name, entry.value)));
    assert_eq!(entries, ["log.retention.ms=3600000000", "min.insync.replicas=1"]);
    assert!(String::from_iter(findings.notes).contains("--entity-default --add-config unclean.leader.election"));
}
