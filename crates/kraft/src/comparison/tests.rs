//! Replicas of random logs, which are compacted as Kafka does it and may lose a segment.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_protocol::batch::{BatchBuilder, BatchHeader, ControlKind};
use vltava_replication::{EpochCache, EpochEntry};
use vltava_types::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use super::{Gaps, Search, compare};

const SEGMENT_OFFSETS: i64 = 6;

#[derive(Clone, Copy, Debug)]
enum Entry {
    Record { key: u8, is_tombstone: bool, producer: Option<i64> },
    Marker { producer: i64, commits: bool },
}

#[derive(Clone, Debug)]
struct Replica {
    entries: BTreeMap<i64, Entry>,
    /// The first offset of epoch 2, if the replica has seen it.
    second_epoch: Option<i64>,
    end: i64,
}

impl Replica {
    fn of(entries: &[Entry]) -> Self {
        Self { entries: (0..).zip(entries.iter().copied()).collect(), second_epoch: None, end: entries.len() as i64 }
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
        let (end, mut open) = (self.stable_end(end), BTreeSet::new());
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

    fn last_segment(&self) -> Offset {
        Offset(self.end - self.end % SEGMENT_OFFSETS)
    }

    fn gaps(&self) -> Gaps {
        let bases = (1..=self.end / SEGMENT_OFFSETS).map(|index| index * SEGMENT_OFFSETS);
        let end_below = |base| self.entries.range(base - SEGMENT_OFFSETS..base).next_back().map(|(it, _)| it + 1);
        let gaps = bases.map(|base| Offset(end_below(base).unwrap_or(base - SEGMENT_OFFSETS))..Offset(base));
        let starts = (1..).zip([0].into_iter().chain(self.second_epoch));
        let epochs = starts.map(|(epoch, start)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(start) });
        Gaps { offsets: gaps.filter(|gap| !gap.is_empty()).collect(), epochs: EpochCache::from_entries(epochs) }
    }

    fn builder(&self, offset: i64) -> BatchBuilder {
        let epoch = if self.second_epoch.is_some_and(|start| start <= offset) { 2 } else { 1 };
        let plain = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(epoch));
        let of =
            |batch: BatchBuilder, id| batch.producer(ProducerId(id), ProducerEpoch(0), Sequence(0)).transactional();
        match self.entries[&offset] {
            Entry::Record { key, is_tombstone, producer } => {
                let mut batch = producer.into_iter().fold(plain, of);
                batch.append(TimestampMs(0), Some(&[key]), (!is_tombstone).then_some(b"v"), &[]);
                batch
            }
            Entry::Marker { producer, commits } => {
                let (mut batch, kinds) = (of(plain, producer).control(), [ControlKind::Abort, ControlKind::Commit]);
                batch.append_control(TimestampMs(0), kinds[usize::from(commits)], &[]);
                batch
            }
        }
    }
}

/// Each as the replica that lacks a record, its offset, and a replica that has it.
fn differences(replicas: &[Replica]) -> Vec<(i32, i64, i32)> {
    let ids = Vec::from_iter((0..).map(BrokerId).take(replicas.len()));
    let gaps = ids.iter().copied().zip(replicas.iter().map(Replica::gaps)).collect();
    let ask = |id: BrokerId, query| {
        let (replica, mut search) = (&replicas[id.value() as usize], Search::new(query));
        let _ = replica.entries.range(search.start().value()..).try_for_each(|(offset, _)| {
            let bytes = replica.builder(*offset).build();
            search.batch(&BatchHeader::parse(&bytes).expect("valid"), &bytes)
        });
        std::future::ready(Ok::<_, Infallible>(search.finish(replica.last_segment())))
    };
    match pin!(compare(&ids, &gaps, ask)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(found)) => {
            found.lacks.iter().map(|(id, lack)| (id.0, lack.offset.0, lack.present_on.0)).collect()
        }
        Poll::Pending => unreachable!("every answer is ready"),
    }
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
    fn a_lost_segment_is_found_if_it_changes_the_table(entries in entries(), ends in [0..43_i64, 0..43], lost in 0..7_i64) {
        let mut replicas = [(); 2].map(|()| Replica::of(&entries));
        replicas.iter_mut().zip(ends).for_each(|(replica, end)| replica.compact(end, 0));
        let is_lost = |offset: &i64| offset / SEGMENT_OFFSETS == lost;
        let intact = replicas[0].clone();
        replicas[0].entries.retain(|offset, _| !is_lost(offset));
        let (found, is_changed) = (differences(&replicas), replicas[0].table() != replicas[1].table());
        prop_assert!(!is_changed || found.iter().any(|(id, offset, _)| *id == 0 && is_lost(offset)), "{found:?}");
        // A lost marker is a difference in itself, and exposes aborted records that the other replica has removed.
        if !intact.entries.iter().any(|(offset, entry)| is_lost(offset) && matches!(entry, Entry::Marker { .. })) {
            prop_assert_eq!(found.len(), usize::from(is_changed));
        }
    }
}

#[test]
fn a_replica_that_is_behind_still_reveals_a_lost_segment() {
    let entries = Vec::from_iter((0..30).map(|offset| value(if offset == 9 { 99 } else { offset % 15 })));
    let (mut damaged, mut behind) = (Replica::of(&entries), Replica::of(&entries[..12]));
    damaged.entries.retain(|offset, _| !(6..12).contains(offset));
    assert_eq!(differences(&[damaged.clone(), behind.clone()]), [(0, 9, 1)]);
    behind.entries.remove(&9);
    assert_eq!(differences(&[damaged, behind]), []);
}

#[test]
fn every_replica_that_lacks_a_record_is_named() {
    let replicas = [1, 2, 1].map(|lost| {
        let mut replica = Replica::of(&Vec::from_iter((0..20).map(value)));
        replica.entries.retain(|offset, _| offset / SEGMENT_OFFSETS != lost);
        replica
    });
    assert_eq!(differences(&replicas), [(0, 6, 1), (1, 12, 2), (2, 6, 1)]);
}

#[test]
fn records_that_only_a_former_leader_has_are_no_difference() {
    let mut leader = Replica { second_epoch: Some(4), ..Replica::of(&[value(0); 12]) };
    leader.compact(12, 0);
    let former = Replica::of(&[0, 0, 0, 0, 1, 2].map(value));
    assert_eq!(differences(&[leader.clone(), former.clone()]), []);
    assert_eq!(differences(&[Replica { second_epoch: None, ..leader }, former]), [(0, 4, 1)]);
}

#[test]
fn an_epoch_begins_where_any_current_replica_has_seen_it() {
    let mut leader = Replica { second_epoch: Some(4), ..Replica::of(&[value(0); 12]) };
    leader.compact(12, 0);
    let copy = Replica { second_epoch: Some(11), ..leader.clone() };
    assert_eq!(differences(&[leader, copy, Replica::of(&[0, 0, 0, 0, 1, 2].map(value))]), []);
}
