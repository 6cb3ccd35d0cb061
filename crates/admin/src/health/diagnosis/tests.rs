use expect_test::{Expect, expect};
use vltava_client::admin::FeatureLevels;
use vltava_security::tls::{CertificateInfo, StoreKind};
use vltava_types::TimestampMs;

use super::{Finding, Severity, diagnose};
use crate::balancer::messages;
use crate::health::facts::{
    Broker, Cause, Check, ConsumerGroup, Directory, Facts, NodeReport, PartitionState, Quorum, TopicConfig,
    Transaction, Voter,
};
use crate::mirrors::status::MirrorStatus;
use crate::remedies::{self, Outage};
use crate::reports::Report;
use crate::retention::Log;
use crate::tiering::{PartitionStatus, Status};

const GIB: i64 = 1 << 30;
const DAY_MS: i64 = 86_400_000;

/// Diagnoses three healthy brokers with the partition t-0, after `change`.
fn findings(change: impl FnOnce(&mut Facts)) -> Vec<Finding> {
    let directory = Directory { path: "/data".to_owned(), space: Some((50 * GIB, 100 * GIB)), ..Directory::default() };
    let broker = Broker { directories: Some(vec![directory]), reserve_bytes: 64 << 20, ..Broker::default() };
    let state = PartitionState { leader: Some(1), replicas: vec![1, 2, 3], isr: vec![1, 2, 3], ..Default::default() };
    let config = TopicConfig { min_insync_replicas: 2, deletable_segment_bytes: Some(GIB), ..TopicConfig::default() };
    let mut facts = Facts {
        quorum: Quorum::Available(voters(3)),
        brokers: (1..=3).map(|id| (id, Broker { address: format!("b{id}:9092"), ..broker.clone() })).collect(),
        partitions: [(("t".to_owned(), 0), state)].into(),
        topics: [("t".to_owned(), config)].into(),
        knows_reassignments: true,
        ..Facts::default()
    };
    change(&mut facts);
    diagnose(&facts)
}

fn check(change: impl FnOnce(&mut Facts), expected: Expect) {
    let lines = findings(change).into_iter().map(|finding| {
        let command = finding.command.map(|words| format!("  $ {}\n", words.join(" "))).unwrap_or_default();
        format!("{} {}: {}\n{command}", finding.severity.name(), finding.check.name(), finding.problem)
    });
    expected.assert_eq(&lines.collect::<String>());
}

fn voters(count: i32) -> Vec<Voter> {
    (1..=count).map(|id| Voter { id, directory_id: format!("d{id}"), is_leader: id == 1, ..Voter::default() }).collect()
}

fn broker(facts: &mut Facts, id: i32) -> &mut Broker {
    facts.brokers.get_mut(&id).unwrap()
}

fn directory(facts: &mut Facts, id: i32) -> &mut Directory {
    &mut broker(facts, id).directories.as_mut().unwrap()[0]
}

fn partition(facts: &mut Facts) -> &mut PartitionState {
    facts.partitions.values_mut().next().unwrap()
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    check(|_| (), expect![""]);
    let single_node = |facts: &mut Facts| {
        facts.quorum = Quorum::Available(voters(1));
        facts.brokers.retain(|id, _| *id == 1);
        *partition(facts) = PartitionState { leader: Some(1), replicas: vec![1], isr: vec![1], ..Default::default() };
    };
    check(single_node, expect![""]);
}

