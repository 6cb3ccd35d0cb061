//! Files that Kafka starts with, and the few that must stop the start.

use expect_test::expect;

use super::{check, read};

fn refusal(properties: &str) -> String {
    read(properties).expect_err(properties).to_string()
}

#[test]
fn kafkas_heartbeat_interval_never_changes_the_session_timeout() {
    for (properties, expected) in [
        ("broker.heartbeat.interval.ms=2000", (500, 2000)),
        ("broker.heartbeat.interval.ms=2000\nbroker.session.timeout.ms=9000", (2000, 9000)),
        ("broker.session.timeout.ms=400", (100, 400)),
        ("broker.heartbeat.interval.ms=0\nbroker.session.timeout.ms=-1", (500, 2000)),
    ] {
        let lifecycle = read(properties).unwrap().config.lifecycle;
        assert_eq!((lifecycle.heartbeat_interval.as_millis(), lifecycle.session_timeout.as_millis()), expected);
    }
}

#[test]
fn unusable_settings_of_share_groups_and_tiered_storage_only_warn() {
    for (name, value, warning) in [
        ("group.share.max.size", "5000", "using the default"),
        ("group.share.session.timeout.ms", "100", "must be less than group.share.session.timeout.ms"),
        ("group.streams.session.timeout.ms", "100", "must be less than group.streams.session.timeout.ms"),
        ("remote.fetch.max.wait.ms", "0", "using the default"),
        ("remote.log.storage.system.enable", "true", "tiered storage stays off"),
    ] {
        let read = read(&format!("{name}={value}")).unwrap();
        assert!(!read.config.properties.contains_key(name));
        assert!(read.warnings.iter().any(|text| text.contains(warning)), "{:?}", read.warnings);
    }
}

