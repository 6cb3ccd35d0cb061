//! Replicas of random logs, which are compacted as Kafka does it and may lose records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_protocol::batch::{BatchBuilder, BatchHeader, ControlKind};
use vltava_replication::{EpochCache, EpochEntry};
use vltava_types::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::{KeyComparison, Lack, Lacks, Page, Replicas, Summary};

#[derive(Clone, Copy, Debug)]
enum Entry {
    Record { key: u8, is_tombstone: bool, producer: Option<i64> },
    Marker { producer: i64, commits: bool },
}

#[derive(Clone, Debug)]
struct Replica {
    entries: BTreeMap<i64, Entry>,
    /// The epochs after the first, each with its start.
    epochs: Vec<(i32, i64)>,
    start: i64,
    end: i64,
    cleaned_below: i64,
}

impl Replica {
    fn of(entries: &[Entry]) -> Self {
        let end = entries.len() as i64;
        let entries = (0..).zip(entries.iter().copied()).collect();
        Self { entries, epochs: vec![], start: 0, end, cleaned_below: i64::MAX }
    }

    fn without(mut self, offsets: Range<i64>) -> Self {
        self.entries.retain(|offset, _| !offsets.contains(offset));
        self
    }

    /// `None` while the transaction is open.
    fn is_committed(&self, offset: i64) -> Option<bool> {
        let Entry::Record { producer: Some(own), .. } = self.entries[&offset] else { return Some(true) };
        self.entries.range(offset..).find_map(|(_, entry)| match entry {
            Entry::Marker { producer, commits } if *producer == own => Some(*commits),
            _ => None,
        })
    }

    /// By key, the offset of the last committed record below `end`, and whether that is a tombstone.
    fn last(&self, end: i64) -> BTreeMap<u8, (i64, bool)> {
        let committed = self.entries.range(..end).filter(|(offset, _)| self.is_committed(**offset) == Some(true));
        let records = committed.filter_map(|(offset, entry)| match entry {
            Entry::Record { key, is_tombstone, .. } => Some((*key, (*offset, *is_tombstone))),
            Entry::Marker { .. } => None,
        });
        records.collect()
    }

    fn table(&self) -> BTreeMap<u8, (i64, bool)> {
        self.last(i64::MAX).into_iter().filter(|(_, (_, is_tombstone))| !is_tombstone).collect()
    }

    fn stable_end(&self, end: i64) -> i64 {
        let open = self.entries.keys().find(|offset| self.is_committed(**offset).is_none());
        open.map_or(end, |first| end.min(*first))
    }

    /// Tombstones expire below `horizon`, and so do markers without records.
    fn compact(&mut self, end: i64, horizon: i64) {
        let end = self.stable_end(end);
        let mut open = BTreeSet::new();
        let last = self.last(end);
        self.entries.retain(|offset, entry| match *entry {
            _ if end <= *offset => true,
            Entry::Record { key, is_tombstone, producer } => {
                let is_kept = last.get(&key).is_some_and(|it| it.0 == *offset) && !(is_tombstone && *offset < horizon);
                open.extend(producer.filter(|_| is_kept));
                is_kept
            }
            Entry::Marker { producer, .. } => open.remove(&producer) || horizon <= *offset,
        });
    }

    fn summary(&self) -> Summary {
        let entry = |(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) };
        Summary {
            offsets: Offset(self.start)..Offset(self.end),
            reported_gaps: vec![],
            cleaned_below: Offset(self.cleaned_below),
            epochs: EpochCache::from_entries([(1, 0)].into_iter().chain(self.epochs.clone()).map(entry)),
        }
    }

    fn page(&self, start: Offset) -> Page {
        let mut page = Page::starting_at(start);
        let _ = self.entries.keys().try_for_each(|offset| {
            let bytes = self.builder(*offset).build();
            page.add(&BatchHeader::parse(&bytes).expect("valid"), &bytes)
        });
        page.finish(Offset(self.end))
    }

    fn builder(&self, offset: i64) -> BatchBuilder {
        let plain = BatchBuilder::new().base_offset(Offset(offset));
        let of =
            |batch: BatchBuilder, id| batch.producer(ProducerId(id), ProducerEpoch(0), Sequence(0)).transactional();
        match self.entries[&offset] {
            Entry::Record { key, is_tombstone, producer } => {
                let mut batch = producer.into_iter().fold(plain, of);
                batch.append(TimestampMs(0), Some(&[key]), (!is_tombstone).then_some(b"v"), &[]);
                batch
            }
            Entry::Marker { producer, commits } => {
                let mut batch = of(plain, producer).control();
                let kinds = [ControlKind::Abort, ControlKind::Commit];
                batch.append_control(TimestampMs(0), kinds[usize::from(commits)], &[]);
                batch
            }
        }
    }
}

