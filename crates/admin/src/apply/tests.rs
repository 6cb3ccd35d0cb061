//! Each case is a file, and the plan or the error that it gives on one small cluster.

use expect_test::{Expect, expect};
use vltava_acl::AclBinding;
use vltava_metadata::configs::ConfigSource;
use vltava_security::sasl::ScramMechanism;

use super::{Configs, Desired, FileError, Resource, State, plan};
use crate::forecast::Levels;

fn read(text: &str) -> Result<Desired, FileError> {
    let mut desired = Desired::default();
    desired.read("f", text, &|_, _| Ok(Some("secret".to_owned())))?;
    Ok(desired)
}

fn acls(text: &str) -> Vec<AclBinding> {
    read(text).unwrap().acls.unwrap().into_keys().collect()
}

fn cluster() -> State {
    let configs = |source: ConfigSource, own: &[(&str, Option<&str>)]| {
        let mut levels = Levels::default();
        levels.set(ConfigSource::StaticBroker.code(), "log.retention.ms", Some("100"));
        own.iter().for_each(|(name, value)| levels.set(source.code(), name, *value));
        Configs {
            own: own.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect(),
            levels,
        }
    };
    let mut state = State { caller: Some("User:me".to_owned()), ..State::default() };
    for (name, own) in [
        ("plain", vec![("leader.replication.throttled.replicas", Some("*"))]),
        ("long", vec![("retention.ms", Some("200"))]),
        ("both", vec![("cleanup.policy", Some("compact,delete")), ("preallocate", Some("true"))]),
        ("_schemas", vec![]),
    ] {
        state.topics.insert(name.to_owned(), vec![2, 2]);
        state.configs.insert(Resource::Topic(name.to_owned()), configs(ConfigSource::DynamicTopic, &own));
    }
    state.configs.insert(Resource::Cluster, configs(ConfigSource::DynamicDefaultBroker, &[]));
    state.configs.insert(Resource::Broker(1), configs(ConfigSource::DynamicBroker, &[("ssl.key.password", None)]));
    state.users = ["me", "bob"].map(|name| (name.to_owned(), [(ScramMechanism::Sha512, 8192)].into())).into();
    let granted =
        "acls: [{principal: me, operations: all, cluster: true}, {principal: bob, operations: read, topic: a}]";
    state.acls = Some(acls(granted).into_iter().collect());
    state
}

fn outcome(text: &str, prune: bool) -> String {
    let desired = match read(text) {
        Ok(desired) => desired,
        Err(error) => return format!("{error}\n"),
    };
    let plan = plan(&desired, &cluster(), prune);
    let warnings = desired.warnings.iter().map(ToString::to_string);
    let steps = plan.steps.iter().map(|step| step.describe().join(" | "));
    warnings.chain(steps).chain(plan.refusals(false)).map(|line| line + "\n").collect()
}

fn check(files: &[&str], prune: bool, expected: &Expect) {
    expected.assert_eq(&Vec::from_iter(files.iter().map(|text| outcome(text, prune))).concat());
}

#[test]
fn other_spellings_placeholders_and_throttles_are_no_drift() {
    for text in [
        "topics: [{name: plain, partitions: 2, replicationFactor: 2, config: {}}, {name: long}]",
        "topics: [{name: long, config: {retention.ms: 0200}}]",
        "topics: [{name: both, config: {cleanup.policy: [delete, compact], preallocate: TRUE}}]",
        "configs: {brokers: {1: {ssl.key.password: <hidden>}}}\nusers: [{name: bob, password: <hidden>}]",
    ] {
        assert_eq!(outcome(text, false), "", "{text}");
    }
    let secrets = "configs: {brokers: {1: {ssl.key.password: {env: A}}}}\nusers: [{name: bob, password: {env: A}}]";
    let plan = plan(&read(secrets).unwrap(), &cluster(), false);
    assert_eq!((plan.steps.len(), plan.drift()), (1, 0));
    assert!(!outcome(secrets, false).contains("secret"));
}