#[test]
fn listener_names_are_case_insensitive() {
    check(
        "listeners=inside://a:1,Outside://a:2,controller://a:3
         listener.security.protocol.map=inside:plaintext,outside:PLAINTEXT,controller:PLAINTEXT
         inter.broker.listener.name=inside
         controller.listener.names=controller",
        expect![[r#"
            node 1 broker=true controller=true
            INSIDE on a:1 advertised a:1
            OUTSIDE on a:2 advertised a:2
            peer CONTROLLER on a:3 advertised a:3 shared=false
            voter 1@a:3"#]],
    );
}

#[test]
fn zero_retention_is_refused_unless_a_finer_unit_overrides_it() {
    for unit in ["ms", "minutes", "hours"] {
        assert!(refusal(&format!("log.retention.{unit}=0")).contains("would delete every record"));
    }
    assert!(read("log.retention.hours=0\nlog.retention.minutes=5").is_ok());
}

#[test]
fn an_unknown_vltava_name_is_an_error() {
    check(
        "vltava.durabilty=flush",
        expect!["error: vltava.durabilty is not a Vltava setting; did you mean vltava.durability?"],
    );
}

#[test]
fn a_near_miss_of_a_protective_setting_is_an_error() {
    for (slip, meant) in [
        ("log.retention.hour", "log.retention.hours"),
        ("log.retention.days", "log.retention.hours"),
        ("retention.ms", "log.retention.ms"),
        ("authorizer.class", "authorizer.class.name"),
        ("controller.quorum.voter", "controller.quorum.voters"),
        ("zookeeper.conect", "zookeeper.connect"),
        ("LOG_RETENTION_HOURS", "log.retention.hours"),
        ("log.cleaner.policy", "log.cleanup.policy"),
        ("min.in.sync.replica", "min.insync.replicas"),
        ("authoriser.class.name", "authorizer.class.name"),
        ("vlatva.node.principals", "vltava.node.principals"),
        ("listener.name.a_b.ssl.client.aut", "listener.name.a_b.ssl.client.auth"),
        ("listeners.name.a.ssl.client.auth", "listener.name.a.ssl.client.auth"),
        ("listener.name.a.scram-sha-512.sasl.jass.config", "listener.name.a.scram-sha-512.sasl.jaas.config"),
        ("listener.name.plaintxt.ssl.truststore.location", "PLAINTEXT"),
    ] {
        let message = refusal(&format!("{slip}=secret"));
        assert!(message.contains(&format!("did you mean {meant}?")) && !message.contains("secret"), "{message}");
    }
    assert!(read("log.retention.hours=168\nlog.retention.hour=-1").is_err());
    assert!(read("log.retention.hours=-1\nlog.retention.hour=-1").is_ok());
}

#[test]
fn the_settings_of_other_releases_vendors_and_nodes_are_no_near_misses() {
    let names = "log.retention.size log.flush.interval log.cleanup.interval.mins segment.bytes zookeeper.set.acl \
        replication.factor logs.dir log4j.dir tls.client.auth tls.truststore.file security.protocol sasl.mechanism \
        broker.port broker.list broker.users ssl.client.authentication ssl.keystore.filename ssl.truststore.filename \
        confluent.topic.replication.factor strimzi.authorization.delegate.to.kafka.acl opa.authorizer.url \
        listener.name.external.ssl.truststore.location listener.name.internal2.ssl.truststore.location \
        listener.name.internals.ssl.truststore.location";
    let listeners = "listeners=INTERNAL://:9092\nlistener.security.protocol.map=INTERNAL:PLAINTEXT,INTERNALS:SSL
        inter.broker.listener.name=INTERNAL";
    for name in names.split(' ') {
        let warnings = read(&format!("{listeners}\n{name}=1")).expect(name).warnings;
        assert!(warnings.iter().any(|warning| warning.starts_with(name)), "{name}");
    }
}

#[test]
fn a_topic_config_name_suggests_the_brokers() {
    assert!(read("max.message.bytes=1").unwrap().warnings[0].ends_with("did you mean message.max.bytes?"));
}

#[test]
fn security_settings_stop_the_start_without_showing_their_values() {
    for name in [
        "authorizer.class.name",
        "create.topic.policy.class.name",
        "listener.name.plaintext.authorizer.class.name",
        "listener.name.plaintext.vltava.node.principals",
        "ssl.trustmanager.algorithm",
        "principal.builder.class",
    ] {
        let message = refusal(&format!("{name}=secret"));
        assert!(message.starts_with(&format!("{name} is a security setting")) && !message.contains("secret"));
    }
    assert!(read("authorizer.class.name=\nssl.client.auth=none\nallow.everyone.if.no.acl.found=true").is_ok());
}

#[test]
fn security_settings_that_are_safe_to_ignore_are_warnings() {
    for line in [
        "sasl.kerberos.service.name=kafka",
        "delegation.token.secret.key=hunter2",
        "sasl.oauthbearer.scope.claim.name=scp",
        "sasl.login.refresh.buffer.seconds=60",
        "ssl.secure.random.implementation=SHA1PRNG",
        "ssl.keymanager.algorithm=PKIX",
        "ssl.trustmanager.algorithm=SunX509",
        "ssl.allow.dn.changes=true",
        "security.providers=com.example.Provider",
        "listener.name.plaintext.plain.ssl.keystore.password=hunter2",
        "super.users=admin",
    ] {
        let warnings = read(line).unwrap().warnings.join("\n");
        assert!(warnings.contains(line.split_once('=').unwrap().0) && !warnings.contains("hunter2"), "{line}");
    }
    assert!(read("listener.name.plaintext.ssl.client.auth=REQUIRED").is_ok());
    assert!(refusal("security.providers=com.example.FipsProvider").contains("is a security setting"));
}

#[test]
fn a_zookeeper_era_file_starts_one_broker() {
    check(
        "broker.id=0
         port=9094
         inter.broker.protocol.version=2.8
         zookeeper.connect=localhost:2181",
        expect![[r#"
            node 0 broker=true controller=true
            PLAINTEXT on localhost:9094 advertised localhost:9094
            peer PLAINTEXT on localhost:9094 advertised localhost:9094 shared=true
            voter 0@localhost:9094
            warning: host.name and port were removed from Kafka; using listeners=PLAINTEXT://localhost:9094
            warning: inter.broker.protocol.version was removed from Kafka and is ignored
            warning: zookeeper.connect only lets empty brokers find each other: Vltava keeps no metadata in ZooKeeper"#]],
    );
}

#[test]
fn a_node_forms_a_quorum_only_if_it_is_its_own_bootstrap_server() {
    for (bind, server, is_alone) in [
        ("", "localhost:9093", true),
        ("", "CONTROLLER://this-machine:9093", true),
        ("127.0.0.1", "localhost:9093", true),
        ("", "other-host:9093", false),
        ("", "localhost:9094", false),
        ("127.0.0.2", "127.0.0.1:9093", false),
    ] {
        let properties = format!(
            "listeners=PLAINTEXT://:9092,CONTROLLER://{bind}:9093
             controller.listener.names=CONTROLLER
             controller.quorum.bootstrap.servers={server}"
        );
        assert_eq!(read(&properties).unwrap().config.is_voter(), is_alone, "{bind} {server}");
    }
}

#[test]
fn bootstrap_servers_may_name_all_controllers() {
    let read = read(
        "listeners=PLAINTEXT://:9092,CONTROLLER://:9093
         controller.listener.names=CONTROLLER
         controller.quorum.bootstrap.servers=localhost:9093,localhost:9095,localhost:9097",
    );
    let config = read.unwrap().config;
    assert!(config.quorum.voters.is_empty());
    assert_eq!(config.quorum.bootstrap_servers[0], config.peer.advertised);
}

#[test]
fn a_broker_is_never_its_own_bootstrap_server_and_ids_are_ignored() {
    let properties = "process.roles=broker\nlisteners=PLAINTEXT://a:9092\ncontroller.quorum.bootstrap.servers=";
    let servers = read(&format!("{properties}a:9092,2@b:9093")).unwrap().config.quorum.bootstrap_servers;
    assert_eq!(servers.iter().map(ToString::to_string).collect::<Vec<_>>(), ["b:9093"]);
    assert!(read(&format!("{properties}a:9092")).is_err());
}

#[test]
fn a_loopback_listener_with_a_public_address_is_reported() {
    let warnings = read("advertised.listeners=PLAINTEXT://broker:9092").unwrap().warnings;
    assert!(warnings[0].contains("set listeners=PLAINTEXT://:9092"), "{warnings:?}");
}

#[test]
fn quotation_marks_around_a_value_are_reported() {
    assert!(read("log.dirs=\"/data\"").unwrap().warnings[0].contains("quotation mark"));
}
