//! The findings about nodes and writers, on faked histories.

use vltava_admin_messages::events::Record;

use super::{Finding, Ongoing, find, without_writers};
use crate::metrics::*;
use crate::{Client, INTERVAL_MS, Samples, Store, Subject};

/// 08:00:00 UTC.
const START_MS: i64 = 1_800_000_000_000;

/// Records these rounds, and returns the findings after each.
fn run(rounds: i64, mut sample: impl FnMut(i64, &mut Samples)) -> Vec<Vec<Finding>> {
    let mut store = Store::default();
    let after_round = |round: i64| {
        let now_ms = START_MS + (round + 1) * INTERVAL_MS;
        let mut samples = Samples::at(now_ms);
        sample(round, &mut samples);
        store.record(samples);
        find(&store, now_ms)
    };
    (0..rounds).map(after_round).collect()
}

/// The events of these rounds, each after the number of its round.
fn events(rounds: i64, sample: impl FnMut(i64, &mut Samples)) -> Vec<String> {
    let mut ongoing = Ongoing::default();
    let mut messages = vec![];
    for (round, findings) in (0..).zip(run(rounds, sample)) {
        let events = ongoing.update(findings, START_MS + (round + 1) * INTERVAL_MS);
        messages.extend(events.into_iter().map(|event| format!("{round}: {}", event.message)));
    }
    messages
}

fn node(samples: &mut Samples, values: &[(Metric, f64)]) {
    values.iter().for_each(|(metric, value)| samples.push(*metric, Subject::node(1), *value));
}

fn follower(samples: &mut Samples, id: &str, wait_ms: f64) {
    samples.push(NODE_FOLLOWER_WAIT_MS, Subject::node(1).with_label(id), wait_ms);
}

fn client(name: &str) -> Client {
    Client { user: "User:ANONYMOUS".to_owned(), address: format!("10.0.0.{}", name.len()), client_id: name.to_owned() }
}

fn writer(topic: &str, name: &str) -> Subject {
    Subject::topic(topic).with_client(client(name))
}

fn takeover(samples: &mut Samples, name: &str) {
    samples.push(PRODUCER_TAKEOVERS, Subject::node(1).with_client(client(name)).with_label("books"), 1.0);
}

/// A round in which one partition has got most of a topic's records.
#[derive(Clone, Copy)]
struct Skew {
    topic: &'static str,
    partitions: f64,
    partition: i32,
    records: f64,
    other_records: f64,
    record_bytes: f64,
    has_keys: bool,
}

const HOT_KEY: Skew = Skew {
    topic: "views",
    partitions: 4.0,
    partition: 2,
    records: 90.0,
    other_records: 10.0,
    record_bytes: 100.0,
    has_keys: true,
};

impl Skew {
    fn push(self, samples: &mut Samples) {
        let topic = Subject::topic(self.topic);
        let partition = topic.clone().with_partition(self.partition);
        samples.push(TOPIC_PARTITIONS, topic.clone(), self.partitions);
        samples.push(TOPIC_BYTES_IN, topic, self.records * self.record_bytes);
        samples.push(HOT_PARTITION_RECORDS, partition.clone(), self.records);
        samples.push(HOT_PARTITION_OTHER_RECORDS, partition.clone(), self.other_records);
        samples.push(HOT_PARTITION_HAS_KEYS, partition, f64::from(self.has_keys));
        samples.push(WRITER_RECORDS, writer(self.topic, "shop"), self.records);
    }
}

#[test]
fn stalls_are_named_with_their_time_and_length() {
    let found = events(30, |round, samples| {
        let stalled_ms = if (6..10).contains(&round) { 7000.0 } else { 0.0 };
        node(
            samples,
            &[(NODE_STALLED_MS, stalled_ms), (NODE_PAUSED_MS, stalled_ms), (NODE_STALL_MS, stalled_ms / 7.0)],
        );
    });
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].starts_with("6: node 1 stalled for about 7 s"), "{found:?}");
    let summary =
        "node 1 stalled for about 28 s between 08:01:00 UTC and 08:01:40 UTC, for up to 1 s at a time: its whole";
    assert!(found[1].contains(summary), "{found:?}");
}

#[test]
fn a_stall_has_a_cause() {
    let cause = |cpu_ms, paused_ms| {
        let stall = [(NODE_STALLED_MS, 4000.0), (NODE_STALLED_FOR_CPU_MS, cpu_ms), (NODE_PAUSED_MS, paused_ms)];
        run(1, |_, samples| node(samples, &stall))[0][0].details[0].1.clone()
    };
    assert_eq!([cause(3900.0, 4000.0), cause(100.0, 4000.0), cause(100.0, 0.0)], ["cpu", "paused", "disk"]);
}

#[test]
fn stalls_are_a_warning_only_while_they_go_on() {
    let rounds = run(10, |round, samples| node(samples, &[(NODE_STALLED_MS, if round < 8 { 5000.0 } else { 0.0 })]));
    let severities = rounds.iter().map(|findings| if findings[0].kind.is_warning { 'w' } else { 'n' });
    assert_eq!(String::from_iter(severities), "nnnnnwwwnn");
}

