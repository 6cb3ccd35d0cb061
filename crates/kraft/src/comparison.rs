//! Tells the gaps that Kafka's cleaner has left between segments from segments that were lost.
//!
//! The cleaner removes a record only if its key has a later one. So the last record of a key must be in no replica's gap,
//! unless it is a tombstone and that replica has nothing left of the key.

mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use vltava_replication::EpochCache;
use vltava_types::{BrokerId, Offset};

pub use search::{Found, KeyHash, LastRecord, MAX_KEYS, Query, Search};

/// What one replica lacks between its segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    pub offsets: Vec<Range<Offset>>,
    pub epochs: EpochCache,
}

/// A key's last record, which one replica has and another lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    pub offset: Offset,
    pub present_on: BrokerId,
    pub missing_on: BrokerId,
    /// Where the logs of these two end.
    pub ends: [Offset; 2],
}

/// Compares the replicas of one partition. `gaps` are of those that have any. `ask` runs a [`Search`] in a replica's log.
pub async fn compare<E, F: Future<Output = Result<Found, E>>>(
    replicas: &[BrokerId],
    gaps: &BTreeMap<BrokerId, Gaps>,
    ask: impl Fn(BrokerId, Query) -> F,
) -> Result<Option<Difference>, E> {
    let newest = gaps.values().map(|gaps| &gaps.epochs).max_by_key(|epochs| epochs.latest().map(|it| it.epoch));
    let base = Query { epochs: newest.cloned().unwrap_or_default(), ..Query::default() };
    for &replica in replicas {
        let mut offsets = gaps_of_others(gaps, replica);
        while !offsets.is_empty() {
            let candidates = ask(replica, Query { offsets: offsets.clone(), ..base.clone() }).await?;
            if !candidates.last.is_empty() {
                // The replica may be behind, so another one may have a later record.
                let (keys, mut found) = (Vec::from_iter(candidates.last.into_keys()), BTreeMap::new());
                for &id in replicas {
                    found.insert(id, ask(id, Query { keys: keys.clone(), ..base.clone() }).await?);
                }
                let differences = keys.iter().filter_map(|key| difference(*key, &found, gaps));
                if let Some(first) = differences.min_by_key(|difference| difference.offset) {
                    return Ok(Some(first));
                }
            }
            let next = candidates.resume_at.unwrap_or(Offset(i64::MAX));
            offsets.retain_mut(|range| {
                range.start = range.start.max(next);
                range.start < range.end
            });
        }
    }
    Ok(None)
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

fn difference(key: KeyHash, found: &BTreeMap<BrokerId, Found>, gaps: &BTreeMap<BrokerId, Gaps>) -> Option<Difference> {
    let (record, present_on) = found.iter().filter_map(|(id, found)| Some((found.last.get(&key)?, *id))).max()?;
    let has_value = |id: &BrokerId| found[id].last.get(&key).is_some_and(|last| !last.is_tombstone);
    let lacks = |gaps: &Gaps| containing(&gaps.offsets, record.offset).is_some();
    let (&missing_on, _) = gaps.iter().find(|(id, gaps)| lacks(gaps) && (!record.is_tombstone || has_value(id)))?;
    let ends = [present_on, missing_on].map(|id| found[&id].end_offset);
    Some(Difference { offset: record.offset, present_on, missing_on, ends })
}

/// The ranges are in order.
fn containing(ranges: &[Range<Offset>], offset: Offset) -> Option<&Range<Offset>> {
    ranges.get(ranges.partition_point(|range| range.end <= offset)).filter(|range| range.start <= offset)
}
