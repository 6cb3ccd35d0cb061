//! Each case is a change, and its forecast on one small cluster. `tests/cli/test_forecast.py` compares forecasts with
//! what then happens.

use expect_test::expect;
use vltava_client::admin::{ConfigChange, ConfigResourceType, EARLIEST, EARLIEST_LOCAL, LATEST};
use vltava_metadata::configs::ConfigSource;

use super::facts::{Log, Topic};
use super::{Caller, Change, Facts, Harm, Levels, forecast};
use crate::clients::{Client, Counts};

const HOUR_MS: i64 = 3_600_000;
const NOW_MS: i64 = 1000 * HOUR_MS;

/// One partition with offsets 100 to 199 of 10 bytes each. The first 40 are between 5 and 6 hours old, and the rest new.
fn cluster() -> Facts {
    let mut facts = Facts::new(Caller { principal: None, client_id: "vltava".to_owned() });
    (facts.now_ms, facts.brokers) = (NOW_MS, vec![1]);
    let mut offsets = vec![(EARLIEST, 100), (LATEST, 200), (EARLIEST_LOCAL, 190)];
    offsets.extend((1..200).map(|hours| (NOW_MS - hours * HOUR_MS, if hours < 6 { 140 } else { 100 })));
    let log =
        Log { leader: 1, replicas: 3, in_sync_replicas: 2, offsets: offsets.into_iter().collect(), bytes: Some(1000) };
    let readers = [("billing".to_owned(), [(0, 130)].into())].into();
    let topic = Topic { logs: [(0, log)].into(), readers, has_keys: Some(true), ..Topic::default() };
    facts.topics.insert("t".to_owned(), topic);
    facts.configs.topics.insert("t".to_owned(), Levels::default());
    facts.configs.brokers.insert(1, Levels::default());
    let client = |client_id: &str, address: &str| Client {
        user: "ann".to_owned(),
        client_id: client_id.to_owned(),
        address: address.to_owned(),
        connections: 2,
        ..Client::default()
    };
    let per_second = Counts { bytes_in: 4096.0, ..Counts::default() };
    let shop = Client { writes: ["t".to_owned()].into(), per_second, ..client("shop", "10.0.0.7") };
    facts.clients = Some(vec![shop, client("vltava", "10.0.0.1")]);
    facts.quotas = Some([].into());
    facts.old_points = 5;
    facts
}

/// Reads `t a=1 b`, which sets `a` and unsets `b` on topic t. The name `default` stands for all brokers.
fn configs(text: &str) -> Change {
    let mut words = text.split(' ');
    let (kind, name) = match words.next().unwrap() {
        "default" => (ConfigResourceType::Broker, ""),
        "t" => (ConfigResourceType::Topic, "t"),
        id => (ConfigResourceType::Broker, id),
    };
    let changes = words.map(|word| match word.split_once('=') {
        Some((name, value)) => ConfigChange { name: name.to_owned(), value: Some(value.to_owned()) },
        None => ConfigChange { name: word.to_owned(), value: None },
    });
    Change::Configs { kind, name: name.to_owned(), changes: changes.collect() }
}

fn said(changes: &[Change], facts: &Facts) -> String {
    let forecast = forecast(changes, facts);
    forecast.warnings().into_iter().chain(forecast.undo_lines(&[])).map(|line| line + "\n").collect()
}

fn with_own(name: &str, value: &str) -> Facts {
    let mut facts = cluster();
    facts.configs.topics.get_mut("t").unwrap().set(ConfigSource::DynamicTopic.code(), name, Some(value));
    facts
}

#[test]
fn a_harmless_change_has_no_effects() {
    for text in [
        "t retention.ms=-1",
        "t retention.ms=86400000",
        "t retention.ms=soon",
        "t retention.bytes=1000",
        "t retention.ms=30 cleanup.policy=",
        "t min.insync.replicas=2 max.message.bytes=100 segment.ms=1",
        "default retention.ms=30",
        "default max.connections.per.ip=3",
        "default max.connections.per.ip=0 max.connections.per.ip.overrides=10.0.0.1:9,10.0.0.7:9",
        "2 log.retention.ms=30",
    ] {
        assert_eq!(said(&[configs(text)], &cluster()), "", "{text}");
    }
    assert_eq!(said(&[configs("default log.retention.ms=30")], &with_own("retention.ms", "-1")), "");
    assert_eq!(said(&[configs("default log.retention.ms=30"), configs("t retention.ms=-1")], &cluster()), "");
}

