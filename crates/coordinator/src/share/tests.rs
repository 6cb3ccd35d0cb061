mod properties;

use std::ops::Range;

use vltava_protocol::batch::{self, MAX_DECOMPRESSED_BYTES, Record};
use vltava_protocol::share::AcknowledgeType::{self, Accept, Gap, Reject, Release, Renew};
use vltava_types::share::LeaderReport;
use vltava_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};

use super::AcknowledgeError::{Malformed, NotHeld, PastAcquired, RenewalDisabled};
use super::*;
use crate::Now;

/// A share partition with its log and clocks.
struct Queue {
    partition: SharePartition,
    config: ShareConfig,
    log: Vec<LogBatch>,
    now: Now,
}

impl Queue {
    /// The log has one batch of `records`.
    fn new(records: i64) -> Self {
        let config = ShareConfig { dead_letter_topic: Some("dlq.jobs".to_owned()), ..ShareConfig::default() };
        let now = Now { monotonic_ms: 0, wall_clock: TimestampMs(1_800_000_000_000) };
        let partition =
            SharePartition::restore(Snapshot::starting_at(Offset(0), LeaderEpoch(0)), Offset(0), &config, now);
        Self {
            partition,
            config,
            log: vec![LogBatch { offsets: Offset(0)..Offset(records), is_deliverable: true }],
            now,
        }
    }

    /// Returns each acquired offset with its delivery count.
    fn fetch(&mut self, member: &str, max_records: i64, is_exact: bool) -> Vec<(i64, i16)> {
        let Some(offset) = self.partition.next_offset(&self.config) else { return Vec::new() };
        let batches = &self.log[self.log.partition_point(|batch| batch.offsets.end <= offset)..];
        let demand = Demand { member: member.into(), max_records, is_exact, has_records: false };
        let ranges = self.partition.acquire(offset, batches, &demand, &self.config, self.now.monotonic_ms).ranges;
        assert!(ranges.iter().all(|it| runs::overlap(&it.offsets, &batches[it.batch].offsets) == it.offsets));
        ranges.iter().flat_map(|it| numbers(&it.offsets).map(|offset| (offset, it.delivery_count))).collect()
    }

    fn acknowledge(&mut self, member: &str, first: i64, kinds: &[AcknowledgeType]) -> Result<(), AcknowledgeError> {
        let types = Vec::from_iter(kinds.iter().map(|kind| *kind as i8));
        let parsed = Acknowledgements::parse([(first, first + types.len() as i64 - 1, &types[..])], true)?;
        self.partition.acknowledge(member, &parsed, &self.config, self.now.monotonic_ms)
    }

    fn advance(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.now.wall_clock.0 += ms.cast_signed();
        self.partition.expire(&self.config, self.now.monotonic_ms);
    }

    fn stored(&self) -> Vec<u8> {
        self.partition.snapshot(LeaderEpoch(0), self.now).encode()
    }

    /// The new leader's monotonic clock starts at 0.
    fn fail_over(&mut self, valid_end: i64, clock_difference_ms: i64) {
        let snapshot = Snapshot::decode(&self.stored()).expect("a valid snapshot");
        self.now = Now { monotonic_ms: 0, wall_clock: TimestampMs(self.now.wall_clock.0 + clock_difference_ms) };
        self.partition = SharePartition::restore(snapshot, Offset(valid_end), &self.config, self.now);
    }
}

impl Snapshot {
    /// For each offset below the end: its delivery count and state, or nothing if it is finished.
    pub(crate) fn states(&self) -> Vec<Option<impl PartialEq + use<>>> {
        let mut states = vec![None; self.end_offset.0 as usize];
        for run in &self.runs {
            numbers(&run.offsets)
                .for_each(|offset| states[offset as usize] = Some((run.delivery_count, run.state.clone())));
        }
        states
    }
}

const fn numbers(offsets: &Range<Offset>) -> Range<i64> {
    offsets.start.0..offsets.end.0
}

#[test]
fn malformed_acknowledgements_are_refused() {
    let cases: [&[(i64, i64, &[i8])]; 8] = [
        &[(-1, 0, &[1])],
        &[(1, 0, &[1])],
        &[(0, i64::MAX, &[1])],
        &[(0, 0, &[])],
        &[(0, 2, &[1, 1])],
        &[(0, 0, &[5])],
        &[(0, 0, &[Renew as i8])],
        &[(0, 1, &[1]), (1, 2, &[1])],
    ];
    for batches in cases {
        assert_eq!(Acknowledgements::parse(batches.iter().copied(), false), Err(Malformed), "{batches:?}");
    }
}

