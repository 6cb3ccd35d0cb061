//! `tests/mirror/test_return_groups.py` checks the same against Kafka.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_coordinator::records::share_group::{GroupMetadata, MemberMetadata};
use vltava_coordinator::share::Cause;
use vltava_types::TimestampMs;

use super::*;
use crate::returning::batches;
use crate::share_states::ShareStates;

const JOBS: TopicPartition = TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };

fn group(group_id: &str) -> LogRecord {
    ShareGroupRecord::Group(Some(GroupMetadata::default())).encode(group_id)
}

/// Describes what a partition with this history gets, by the kind and the group of each record.
fn appended(history: &[LogRecord], start_offset: i64) -> String {
    let mut reader = QueueRecords::starting_at(Offset(start_offset));
    reader.segment(&batches(history, Offset(0), LeaderEpoch(0), TimestampMs(0)));
    let source = Source {
        image: &ClusterImage::default(),
        release: Release::V4_4,
        records: &[(PartitionIndex(0), reader.finish())].into(),
        epoch_end: &|_, _| None,
        state_partitions: 1,
        now_ms: 0,
    };
    let appends = to_kafka(&source, &mut Findings::default());
    let mut words = if appends.restated.is_empty() { vec![] } else { vec!["restated".to_owned()] };
    for record in appends.offsets_topic.values().flatten() {
        let sign = if record.value.is_some() { '+' } else { '-' };
        words.push(format!("{sign}{:x}{}", kind_of(record), owner_of(record).unwrap_or_default()));
    }
    words.join(" ")
}

#[test]
fn a_group_gets_its_list_and_loses_the_records_that_a_later_import_would_revive() {
    let head = ShareGroupRecord::Partition(JOBS, Some(StoredPartition::default())).encode("x");
    assert_eq!(appended(&[group("x"), head], 0), "-564cx +fx");
}

#[test]
fn a_history_that_kafka_would_refuse_is_restated() {
    let member = ShareGroupRecord::Member("m".to_owned(), Some(MemberMetadata::default())).encode("y");
    let history = [group("x"), ShareGroupRecord::Group(None).encode("x"), group("y"), member];
    assert_eq!(appended(&history, 0), "restated +ay +by +fy");
    assert_eq!(appended(&history[..2], 0), "restated -564c");
    assert_eq!(appended(&history, 2), "+fy");
}

#[test]
fn an_imported_target_assignment_is_deleted_after_those_of_its_members() {
    let of_kind = |kind: u8| LogRecord { key: [&[0, kind], &group("x").key[2..]].concat().into(), ..group("x") };
    assert_eq!(appended(&[group("x"), of_kind(13), of_kind(12)], 0), "-dx -cx +fx");
}

#[test]
fn the_list_that_an_import_has_left_does_not_revive_a_deleted_group() {
    assert_eq!(appended(&[PartitionList::default().encode("x")], 0), "restated -564c");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_round_trip_keeps_the_unfinished_records_below_the_valid_end(
        runs in prop::collection::vec((0..3_i64, 1..4_i64, 0..4_i16, any::<bool>()), 0..8),
        valid_end in 0..50_i64,
    ) {
        let mut ranges = vec![];
        let mut position = Offset(2);
        for (distance, length, delivery_count, is_rejected) in runs {
            let offsets = position.plus(distance)..position.plus(distance + length);
            position = offsets.end;
            ranges.push(UnfinishedRange { offsets, delivery_count, dead_letter: is_rejected.then_some(Cause::Rejected) });
        }
        let snapshot = Snapshot::with_unfinished(ranges.clone(), position.plus(1), LeaderEpoch::NONE);
        let end_offset = snapshot.end_offset().min(Offset(valid_end));
        let key = StateKey { group_id: "x".to_owned(), partition: JOBS };
        let mut states = ShareStates::default();
        states.replay(&state(&snapshot, end_offset, Release::V4_4).to_snapshot(&key, 0)).unwrap();

        ranges.retain(|range| range.offsets.start < end_offset);
        for range in &mut ranges {
            range.offsets.end = range.offsets.end.min(end_offset);
        }
        assert_eq!(states.0[&key].to_vltava(), Some(Snapshot::with_unfinished(ranges, end_offset, LeaderEpoch::NONE)));
    }

    #[test]
    fn of_overlapping_batches_the_highest_count_wins_and_then_the_highest_state(
        batches in prop::collection::vec((0..12_i64, 1..6_i64, 0..5_u8, 0..3_i16), 0..6),
        start_offset in 0..8_i64,
    ) {
        let batch = |(first, length, delivery_state, delivery_count)| {
            StateBatch { offsets: Offset(first)..Offset(first + length), delivery_state, delivery_count }
        };
        let state = State { start_offset: Some(Offset(start_offset)), batches: batches.into_iter().map(batch).collect() };
        let ranks = |state: &State, offset| {
            let covering = state.batches.iter().filter(|batch| batch.offsets.contains(&Offset(offset)));
            Vec::from_iter(covering.map(|batch| (batch.delivery_count, batch.delivery_state)))
        };
        let merged = state.merged();
        for offset in start_offset..20 {
            let before = ranks(&state, offset);
            let after = ranks(&merged, offset);
            assert!(after.len() <= 1);
            assert_eq!(before.into_iter().max().unwrap_or_default(), after.first().copied().unwrap_or_default());
        }
    }
}
