//! A leader that writes its changes, and the coordinator that stores them in pages.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_protocol::share::AcknowledgeType::{self, Accept, Reject, Release};

use super::offsets::at;
use super::*;
use crate::share::{Acknowledgements, Demand, LogBatch, ShareConfig, SharePartition, Snapshot};

struct Leader {
    world: World,
    machine: SharePartition,
    config: ShareConfig,
    owner: u64,
}

#[derive(Clone, Debug)]
enum Step {
    /// Takes this many records, and repeats the types to acknowledge them.
    Work(i64, Vec<AcknowledgeType>),
    Hold(i64),
    Advance,
    WriteDeadLetters,
    Write,
    /// The log takes at most this many records, and the response is lost. The leader may fail as well.
    LoseWrite(usize, bool),
    /// The coordinator's log loses a confirmed write.
    RollBack,
    CoordinatorFailover,
    /// The new leader lacks this many delivered records.
    LeaderFailover(i64),
}

impl Leader {
    fn new() -> Self {
        let mut world = World::new();
        let dead_letter_topic = Some("dlq.g".to_owned());
        let config = ShareConfig { backoff_ms: 10, dead_letter_topic, stores_changes: true, ..ShareConfig::default() };
        world.alter(0, 0);
        let loaded = Snapshot::decode(&world.write(0, 1, 0, at(0)).unwrap()).unwrap();
        Self { machine: SharePartition::restore(loaded, Offset(0), &config, world.now()), world, config, owner: 1 }
    }

    fn take(&mut self, max_records: i64) -> Vec<i64> {
        let Some(offset) = self.machine.next_offset(&self.config) else { return Vec::new() };
        let demand = Demand { member: "a".into(), max_records, is_exact: true, has_records: false };
        let batch = LogBatch { offsets: Offset(0)..Offset(i64::MAX), is_deliverable: true };
        let ranges = self.machine.acquire(offset, &[batch], &demand, &self.config, self.world.now_ms).ranges;
        ranges.iter().flat_map(|it| it.offsets.start.0..it.offsets.end.0).collect()
    }

    fn work(&mut self, count: i64, kinds: &[AcknowledgeType]) {
        let offsets = self.take(count);
        let types = Vec::from_iter(kinds.iter().cycle().take(offsets.len()).map(|kind| *kind as i8));
        let mut rest = &types[..];
        let batches = offsets.chunk_by(|offset, next| offset + 1 == *next);
        let batches = batches.map(|it| (it[0], it[it.len() - 1], rest.split_off(..it.len()).unwrap()));
        let parsed = Acknowledgements::parse(batches, false).unwrap();
        self.machine.acknowledge("a", &parsed, &self.config, self.world.now_ms).unwrap();
    }

    /// Returns the size of the request.
    fn send(&mut self) -> Result<usize, ErrorCode> {
        let (sequence, state) = self.machine.begin_write(LeaderEpoch(0), &self.config, self.world.now());
        let size = state.len();
        self.world.write(0, self.owner, sequence, state).map(|_| size)
    }

    /// Returns the bytes of the request and of the records.
    fn write(&mut self) -> usize {
        let before = self.world.log.len();
        let size = self.send().unwrap_or_else(|error| {
            assert_eq!(error, ErrorCode::OutOfOrderSequenceNumber);
            self.machine.on_base_lost();
            self.send().unwrap()
        });
        self.machine.on_written();
        let records = self.world.log[before..].iter();
        size + records.map(|it| it.key.len() + it.value.as_ref().map_or(0, |value| value.len())).sum::<usize>()
    }

    fn stored(&mut self) -> Snapshot {
        Snapshot::decode(&self.world.write(0, self.owner, 0, at(0)).unwrap()).unwrap()
    }

    fn current(&self) -> Snapshot {
        self.machine.snapshot(LeaderEpoch(0), self.world.now())
    }

