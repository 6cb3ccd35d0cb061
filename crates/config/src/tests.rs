mod compatibility;
mod security;

use std::collections::BTreeMap;

use expect_test::{Expect, expect};

use super::{BrokerConfig, ConfigError, ReadConfig};

/// Reads `name=value` lines.
fn read(properties: &str) -> Result<ReadConfig, ConfigError> {
    let properties: BTreeMap<String, String> = properties
        .lines()
        .filter_map(|line| line.trim().split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    BrokerConfig::from_properties(&properties, "this-machine")
}

/// Prints what the operator would see of the outcome.
fn check(properties: &str, expected: Expect) {
    let text = match read(properties) {
        Ok(read) => {
            let config = read.config;
            let mut lines = vec![format!(
                "node {} broker={} controller={}",
                config.node_id, config.roles.broker, config.roles.controller
            )];
            for listener in &config.listeners {
                lines.push(format!(
                    "{} on {} advertised {}",
                    listener.name,
                    listener.bind.bind_address(),
                    listener.advertised
                ));
            }
            lines.push(format!(
                "peer {} on {} advertised {} shared={}",
                config.peer.name,
                config.peer.bind.bind_address(),
                config.peer.advertised,
                config.peer_shares_client_port()
            ));
            for (voter, address) in &config.quorum.voters {
                lines.push(format!("voter {voter}@{address}"));
            }
            lines.extend(read.warnings.into_iter().map(|warning| format!("warning: {warning}")));
            lines.join("\n")
        }
        Err(error) => error.problems.iter().map(|problem| format!("error: {problem}")).collect::<Vec<_>>().join("\n"),
    };
    expected.assert_eq(&text);
}

#[test]
fn empty_properties_give_a_single_node_on_localhost() {
    check(
        "",
        expect![[r#"
            node 1 broker=true controller=true
            PLAINTEXT on localhost:9092 advertised localhost:9092
            peer PLAINTEXT on localhost:9092 advertised localhost:9092 shared=true
            voter 1@localhost:9092"#]],
    );
}

#[test]
fn kafkas_shipped_server_properties_is_a_quorum_of_one() {
    check(
        "process.roles=broker,controller
         node.id=1
         controller.quorum.bootstrap.servers=localhost:9093
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093
         inter.broker.listener.name=PLAINTEXT
         advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
         controller.listener.names=CONTROLLER
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
         log.dirs=/tmp/kraft-combined-logs",
        expect![[r#"
            node 1 broker=true controller=true
            PLAINTEXT on 0.0.0.0:9092 advertised localhost:9092
            peer CONTROLLER on 0.0.0.0:9093 advertised localhost:9093 shared=false
            voter 1@localhost:9093
            warning: listener PLAINTEXT advertises localhost:9092: only clients on this machine can use it, although the listener is bound to all interfaces"#]],
    );
}

#[test]
fn a_compose_file_with_two_client_listeners_and_three_voters() {
    check(
        "node.id=2
         process.roles=broker,controller
         listeners=PLAINTEXT://:19092,CONTROLLER://:9093,PLAINTEXT_HOST://:9092
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
         advertised.listeners=PLAINTEXT://broker-2:19092,PLAINTEXT_HOST://localhost:39092
         inter.broker.listener.name=PLAINTEXT
         controller.listener.names=CONTROLLER
         controller.quorum.voters=1@broker-1:9093,2@broker-2:9093,3@broker-3:9093",
        expect![[r#"
            node 2 broker=true controller=true
            PLAINTEXT on 0.0.0.0:19092 advertised broker-2:19092
            PLAINTEXT_HOST on 0.0.0.0:9092 advertised localhost:39092
            peer CONTROLLER on 0.0.0.0:9093 advertised broker-2:9093 shared=false
            voter 1@broker-1:9093
            voter 2@broker-2:9093
            voter 3@broker-3:9093
            warning: listener PLAINTEXT_HOST advertises the loopback address localhost:39092, but other voters are on other machines, which cannot reach it: set advertised.listeners to an address reachable from there"#]],
    );
}

#[test]
fn a_node_with_shared_settings_is_broker_only_unless_it_is_a_voter() {
    check(
        "node.id=3
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093
         advertised.listeners=PLAINTEXT://v-3.v:9092,CONTROLLER://v-3.v:9093
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
         controller.listener.names=CONTROLLER
         controller.quorum.voters=0@v-0.v:9093,1@v-1.v:9093,2@v-2.v:9093",
        expect![[r#"
            node 3 broker=true controller=false
            PLAINTEXT on 0.0.0.0:9092 advertised v-3.v:9092
            peer CONTROLLER on 0.0.0.0:9093 advertised v-3.v:9093 shared=false
            voter 0@v-0.v:9093
            voter 1@v-1.v:9093
            voter 2@v-2.v:9093"#]],
    );
}

#[test]
fn a_broker_without_controller_listener_serves_peers_on_its_inter_broker_listener() {
    check(
        "node.id=7
         process.roles=broker
         listeners=INTERNAL://10.0.0.7:9094,EXTERNAL://0.0.0.0:9092
         listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
         inter.broker.listener.name=INTERNAL
         controller.listener.names=CONTROLLER
         controller.quorum.voters=1@10.0.0.1:9093",
        expect![[r#"
            node 7 broker=true controller=false
            INTERNAL on 10.0.0.7:9094 advertised 10.0.0.7:9094
            EXTERNAL on 0.0.0.0:9092 advertised this-machine:9092
            peer INTERNAL on 10.0.0.7:9094 advertised 10.0.0.7:9094 shared=true
            voter 1@10.0.0.1:9093"#]],
    );
}

#[test]
fn an_advertised_wildcard_is_reported() {
    check(
        "advertised.listeners=PLAINTEXT://0.0.0.0:9092",
        expect![[r#"
            node 1 broker=true controller=true
            PLAINTEXT on localhost:9092 advertised 0.0.0.0:9092
            peer PLAINTEXT on localhost:9092 advertised 0.0.0.0:9092 shared=true
            voter 1@0.0.0.0:9092
            warning: listener PLAINTEXT advertises 0.0.0.0:9092, which clients cannot connect to: set advertised.listeners to a name or address of this machine"#]],
    );
}

#[test]
fn all_problems_are_reported_together() {
    check(
        "node.id=one
         process.roles=broker,observer
         listeners=PLAINTEXT://:9092,SSL://:9093,oops
         num.partitions=0
         auto.create.topics.enable=yes
         socket.request.max.bytes=99999999999
         broker.session.timeout.ms=100",
        expect![[r#"
            error: Invalid value yes for configuration auto.create.topics.enable: Expected value to be either true or false
            error: Invalid value one for configuration node.id: Not a number of type INT
            error: Invalid value 0 for configuration num.partitions: Value must be at least 1
            error: Invalid value broker,observer for configuration process.roles: String must be one of: broker, controller
            error: Invalid value 99999999999 for configuration socket.request.max.bytes: Not a number of type INT
            error: listeners has "oops"; a listener is written NAME://host:port"#]],
    );
}

#[test]
fn a_controller_must_be_listed_as_a_voter() {
    check(
        "node.id=4
         process.roles=broker,controller
         controller.quorum.voters=1@a:9093,2@b:9093,2@c:9093,d",
        expect![[r#"
            error: controller.quorum.voters names node 2 twice
            error: controller.quorum.voters has "d"; it is written id@host:port
            error: process.roles contains controller, but controller.quorum.voters does not list node 4"#]],
    );
}

#[test]
fn ipv6_addresses_are_read_with_brackets() {
    check(
        "listeners=PLAINTEXT://[::1]:9092",
        expect![[r#"
            node 1 broker=true controller=true
            PLAINTEXT on [::1]:9092 advertised [::1]:9092
            peer PLAINTEXT on [::1]:9092 advertised [::1]:9092 shared=true
            voter 1@[::1]:9092"#]],
    );
}

#[test]
fn misspelt_and_unhonoured_names_are_warnings() {
    check(
        "log.segment.byte=1
         surely.not.a.setting=1",
        expect![[r#"
            node 1 broker=true controller=true
            PLAINTEXT on localhost:9092 advertised localhost:9092
            peer PLAINTEXT on localhost:9092 advertised localhost:9092 shared=true
            voter 1@localhost:9092
            warning: log.segment.byte is not a broker setting and is ignored; did you mean log.segment.bytes?
            warning: surely.not.a.setting is not a broker setting and is ignored"#]],
    );
    check(
        "num.io.threads=8",
        expect![[r#"
        node 1 broker=true controller=true
        PLAINTEXT on localhost:9092 advertised localhost:9092
        peer PLAINTEXT on localhost:9092 advertised localhost:9092 shared=true
        voter 1@localhost:9092
        warning: num.io.threads is a setting of Kafka's that is not honoured yet: it has no effect"#]],
    );
    check(
        "log.retention.hours=soon",
        expect!["error: Invalid value soon for configuration log.retention.hours: Not a number of type INT"],
    );
}
