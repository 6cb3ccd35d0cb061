//! Replays a partition of `__share_group_state` as Kafka's share coordinator does.

use std::collections::BTreeMap;

use vltava_coordinator::records::{LogRecord, RecordError};
use vltava_coordinator::share::{Cause, ShareConfig, Snapshot, UnfinishedRange};
use vltava_types::{LeaderEpoch, Offset};

use crate::share_records::{ARCHIVING, AVAILABLE, State, StateBatch, StateKey, StateRecord};

/// Each state has the batches of its last snapshot and of the updates since. They may overlap.
#[derive(Debug, Default)]
pub(crate) struct ShareStates(pub BTreeMap<StateKey, State>);

impl ShareStates {
    pub fn replay(&mut self, record: &LogRecord) -> Result<(), RecordError> {
        match StateRecord::decode(record)? {
            (key, StateRecord::Snapshot(Some(state))) => _ = self.0.insert(key, state),
            (key, StateRecord::Snapshot(None)) => _ = self.0.remove(&key),
            (key, StateRecord::Update(update)) => {
                let state = self.0.entry(key).or_default();
                state.start_offset = update.start_offset.or(state.start_offset);
                state.batches.extend(update.batches);
            }
        }
        Ok(())
    }
}

impl State {
    /// The same state, with adjacent batches that begin at the start offset. Where batches overlap, the higher delivery
    /// count wins, and then the higher delivery state.
    pub fn merged(&self) -> Self {
        let Some(start_offset) = self.start_offset else { return Self::default() };
        let mut edges = vec![];
        for batch in self.batches.iter().filter(|batch| batch.offsets.start.max(start_offset) < batch.offsets.end) {
            let rank = (batch.delivery_count, batch.delivery_state);
            edges.extend([(batch.offsets.start.max(start_offset), rank, 1), (batch.offsets.end, rank, -1)]);
        }
        edges.sort_unstable();
        // The number of batches of each rank that cover `position`.
        let mut covering = BTreeMap::<(i16, u8), i64>::new();
        let mut position = start_offset;
        let mut batches = Vec::<StateBatch>::new();
        for (offset, rank, change) in edges {
            let (delivery_count, delivery_state) = covering.keys().next_back().copied().unwrap_or((0, AVAILABLE));
            match batches.last_mut() {
                _ if offset == position => {}
                Some(last) if (last.delivery_count, last.delivery_state) == (delivery_count, delivery_state) => {
                    last.offsets.end = offset;
                }
                _ => batches.push(StateBatch { offsets: position..offset, delivery_state, delivery_count }),
            }
            position = offset;
            *covering.entry(rank).or_default() += change;
            if covering[&rank] == 0 {
                covering.remove(&rank);
            }
        }
        Self { start_offset: Some(start_offset), batches }
    }

    /// `None` while `share.auto.offset.reset` applies.
    pub fn to_vltava(&self) -> Option<Snapshot> {
        let Self { start_offset, batches } = self.merged();
        let end_offset: Offset = batches.last().map(|last| last.offsets.end).or(start_offset)?;
        let unfinished = batches.into_iter().filter(|batch| !batch.is_finished()).map(|batch| {
            // Kafka does not store the cause, and guesses it in the same way.
            let is_exhausted = ShareConfig::default().delivery_limit <= batch.delivery_count;
            let cause = if is_exhausted { Cause::DeliveryLimit } else { Cause::Rejected };
            let dead_letter = (batch.delivery_state == ARCHIVING).then_some(cause);
            UnfinishedRange { offsets: batch.offsets, delivery_count: batch.delivery_count, dead_letter }
        });
        // Kafka's leader epoch only fences writers. It does not say whose log the offsets refer to.
        Some(Snapshot::with_unfinished(unfinished.collect(), end_offset, LeaderEpoch::NONE))
    }
}
