//! Finds the records that one replica of a partition has lost and another still has.
//!
//! Where no cleaner has been, replicas have the same batches, so [`Replicas::compare_sizes`] needs only their sizes.
//! Elsewhere, [`KeyComparison`] needs every record's key.

mod keys;
mod page;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use vltava_replication::EpochCache;
use vltava_types::{BrokerId, Offset};

pub use keys::KeyComparison;
pub use page::{Content, Entry, MAX_PAGE_ENTRIES, Page};

/// One bit for each replica, in the order of their ids.
type ReplicaSet = u64;

pub const MAX_REPLICAS: usize = ReplicaSet::BITS as usize;

/// What a replica knows without reading its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub offsets: Range<Offset>,
    /// Those among them that the operator already knows to be missing, in order.
    pub reported_gaps: Vec<Range<Offset>>,
    /// The cleaner may have changed the batches below this offset.
    pub cleaned_below: Offset,
    pub epochs: EpochCache,
}

/// The more certain kinds come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// The tombstone that ends a key, or the marker that ends a transaction, although the replica has their records.
    Ending(Offset),
    /// A record that the cleaner keeps. The other replica may be the faulty one, if it has missed a tombstone or a marker.
    Record(Offset),
    /// Some batches from `start` on and below `end`.
    Bytes { start: Offset, end: Offset },
}

/// For each replica, one thing that it lacks, and a replica that has it.
pub type Lacks = BTreeMap<BrokerId, (Lack, BrokerId)>;

/// The replicas of one partition, without the records that only former leaders have.
#[derive(Debug)]
pub struct Replicas(Vec<(BrokerId, Summary)>);

impl Replicas {
    /// `None` for more than [`MAX_REPLICAS`].
    #[must_use]
    pub fn new(mut summaries: BTreeMap<BrokerId, Summary>) -> Option<Self> {
        let newest = newest_epochs(&summaries);
        summaries.values_mut().for_each(|summary| summary.offsets.end = summary.shared_end(&newest));
        summaries.retain(|_, summary| !summary.offsets.is_empty());
        (summaries.len() <= MAX_REPLICAS).then(|| Self(summaries.into_iter().collect()))
    }

    /// The offsets whose positions [`Self::compare_sizes`] needs, in order.
    #[must_use]
    pub fn boundaries(&self) -> Vec<Offset> {
        let ranges = self.summaries().flat_map(|summary| summary.reported_gaps.iter().chain([&summary.offsets]));
        let cleaned_below = self.cleaned_below();
        let offsets = BTreeSet::from_iter(ranges.flat_map(|it| [it.start, it.end]).map(|it| it.max(cleaned_below)));
        if self.0.len() > 1 && offsets.len() > 1 { Vec::from_iter(offsets) } else { vec![] }
    }

    /// `positions` has the bytes that each replica stores before the batch of each of the [`Self::boundaries`].
    pub fn compare_sizes(&self, positions: &BTreeMap<BrokerId, Vec<u64>>, lacks: &mut Lacks) {
        let boundaries = self.boundaries();
        for (index, (&start, &end)) in boundaries.iter().zip(boundaries.iter().skip(1)).enumerate() {
            let size = |id| Some(positions.get(id)?.get(index + 1)?.saturating_sub(positions[id][index]));
            let covering = self.0.iter().filter(|(_, summary)| summary.covers(start));
            let sizes = Vec::from_iter(covering.map(|(id, _)| (size(id), *id)));
            let Some(&(largest, present_on)) = sizes.iter().max() else { continue };
            for (_, id) in sizes.into_iter().filter(|(size, _)| *size < largest) {
                note(lacks, id, Lack::Bytes { start, end }, present_on);
            }
        }
    }

    #[must_use]
    pub fn needs_keys(&self) -> bool {
        self.0.len() > 1 && self.summaries().any(|summary| summary.offsets.start < self.cleaned_below())
    }

    fn summaries(&self) -> impl Iterator<Item = &Summary> {
        self.0.iter().map(|(_, summary)| summary)
    }

    fn cleaned_below(&self) -> Offset {
        self.summaries().map(|summary| summary.cleaned_below).max().unwrap_or_default()
    }

    fn ids(&self, set: ReplicaSet) -> impl Iterator<Item = BrokerId> {
        self.0.iter().enumerate().filter(move |(index, _)| set >> index & 1 == 1).map(|(_, (id, _))| *id)
    }
}

impl Summary {
    fn covers(&self, offset: Offset) -> bool {
        let gap = self.reported_gaps.get(self.reported_gaps.partition_point(|gap| gap.end <= offset));
        self.offsets.contains(&offset) && gap.is_none_or(|gap| offset < gap.start)
    }

    /// Where the replica would truncate its log to follow a leader with these epochs (KIP-279). A follower gets there in
    /// several exchanges with its leader; here both histories are at hand.
    fn shared_end(&self, leader: &EpochCache) -> Offset {
        let mut end = self.offsets.end;
        for own in self.epochs.entries().iter().rev().filter(|own| own.start_offset < self.offsets.end) {
            match leader.end_offset_for(own.epoch, end) {
                Some(found) if found.epoch != own.epoch => end = own.start_offset,
                found => return found.map_or(end, |found| end.min(found.end_offset)),
            }
        }
        end
    }
}

fn note(lacks: &mut Lacks, replica: BrokerId, lack: Lack, present_on: BrokerId) {
    let found = (lack, present_on);
    lacks.entry(replica).and_modify(|known| *known = found.min(*known)).or_insert(found);
}

/// A replica that has copied a compacted log may know only a later start of an epoch, or none.
fn newest_epochs(summaries: &BTreeMap<BrokerId, Summary>) -> EpochCache {
    let latest = |summary: &Summary| summary.epochs.latest().map(|entry| entry.epoch);
    let newest = summaries.values().map(latest).max();
    let caches = summaries.values().filter(|summary| Some(latest(summary)) == newest);
    let mut entries = Vec::from_iter(caches.flat_map(|summary| summary.epochs.entries()).copied());
    entries.sort_by_key(|entry| (entry.epoch, entry.start_offset));
    EpochCache::from_entries(entries)
}
