//! The records that a [`Recoverable`] sink has lost, until their partitions are committed at or before them. They are
//! stored in the offset file together with the sink's state, which no longer has them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::Instant;
use vltava_client::TopicPartition;
use vltava_types::Offset;

use super::context::Context;
use crate::Offsets;
use crate::redelivery::{FirstOffsets, Recoverable};

/// How long a member of the group waits for a partition. Its earlier session may hold it for a while.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Rewinds {
    /// The consumer has yet to go back to these. It can only once it has a position in the partition.
    pending: FirstOffsets,
    waiting_since: Option<Instant>,
    uncommitted: FirstOffsets,
    stored: Value,
}

impl Rewinds {
    pub(super) fn resume(context: &Context<'_>, sink: &mut dyn Recoverable) -> Self {
        let stored = context.worker.offsets.get(&key(context)).get(&json!({})).cloned().unwrap_or_default();
        sink.resume(stored["sink"].clone());
        Self { pending: FirstOffsets::deserialize(&stored["lost"]).unwrap_or_default(), stored, ..Self::default() }
    }

    pub(super) fn add(&mut self, lost: FirstOffsets) {
        self.pending.merge(lost);
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the offsets to seek. None is ahead of its position.
    pub(super) fn begin(&mut self, positions: &BTreeMap<TopicPartition, Offset>) -> BTreeMap<TopicPartition, Offset> {
        let mut seeks = BTreeMap::new();
        for (partition, lost) in self.pending.iter() {
            if let Some(position) = positions.get(&partition) {
                self.uncommitted.add(&partition.topic, partition.partition, lost);
                seeks.insert(partition, lost.min(*position));
            }
        }
        self.pending.retain(|partition| !seeks.contains_key(partition));
        seeks
    }

    /// Gives up the partitions that another worker has, or that the connector no longer reads. Returns their gaps.
    pub(super) fn expire(&mut self, now: Instant, is_member: bool) -> Vec<String> {
        self.waiting_since = (is_member && self.is_pending()).then(|| self.waiting_since.unwrap_or(now));
        if self.waiting_since.is_none_or(|since| now < since + ASSIGNMENT_TIMEOUT) {
            return Vec::new();
        }
        let gap = |(partition, Offset(offset))| {
            format!(
                "records of {partition} from offset {offset} were lost, and the sink no longer reads that partition"
            )
        };
        std::mem::take(&mut self.pending).iter().map(gap).collect()
    }

    /// A partition that is assigned again starts at its committed offset.
    pub(super) fn on_assigned(&mut self) {
        self.pending.merge(std::mem::take(&mut self.uncommitted));
    }

    pub(super) fn on_committed(&mut self, offsets: &BTreeMap<TopicPartition, Offset>) {
        self.uncommitted.retain(|partition| !offsets.contains_key(partition));
    }

    /// Only after a flush. A failure is reported and does not stop delivery, and the next call tries again.
    pub(super) async fn store(&mut self, context: &Context<'_>, state: Value) {
        let mut lost = self.pending.clone();
        lost.merge(self.uncommitted.clone());
        let value = if state.is_null() && lost.is_empty() { Value::Null } else { json!({"sink": state, "lost": lost}) };
        if value == self.stored {
            return;
        }
        let mut changes = Offsets::default();
        changes.insert(json!({}), value.clone());
        context.worker.offsets.apply(&key(context), changes);
        match context.worker.offsets.save().await {
            Ok(()) => self.stored = value,
            Err(error) => context.on_error(format!("after a restart, the sink may not notice lost records: {error:#}")),
        }
    }
}

/// No source has this name, since a connector's has no control character.
fn key(context: &Context<'_>) -> String {
    format!("sink\t{}", context.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewind_waits_for_its_partition_and_lasts_until_it_is_committed() {
        let at = |partition, offset| BTreeMap::from([(TopicPartition::new("t", partition), Offset(offset))]);
        let mut rewinds = Rewinds::default();
        rewinds.add(FirstOffsets::from_iter([("t", 0, Offset(5)), ("t", 1, Offset(5))]));
        assert_eq!(rewinds.begin(&at(0, 9)), at(0, 5));
        assert!(rewinds.begin(&at(0, 9)).is_empty());
        rewinds.on_assigned();
        assert_eq!(rewinds.begin(&at(0, 9)), at(0, 5));
        rewinds.on_committed(&at(0, 6));
        rewinds.on_assigned();
        assert!(rewinds.begin(&at(0, 9)).is_empty());
        assert_eq!(rewinds.begin(&at(1, 3)), at(1, 3));
    }

    #[test]
    fn a_partition_that_a_member_does_not_get_is_a_gap() {
        let (mut rewinds, start) = (Rewinds::default(), Instant::now());
        rewinds.add(FirstOffsets::from_iter([("t", 0, Offset(5))]));
        let steps = [(0, true), (1, false), (2, true), (3, true), (4, true)];
        let gaps = steps.map(|(step, is_member)| rewinds.expire(start + ASSIGNMENT_TIMEOUT * step, is_member).len());
        assert_eq!(gaps, [0, 0, 0, 1, 0]);
    }
}
