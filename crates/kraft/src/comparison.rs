//! Tells the gaps that Kafka's cleaner has left between segments from segments that were lost.
//!
//! The cleaner removes a record only if its key has a later one. So the last record of a key must be in no replica's gap,
//! unless it is a tombstone and that replica has nothing left of the key. Likewise, a replica that has records of a
//! transaction must have its marker.

mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use vltava_replication::EpochCache;
use vltava_types::{BrokerId, Offset};

use crate::LogEnd;
pub use search::{Found, KeyHash, LastRecord, MAX_KEYS, Marker, Query, Search};

/// What one replica lacks between its segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    pub offsets: Vec<Range<Offset>>,
    pub epochs: EpochCache,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// One for each replica that has any.
    pub lacks: BTreeMap<BrokerId, Lack>,
    /// Of all replicas, unless `lacks` is empty.
    pub ends: BTreeMap<BrokerId, LogEnd>,
}

/// A record that the cleaner keeps, and that a replica lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lack {
    /// Then the other replica may be the faulty one: it may have missed the key's deletion.
    pub is_value: bool,
    pub offset: Offset,
    pub present_on: BrokerId,
}

/// Compares the replicas of one partition. `gaps` are of those that have any. `ask` runs a [`Search`] in a replica's log.
pub async fn compare<E, F: Future<Output = Result<Found, E>>>(
    replicas: &[BrokerId],
    gaps: &BTreeMap<BrokerId, Gaps>,
    ask: impl Fn(BrokerId, Query) -> F,
) -> Result<Differences, E> {
    let base = Query { epochs: newest_epochs(gaps), ..Query::default() };
    let mut differences = Differences::default();
    for &replica in replicas {
        let mut offsets = gaps_of_others(gaps, replica);
        while !offsets.is_empty() {
            let candidates = ask(replica, Query { offsets: offsets.clone(), ..base.clone() }).await?;
            let (keys, markers) = (Vec::from_iter(candidates.last.into_keys()), candidates.markers);
            if !keys.is_empty() || !markers.is_empty() {
                // The replica may be behind, so another one may have a later record.
                let (query, mut found) = (Query { keys, markers, ..base.clone() }, BTreeMap::new());
                for &id in replicas {
                    found.insert(id, ask(id, query.clone()).await?);
                }
                query.keys.iter().for_each(|key| differences.check_key(*key, &found, gaps));
                for (&id, found) in &found {
                    let lack = |marker: &Marker| Lack { is_value: false, offset: marker.offset, present_on: replica };
                    found.markers.iter().for_each(|marker| differences.add(id, lack(marker)));
                    differences.ends.insert(id, found.end);
                }
            }
            let next = candidates.resume_at.unwrap_or(Offset(i64::MAX));
            offsets.retain_mut(|range| {
                range.start = range.start.max(next);
                range.start < range.end
            });
        }
    }
    Ok(differences)
}

impl Differences {
    fn check_key(&mut self, key: KeyHash, found: &BTreeMap<BrokerId, Found>, gaps: &BTreeMap<BrokerId, Gaps>) {
        let records = found.iter().filter_map(|(id, found)| Some((found.last.get(&key)?, *id)));
        let Some((record, present_on)) = records.max() else { return };
        for (id, _) in gaps.iter().filter(|(_, gaps)| containing(&gaps.offsets, record.offset).is_some()) {
            if !record.is_tombstone || found[id].last.get(&key).is_some_and(|last| !last.is_tombstone) {
                self.add(*id, Lack { is_value: !record.is_tombstone, offset: record.offset, present_on });
            }
        }
    }

    fn add(&mut self, replica: BrokerId, lack: Lack) {
        self.lacks.entry(replica).and_modify(|known| *known = lack.min(*known)).or_insert(lack);
    }
}

/// A replica that has copied a compacted log may know only a later start of an epoch, or none.
fn newest_epochs(gaps: &BTreeMap<BrokerId, Gaps>) -> EpochCache {
    let latest = |gaps: &Gaps| gaps.epochs.latest().map(|entry| entry.epoch);
    let newest = gaps.values().map(latest).max();
    let caches = gaps.values().filter(|gaps| Some(latest(gaps)) == newest);
    let mut entries = Vec::from_iter(caches.flat_map(|gaps| gaps.epochs.entries()).copied());
    entries.sort_by_key(|entry| (entry.epoch, entry.start_offset));
    EpochCache::from_entries(entries)
}

/// Those where the replica may have records, in order and without overlaps.
fn gaps_of_others(gaps: &BTreeMap<BrokerId, Gaps>, replica: BrokerId) -> Vec<Range<Offset>> {
    let own = gaps.get(&replica).map_or(&[][..], |own| &own.offsets);
    let is_own = |range: &&Range<Offset>| containing(own, range.start).is_some_and(|gap| range.end <= gap.end);
    let mut ranges = Vec::from_iter(gaps.values().flat_map(|gaps| &gaps.offsets).filter(|it| !is_own(it)).cloned());
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, previous| {
        let overlaps = next.start <= previous.end;
        if overlaps {
            previous.end = previous.end.max(next.end);
        }
        overlaps
    });
    ranges
}

/// The ranges are in order.
fn containing(ranges: &[Range<Offset>], offset: Offset) -> Option<&Range<Offset>> {
    ranges.get(ranges.partition_point(|range| range.end <= offset)).filter(|range| range.start <= offset)
}