#[test]
fn brokers_that_share_an_address_are_all_named_whoever_answers_there() {
    for failure in [None, Some("another broker of the cluster answers there".to_owned())] {
        let share = |facts: &mut Facts| {
            facts.brokers.values_mut().for_each(|broker| broker.address = "front:9092".to_owned());
            broker(facts, 2).address_failure = failure;
        };
        check(
            share,
            expect![[r#"
            critical addresses: brokers 1, 2, 3 advertise the same address front:9092, so clients reach the wrong broker
        "#]],
        );
    }
}

#[test]
fn another_listener_may_repeat_only_an_address_that_differs_by_machine() {
    let advertise = |facts: &mut Facts| {
        for id in [1, 3] {
            let addresses = ["front:9094", "localhost:9095", "0.0.0.0:9096"];
            broker(facts, id).advertised = addresses.map(|it| vltava_types::HostPort::parse(it).unwrap()).into();
        }
    };
    check(
        advertise,
        expect![[r#"
        warning addresses: brokers 1, 3 advertise the same address front:9094, so clients reach the wrong broker
    "#]],
    );
}

#[test]
fn the_number_and_health_of_voters() {
    check(
        |facts| facts.quorum = Quorum::Available(voters(1)),
        expect![[r#"
        warning quorum: node 1 is the only voter: if it stops, all 3 brokers stop serving
          $ kafka-metadata-quorum --command-config server.properties add-controller
    "#]],
    );
    check(
        |facts| facts.quorum = Quorum::Available(voters(2)),
        expect![[r#"
        warning quorum: the quorum has 2 voters, and is lost if either stops
          $ kafka-metadata-quorum --command-config server.properties add-controller
    "#]],
    );
    let mut four = voters(4);
    (four[1].is_down, four[2].lag, four[3].lag) = (true, 5_000, 3);
    check(
        |facts| facts.quorum = Quorum::Available(four),
        expect![[r#"
        warning quorum: voter 2 is down; one more failure stops the cluster
          $ kafka-metadata-quorum remove-controller --controller-id 2 --controller-directory-id=d2
        warning quorum: voter 3 is 5000 entries behind the metadata log
          $ quorum
        warning quorum: the quorum has 4 voters, which tolerate no more failures than 3
          $ kafka-metadata-quorum remove-controller --controller-id 2 --controller-directory-id=d2
    "#]],
    );
}

#[test]
fn a_chosen_single_replica_is_a_note_and_the_cluster_is_healthy() {
    for (replicas, adding) in [(vec![1], vec![]), (vec![1, 2], vec![2])] {
        let found = findings(|facts| {
            *partition(facts) =
                PartitionState { leader: Some(1), replicas, adding, isr: vec![1], ..Default::default() };
            facts.topics.values_mut().for_each(|topic| topic.min_insync_replicas = 1);
        });
        assert_eq!(Vec::from_iter(found.iter().map(|finding| finding.severity)), [Severity::Note]);
    }
}

#[test]
fn a_topic_that_needs_every_replica_is_a_note() {
    check(
        |facts| facts.topics.get_mut("t").unwrap().min_insync_replicas = 3,
        expect!["note partitions: min.insync.replicas needs every replica, so one restart stops acks=all writes: t\n"],
    );
}

#[test]
fn retention_warns_only_of_groups_that_still_consume_the_topic() {
    let t0 = ("t".to_owned(), 0);
    let group = |name: &str, committed, assigned: Option<&str>| ConsumerGroup {
        name: name.to_owned(),
        has_members: assigned.is_some(),
        offsets: [(t0.clone(), committed)].into(),
        assigned_topics: assigned.map(str::to_owned).into_iter().collect(),
    };
    let change = |facts: &mut Facts| {
        facts.logs.insert(t0.clone(), Log { start: 100, end: 900, old_end: Some(200), ..Log::default() });
        facts.groups = vec![
            group("keeps-up", 850, Some("t")),
            group("before-a-marker", 199, Some("t")),
            group("overtaken", 40, Some("t")),
            group("slow", 150, Some("t")),
            group("unsubscribed", 90, Some("other")),
            group("abandoned", 0, None),
            group("stopped", 100, None),
        ];
    };
    check(
        change,
        expect![[r#"
            warning groups: group overtaken has missed 60 records, which were deleted before it read them: t-0
              $ groups describe overtaken
            warning groups: group slow is about to lose unread records to retention: t-0
              $ groups describe slow
            note groups: groups without consumers have missed records, which were deleted unread: abandoned (100), unsubscribed (10)
              $ groups describe abandoned
            note groups: groups without consumers are about to lose unread records to retention: stopped
              $ groups describe stopped
        "#]],
    );
}

#[test]
fn a_paused_mirror_is_a_note() {
    let mirror = |is_paused| MirrorStatus { name: "m".to_owned(), is_paused, ..MirrorStatus::default() };
    check(
        |facts| facts.mirrors = vec![mirror(false), mirror(true)],
        expect![[r#"
            note mirrors: mirror m is paused, and the source may delete records that it lacks
              $ mirror resume m
        "#]],
    );
}

#[test]
fn the_worst_comes_first_and_unknowns_last() {
    let change = |facts: &mut Facts| {
        facts.add_gap(Check::Quorum, "", Cause::Denied("Describe on the cluster"));
        facts.add_gap(Check::Disks, "broker 1", Cause::TimedOut);
        facts.add_gap(Check::Disks, "broker 2", Cause::TimedOut);
        broker(facts, 3).is_fenced = true;
        broker(facts, 2).address_failure = Some("connection refused".to_owned());
        partition(facts).isr = vec![1];
    };
    check(
        change,
        expect![[r#"
        critical addresses: broker 2 is not reachable at its advertised address b2:9092: connection refused
        critical partitions: under min.insync.replicas, refusing acks=all writes: t-0
        warning brokers: broker 3 is fenced: it is stopped, starting, or isolated from the quorum
        warning partitions: only one in-sync replica, so one failed disk can lose records: t-0
        unknown quorum: not checked: permission denied
        unknown disks: not checked for broker 1, broker 2: no answer in time
    "#]],
    );
}

#[test]
fn an_unclean_election_is_advised_only_when_no_replica_can_return() {
    let with_causes = |causes: &[remedies::Cause]| {
        let mut found = findings(|facts| {
            partition(facts).leader = None;
            let outage = |cause| Outage {
                cause,
                has_leader: false,
                may_elect_unasked: false,
                partitions: vec![("t".to_owned(), 0)],
            };
            let report = Report { outages: causes.iter().cloned().map(outage).collect(), ..Report::default() };
            facts.controllers.push(NodeReport { report, clock_ahead_ms: 0 });
        });
        let finding = found.remove(0);
        assert_eq!(finding.command.is_some(), finding.fix.contains("LOSES"), "{finding:?}");
        (finding.remedy.unwrap().name(), finding.command.unwrap_or_default().join(" "))
    };
    let missing = remedies::Cause::MissingLogs { brokers: [1].into() };
    assert_eq!(with_causes(&[]), ("read-logs", String::new()));
    assert_eq!(with_causes(std::slice::from_ref(&missing)), ("restore-logs", "elect unclean t:0".to_owned()));
    assert_eq!(
        with_causes(&[missing, remedies::Cause::TooManyFiles { broker: 2 }]),
        ("raise-file-limit", String::new())
    );
    let change = |facts: &mut Facts| {
        partition(facts).leader = None;
        broker(facts, 3).is_fenced = true;
    };
    check(
        change,
        expect![[r#"
        critical partitions: offline, without a leader: t-0; the controller waits for the replica on broker 3
        warning brokers: broker 3 is fenced: it is stopped, starting, or isolated from the quorum
    "#]],
    );
}

#[test]
fn an_unclean_election_is_offered_only_for_a_wait_without_a_time_limit() {
    let finding = |election: Option<&str>| {
        let mut found = findings(|facts| {
            partition(facts).leader = None;
            broker(facts, 3).is_fenced = true;
            let id = ("t".to_owned(), 0);
            let cause = remedies::Cause::BrokersDown { brokers: [3].into() };
            let outage = Outage { cause, has_leader: false, may_elect_unasked: true, partitions: vec![id.clone()] };
            assert!(!outage.to_string().contains("unclean"), "{outage}");
            let election = election.map(|fields| serde_json::from_str(&format!(r#"{{{fields}, "replicas": []}}"#)));
            let elections = Vec::from_iter(election.map(|election| (id, election.unwrap())));
            let report = Report { outages: vec![outage], elections, ..Report::default() };
            facts.controllers.push(NodeReport { report, clock_ahead_ms: 0 });
        });
        let Finding { problem, fix, .. } = found.remove(0);
        format!("{} {}\n", fix.contains("elect unclean"), problem.rsplit("; ").next().unwrap())
    };
    let elections = [
        Some(r#""reason": "absent-replicas", "remaining_ms": 41200"#),
        Some(r#""reason": "no-complete-log""#),
        Some(r#""reason": "of-a-newer-release", "more": 1"#),
        None,
    ];
    expect![[r#"
        false a running replica is elected in 42 s, or once the absent ones return
        true the election waits without a time limit, because no running replica is known to have a complete log
        false the election waits for a reason that this release does not know
        false the controller waits for the replica on broker 3
    "#]]
    .assert_eq(&elections.map(finding).concat());
}

#[test]
fn the_broker_that_is_apart_from_the_other_two_is_named() {
    let named = |leader, isr: &[i32], offline: &[i32]| {
        let found = findings(|facts| {
            partition(facts).leader = Some(leader);
            partition(facts).isr = isr.to_vec();
            offline.iter().for_each(|id| directory(facts, *id).is_offline = true);
        });
        let fix = &found.iter().find(|finding| finding.check == Check::Partitions).unwrap().fix;
        "123".chars().filter(|id| fix.contains(*id)).collect::<String>()
    };
    assert_eq!(named(1, &[1], &[]), "1");
    assert_eq!(named(2, &[2, 3], &[]), "1");
    assert_eq!(named(1, &[1], &[2, 3]), "23");
}

#[test]
fn a_move_in_progress_explains_a_missing_replica_and_a_throttle() {
    let throttled = |facts: &mut Facts| {
        partition(facts).isr = vec![1, 2];
        facts.topics.get_mut("t").unwrap().throttles = vec!["leader.replication.throttled.replicas".to_owned()];
        broker(facts, 1).throttles = vec!["leader.replication.throttled.rate".to_owned()];
    };
    check(
        throttled,
        expect![[r#"
        warning partitions: under-replicated: t-0
          $ log-dirs --broker 3
        warning throttles: topic t has a throttle but no move in progress; it can slow replicas that catch up
          $ configs unset topic t leader.replication.throttled.replicas
        warning throttles: broker 1 has a throttle but no move in progress; it can slow replicas that catch up
          $ configs unset broker 1 leader.replication.throttled.rate
    "#]],
    );
    let moving = |facts: &mut Facts| {
        throttled(facts);
        (partition(facts).adding, partition(facts).is_reassigning) = (vec![3], true);
    };
    check(moving, expect![""]);
}

#[test]
fn disks_are_offline_full_or_nearly_full() {
    let change = |facts: &mut Facts| {
        directory(facts, 1).space = Some((5 * GIB, 100 * GIB));
        directory(facts, 1).largest_replicas.insert("t".to_owned(), 80 * GIB);
        directory(facts, 1).topic_bytes.insert("t".to_owned(), 80 * GIB);
        directory(facts, 2).space = Some((1 << 20, 100 * GIB));
        directory(facts, 3).is_offline = true;
    };
    check(
        change,
        expect![[r#"
        critical disks: log directory /data of broker 2 is full and refuses writes: 1.00 MiB of 100.00 GiB are free
          $ log-dirs --broker 2
        critical disks: log directory /data of broker 3 is offline
        warning disks: log directory /data of broker 1 is nearly full: 5.00 GiB of 100.00 GiB are free
          $ configs set topic --allow-destructive t retention.bytes=42949672960
    "#]],
    );
}

#[test]
fn certificates_are_reported_as_they_near_their_end() {
    let change = |facts: &mut Facts| {
        for (id, days) in [(1, 90), (2, 10), (3, 1)] {
            let subject = format!("CN=b{id}");
            let expires_at = TimestampMs(days * DAY_MS);
            broker(facts, id).certificates = vec![CertificateInfo { store: StoreKind::KeyStore, subject, expires_at }];
        }
    };
    check(
        change,
        expect![[r#"
        critical certificates: certificate CN=b3 of broker 3 expires in 24 h
        warning certificates: certificate CN=b2 of broker 2 expires in 10 days
    "#]],
    );
}

#[test]
fn only_a_transaction_without_a_coordinator_is_aborted_in_its_partition() {
    let open = |index, owner: Option<(&str, &str)>| Transaction {
        partition: ("t".to_owned(), index),
        producer_id: 7,
        start_offset: 40,
        age_ms: 1_000_000,
        owner: owner.map(|(id, state)| (id.to_owned(), state.to_owned())),
    };
    let ongoing = Some(("a", "Ongoing"));
    let transactions = vec![open(0, ongoing), open(1, ongoing), open(2, Some(("b", "PrepareCommit"))), open(3, None)];
    check(
        |facts| facts.transactions = transactions,
        expect![[r#"
        critical transactions: a transaction of producer 7 hangs, unknown to its coordinator: read_committed consumers of t-3 cannot pass offset 40
          $ kafka-transactions abort --topic=t --partition=3 --start-offset=40
        warning transactions: the transaction of a has been open for 1000 s: read_committed consumers of t-0 cannot pass offset 40
          $ transactions abort a
        warning transactions: the transaction of b has been open for 1000 s: read_committed consumers of t-2 cannot pass offset 40
          $ transactions describe b
    "#]],
    );
}

#[test]
fn an_upgrade_is_incomplete_and_then_not_finalized() {
    let supporting = |levels: [i16; 3]| {
        move |facts: &mut Facts| {
            for (id, max) in (1..).zip(levels) {
                broker(facts, id).features =
                    Some([("f".to_owned(), FeatureLevels { min: 0, max, finalized: 1 })].into());
            }
        }
    };
    check(supporting([1, 1, 1]), expect![""]);
    check(
        supporting([2, 1, 2]),
        expect![[r#"
        warning upgrade: an upgrade is incomplete: an older release runs on broker 2
          $ features upgrade
    "#]],
    );
    check(
        supporting([2, 2, 2]),
        expect![[r#"
        warning upgrade: an upgrade is not finalized: f is at 1 of 2
          $ features upgrade
    "#]],
    );
}

#[test]
fn nothing_destructive_is_advised_without_a_quorum() {
    for quorum in [Quorum::Lost, Quorum::Unknown] {
        let found = findings(|facts| {
            facts.quorum = quorum;
            partition(facts).leader = None;
            facts.brokers.insert(4, Broker { is_fenced: true, ..Broker::default() });
            directory(facts, 1).space = Some((GIB, 100 * GIB));
            directory(facts, 1).largest_replicas.insert("t".to_owned(), 80 * GIB);
            directory(facts, 1).topic_bytes.insert("t".to_owned(), 80 * GIB);
            directory(facts, 2).is_offline = true;
            let partition = ("t".to_owned(), 0);
            facts.transactions =
                vec![Transaction { partition, producer_id: 7, start_offset: 0, age_ms: 1, owner: None }];
        });
        let (of_quorum, others): (Vec<_>, Vec<_>) = found.iter().partition(|finding| finding.check == Check::Quorum);
        assert!(of_quorum.iter().all(|finding| finding.fix.contains("docs/operate/quorum.md#lost-quorum")));
        assert_eq!(others.len(), 5);
        for finding in others {
            assert!(finding.command.is_none() && finding.fix.contains("Restore the quorum first"), "{finding:?}");
            assert!(!["LOSES", "DELETES", "replace", "abort"].iter().any(|word| finding.fix.contains(word)));
        }
    }
}

#[test]
fn a_cluster_with_zookeeper_gets_the_usual_advice() {
    let advice = |quorum| {
        let found = findings(|facts| {
            facts.quorum = quorum;
            partition(facts).isr = vec![1, 2];
        });
        Vec::from_iter(found.into_iter().map(|finding| (finding.fix, finding.command)))
    };
    let usual = advice(Quorum::Available(voters(3)));
    assert!(!usual.is_empty());
    assert_eq!(advice(Quorum::Absent), usual);
}

#[test]
fn a_silent_broker_has_probably_stopped() {
    for is_silent in [true, false] {
        let found = findings(|facts| {
            (broker(facts, 2).address_failure, broker(facts, 2).is_silent) = (Some("failure".to_owned()), is_silent);
        });
        assert_eq!(found[0].fix.starts_with("It has probably stopped"), is_silent);
    }
}

#[test]
fn a_fenced_broker_that_still_runs_is_not_removed() {
    let found = findings(|facts| {
        (broker(facts, 3).is_fenced, broker(facts, 3).is_cut_off) = (true, true);
        *partition(facts) = PartitionState { replicas: vec![3], ..PartitionState::default() };
        let Quorum::Available(voters) = &mut facts.quorum else { unreachable!() };
        voters[2].is_down = true;
    });
    let advice = found.iter().filter(|finding| finding.severity != Severity::Note);
    let advice = Vec::from_iter(advice.map(|finding| (finding.remedy.as_ref().unwrap().name(), &finding.command)));
    assert_eq!(advice, [("reconnect", &None); 3]);
}

#[test]
fn a_drain_is_advised_only_if_it_can_complete() {
    let advice = |replicas: &[i32], leader| {
        findings(|facts| {
            broker(facts, 3).is_fenced = true;
            *partition(facts) = PartitionState { leader, replicas: replicas.to_vec(), ..PartitionState::default() };
        })
    };
    let of_broker = |found: Vec<Finding>| found.into_iter().find(|finding| finding.check == Check::Brokers).unwrap();
    assert_eq!(of_broker(advice(&[1, 3], Some(1))).command.unwrap(), ["brokers", "drain", "3"]);
    for finding in [advice(&[1, 2, 3], Some(1)), advice(&[3], None)].map(of_broker) {
        assert!(finding.command.is_none() && finding.fix.contains("a new broker with node.id=3"), "{finding:?}");
    }
    assert!(advice(&[3], None)[0].fix.contains("start a new broker with the same node.id"));
    assert!(advice(&[1, 3], None)[0].fix.contains("LOSES the records that the remaining replicas lack"));
}

#[test]
fn stopped_brokers_that_share_a_partition_are_drained_together() {
    let commands = |spares: i32| {
        let found = findings(|facts| {
            facts.brokers.extend((4..4 + spares).map(|id| (id, Broker::default())));
            [2, 3].into_iter().for_each(|id| broker(facts, id).is_fenced = true);
            partition(facts).isr = vec![1];
        });
        let of_brokers = found.into_iter().filter(|finding| finding.check == Check::Brokers);
        Vec::from_iter(of_brokers.map(|finding| finding.command.unwrap_or_default().join(" ")))
    };
    assert_eq!(commands(2), ["brokers drain 2 3"; 2]);
    assert_eq!(commands(1), [""; 2], "one broker cannot take both replicas");
}

/// A broker that leads the tiered partition with its own number.
fn tiering(id: i32, partition: PartitionStatus) -> Status {
    let partitions = vec![PartitionStatus { topic: "t".to_owned(), partition: id, ..partition }];
    Status { broker_id: id, is_enabled: true, partitions, ..Status::default() }
}

#[test]
fn an_outage_of_the_store_is_one_finding_and_critical_if_records_are_only_there() {
    let down = |id, local_log_start_offset| {
        let partition =
            PartitionStatus { local_log_start_offset, upload_problem: Some("late".to_owned()), ..Default::default() };
        Status { store_problem: Some("refused".to_owned()), ..tiering(id, partition) }
    };
    check(|facts| facts.tiering = vec![Status::default()], expect![""]);
    check(
        |facts| facts.tiering = vec![down(1, 0), down(2, 5), Status { broker_id: 3, ..Status::default() }],
        expect![[r#"
        critical tiered-storage: the object store is unusable on broker 1, broker 2: refused
        warning tiered-storage: there is no object store on broker 3: other brokers have one
    "#]],
    );
}

#[test]
fn failing_reads_uploads_and_deletions() {
    let some = |problem: &str| Some(problem.to_owned());
    let statuses = vec![
        tiering(
            1,
            PartitionStatus {
                upload_problem: some("full"),
                read_problem: some("a.log is corrupt"),
                ..Default::default()
            },
        ),
        tiering(2, PartitionStatus { upload_problem: some("full too"), ..Default::default() }),
        Status {
            deletion_problem: some("denied"),
            claim_problem: some("cannot renew"),
            ..tiering(3, PartitionStatus::default())
        },
    ];
    check(
        |facts| facts.tiering = statuses,
        expect![[r#"
        critical tiered-storage: reads fail in t-1: a.log is corrupt
        warning tiered-storage: uploads fail in t-1, t-2: full
        warning tiered-storage: obsolete objects are not deleted: denied
        warning tiered-storage: cannot renew
    "#]],
    );
}

#[test]
fn the_advice_for_a_full_disk_keeps_the_history_of_a_tiered_topic() {
    let found = findings(|facts| {
        facts.topics.get_mut("t").unwrap().is_tiered = true;
        directory(facts, 1).space = Some((0, 100 * GIB));
        directory(facts, 1).largest_replicas.insert("t".to_owned(), 2 * GIB);
        directory(facts, 1).topic_bytes.insert("t".to_owned(), 2 * GIB);
    });
    assert_eq!(found[0].command.as_ref().unwrap().join(" "), "configs set topic t local.retention.bytes=1073741824");
}

/// Gives the cluster a balancer in `continuous` mode with nothing to do.
fn balancer(facts: &mut Facts) -> &mut messages::Status {
    let broker = |id| messages::Broker { id, condition: "active".to_owned(), replicas: 1, ..Default::default() };
    let mode = "continuous".to_owned();
    let brokers = facts.brokers.keys().copied().map(broker).collect();
    facts.balancer.get_or_insert(messages::Status { mode, brokers, ..Default::default() })
}

fn obstacle(reason: &str, is_lasting: bool) -> messages::Obstacle {
    messages::Obstacle { reason: reason.to_owned(), text: "no room".to_owned(), is_lasting, ..Default::default() }
}

#[test]
fn what_an_operator_has_told_the_balancer_is_a_note() {
    check(|facts| balancer(facts).obstacles = vec![obstacle("bytes", false)], expect![""]);
    let change = |facts: &mut Facts| {
        let status = balancer(facts);
        (status.is_paused, status.advised_moves, status.brokers[2].replicas) = (true, 2, 0);
        for (broker, condition) in status.brokers.iter_mut().zip(["maintenance", "draining", "draining"]) {
            broker.condition = condition.to_owned();
        }
    };
    check(
        change,
        expect![[r#"
        note balancer: the balancer is paused: it starts no repair, drain or other move
          $ balancer resume
        note balancer: broker 1 is in maintenance, and balancing waits for it
          $ brokers activate 1
        note balancer: broker 2 is being drained (replicas left: 1)
          $ brokers activate 2
        note balancer: broker 3 is drained, and gets no replicas
          $ brokers activate 3
        note balancer: the balancer advises 2 moves
          $ balancer plan
    "#]],
    );
}

#[test]
fn obstacles_and_stalled_moves_are_reported_unless_their_cause_is() {
    let blocked = |facts: &mut Facts| {
        let stalled = messages::Move { topic: "t".to_owned(), to: vec![1, 2, 3], ..Default::default() };
        balancer(facts).running = vec![messages::Move { obstacle: Some("too slow".to_owned()), ..stalled }];
        balancer(facts).obstacles = vec![obstacle("repair", true), obstacle("full-disk", true)];
    };
    check(
        blocked,
        expect![[r#"
        warning balancer: the move of t-0 is stalled: too slow
          $ balancer status
        warning balancer: the balancer cannot rebuild lost replicas: no room
          $ balancer status
        note balancer: a disk is nearly full: no room
          $ balancer status
    "#]],
    );
    let explained = |facts: &mut Facts| {
        blocked(facts);
        directory(facts, 3).is_offline = true;
    };
    check(explained, expect!["critical disks: log directory /data of broker 3 is offline\n"]);
}

#[test]
fn the_advice_for_a_fenced_broker_says_what_the_balancer_will_do() {
    let says = |change: fn(&mut messages::Status), expected: &str| {
        let found = findings(|facts| {
            broker(facts, 3).is_fenced = true;
            (partition(facts).replicas, partition(facts).isr) = (vec![1, 3], vec![1, 3]);
            facts.topics.values_mut().for_each(|topic| topic.min_insync_replicas = 1);
            let status = balancer(facts);
            (status.brokers[2].condition, status.brokers[2].dead_in_ms) = ("down".to_owned(), Some(899_000));
            change(status);
        });
        assert!(found[0].fix.contains(expected), "{found:?}");
        assert!(found[1..].iter().all(|finding| finding.problem.contains("paused")), "{found:?}");
    };
    says(|_| (), "rebuilds the replicas of broker 3 in about 15 minutes.");
    says(|status| status.brokers[2].condition = "dead".to_owned(), "rebuilds the replicas of broker 3 now.");
    says(|status| status.brokers[2].condition = "maintenance".to_owned(), "while it is in maintenance.");
    says(|status| status.mode = "advise".to_owned(), "while vltava.balancer.mode is advise.");
    says(|status| status.is_paused = true, "while it is paused.");
    says(
        |status| (status.brokers[2].condition, status.obstacles) = ("dead".to_owned(), vec![obstacle("repair", true)]),
        "cannot rebuild all the replicas of broker 3: no room.",
    );
}

#[test]
fn replicas_share_a_rack_only_if_no_other_can_take_one() {
    let is_reported = |racks: [Option<&str>; 3], replicas: &[i32], third: &str| {
        let found = findings(|facts| {
            (1..).zip(racks).for_each(|(id, rack)| broker(facts, id).rack = rack.map(str::to_owned));
            (partition(facts).replicas, partition(facts).isr) = (replicas.to_vec(), replicas.to_vec());
            balancer(facts).brokers[2].condition = third.to_owned();
        });
        found.iter().any(|finding| finding.problem == "replicas are in fewer racks than they could be: t-0")
    };
    let a = Some("a");
    let b = Some("b");
    assert!(is_reported([a, a, b], &[1, 2], "active"));
    assert!(!is_reported([a, a, b], &[1, 2], "draining"));
    assert!(!is_reported([a, a, b], &[1, 3], "active"));
    assert!(!is_reported([a, a, b], &[1, 2, 3], "active"));
    assert!(!is_reported([a, a, a], &[1, 2], "active"));
    assert!(!is_reported([a, a, None], &[1, 2], "active"));
}

/// Gives the brokers from 1 upwards one of these racks each. A hyphen is no rack.
fn place(facts: &mut Facts, racks: &str) {
    let template = broker(facts, 1).clone();
    for (id, rack) in (1..).zip(racks.chars()) {
        let rack = (rack != '-').then(|| rack.to_string());
        facts.brokers.insert(id, Broker { rack, address: format!("b{id}:9092"), ..template.clone() });
    }
}

#[test]
fn the_loss_of_a_rack_is_no_finding_without_racks_or_with_a_safe_spread() {
    for racks in ["---", "aaa", "aa-", "abc", "abcabc"] {
        check(|facts| place(facts, racks), expect![""]);
    }
}

#[test]
fn what_the_loss_of_each_rack_would_stop() {
    check(
        |facts| place(facts, "aab"),
        expect![[r#"
        note quorum: the loss of rack a would stop the metadata quorum: it has 2 of 3 voters (1, 2)
        note partitions: the loss of rack a would stop acks=all writes to t
          $ brokers can-stop --rack=a
    "#]],
    );
    let three_racks = |facts: &mut Facts| {
        place(facts, "aabc");
        (partition(facts).replicas, partition(facts).isr) = (vec![1, 3, 4], vec![1, 3, 4]);
    };
    check(
        three_racks,
        expect![[r#"
        warning quorum: the loss of rack a would stop the metadata quorum: it has 2 of 3 voters (1, 2)
          $ kafka-metadata-quorum --command-config server.properties add-controller
    "#]],
    );
    check(
        |facts| {
            three_racks(facts);
            facts.quorum = Quorum::Available(voters(4));
        },
        expect![[r#"
        warning quorum: the quorum has 4 voters, which tolerate no more failures than 3
          $ kafka-metadata-quorum remove-controller --controller-id 2 --controller-directory-id=d2
        note quorum: the loss of rack a would stop the metadata quorum: it has 2 of 4 voters (1, 2)
    "#]],
    );
}