#[test]
fn a_refused_acknowledgement_changes_nothing() {
    let mut queue = Queue::new(4);
    queue.config.allows_renewal = false;
    queue.fetch("a", 2, true);
    queue.fetch("b", 1, true);
    assert_eq!(queue.acknowledge("a", 0, &[Accept, Reject, Gap]), Err(NotHeld(Offset(2))));
    assert_eq!(queue.acknowledge("a", 0, &[Accept, Renew]), Err(RenewalDisabled));
    assert_eq!(queue.acknowledge("b", 2, &[Accept, Accept]), Err(PastAcquired));
    assert_eq!((queue.partition.in_flight(), queue.partition.version()), (3, 0));
}

#[test]
fn a_slow_record_uses_only_one_lock() {
    let mut queue = Queue::new(10);
    queue.config.max_record_locks = 2;
    queue.fetch("slow", 1, true);
    for offset in 1..10 {
        assert_eq!(queue.fetch("a", 5, true), [(offset, 1)]);
        assert_eq!(queue.fetch("b", 5, false), []);
        assert_eq!(queue.acknowledge("a", offset, &[Accept]), Ok(()));
    }
}

#[test]
fn a_record_that_crashes_its_members_is_the_only_dead_letter() {
    for (limit, poison) in (2..=10).flat_map(|limit| [0, 37, 99].map(|poison| (limit, poison))) {
        let mut queue = Queue::new(100);
        queue.config.delivery_limit = limit;
        while let records @ [(first, _), ..] = &queue.fetch("a", 500, false)[..] {
            if records.iter().any(|(offset, _)| *offset == poison) {
                queue.partition.release_member("a", &queue.config, 0);
            } else {
                assert_eq!(queue.acknowledge("a", *first, &vec![Accept; records.len()]), Ok(()));
            }
        }
        let letter = DeadLetter { offset: Offset(poison), delivery_count: limit, cause: Cause::DeliveryLimit };
        assert_eq!(Vec::from_iter(queue.partition.pending_dead_letters()), [letter]);
    }
}

#[test]
fn a_failing_delivery_shrinks_and_takes_no_new_record() {
    for (batch, max_records, is_exact) in [(20, 500, false), (200, 20, true)] {
        let mut queue = Queue::new(batch);
        let sizes = [1, 2, 3, 4, 5].map(|_| {
            let size = queue.fetch("a", max_records, is_exact).len();
            queue.partition.release_member("a", &queue.config, 0);
            size
        });
        assert_eq!(sizes, [20, 20, 20, 10, 1]);
    }

    let mut queue = Queue::new(100);
    queue.fetch("a", 500, false);
    assert_eq!(queue.acknowledge("a", 1, &[Accept; 99]), Ok(()));
    for count in [2, 3] {
        assert_eq!(queue.acknowledge("a", 0, &[Release]), Ok(()));
        assert_eq!(queue.fetch("a", 500, false), [(0, count)]);
    }
    assert_eq!(queue.acknowledge("a", 0, &[Release]), Ok(()));
    queue.log.push(LogBatch { offsets: Offset(100)..Offset(200), is_deliverable: true });
    assert_eq!(queue.fetch("a", 500, false), [(0, 4)]);
}

#[test]
fn a_new_leaders_clock_cannot_extend_a_back_off_beyond_its_length() {
    for (clock_difference_ms, left_ms) in [(0, 700), (60_000, 0), (-60_000, 1000)] {
        let mut queue = Queue::new(1);
        queue.config.backoff_ms = 1000;
        queue.fetch("a", 1, true);
        assert_eq!(queue.acknowledge("a", 0, &[Release]), Ok(()));
        queue.advance(300);
        queue.fail_over(1, clock_difference_ms);
        assert_eq!(queue.partition.next_deadline_ms(), Some(left_ms));
    }
}