#[test]
fn another_password_is_destructive() {
    let mut state = cluster();
    state.other_passwords.insert(("bob".to_owned(), ScramMechanism::Sha512));
    let plan = plan(&read("users: [{name: bob, password: {env: A}}]").unwrap(), &state, false);
    assert_eq!(plan.drift(), 1);
    let expected =
        "f:1: cannot change user bob: that replaces its SCRAM-SHA-512 password, which needs --allow-destructive";
    assert_eq!(plan.refusals(false), [expected]);
    assert!(plan.refusals(true).is_empty());
}

#[test]
fn only_steps_that_can_cost_records_are_destructive() {
    for (text, is_destructive) in [
        ("topics: [{name: long, config: {retention.ms: 199}}]", true),
        ("topics: [{name: long, config: {retention.ms: -1}}]", false),
        ("topics: [{name: long, config: {}}]", true),
        ("topics: [{name: plain, config: {retention.ms: 100}}]", false),
        ("topics: [{name: plain, config: {retention.ms: 99}}]", true),
        ("topics: [{name: plain, config: {retention.bytes: 1000}}]", true),
        ("topics: [{name: plain, config: {local.retention.ms: 99}}]", true),
        ("topics: [{name: plain, config: {local.retention.ms: 100, retention.ms: 900}}]", false),
        ("topics: [{name: plain, config: {cleanup.policy: delete}}]", false),
        ("topics: [{name: both, config: {}}]", true),
        ("topics: [{name: both, config: {cleanup.policy: 'delete, compact'}}]", false),
        ("topics: [{name: plain, replicationFactor: 1}]", true),
        ("topics: [{name: plain, replicationFactor: 3, partitions: 3}]", false),
        ("topics: [{name: new, config: {retention.ms: 1, cleanup.policy: compact}}]", false),
        ("configs: {cluster: {log.retention.ms: 99}}", true),
        ("configs: {cluster: {log.retention.ms: 101}}", false),
        ("configs: {cluster: {log.retention.hours: 0}}", true),
        ("configs: {cluster: {log.retention.hours: -1}}", false),
        ("configs: {cluster: {log.retention.hours: 0, log.retention.minutes: 1}}", false),
        ("configs: {cluster: {vltava.remote.storage.deletion.grace.ms: 7}}", true),
        ("configs: {cluster: {vltava.remote.storage.deletion.grace.ms: 30d}}", false),
        ("configs: {brokers: {1: {}}}", true),
    ] {
        let plan = plan(&read(text).unwrap(), &cluster(), false);
        assert!(plan.drift() > 0 && plan.refusals(true).is_empty(), "{text}");
        assert_eq!(plan.refusals(false).len(), usize::from(is_destructive), "{text}");
    }
}