    fn fail_over(&mut self, lost: i64) {
        self.owner += 1;
        let stored = self.stored();
        let valid_end = Offset((stored.states().len() as i64 - lost).max(0));
        self.machine = SharePartition::restore(stored, valid_end, &self.config, self.world.now());
        self.machine.expire(&self.config, self.world.now_ms);
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Work(count, kinds) => self.work(count, &kinds),
            Step::Hold(count) => _ = self.take(count),
            Step::Advance => {
                self.world.advance(7);
                self.machine.expire(&self.config, self.world.now_ms);
            }
            Step::WriteDeadLetters => {
                let offsets = Vec::from_iter(self.machine.pending_dead_letters().map(|letter| letter.offset));
                self.machine.on_dead_lettered(&offsets);
            }
            Step::Write => {
                self.write();
                assert_eq!(self.stored(), self.current());
                let summary = self.current().summary();
                assert_eq!(self.world.offsets()[0].summary, Some(summary));
                assert_eq!(
                    self.world.coordinator.shares.with_dead_letters.is_empty(),
                    summary.pending_dead_letters == 0
                );
            }
            Step::LoseWrite(limit, fails) => {
                let old = self.stored().states();
                let new = self.current().states();
                self.world.append_limit = limit;
                let _ = self.send();
                self.world.append_limit = usize::MAX;
                for (offset, state) in self.stored().states().iter().enumerate() {
                    assert!([old.get(offset), new.get(offset)].contains(&Some(state)), "offset {offset}");
                }
                if fails {
                    self.fail_over(0);
                }
            }
            Step::RollBack => {
                let length = self.world.log.len();
                self.write();
                self.world.log.truncate(length);
                self.world.failover();
            }
            Step::CoordinatorFailover => self.world.failover(),
            Step::LeaderFailover(lost) => self.fail_over(lost),
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let kinds = vec(proptest::sample::select(vec![Accept, Accept, Accept, Release, Release, Reject]), 1..6);
    prop_oneof![
        8 => (1..300_i64, kinds).prop_map(|(count, kinds)| Step::Work(count, kinds)),
        1 => (1..200_i64).prop_map(Step::Hold),
        2 => Just(Step::Advance),
        2 => Just(Step::WriteDeadLetters),
        4 => Just(Step::Write),
        4 => (0..5_usize, any::<bool>()).prop_map(|(limit, fails)| Step::LoseWrite(limit, fails)),
        1 => Just(Step::RollBack),
        1 => Just(Step::CoordinatorFailover),
        1 => (-300..300_i64).prop_map(|lost| Step::LeaderFailover(lost.max(0))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(932), failure_persistence: None, ..ProptestConfig::with_cases(50) })]

    #[test]
    fn the_stored_state_equals_the_leaders_after_lost_and_partial_writes(steps in vec(step(), 0..60)) {
        let mut leader = Leader::new();
        steps.into_iter().chain([Step::WriteDeadLetters, Step::Write]).for_each(|step| leader.run(step));
        prop_assert_eq!(leader.world.reset_in_every_way(), [ErrorCode::None; 3]);
        leader.world.failover();
        prop_assert!(leader.world.log.is_empty(), "every key has a tombstone");
    }
}

#[test]
fn an_acknowledgement_writes_little_while_100_000_records_wait() {
    let mut leader = Leader::new();
    for _ in 0..100 {
        leader.work(1_100, &[&[Release; 10][..], &[Accept]].concat());
        leader.write();
    }
    leader.world.failover();
    leader.fail_over(0);
    assert_eq!(leader.machine.delayed(), 100_000);
    for _ in 0..300 {
        leader.work(1, &[Accept]);
        assert!(leader.write() < 1_000);
    }
    leader.run(Step::Advance);
    leader.run(Step::Advance);
    leader.write();
    leader.work(1, &[Accept]);
    assert!(leader.write() < 1_000);
    assert_eq!(leader.world.start_offsets(), [Some(1)]);
}

#[test]
fn slots_are_reused() {
    let mut leader = Leader::new();
    leader.take(1);
    for _ in 0..50 {
        leader.work(1_000, &[Reject, Accept]);
        leader.write();
        leader.run(Step::WriteDeadLetters);
    }
    let keys = BTreeSet::from_iter(leader.world.log.iter().map(|record| record.key.clone()));
    assert!(keys.len() < 25, "{}", keys.len());
}

#[test]
fn no_page_is_written_before_the_feature_level() {
    let mut leader = Leader::new();
    leader.config.stores_changes = false;
    leader.work(2_000, &[Release, Accept]);
    leader.run(Step::Write);
    assert!(leader.world.coordinator.shares.groups["g"].pages.is_empty());
    leader.config.stores_changes = true;
    leader.run(Step::Write);
    assert!(!leader.world.coordinator.shares.groups["g"].pages.is_empty());
    // The next leader may have an older image.
    leader.config.stores_changes = false;
    [Step::LeaderFailover(0), Step::Advance, Step::Advance, Step::Work(500, vec![Accept]), Step::Write]
        .into_iter()
        .for_each(|step| leader.run(step));
}
