//! Metadata logs that a test cannot make Kafka write. `tests/mirror/test_import.py` reads real ones.

use bytes::Bytes;
use vltava_metadata::PartitionRecord;
use vltava_protocol::batch::{BatchBuilder, ControlKind};
use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TimestampMs, TopicPartition};

use crate::{Converted, InternalLog, KafkaMetadata, LogEnd, Options, Refusal, Replay, Unsupported};

const LEADER_CHANGE: i16 = 2;

/// In leader epoch 5 and partition epoch 8.
pub(crate) fn leaderless(id: TopicPartition, replicas: &[i32], isr: &[i32], eligible: &[i32]) -> PartitionRecord {
    let brokers = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(BrokerId));
    PartitionRecord {
        topic_id: id.topic_id,
        partition: id.partition,
        replicas: brokers(replicas),
        isr: brokers(isr),
        eligible_leader_replicas: brokers(eligible),
        last_known_eligible_replicas: vec![],
        last_known_leader: None,
        adding_replicas: vec![],
        removing_replicas: vec![],
        leader: None,
        leader_recovering: false,
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(8),
    }
}

fn text(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

fn ids(ids: &[i32]) -> Vec<u8> {
    [ids.len() as u8 + 1].into_iter().chain(ids.iter().flat_map(|id| id.to_be_bytes())).collect()
}

/// Of version 0. The fields must end with their tagged ones.
fn record(kind: u8, fields: &[&[u8]]) -> Vec<u8> {
    [&[1, kind, 0][..], &fields.concat()].concat()
}

fn feature(name: &str, level: i16) -> Vec<u8> {
    record(12, &[&text(name), &level.to_be_bytes(), &[0]])
}

fn topic(name: &str, id: u8) -> Vec<u8> {
    record(2, &[&text(name), &[id; 16], &[0]])
}

/// Broker 1 leads in epoch 5.
fn partition(id: u8, adding: &[i32]) -> Vec<u8> {
    let replicas = ids(&[1, 2]);
    let numbers = [1, 5, 9].map(i32::to_be_bytes).concat();
    record(3, &[&[0; 4], &[id; 16], &replicas, &replicas, &ids(&[]), &ids(adding), &numbers, &[0]])
}

fn config(topic: &str, name: &str, value: &str) -> Vec<u8> {
    record(4, &[&[2], &text(topic), &text(name), &text(value), &[0]])
}

/// A file with one record in each batch.
struct File {
    bytes: Vec<u8>,
    end: LogEnd,
}

impl File {
    fn at(offset: i64) -> Self {
        Self { bytes: vec![], end: LogEnd { epoch: 1, offset } }
    }

    /// Three records after the leader's.
    fn formed() -> Self {
        Self::at(0).control(LEADER_CHANGE, &[]).with([
            feature("metadata.version", 21),
            topic("t", 1),
            partition(1, &[]),
        ])
    }

    fn control(self, kind: i16, value: &[u8]) -> Self {
        let mut batch = self.builder().control();
        batch.append_control(TimestampMs(0), ControlKind::Other(kind), value);
        self.push(batch)
    }

    fn with(self, records: impl IntoIterator<Item = Vec<u8>>) -> Self {
        records.into_iter().fold(self, |file, record| file.keyed(None, Some(&record)))
    }

    fn keyed(self, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        let mut batch = self.builder();
        batch.append(TimestampMs(0), key, value, &[]);
        self.push(batch)
    }

    fn in_epoch(mut self, epoch: i32) -> Self {
        self.end.epoch = epoch;
        self
    }

    fn builder(&self) -> BatchBuilder {
        BatchBuilder::new().base_offset(Offset(self.end.offset)).leader_epoch(LeaderEpoch(self.end.epoch))
    }

    fn push(mut self, batch: BatchBuilder) -> Self {
        self.bytes.extend(batch.build());
        self.end.offset += 1;
        self
    }

    fn read(&self) -> Result<KafkaMetadata, Refusal> {
        let mut replay = Replay::default();
        replay.segment(0, &self.bytes.clone().into(), true).map(|()| replay.finish())
    }

    /// The names of the topics, or the refusals.
    fn import(&self, left_behind: &[Unsupported]) -> String {
        let options = Options { left_behind: left_behind.iter().copied().collect(), ..Options::default() };
        match self.read().map(|metadata| (metadata.convert(&options).refusals, metadata.topic_ids)) {
            Ok((refusals, topics)) if refusals.is_empty() => Vec::from_iter(topics.into_keys()).join(" "),
            Ok((refusals, _)) => refusals.iter().map(ToString::to_string).collect(),
            Err(refusal) => refusal.to_string(),
        }
    }
}

#[test]
fn what_cannot_be_imported_is_refused_by_name() {
    let cases = [
        (vec![1, 99, 0], "type 99 in version 0"),
        (vec![1, 3, 9], "type 3 in version 9"),
        (vec![0, 2, 0], "of Kafka 2.8"),
        (feature("metadata.version", 34), "metadata.version at level 34"),
        (feature("new.version", 1), "new.version at level 1"),
        (record(21, &[&[1, 0]]), "migrating from ZooKeeper"),
        (record(21, &[&[2, 0]]), "migrating from ZooKeeper"),
        (partition(1, &[2]), "t-0 is being reassigned"),
        (partition(2, &[]), "its topic is unknown"),
        (config("t", "remote.storage.enable", "true"), "add tiered-segments to"),
        (
            record(10, &[&text("User:a"), &text("User:a"), &[1], &[0; 24], &text("id"), &[0]]),
            "add delegation-tokens to",
        ),
        (config("t", "cleanup.policy", "shred"), "the config cleanup.policy of topic t"),
    ];
    for (record, expected) in cases {
        let outcome = File::formed().with([record]).import(&[]);
        assert!(outcome.contains(expected), "{outcome}");
    }
    let tiered = File::formed().with([config("t", "remote.storage.enable", "true")]);
    assert_eq!(tiered.import(&[Unsupported::TieredSegments]), "t");
}

#[test]
fn every_older_metadata_version_and_a_finished_migration_are_imported() {
    for level in 1..=33 {
        assert_eq!(File::formed().with([feature("metadata.version", level)]).import(&[]), "t");
    }
    assert_eq!(File::formed().with([2, 1, 3].map(|state| record(21, &[&[state, 0]]))).import(&[]), "t");
}

#[test]
fn a_registered_broker_shows_that_a_cluster_without_feature_records_was_formed() {
    let endpoint = [&[2][..], &text("PLAINTEXT"), &text("host"), &9092_u16.to_be_bytes(), &[0, 0, 0]].concat();
    let broker = record(0, &[&1_i32.to_be_bytes(), &[7; 16], &1_i64.to_be_bytes(), &endpoint, &[1, 0, 0, 0]]);
    let elected = File::at(0).control(LEADER_CHANGE, &[]);
    assert!(elected.import(&[]).contains("never formed"));
    assert_eq!(elected.with([broker, topic("t", 1), partition(1, &[])]).import(&[]), "t");
}

#[test]
fn a_snapshot_may_end_inside_a_batch() {
    let snapshot = File::at(0).control(3, &[]).with([topic("before", 1)]).control(4, &[]);
    let mut replay = Replay::from_snapshot(LogEnd { epoch: 1, offset: 1 }, &snapshot.bytes.into()).expect("valid");
    let mut batch = File::at(0).builder();
    for record in [topic("before", 1), topic("after", 2)] {
        batch.append(TimestampMs(0), None, Some(&record), &[]);
    }
    replay.segment(0, &File::at(0).push(batch).bytes.into(), true).expect("valid");
    assert_eq!(Vec::from_iter(replay.finish().topic_ids.into_keys()), ["after", "before"]);
}

#[test]
fn only_a_transaction_that_has_ended_counts() {
    let [begin, end, abort] = [23, 24, 25].map(|kind| record(kind, &[&[0]]));
    let ended = [begin.clone(), topic("ended", 2), end];
    let log = File::formed().with(ended).with([begin.clone(), topic("aborted", 3), abort, begin, topic("open", 4)]);
    assert_eq!(log.import(&[]), "ended t");
}

#[test]
fn a_torn_last_write_is_dropped_but_damage_before_it_is_refused() {
    let intact = File::formed().bytes.len();
    let whole = File::formed().with([topic("last", 2)]);
    for length in intact..whole.bytes.len() {
        assert_eq!(File { bytes: whole.bytes[..length].to_vec(), ..whole }.import(&[]), "t");
    }
    for position in 0..intact {
        let mut damaged = File { bytes: whole.bytes.clone(), ..whole };
        damaged.bytes[position] ^= 0x10;
        assert!(matches!(damaged.read(), Err(Refusal::Damaged(_))), "{position}");
    }
}

#[test]
fn an_epoch_may_begin_ahead_of_its_leader_change() {
    let first = File::at(0).in_epoch(12).with([feature("metadata.version", 11)]).control(LEADER_CHANGE, &[]);
    assert_eq!(first.read().expect("valid").end(), LogEnd { epoch: 12, offset: 2 });
    let later = first.in_epoch(14).with([topic("t", 1), partition(1, &[])]).control(LEADER_CHANGE, &[]);
    assert_eq!(later.import(&[]), "t");
    assert_eq!(later.read().expect("valid").end(), LogEnd { epoch: 14, offset: 5 });
}

#[test]
fn an_epoch_that_only_the_last_records_have_does_not_make_a_log_more_recent() {
    let log = File::formed().in_epoch(9).with([topic("last", 2)]);
    assert_eq!(log.import(&[]), "last t");
    assert_eq!(log.read().expect("valid").end(), LogEnd { epoch: 1, offset: 5 });
    assert!(matches!(log.in_epoch(1).with([topic("after", 3)]).read(), Err(Refusal::Damaged(_))));
}

#[test]
fn the_metadata_version_tells_kafka_3_from_kafka_4() {
    let is_of_kafka_3 =
        |level| File::formed().with([feature("metadata.version", level)]).read().unwrap().is_of_kafka_3();
    assert_eq!([21, 22].map(is_of_kafka_3), [true, false]);
}

#[test]
fn naming_the_same_leader_again_raises_its_epoch() {
    let change = |tagged: &[u8]| record(5, &[&[0; 4], &[1; 16], tagged]);
    let same_leader = change(&[1, 1, 4, 0, 0, 0, 1]);
    let smaller_isr = change(&[1, 0, 5, 2, 0, 0, 0, 1]);
    let metadata = File::formed().with([same_leader, smaller_isr]).read().expect("valid");
    let found = &metadata.topics[&metadata.topic_ids["t"]].partitions[&0];
    assert_eq!((found.leader_epoch.0, found.partition_epoch.0, &found.isr[..]), (6, 11, &[BrokerId(1)][..]));
}

#[test]
fn the_log_continues_a_complete_snapshot_with_its_voters() {
    let endpoint = [&text("CONTROLLER")[..], &text("host"), &9093_u16.to_be_bytes(), &[0]].concat();
    let voters = [&[0, 0, 2, 0, 0, 0, 7][..], &[9; 16], &[2], &endpoint, &[0, 0, 0, 1, 0, 0, 0]].concat();
    let begun = File::at(0).control(3, &[]).control(6, &voters).with([topic("t", 1)]);
    let end = LogEnd { epoch: 1, offset: 3 };
    assert!(Replay::from_snapshot(end, &begun.bytes.clone().into()).is_err());
    let snapshot = Bytes::from(begun.control(4, &[]).bytes);
    let continued = |base_offset, segment: File| {
        let mut replay = Replay::from_snapshot(end, &snapshot)?;
        replay.segment(base_offset, &segment.bytes.into(), true).map(|()| replay.finish())
    };
    let metadata = continued(0, File::formed()).expect("valid");
    assert_eq!((metadata.end().offset, metadata.voters("controller")[&BrokerId(7)].port), (4, 9093));
    assert!(continued(4, File::at(4).with([topic("later", 2)])).is_err());
}

#[test]
fn a_coordinator_record_of_an_unknown_version_is_refused_until_it_is_deleted() {
    let key = [0, 2, 0, 1, b'g'];
    let refusals = |log: &File| {
        let mut internal = InternalLog::of("__consumer_offsets").expect("known");
        let mut converted = Converted::default();
        internal.segment(&log.bytes.clone().into());
        internal.finish("__consumer_offsets-0", &Options::default(), &mut converted);
        converted.refusals.iter().map(ToString::to_string).collect::<String>()
    };
    let log = File::at(0).keyed(Some(&key), Some(&[0, 99]));
    assert!(refusals(&log).contains("it belongs to \"g\""));
    assert_eq!(refusals(&log.keyed(Some(&key), None)), "");
}
