use super::checklist;
use crate::health::diagnosis::defaults;
use crate::health::facts::{
    Broker, Cause, Check, Defaults, Facts, NodeReport, PartitionState, Quorum, TopicConfig, Voter,
};
use crate::health::finding::Severity;
use crate::reports::Report;
use crate::setup::{Disk, Listener, Setup};
use crate::tiering::{BackupStatus, Status};

type Change = fn(&mut Facts);

fn node(node_id: i32) -> NodeReport {
    let setup = Setup {
        max_open_files: 100_000,
        default_replication_factor: 3,
        listeners: vec![Listener { name: "A".to_owned(), is_loopback: false, is_encrypted: true, authenticates: true }],
        has_authorizer: true,
        disks: vec![Disk { path: "/data".to_owned(), flushes: 100, median_us: 2_000, slowest_us: 90_000 }],
        ..Setup::default()
    };
    NodeReport { report: Report { node_id, setup: Some(setup), ..Report::default() }, clock_ahead_ms: 0 }
}

/// Three brokers that pass, with the topic t, after `change`.
fn cluster(change: Change) -> Facts {
    let defaults = Some(Defaults { replication_factor: 3, min_insync_replicas: 2, ..Defaults::default() });
    let broker = |id| (id, Broker { rack: Some(format!("r{id}")), defaults: defaults.clone(), ..Broker::default() });
    let backup = BackupStatus { is_enabled: true, age_ms: Some(120_000), ..BackupStatus::default() };
    let mut facts = Facts {
        quorum: Quorum::Available((1..=3).map(|id| Voter { id, ..Voter::default() }).collect()),
        brokers: (1..=3).map(broker).collect(),
        partitions: [(("t".to_owned(), 0), PartitionState { replicas: vec![1, 2, 3], ..Default::default() })].into(),
        topics: [("t".to_owned(), TopicConfig { min_insync_replicas: 2, ..TopicConfig::default() })].into(),
        controllers: (1..=3).map(node).collect(),
        tiering: vec![Status { is_enabled: true, backup, ..Status::default() }],
        ..Facts::default()
    };
    change(&mut facts);
    facts
}

fn broker(facts: &mut Facts) -> &mut Broker {
    facts.brokers.get_mut(&1).unwrap()
}

fn settings(facts: &mut Facts) -> &mut Defaults {
    broker(facts).defaults.as_mut().unwrap()
}

fn setup(facts: &mut Facts) -> &mut Setup {
    facts.controllers[0].report.setup.as_mut().unwrap()
}

fn set_on_topic(facts: &mut Facts, name: &str, value: &str) {
    let config = facts.topics.get_mut("t").unwrap();
    config.overrides.insert(name.to_owned(), value.to_owned());
    config.min_insync_replicas = value.parse().unwrap_or(2);
}

fn add_controller(facts: &mut Facts) {
    facts.quorum = Quorum::Available((2..=4).map(|id| Voter { id, ..Voter::default() }).collect());
    facts.controllers.insert(0, node(4));
    (setup(facts).default_replication_factor, setup(facts).max_open_files) = (1, 1_024);
}

fn add_plain_loopback_listener(facts: &mut Facts) {
    setup(facts).listeners.push(Listener { name: "B".to_owned(), is_loopback: true, ..Listener::default() });
}

#[test]
fn what_passes_is_listed() {
    let items = checklist(&cluster(|_| ()));
    let mut checks = Vec::from_iter(items.iter().filter(|item| item.severity.is_none()).map(|item| item.check));
    assert_eq!(checks.len(), items.len());
    checks.dedup();
    assert_eq!(checks, ["replication", "racks", "security", "open-files", "backups", "commit-times"]);
    let text = &items.last().unwrap().text;
    assert!(text.starts_with("/data on broker 3: 2.00 ms") && text.ends_with("at most 500 a second"), "{text}");
}

