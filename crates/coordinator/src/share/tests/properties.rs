//! Compares a share partition, after each random step, with a model that has one entry for each offset.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::share::runs::State;
use crate::share::snapshot::Totals;

const LOCK_MS: u64 = 10;
const MAX_BACKOFF_MS: u64 = 7;

#[derive(Clone, Debug)]
enum Step {
    Append {
        records: i64,
        is_deliverable: bool,
    },
    Fetch {
        member: &'static str,
        max_records: i64,
        is_exact: bool,
    },
    /// Begins at an unfinished record, or just before it.
    Acknowledge {
        member: &'static str,
        index: usize,
        is_early: bool,
        kinds: Vec<AcknowledgeType>,
    },
    Disconnect(&'static str),
    Advance(u64),
    DeleteRecords(i64),
    CompactBatch(usize),
    WriteDeadLetters(usize),
    DiscardDeadLetters,
    FailOver {
        loses_a_batch: bool,
    },
}

struct Model {
    queue: Queue,
    /// The state and delivery count of each unfinished offset below `end`.
    records: BTreeMap<i64, (State, i16)>,
    end: i64,
    totals: Totals,
    log_offsets: Range<i64>,
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(932), failure_persistence: None, ..ProptestConfig::with_cases(100) })]

    #[test]
    fn a_share_partition_equals_its_model(config in config(), steps in vec(step(), 0..300)) {
        let queue = Queue { config, ..Queue::new(8) };
        let mut model = Model { queue, records: BTreeMap::new(), end: 0, totals: Totals::default(), log_offsets: 0..8 };
        for step in steps {
            let version = model.queue.partition.version();
            let progress = model.progress();
            model.run(&step);
            model.compare();
            let is_outside_change = matches!(step, Step::Append { .. } | Step::CompactBatch(_) | Step::FailOver { .. });
            if !is_outside_change && model.queue.partition.version() == version {
                prop_assert_eq!(model.progress(), progress, "a change would not be stored");
            }
        }
    }
}