#[test]
fn a_lower_back_off_applies_to_waiting_records_and_a_higher_one_does_not() {
    for (backoff_ms, due_ms) in [(0, None), (100, Some(400)), (900, Some(1000)), (5000, Some(1000))] {
        let mut queue = Queue::new(1);
        queue.config.backoff_ms = 1000;
        queue.fetch("a", 1, true);
        assert_eq!(queue.acknowledge("a", 0, &[Release]), Ok(()));
        queue.config.backoff_ms = backoff_ms;
        queue.advance(300);
        assert_eq!(queue.partition.next_deadline_ms(), due_ms);
        assert_eq!(queue.partition.version() > 1, backoff_ms < 700, "a shorter wait is stored");
    }
}

#[test]
fn back_offs_stop_a_partition_only_at_its_limit_and_that_is_reported() {
    for (stores_changes, limit) in [(false, 2_000), (true, 250_000)] {
        let mut queue = Queue::new(1_000_000);
        (queue.config.backoff_ms, queue.config.stores_changes) = (1000, stores_changes);
        let problem = |queue: &Queue| {
            let end_offset = Offset(1_000_000);
            let delayed = queue.partition.delayed();
            let summary = queue.partition.snapshot(LeaderEpoch(0), queue.now).summary();
            summary.backoff_problem(&LeaderReport { end_offset, delayed, ..LeaderReport::default() }, &queue.config)
        };
        while !queue.fetch("a", 2_000, true).is_empty() {
            assert!(queue.partition.end_offset == Offset(250_000) || problem(&queue).is_none());
            queue.partition.release_member("a", &queue.config, 0);
        }
        assert_eq!(queue.partition.delayed(), limit);
        assert!(problem(&queue).is_some_and(|problem| problem.contains(&limit.to_string())));
        queue.advance(1000);
        assert_eq!(problem(&queue), None);
        assert_eq!([queue.fetch("a", 9_000, true).len(), queue.fetch("b", 1, false).len()], [2_000, 0]);
    }
}

#[test]
fn the_largest_back_off_does_not_overflow() {
    let config = ShareConfig { backoff_ms: i32::MAX, ..ShareConfig::default() };
    assert_eq!([1, 1000].map(|count| config.backoff_after(count)), [i32::MAX as u64; 2]);
}

#[test]
fn a_huge_batch_leaves_a_bounded_snapshot() {
    let mut queue = Queue::new(1_000_000);
    queue.config.backoff_ms = 1000;
    assert_eq!(queue.fetch("a", 1, false).len(), 20_000);
    assert_eq!(queue.acknowledge("a", 0, &[Release, Reject].repeat(10_000)), Ok(()));
    assert!(queue.stored().len() < 512 << 10);
}

#[test]
fn a_snapshot_keeps_its_encoding_and_a_damaged_one_is_refused() {
    let mut queue = Queue::new(4);
    queue.fetch("a", 4, true);
    assert_eq!(queue.acknowledge("a", 0, &[Accept, Release, Reject]), Ok(()));
    let mut bytes = queue.stored();
    assert_eq!(bytes, [0, 0, 0, 0, 4, 0, 0, 0, 3, 1, 1, 1, 0, 0, 1, 1, 2, 0, 1, 0, 0]);
    assert!((0..bytes.len()).all(|length| Snapshot::decode(&bytes[..length]).is_err()));
    bytes[4] = 3;
    assert!(Snapshot::decode(&bytes).is_err(), "a run lies beyond the end offset");
}

#[test]
fn an_oversized_dead_letter_is_compressed_and_sent_alone() {
    let group_id = "workers".to_owned();
    let topic = "jobs".to_owned();
    let source =
        Source { group_id, topic, topic_id: TopicId::ZERO, partition: PartitionIndex(0), copies_records: true };
    let offset = Offset(7);
    let timestamp = TimestampMs(1);
    let record = Record { offset, timestamp, key: None, value: Some(vec![0; 10_000].into()), headers: Vec::new() };
    let letter = DeadLetter { offset, delivery_count: 1, cause: Cause::Rejected };
    let mut letters = DeadLetterBatch::new(1000, timestamp);
    assert_eq!([Some(&record), None].map(|record| letters.add(&source, letter, record)), [true, false]);
    let (bytes, offsets) = letters.build();
    assert!(bytes.len() <= 1000);
    let values = batch::records(&bytes, MAX_DECOMPRESSED_BYTES).expect("a batch").map(|it| it.expect("a record").value);
    assert_eq!((Vec::from_iter(values), offsets), (vec![record.value], vec![offset]));
}