#[test]
fn pruning_spares_internal_topics_and_the_caller() {
    let expected = expect![[r#"
        delete | topic both | with all its records
        delete | user bob | SCRAM-SHA-512 password
        delete | ACL of User:bob | ALLOW READ on TOPIC:LITERAL:a for User:bob from *
        cannot delete topic both: that deletes it, which needs --allow-destructive
        cannot delete user bob: that deletes it, which needs --allow-destructive
        cannot delete ACL of User:bob: that deletes it, which needs --allow-destructive
    "#]];
    check(&["topics: [{name: plain}, {name: long}]\nusers: []\nacls: []", "topics:\nquotas: []"], true, &expected);
}

#[test]
fn no_flag_allows_some_steps() {
    for (text, cause) in [
        ("topics: [{name: plain, partitions: 1}]", "cannot lose any"),
        ("topics: [{name: _schemas, partitions: 3}]", "internal topic"),
        ("topics: [{name: __consumer_offsets}]", "internal topic"),
        ("users: [{name: new, password: <hidden>}]", "no password yet"),
        ("configs: {cluster: {ssl.key.password: <hidden>}}", "not set yet"),
        ("configs: {cluster: {log.retention.hour: -1}}", "did you mean log.retention.hours?"),
        ("users: [{name: me, password: {env: A}, mechanisms: scram-sha-256}]", "no longer log in"),
        ("acls: [{principal: me, operations: read, topic: a}]", "no longer change ACLs"),
        ("acls: [{principal: '*', permission: deny, operations: alter, cluster: true}]", "no longer change ACLs"),
        ("acls: [{principal: eve, permission: deny, operations: read, topic: 'pay-*'}]", "would deny nothing"),
        ("acls: [{principal: 'user:eve', permission: deny, operations: read, topic: a}]", "would deny nothing"),
        ("acls: [{principal: eve, permission: deny, operations: read, topic: a, host: db}]", "would deny nothing"),
    ] {
        let mut plan = plan(&read(text).unwrap(), &cluster(), false);
        plan.judge(&cluster().facts(String::new()));
        let refusals = plan.refusals(true);
        assert!(refusals.first().is_some_and(|line| line.starts_with("f:1: ") && line.contains(cause)), "{text}");
    }
}

#[test]
fn an_ineffective_denial_that_the_cluster_holds_still_applies() {
    let text = "acls: [{principal: eve, permission: deny, operations: read, topic: 'pay-*'}]";
    let mut state = cluster();
    state.acls.as_mut().unwrap().extend(acls(text));
    assert!(plan(&read(text).unwrap(), &state, false).steps.is_empty());
}

#[test]
fn errors_name_their_lines() {
    let files = [
        "# nothing",
        "topics:\n  - name: a\n    replication_factor: 3",
        "topics:\n  - name: a\n    name: b",
        "topics:\n  - name: a\n  - name: a",
        "topics:\n  - name: a\n    partitions: 1e3",
        "users:\n  - name: a\n    password: hunter2",
        "users:\n  - name: a\n    password: !env A",
    ];
    let expected = expect![[r#"
        f:1: the file is empty
        f:3: the key "replication_factor" is unknown; did you mean "replicationFactor"?
        f:3: the key "name" is already on line 2
        f:3: this topic is already at f:2
        f:3: "1e3" is not a whole number in range
        f:3: write a password as {file: PATH} or {env: NAME}
        f:3: custom tags are not supported
    "#]];
    check(&files, false, &expected);
}

#[test]
fn scalars_stay_text_and_aliases_are_bounded() {
    let text = "x-a: &a {partitions: 3}\ntopics: [{<<: *a, name: 010}, {<<: *a, name: no, partitions: 4}]";
    assert_eq!(outcome(text, false), "create | topic 010 | partitions=3\ncreate | topic no | partitions=4\n");
    let mut text = format!("x-0: &a0 {}\n", "x".repeat(1 << 20));
    text.push_str(&format!("x-1: [{}]", ["*a0"; 300].join(", ")));
    assert!(outcome(&text, false).starts_with("f:2: with its aliases expanded"));
}

#[test]
fn strimzis_resources_are_read() {
    let text = "\
kind: KafkaTopic
metadata: {name: a-b}
spec: {topicName: A_B, partitions: 3, replicas: 1, config: {retention.ms: 7}}
---
kind: KafkaUser
metadata: {name: app}
spec:
  authentication: {type: tls}
  authorization:
    type: simple
    acls: [{resource: {type: topic, name: A, patternType: prefix}, operations: [DescribeConfigs]}]
  quotas: {producerByteRate: 1024}
---
kind: Kafka
";
    let expected = expect![[r#"
        f:8: no certificate is issued; get one for "CN=app" from your CA
        f:14: the kind "Kafka" is ignored; only KafkaTopic and KafkaUser are read
        create | topic A_B | partitions=3, replicationFactor=1, retention.ms=7
        change | quota of user CN=app | producer_byte_rate=1024
        create | ACL of User:CN=app | ALLOW DESCRIBE_CONFIGS on TOPIC:PREFIXED:A for User:CN=app from *
    "#]];
    check(&[text], false, &expected);
}

#[test]
fn json_keeps_its_escapes_numbers_and_lines() {
    let start = "{\"topics\": [\n\t{\"name\": \"new\", \"partitions\": 1, \"config\": {\n";
    let topic = |config: &str| [start, config, "}}]}"].concat();
    let plan = outcome(&topic(r#""min.cleanable.dirty.ratio": 0.50"#), false);
    assert!(plan.contains("0.50"), "{plan}");
    expect![[r#"
        f:4: the key "🚀" is already on line 3
    "#]]
    .assert_eq(&outcome(&topic("\"🚀\": 1,\n\"\\ud83d\\ude80\": 2"), false));
}