/// Writes take 300 ms from the third minute on. Returns what they waited for.
fn slow_writes(cpu_wait: f64, commit_ms: f64, follower_ms: [f64; 2]) -> String {
    let found = events(30, |round, samples| {
        if round < 12 {
            return node(samples, &[(NODE_PRODUCE_MS, 5.0)]);
        }
        node(samples, &[(NODE_PRODUCE_MS, 300.0), (NODE_CPU_WAIT, cpu_wait), (NODE_LONGEST_COMMIT_MS, commit_ms)]);
        node(samples, &[(NODE_STALL_MS, cpu_wait * 2.0)]);
        follower(samples, "2", follower_ms[0]);
        follower(samples, "3", follower_ms[1]);
    });
    let start = "15: writes to node 1 were slow for 40 s, between 08:02:00 UTC and 08:02:40 UTC, taking 300 ms on \
                 average and up to 300 ms: ";
    assert_eq!(found.len(), 1, "{found:?}");
    found[0].strip_prefix(start).expect(&found[0]).to_owned()
}

#[test]
fn slow_writes_name_the_cpu_the_disk_or_the_follower() {
    assert_eq!(slow_writes(60.0, 200.0, [250.0, 280.0]), "the node was short of CPU");
    assert_eq!(slow_writes(2.0, 200.0, [5.0, 9.0]), "its disk took up to 200 ms for a commit");
    assert_eq!(slow_writes(40.0, 400.0, [90.0, 90.0]), "its disk took up to 400 ms for a commit");
    assert_eq!(slow_writes(2.0, 5.0, [5.0, 280.0]), "they waited up to 280 ms for follower 3");
    assert_eq!(slow_writes(60.0, 20.0, [280.0, 20.0]), "they waited up to 280 ms for follower 2");
    assert_eq!(slow_writes(2.0, 5.0, [250.0, 280.0]), "they waited up to 280 ms for followers 2 and 3");
    assert_eq!(slow_writes(2.0, 5.0, [5.0, 5.0]), "neither its CPU, its disk nor a follower explains it");
}

#[test]
fn slow_writes_end_two_minutes_after_the_last_and_name_a_cause_that_has_changed() {
    let found = events(70, |round, samples| match round {
        12..20 => node(samples, &[(NODE_PRODUCE_MS, 300.0), (NODE_CPU_WAIT, 60.0)]),
        30 | 40 | 41 | 42 | 50 => {
            node(samples, &[(NODE_PRODUCE_MS, 300.0)]);
            follower(samples, "2", 280.0);
        }
        _ => node(samples, &[(NODE_PRODUCE_MS, 5.0)]),
    });
    assert_eq!(Vec::from_iter(found.iter().filter_map(|event| event.split(':').next())), ["15", "64"]);
    let causes = "at first the node was short of CPU, and at last they waited up to 280 ms for follower 2";
    assert!(found[1].ends_with(causes), "{found:?}");
}

#[test]
fn every_writer_can_be_hidden() {
    let rounds = run(40, |round, samples| {
        node(samples, &[(NODE_CLOCK_COMPARED, 1.0)]);
        if round < 12 {
            HOT_KEY.push(samples);
            samples.push(WRITER_CLOCK_AHEAD_MS, writer("views", "shop"), 60_000.0);
            takeover(samples, if round % 2 == 0 { "a" } else { "bb" });
        }
    });
    let mut ongoing = Ongoing::default();
    let events = Vec::from_iter(rounds.into_iter().flat_map(|findings| ongoing.update(findings, 0)));
    assert_eq!(events.len(), 6);
    for event in events {
        let shown = without_writers(Record::new(&event, 1, 0)).unwrap();
        assert!(!format!("{shown:?}").contains("10.0.0."), "{shown:?}");
    }
}

#[test]
fn writes_that_always_take_a_while_are_not_slow() {
    assert_eq!(events(60, |_, samples| node(samples, &[(NODE_PRODUCE_MS, 150.0)])), [""; 0]);
    assert_eq!(events(60, |_, samples| node(samples, &[(NODE_PRODUCE_MS, 900.0)])).len(), 1);
}

#[test]
fn a_hot_partition_is_named_with_its_writer_while_it_lasts() {
    let found = events(40, |round, samples| {
        if (6..30).contains(&round) {
            HOT_KEY.push(samples);
            samples.push(WRITER_RECORDS, writer("views", "other"), 5.0);
        }
    });
    let begun = "14: partition views-2 takes 90 % of the writes to its topic's 4 partitions, 90 records a second, since \
                 08:01:00 UTC; the busiest writer is client \"shop\" at 10.0.0.4";
    assert_eq!(found[0], begun);
    assert!(found.len() == 2 && found[1].contains("partition-hot has ended"), "{found:?}");
}