fn config() -> impl Strategy<Value = ShareConfig> {
    (1..7_i16, 1..30_i64, 0..3, any::<[bool; 2]>()).prop_map(
        |(delivery_limit, max_record_locks, backoff_ms, [has_topic, stores_changes])| ShareConfig {
            lock_duration_ms: LOCK_MS as i32,
            delivery_limit,
            max_record_locks,
            backoff_ms,
            max_backoff_ms: MAX_BACKOFF_MS as i32,
            dead_letter_topic: has_topic.then(|| "dlq.jobs".to_owned()),
            stores_changes,
            ..ShareConfig::default()
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let member = || select(vec!["a", "b"]);
    let rarely = || proptest::bool::weighted(0.2);
    let kinds = vec(select(vec![Accept, Release, Release, Reject, Renew, Gap]), 1..4);
    prop_oneof![
        5 => (1..9_i64, rarely()).prop_map(|(records, is_aborted)| Step::Append { records, is_deliverable: !is_aborted }),
        10 => (member(), 1..12_i64, any::<bool>())
            .prop_map(|(member, max_records, is_exact)| Step::Fetch { member, max_records, is_exact }),
        16 => (member(), 0..100_usize, rarely(), kinds)
            .prop_map(|(member, index, is_early, kinds)| Step::Acknowledge { member, index, is_early, kinds }),
        2 => member().prop_map(Step::Disconnect),
        5 => (0..8_u64).prop_map(Step::Advance),
        1 => (1..25_i64).prop_map(Step::DeleteRecords),
        1 => (0..100_usize).prop_map(Step::CompactBatch),
        2 => (1..8_usize).prop_map(Step::WriteDeadLetters),
        1 => Just(Step::DiscardDeadLetters),
        2 => rarely().prop_map(|loses_a_batch| Step::FailOver { loses_a_batch }),
    ]
}

impl Model {
    fn run(&mut self, step: &Step) {
        match *step {
            Step::Append { records, is_deliverable } => {
                let start = Offset(self.log_offsets.end);
                self.queue.log.push(LogBatch { offsets: start..start.plus(records), is_deliverable });
                self.log_offsets.end += records;
            }
            Step::Fetch { member, max_records, is_exact } => self.fetch(member, max_records, is_exact),
            Step::Acknowledge { member, index, is_early, ref kinds } => {
                let offset = self.records.keys().cycle().nth(index).unwrap_or(&self.end);
                self.acknowledge(member, (offset - i64::from(is_early)).max(0), kinds);
            }
            Step::Disconnect(member) => {
                self.queue.partition.release_member(member, &self.queue.config, self.queue.now.monotonic_ms);
                self.find(|state| is_held(state, member)).into_iter().for_each(|offset| self.release(offset));
            }
            Step::Advance(ms) => self.advance(ms),
            Step::DeleteRecords(count) => self.delete_records(count),
            Step::CompactBatch(index) if self.queue.log.len() > 1 => {
                self.queue.log.remove(index % (self.queue.log.len() - 1));
            }
            Step::CompactBatch(_) => {}
            Step::WriteDeadLetters(count) => {
                let written = Vec::from_iter(self.archiving().into_iter().step_by(2).take(count).map(Offset));
                self.queue.partition.on_dead_lettered(&written);
                self.totals.dead_lettered += self.finish(|offset, _| written.contains(&Offset(offset)));
            }
            Step::DiscardDeadLetters => {
                self.queue.partition.discard_dead_letters();
                self.totals.discarded += self.finish(|_, state| matches!(state, State::Archiving(_)));
            }
            Step::FailOver { loses_a_batch } => self.fail_over(loses_a_batch),
        }
    }

    /// A member gets the first available records. The model predicts their number unless some have failed repeatedly.
    fn fetch(&mut self, member: &str, max_records: i64, is_exact: bool) {
        self.delete_records(0);
        let present = self.deliverable();
        let log_end = self.queue.log.last().map_or(0, |batch| batch.offsets.end.0);
        if self.queue.partition.next_offset(&self.queue.config).is_some() {
            self.finish(|offset, state| {
                *state == State::Available && offset < log_end && !present.contains_key(&offset)
            });
        }
        let mut room = self.queue.config.max_unfinished() - self.records.len() as i64;
        let mut expected = Vec::new();
        let mut last_batch = None;
        let mut last_new_batch = None;
        let locked = self.find(|state| matches!(state, State::Acquired { .. } | State::Archiving(_)));
        let mut free_locks = self.queue.config.max_record_locks - locked.len() as i64;
        for (&offset, &batch) in &present {
            let (count, is_new) = match self.records.get(&offset) {
                Some((State::Available, count)) => (count + 1, false),
                None if self.end <= offset => (1, true),
                _ => continue,
            };
            let may_stop_after = |last| is_exact || last != Some(batch);
            if ((expected.len() as i64 >= max_records || free_locks <= 0) && may_stop_after(last_batch))
                || (is_new && room <= 0 && may_stop_after(last_new_batch))
            {
                break;
            }
            (last_batch, last_new_batch) = (Some(batch), is_new.then_some(batch));
            (free_locks, room) = (free_locks - 1, room - i64::from(is_new));
            expected.push((offset, count));
        }
        let acquired = self.queue.fetch(member, max_records, is_exact);
        let limit = self.queue.config.delivery_limit;
        if expected.iter().any(|(_, count)| *count >= limit.clamp(2, 3)) {
            expected.truncate(acquired.len().max(1));
        }
        assert_eq!(acquired, expected);
        for &(offset, count) in &acquired {
            assert!(count < limit.max(2) || acquired.len() == 1, "a last delivery has other records");
            self.records.insert(offset, (self.lock(member), count));
            self.end = self.end.max(offset + 1);
        }
        let end = self.queue.partition.end_offset.0;
        assert_eq!(present.range(self.end..end).next(), None, "a record was skipped");
        self.end = end;
    }

    fn acknowledge(&mut self, member: &str, first: i64, kinds: &[AcknowledgeType]) {
        let is_valid = (first..).zip(kinds).all(|(offset, kind)| match self.records.get(&offset) {
            Some((state, _)) => is_held(state, member),
            None => offset < self.start() || (*kind == Gap && offset < self.end),
        });
        assert_eq!(self.queue.acknowledge(member, first, kinds).is_ok(), is_valid);
        for (offset, kind) in (first..).zip(kinds).filter(|_| is_valid) {
            match kind {
                _ if !self.records.contains_key(&offset) => {}
                Accept | Gap => drop(self.records.remove(&offset)),
                Release => self.release(offset),
                Reject => self.archive(offset, Cause::Rejected),
                Renew => self.set(offset, self.lock(member)),
            }
        }
    }

    fn advance(&mut self, ms: u64) {
        self.queue.advance(ms);
        for offset in self.find(|state| deadline(state).is_some_and(|at| at <= self.queue.now.monotonic_ms)) {
            match self.records[&offset].0 {
                State::Delayed { .. } => self.set(offset, State::Available),
                _ => self.release(offset),
            }
        }
    }

    fn delete_records(&mut self, count: i64) {
        let start = (self.log_offsets.start + count).min(self.log_offsets.end);
        let deleted =
            self.finish(|offset, state| offset < start && *state == State::Available) + (start - self.end).max(0);
        assert_eq!(self.queue.partition.on_log_start(Offset(start)), deleted);
        (self.log_offsets.start, self.end) = (start, self.end.max(start));
        self.totals.deleted += deleted;
    }

    fn fail_over(&mut self, loses_a_batch: bool) {
        if let Some(lost) =
            self.queue.log.pop_if(|batch| loses_a_batch && self.log_offsets.start <= batch.offsets.start.0)
        {
            self.log_offsets.end = lost.offsets.start.0;
        }
        let log_end = self.log_offsets.end;
        let now_ms = self.queue.now.monotonic_ms;
        self.queue.fail_over(log_end, 0);
        assert_eq!(self.queue.partition.version() > 0, log_end < self.end, "a truncation must be stored");
        self.end = self.end.min(log_end);
        self.finish(|offset, _| log_end <= offset);
        for (state, count) in self.records.values_mut() {
            match state {
                State::Acquired { .. } => (*state, *count) = (State::Available, *count - 1),
                State::Delayed { until_ms } => *until_ms -= now_ms,
                State::Available | State::Archiving(_) => {}
            }
        }
    }

    fn release(&mut self, offset: i64) {
        let count = self.records[&offset].1;
        let config = &self.queue.config;
        match (1..count).fold(config.backoff_ms as u64, |ms, _| 2 * ms).min(MAX_BACKOFF_MS) {
            _ if count == config.delivery_limit => self.archive(offset, Cause::DeliveryLimit),
            0 => self.set(offset, State::Available),
            ms => self.set(offset, State::Delayed { until_ms: self.queue.now.monotonic_ms + ms }),
        }
    }

    fn archive(&mut self, offset: i64, cause: Cause) {
        match self.queue.config.dead_letter_topic {
            Some(_) => self.set(offset, State::Archiving(cause)),
            None => self.totals.discarded += self.finish(|other, _| other == offset),
        }
    }

    fn compare(&self) {
        let partition = &self.queue.partition;
        let records = partition
            .runs
            .iter()
            .flat_map(|run| numbers(&run.offsets).map(|offset| (offset, (run.state.clone(), run.delivery_count))));
        assert_eq!(Vec::from_iter(records), Vec::from_iter(self.records.clone()));
        assert_eq!(
            (partition.start_offset().0, partition.end_offset.0, partition.totals),
            (self.start(), self.end, self.totals)
        );
        assert_eq!(partition.next_deadline_ms(), self.records.values().filter_map(|(state, _)| deadline(state)).min());
        assert_eq!(Vec::from_iter(partition.pending_dead_letters().map(|letter| letter.offset.0)), self.archiving());
    }

    /// What a failover must keep: for each unfinished record its failed deliveries, and whether it is archiving.
    fn progress(&self) -> Vec<(i64, i16, bool)> {
        let entry = |offset| match self.records.get(&offset) {
            Some((State::Acquired { .. }, count)) => Some((offset, count - 1, false)),
            Some((state, count)) => Some((offset, *count, matches!(state, State::Archiving(_)))),
            None => (self.end <= offset).then_some((offset, 0, false)),
        };
        self.deliverable().into_keys().filter_map(entry).collect()
    }

    /// The offsets that have a record, each with the index of its batch.
    fn deliverable(&self) -> BTreeMap<i64, usize> {
        let batches = self.queue.log.iter().enumerate().filter(|(_, batch)| batch.is_deliverable);
        batches.flat_map(|(index, batch)| numbers(&batch.offsets).map(move |offset| (offset, index))).collect()
    }

    fn start(&self) -> i64 {
        *self.records.keys().next().unwrap_or(&self.end)
    }

    fn archiving(&self) -> Vec<i64> {
        self.find(|state| matches!(state, State::Archiving(_)))
    }

    fn find(&self, is_wanted: impl Fn(&State) -> bool) -> Vec<i64> {
        self.records.iter().filter(|(_, (state, _))| is_wanted(state)).map(|(offset, _)| *offset).collect()
    }

    /// Returns the number of records.
    fn finish(&mut self, is_finished: impl Fn(i64, &State) -> bool) -> i64 {
        let before = self.records.len();
        self.records.retain(|offset, (state, _)| !is_finished(*offset, state));
        (before - self.records.len()) as i64
    }

    fn set(&mut self, offset: i64, state: State) {
        self.records.get_mut(&offset).expect("an unfinished record").0 = state;
    }

    fn lock(&self, member: &str) -> State {
        State::Acquired { member: member.into(), until_ms: self.queue.now.monotonic_ms + LOCK_MS }
    }
}

fn is_held(state: &State, by: &str) -> bool {
    matches!(state, State::Acquired { member, .. } if **member == *by)
}

const fn deadline(state: &State) -> Option<u64> {
    match state {
        State::Acquired { until_ms, .. } | State::Delayed { until_ms } => Some(*until_ms),
        State::Available | State::Archiving(_) => None,
    }
}