/// Each as the replica that lacks something, the first offset in question, and a replica that has it.
fn differences(logs: &[Replica]) -> Vec<(i32, i64, i32)> {
    differences_with(logs, Replica::summary)
}

fn differences_with(logs: &[Replica], summary: impl Fn(&Replica) -> Summary) -> Vec<(i32, i64, i32)> {
    let logs = BTreeMap::from_iter((0..).map(BrokerId).zip(logs));
    let replicas = Replicas::new(logs.iter().map(|(id, log)| (*id, summary(log))).collect()).expect("few replicas");
    let positions = |log: &Replica| {
        Vec::from_iter(replicas.boundaries().iter().map(|offset| log.entries.range(..offset.value()).count() as u64))
    };
    let mut lacks = Lacks::new();
    let mut keys = KeyComparison::new(&replicas);
    replicas.compare_sizes(&logs.iter().map(|(id, log)| (*id, positions(log))).collect(), &mut lacks);
    while replicas.needs_keys()
        && let Some(wanted) = Some(keys.advance(&mut lacks)).filter(|wanted| !wanted.is_empty())
    {
        wanted.into_iter().for_each(|(id, start)| keys.receive(id, logs[&id].page(start)));
    }
    let start = |(Lack::Ending(start) | Lack::Record(start) | Lack::Bytes { start, .. })| start;
    lacks.into_iter().map(|(id, (lack, other))| (id.0, start(lack).value(), other.0)).collect()
}

/// Every transaction ends.
fn entries() -> impl Strategy<Value = Vec<Entry>> {
    let record = (0..12_u8, prop::bool::weighted(0.2), prop::option::weighted(0.4, 0..2_i64))
        .prop_map(|(key, is_tombstone, producer)| Entry::Record { key, is_tombstone, producer });
    let marker = (0..2_i64, any::<bool>()).prop_map(|(producer, commits)| Entry::Marker { producer, commits });
    let ends = [0, 1].map(|producer| Entry::Marker { producer, commits: true });
    prop::collection::vec(prop_oneof![6 => record, 1 => marker], 40).prop_map(move |it| [&it[..], &ends].concat())
}

const fn value(key: u8) -> Entry {
    Entry::Record { key, is_tombstone: false, producer: None }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn compaction_and_lag_are_no_difference(entries in entries(), ends in [0..43_i64, 0..43, 0..43], lag in 0..43_i64) {
        let mut replicas = [(); 3].map(|()| Replica::of(&entries));
        // No tombstone expires before the last replica has fetched it.
        let horizon = Replica::of(&entries[..lag as usize]).stable_end(lag);
        replicas.iter_mut().zip(ends).for_each(|(replica, end)| replica.compact(end, horizon));
        replicas[2].entries.retain(|offset, _| *offset < lag);
        replicas[2].end = lag;
        prop_assert_eq!(differences(&replicas), []);
    }

    #[test]
    fn lost_records_are_found_if_they_change_the_table(
        entries in entries(), ends in [0..43_i64, 0..43], horizon in 0..43_i64, start in 0..42_i64, count in 1..12_i64
    ) {
        let mut replicas = [(); 2].map(|()| Replica::of(&entries));
        replicas.iter_mut().zip(ends).for_each(|(replica, end)| replica.compact(end, horizon));
        let [intact, other] = replicas;
        let lost = start..start + count;
        let damaged = intact.clone().without(lost.clone());
        let is_changed = damaged.table() != other.table();
        let found = differences(&[damaged, other]);
        prop_assert!(!is_changed || !found.is_empty());
        // A lost marker or tombstone is a difference in itself, and may be one that the other replica has removed.
        if intact.entries.range(lost.clone()).all(|(_, entry)| matches!(entry, Entry::Record { is_tombstone: false, .. })) {
            prop_assert_eq!(found.len(), usize::from(is_changed));
            prop_assert!(found.iter().all(|(id, offset, _)| *id == 0 && lost.contains(offset)), "{found:?}");
        }
    }

    #[test]
    fn a_replica_that_is_behind_reveals_every_lost_value_that_it_has(
        entries in entries(), end in 0..43_i64, lag in 0..43_i64, lost in 0..42_i64
    ) {
        let mut damaged = Replica::of(&entries);
        let behind = Replica::of(&entries[..lag as usize]);
        damaged.compact(end, 0);
        let is_needed = lost < lag && damaged.table().values().any(|(offset, _)| *offset == lost);
        let found = differences(&[damaged.without(lost..lost + 1), behind]);
        prop_assert!(!is_needed || found == [(0, lost, 1)], "{found:?}");
    }

    #[test]
    fn without_compaction_every_lost_record_that_another_replica_has_is_found(
        starts in [0..20_i64, 0..20, 0..20], ends in [10..40_i64, 10..40, 10..40], lost in 0..40_i64
    ) {
        let mut replicas = [0, 1, 2].map(|index| {
            let whole = Replica::of(&vec![value(0); ends[index] as usize]).without(0..starts[index]);
            Replica { start: starts[index], cleaned_below: 0, ..whole }
        });
        let is_lost = replicas[0].entries.remove(&lost).is_some();
        let is_elsewhere = replicas.iter().any(|replica| replica.entries.contains_key(&lost));
        let lacking = Vec::from_iter(differences(&replicas).into_iter().map(|(id, ..)| id));
        prop_assert_eq!(lacking, Vec::from_iter((is_lost && is_elsewhere).then_some(0)));
    }
}

