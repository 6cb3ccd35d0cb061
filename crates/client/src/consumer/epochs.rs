//! The leader epochs of the records that a consumer has read from a partition, to detect log truncation (KIP-320).
//!
//! Each fetch names the epoch of the record before its offset. If the leader's log does not have that record, the
//! leader answers with the end of its last epoch up to that one, as it does for a follower (KIP-595).

use vltava_types::{LeaderEpoch, Offset};

/// Older epochs are forgotten. A truncation into them goes back to the offset that the leader names.
const MAX_EPOCHS: usize = 16;

#[derive(Clone, Debug, Default)]
pub struct Epochs {
    /// The committed offset at which reading began, and the epoch that was committed with it.
    committed: Option<(Offset, LeaderEpoch)>,
    /// Each epoch with its first offset that was read, ascending.
    starts: Vec<(LeaderEpoch, Offset)>,
}

impl Epochs {
    pub const fn committed(offset: Offset, epoch: LeaderEpoch) -> Self {
        Self { committed: Some((offset, epoch)), starts: Vec::new() }
    }

    /// Records the epoch of a fetched batch.
    pub fn observe(&mut self, epoch: LeaderEpoch, base_offset: Offset) {
        if self.starts.last().is_some_and(|(last, _)| *last == epoch) {
            return;
        }
        self.starts.retain(|(_, start)| *start < base_offset);
        if self.starts.len() == MAX_EPOCHS {
            self.starts.remove(0);
        }
        self.starts.push((epoch, base_offset));
    }

    /// An epoch that reaches `offset`, which is not above the position: that of the record there if it was fetched, and
    /// otherwise that of the record before. Compaction may have left a gap between the two.
    pub fn before(&self, offset: Offset) -> LeaderEpoch {
        let read = self.starts.iter().rev().find(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch);
        let committed = self.committed.filter(|(committed, _)| *committed == offset).map(|(_, epoch)| epoch);
        read.or(committed).unwrap_or(LeaderEpoch::NONE)
    }

    /// The leader's log diverges below `position`: its `epoch` ends at `end_offset`. Returns the offset to fetch next,
    /// where a further divergence may be found.
    pub fn truncate(&mut self, position: Offset, epoch: LeaderEpoch, end_offset: Offset) -> Offset {
        let own_end = self.starts.iter().find(|(own, _)| epoch < *own).map_or(position, |(_, start)| *start);
        let offset = position.min(end_offset).min(own_end);
        // If no record is affected, clear the epochs, so that the consumer does not repeat the same fetch.
        self.starts.retain(|(_, start)| *start < offset && offset < position);
        self.committed = None;
        offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_after_a_compacted_range_has_the_epoch_of_its_own_record() {
        let mut epochs = Epochs::default();
        epochs.observe(LeaderEpoch(1), Offset(0));
        epochs.observe(LeaderEpoch(2), Offset(50));
        assert_eq!([10, 50, 51].map(|offset| epochs.before(Offset(offset))), [1, 2, 2].map(LeaderEpoch));
    }
}