#[test]
fn each_fault_fails_only_its_own_item() {
    let cases: &[(Change, &[&str])] = &[
        (|it| _ = it.brokers.remove(&3), &["warning replication: the cluster needs three", "warning racks"]),
        (|it| settings(it).replication_factor = 2, &["warning replication: default.replication.factor is 2"]),
        (add_controller, &["warning replication: default.replication.factor is 1"]),
        (|it| settings(it).min_insync_replicas = 1, &["$ configs set broker default min.insync.replicas=2"]),
        (
            |it| settings(it).elects_unclean = true,
            &["$ configs set broker default unclean.leader.election.enable=false"],
        ),
        (|it| it.partitions.values_mut().for_each(|it| it.adding = vec![3]), &["$ topics set-replication-factor t 3"]),
        (|it| set_on_topic(it, "min.insync.replicas", "1"), &["acks=all write: t $ configs set topic t"]),
        (|it| set_on_topic(it, "min.insync.replicas", "3"), &["one restart stops acks=all writes: t"]),
        (|it| set_on_topic(it, "unclean.leader.election.enable", "true"), &["an unclean election"]),
        (|it| broker(it).rack = None, &["warning racks: no rack is set on broker 1"]),
        (|it| broker(it).rack = Some("r2".to_owned()), &["warning racks: the brokers are only in r2, r3"]),
        (|it| setup(it).listeners[0].is_encrypted = false, &["warning security: listeners without TLS: A"]),
        (|it| setup(it).listeners[0].authenticates = false, &["listeners that admit anyone: A"]),
        (add_plain_loopback_listener, &[]),
        (|it| setup(it).has_authorizer = false, &["ACLs are off"]),
        (|it| setup(it).allows_everyone = true, &["without ACLs on node 1"]),
        (|it| setup(it).has_plain_console = true, &["the console takes passwords"]),
        (
            |it| _ = setup(it).open_directories.insert("/data".to_owned()),
            &["warning security: other users of its host can read the data of node 1"],
        ),
        (|it| setup(it).max_open_files = 4_096, &["warning open-files: the limit on broker 1 is as low as 4096"]),
        (|it| it.tiering[0].is_enabled = false, &["warning backups: the cluster has no backup"]),
        (|it| it.tiering[0].backup.is_enabled = false, &["$ configs set broker default vltava.backup.enable=true"]),
        (|it| it.tiering[0].backup.is_overdue = true, &["warning backups: a backup point is overdue"]),
        (|it| setup(it).disks[0].median_us = 50_000, &["warning commit-times: /data on broker 1: 50.00 ms"]),
        (|it| (setup(it).disks[0].median_us, settings(it).uses_page_cache) = (50_000, true), &[]),
        // Nothing passes unexamined.
        (|it| it.tiering[0].backup.age_ms = None, &["unknown backups: the first backup point"]),
        (|it| it.tiering.clear(), &["unknown backups"]),
        (|it| setup(it).disks[0].flushes = 0, &["unknown commit-times: too few commits"]),
        (|it| broker(it).defaults = None, &["unknown replication: not checked for the defaults of broker 1"]),
        (|it| it.add_gap(Check::Partitions, "t", Cause::TimedOut), &["unknown replication: not checked for some"]),
        (|it| it.controllers[0].report.setup = None, &["not checked for node 1: Kafka and older releases"; 3]),
        (|it| it.quorum = Quorum::Lost, &["not checked for the cluster"; 6]),
    ];
    for (change, expected) in cases {
        let failed = checklist(&cluster(*change)).into_iter().filter_map(|item| {
            let command = item.command.unwrap_or_default().join(" ");
            Some(format!("{} {}: {} $ {command}", item.severity?.name(), item.check, item.text))
        });
        let failed = Vec::from_iter(failed);
        let are_alike = failed.iter().zip(*expected).all(|(line, part)| line.contains(part));
        assert!(are_alike && failed.len() == expected.len(), "{expected:?}: {failed:#?}");
    }
}

#[test]
fn the_plain_doctor_notes_only_the_defaults_that_the_cluster_has_brokers_for() {
    let factor = "default.replication.factor";
    let minimum = "min.insync.replicas";
    for (count, expected) in [(1, vec![]), (2, vec![factor]), (3, vec![factor, minimum])] {
        let mut facts = cluster(|it| (settings(it).replication_factor, settings(it).min_insync_replicas) = (1, 1));
        facts.brokers.retain(|id, _| *id <= count);
        let found = defaults::findings(&facts);
        assert!(found.iter().all(|finding| finding.severity == Severity::Note));
        assert_eq!(Vec::from_iter(found.iter().filter_map(|finding| finding.problem.split(' ').next())), expected);
    }
    assert_eq!(defaults::findings(&cluster(|_| ())), []);
}