#[test]
fn harmful_configs_are_counted_and_can_be_undone() {
    let cases = [
        ("t retention.ms=3600000", cluster()),
        ("default log.retention.hours=6", cluster()),
        ("1 log.retention.bytes=250", cluster()),
        ("t cleanup.policy retention.ms=36000000", with_own("cleanup.policy", "compact")),
        ("t cleanup.policy=compact", cluster()),
        ("t remote.storage.enable=false", with_own("remote.storage.enable", "true")),
        ("t min.insync.replicas=5 max.message.bytes=5", cluster()),
        ("default vltava.remote.storage.deletion.grace.ms=7", cluster()),
        ("default max.connections.per.ip=0 max.connections.per.ip.overrides=10.0.0.8:9", cluster()),
    ];
    let expected = expect![[r#"
        with a retention of 1h, topic t will lose up to 40 of 100 records (about 400 B) at the next retention check, within 5m; not yet read: 10 by group billing
        with a retention of 1h, topic t will lose up to 60 of 100 records (about 600 B) as they expire over the next 1h; not yet read: 60 by group billing
        vltava configs unset topic t retention.ms

        with a retention of 6h, topic t will lose up to 40 of 100 records (about 400 B) as they expire over the next 1h; not yet read: 10 by group billing
        vltava configs unset broker default log.retention.hours

        with a retention of 250 B a partition, topic t will lose about 75 of 100 records (about 750 B) at the first retention check after their segment is closed; not yet read: 45 by group billing
        vltava configs unset broker 1 log.retention.bytes

        with a retention of 10h, topic t will lose all 100 records (1000 B) as they expire over the next 10h; not yet read: 70 by group billing
        vltava configs set topic t cleanup.policy=compact
        vltava configs unset topic t retention.ms

        topic t will keep only the last value of each key among all 100 records (1000 B), and will both delete and refuse records without a key; not yet read: 70 by group billing
        vltava configs unset topic t cleanup.policy

        without tiered storage, topic t will lose 90 of 100 records (about 900 B) at once; not yet read: 60 by group billing

        topic t will refuse writes with acks=all in 1 partition with fewer than 5 in-sync replicas; it is written by client "shop" (ann at 10.0.0.7)
        topic t will refuse writes of more than 5 B, and has had writes of 10 B or more; it is written by client "shop" (ann at 10.0.0.7)
        vltava configs unset topic t min.insync.replicas max.message.bytes

        with a grace period of 7ms, the backup will lose 4 points at its next cleanup
        vltava configs unset broker default vltava.remote.storage.deletion.grace.ms

        you (at 10.0.0.1) will no longer connect to broker 1
        broker 1 will refuse new connections of client "shop" (ann at 10.0.0.7)
        vltava configs unset broker default max.connections.per.ip max.connections.per.ip.overrides
    "#]];
    expected.assert_eq(&Vec::from_iter(cases.iter().map(|(text, facts)| said(&[configs(text)], facts))).join("\n"));
}

#[test]
fn a_change_is_destructive_if_it_deletes_something_or_locks_out_a_client() {
    let harm = |text, facts: &Facts| forecast(&[configs(text)], facts).harm();
    let mut unused = cluster();
    unused.clients = Some(vec![]);
    unused.old_points = 1;
    unused.topics.get_mut("t").unwrap().logs.get_mut(&0).unwrap().offsets.insert(EARLIEST, 200);
    for (text, expected) in [
        ("t retention.ms=30", Harm::Records),
        ("1 log.retention.bytes=250", Harm::Records),
        ("default log.cleanup.policy=compact", Harm::Records),
        ("default vltava.remote.storage.deletion.grace.ms=7", Harm::Backups),
        ("t min.insync.replicas=3", Harm::Lockout),
        ("t max.message.bytes=5", Harm::Lockout),
        ("default max.connections=1", Harm::Lockout),
    ] {
        assert_eq!(harm(text, &cluster()), Some(expected), "{text}");
        assert_eq!(harm(text, &unused), None, "{text}");
    }
    unused.deleted_topics.push("gone".to_owned());
    assert_eq!(harm("default vltava.remote.storage.deletion.grace.ms=7", &unused), Some(Harm::Backups));
    for change in [Change::DeleteTopic("t".to_owned()), Change::Partitions { topic: "t".to_owned(), count: 2 }] {
        assert_eq!(forecast(&[change], &cluster()).harm(), None);
    }
}

#[test]
fn without_a_forecast_a_change_is_judged_as_apply_does() {
    let unknown = Facts { has_failed: true, ..Facts::default() };
    let with_configs = Facts { has_failed: true, configs: cluster().configs, ..Facts::default() };
    for (text, if_unknown, if_known) in [
        ("t retention.ms=86400000", true, true),
        ("t retention.ms=864000000", true, false),
        ("t retention.ms=-1", false, false),
        ("t cleanup.policy", true, false),
        ("t max.message.bytes=5 segment.ms", false, false),
        ("default log.retention.hours=1", true, true),
        ("default vltava.remote.storage.deletion.grace.ms=7", true, true),
        ("1 max.connections=1", false, false),
        ("1 max.connections", true, true),
    ] {
        assert_eq!(forecast(&[configs(text)], &unknown).harm().is_some(), if_unknown, "{text}");
        assert_eq!(forecast(&[configs(text)], &with_configs).harm().is_some(), if_known, "{text}");
    }
}

#[test]
fn a_default_quota_slows_only_the_clients_without_their_own() {
    let quota = |user: Option<&str>, limit| Change::Quota {
        entity: [("user".to_owned(), user.map(str::to_owned))].into(),
        limits: vec![("producer_byte_rate".to_owned(), Some(limit))],
    };
    let expected = expect![[r#"
        client "shop" (ann at 10.0.0.7) will write at most 10 B/s on each broker, instead of 4.00 KiB/s in all
        vltava quotas unset producer_byte_rate --default-user
    "#]];
    expected.assert_eq(&said(&[quota(None, 10.0)], &cluster()));
    assert_eq!(said(&[quota(None, 10.0), quota(Some("ann"), 5000.0)], &cluster()), "");
}

#[test]
fn a_silent_leader_does_not_make_a_deletion_look_harmless() {
    let mut facts = cluster();
    facts.clients = None;
    facts.topics.get_mut("t").unwrap().logs.get_mut(&0).unwrap().offsets.clear();
    let expected = "topic t will lose an unknown number of records at once; 1 partition did not answer\n";
    assert_eq!(said(&[Change::DeleteTopic("t".to_owned())], &facts), expected);
}

#[test]
fn the_undo_of_a_deletion_names_the_limits_of_the_backup() {
    let mut facts = cluster();
    assert!(forecast(&[Change::DeleteTopic("t".to_owned())], &facts).undo.is_empty());
    facts.topics.get_mut("t").unwrap().is_in_backup = true;
    let expected = expect![[r#"
        topic t will lose all 100 records (1000 B) at once; not yet read: 70 by group billing
        topic t was recently used by client "shop" (ann at 10.0.0.7)
        a restore brings back no topic, record, offset or config that is newer than the last backup point. Stop the topic's producers and consumers before you run one
        vltava restore --deleted --topics=t
    "#]];
    expected.assert_eq(&said(&["t", "mistyped"].map(|name| Change::DeleteTopic(name.to_owned())), &facts));
}

#[test]
fn the_caller_is_locked_out_only_if_every_client_like_it_is() {
    let change = [configs("default max.connections.per.ip=0 max.connections.per.ip.overrides=10.0.0.7:9")];
    let mut facts = cluster();
    assert!(forecast(&change, &facts).effects[0].locks_out_caller);
    let other = Client { client_id: "vltava".to_owned(), address: "10.0.0.7".to_owned(), ..Client::default() };
    facts.clients.as_mut().unwrap().push(other);
    assert!(forecast(&change, &facts).effects.is_empty());
}