fn distinct(count: u8) -> Replica {
    Replica::of(&Vec::from_iter((0..count).map(value)))
}

#[test]
fn a_lost_record_is_found_in_a_transaction_whose_marker_no_replica_has() {
    let record = Entry::Record { key: 0, is_tombstone: false, producer: Some(7) };
    let entries = [record, Entry::Marker { producer: 7, commits: true }, value(1)];
    assert_eq!(differences(&[Replica::of(&entries).without(0..2), Replica::of(&entries[..1])]), [(0, 0, 1)]);
}

#[test]
fn every_replica_that_lacks_a_record_is_named() {
    let replicas = [6, 12, 6].map(|lost| distinct(20).without(lost..lost + 6));
    assert_eq!(differences(&replicas), [(0, 6, 1), (1, 12, 0), (2, 6, 1)]);
}

#[test]
fn a_compacted_log_may_start_late_after_a_purge() {
    assert_eq!(differences(&[Replica { start: 4, ..distinct(9).without(0..4) }, distinct(9)]), []);
}

#[test]
fn a_gap_that_the_operator_has_accepted_hides_no_other() {
    let summary = |log: &Replica| {
        let reported_gaps = Vec::from_iter((!log.entries.contains_key(&2)).then_some(Offset(2)..Offset(4)));
        Summary { reported_gaps, ..log.summary() }
    };
    for cleaned_below in [0, i64::MAX] {
        let intact = Replica { cleaned_below, ..distinct(9) };
        let damaged = intact.clone().without(2..4);
        assert_eq!(differences_with(&[damaged.clone(), intact.clone()], summary), []);
        assert_eq!(differences_with(&[damaged.without(4..5), intact], summary), [(0, 4, 1)]);
    }
}

#[test]
fn a_topic_that_is_no_longer_compacted_may_differ_only_where_a_cleaner_has_been() {
    let whole = Replica { cleaned_below: 0, ..Replica::of(&[0, 1, 0, 0, 0, 0].map(value)) };
    let cleaned = Replica { cleaned_below: 3, ..whole.clone() }.without(0..1);
    assert_eq!(differences(&[cleaned.clone(), whole.clone()]), []);
    assert_eq!(differences(&[cleaned.clone().without(1..2), whole.clone()]), [(0, 1, 1)]);
    assert_eq!(differences(&[cleaned.without(3..4), whole]), [(0, 3, 1)]);
}

#[test]
fn records_that_only_a_former_leader_has_are_no_difference() {
    let mut leader = Replica { epochs: vec![(3, 4)], ..Replica::of(&[value(0); 12]) };
    leader.compact(12, 0);
    let former = Replica::of(&[0, 0, 0, 0, 1, 2].map(value));
    assert_eq!(differences(&[leader.clone(), former.clone()]), []);
    let twice = Replica { epochs: vec![(2, 3)], ..Replica::of(&[0, 0, 0, 3, 1, 2].map(value)) };
    assert_eq!(differences(&[leader.clone(), twice]), []);
    assert_eq!(differences(&[Replica { epochs: vec![], ..leader }, former]), [(0, 4, 1)]);
}

#[test]
fn an_epoch_begins_where_any_current_replica_has_seen_it() {
    let mut leader = Replica { epochs: vec![(2, 4)], ..Replica::of(&[value(0); 12]) };
    leader.compact(12, 0);
    let copy = Replica { epochs: vec![(2, 11)], ..leader.clone() };
    assert_eq!(differences(&[leader, copy, Replica::of(&[0, 0, 0, 0, 1, 2].map(value))]), []);
}