#[test]
fn a_partition_is_hot_only_with_enough_traffic_that_no_sticky_partitioner_explains() {
    let is_hot = |skew: Skew| !events(18, |_, samples| skew.push(samples)).is_empty();
    let unkeyed = Skew { has_keys: false, ..HOT_KEY };
    assert!(is_hot(Skew { other_records: 0.0, ..HOT_KEY }));
    assert!(is_hot(unkeyed));
    assert!(is_hot(Skew { other_records: 0.0, record_bytes: 2000.0, ..unkeyed }));
    assert!(!is_hot(Skew { other_records: 0.0, ..unkeyed }));
    assert!(!is_hot(Skew { records: 6.0, other_records: 0.0, ..HOT_KEY }));
    assert!(!is_hot(Skew { partitions: 1.0, other_records: 0.0, ..HOT_KEY }));
    assert!(!is_hot(Skew { partitions: 2.0, other_records: 30.0, ..HOT_KEY }));
}

/// The first event, if these writers are 25 minutes ahead and those are right.
fn clocks(is_compared: bool, ahead: &[&str], right: &[&str]) -> String {
    let found = events(6, |_, samples| {
        node(samples, &[(NODE_CLOCK_COMPARED, f64::from(is_compared))]);
        ahead.iter().for_each(|name| samples.push(WRITER_CLOCK_AHEAD_MS, writer("readings", name), 1_500_000.0));
        ahead.iter().chain(right).for_each(|name| samples.push(WRITER_RECORDS, writer("readings", name), 1.0));
    });
    found[0].clone()
}

#[test]
fn a_producer_is_blamed_only_if_another_clock_agrees_with_the_node() {
    let blamed =
        "2: the clock of client \"a\" at 10.0.0.1 is 25 min ahead, by the timestamps of its records in topic readings";
    assert_eq!(clocks(true, &["a"], &[]), blamed);
    assert_eq!(clocks(false, &["a"], &["bb"]), blamed);
    let doubted = "2: either the clock of node 1 is 25 min behind";
    assert!(clocks(false, &["a"], &[]).starts_with(doubted));
    assert!(clocks(true, &["a", "bb", "ccc"], &[]).starts_with(doubted));
}

#[test]
fn producers_that_fence_each_other_are_both_named() {
    let found = events(4, |round, samples| takeover(samples, if round % 2 == 0 { "a" } else { "bb" }));
    let text = "2: client \"a\" at 10.0.0.1 and client \"bb\" at 10.0.0.2 share a transactional id, and have fenced each \
                other 3 times since 08:00:00 UTC: books";
    assert_eq!(found, [text]);
    assert!(events(4, |_, samples| takeover(samples, "a"))[0].starts_with("2: two producers of client \"a\""));
}

#[test]
fn slow_fencing_ends_only_after_its_last_takeover() {
    let found = events(120, |round, samples| {
        if [0, 1, 2, 17, 32, 47].contains(&round) {
            takeover(samples, "a");
        }
    });
    assert_eq!(Vec::from_iter(found.iter().filter_map(|event| event.split(':').next())), ["2", "67"]);
}

#[test]
fn a_healthy_week_is_quiet() {
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random = move || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 40) as f64 / f64::from(1 << 24)
    };
    let mut sticky = Skew { topic: "logs", partitions: 2.0, other_records: 0.0, has_keys: false, ..HOT_KEY };
    let mut sample = |round: i64, samples: &mut Samples| {
        // Days are busier than nights. Every few minutes has a hiccup, and every day a restart.
        let load = 1.0 + (round as f64 * std::f64::consts::TAU / 8640.0).sin().abs() * 5.0;
        let hiccup_ms = if round % 29 == 0 { 300.0 + 1500.0 * random() } else { 0.0 };
        if round % 8640 < 3 {
            return;
        }
        node(samples, &[(NODE_STALLED_MS, hiccup_ms), (NODE_CLOCK_COMPARED, 1.0)]);
        node(samples, &[(NODE_PRODUCE_MS, load * (2.0 + 10.0 * random()) + hiccup_ms / 10.0)]);
        node(samples, &[(NODE_PRODUCE_P99_MS, load * 100.0 * random() + 2.0 * hiccup_ms)]);

        // A sticky partitioner with batches of 1 MiB picks a partition at random, which may be the same again.
        if round % 12 == 0 {
            sticky.partition = i32::from(random() < 0.5);
        }
        sticky.push(samples);
        // One customer is imported each hour, and a quiet topic has one key.
        if round % 360 < 6 {
            HOT_KEY.push(samples);
        }
        Skew { topic: "settings", records: 5.0 + 4.0 * random(), other_records: 0.0, ..HOT_KEY }.push(samples);
        // A stray timestamp, and a deployment that is rolled back at once.
        if round % 1000 == 0 {
            samples.push(WRITER_CLOCK_AHEAD_MS, writer("views", "shop"), 60_000.0);
            takeover(samples, "a");
        }
    };
    let mut store = Store::default();
    for round in 0..7 * 8640 {
        let now_ms = START_MS + (round + 1) * INTERVAL_MS;
        let mut samples = Samples::at(now_ms);
        sample(round, &mut samples);
        store.record(samples);
        // Most findings last two minutes. A prime meets every phase of the patterns.
        if round % 11 == 0 {
            assert_eq!(find(&store, now_ms), [], "round {round}");
        }
    }
}
