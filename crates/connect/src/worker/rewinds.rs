//! The records that a [`Recoverable`] sink has lost, until they are written again and committed. They are
//! stored with the source offsets, together with the sink's state, which no longer has them.
//!
//! The sink's offsets only stand for its records while each partition continues where the sink left it, in the same topic.
//! So the positions and the topic ids are stored too. The sink marks its commits: one beyond the stored position shows that the
//! state was restored from a backup, and any other that the partition was moved.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use vltava_client::TopicPartition;
use vltava_client::consumer::OffsetAndMetadata;
use vltava_connect_api::redelivery::{PartitionOffsets, Recoverable};
use vltava_types::{Offset, TopicId};

use super::context::Context;

/// How long a member of the group waits for a partition. Its earlier session may hold it for a while.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Rewinds {
    /// The consumer has yet to go back to these. It can only once it has a position in the partition.
    pending: PartitionOffsets,
    waiting_since: Option<Instant>,
    uncommitted: PartitionOffsets,
    /// Where the lost records end.
    ends: PartitionOffsets,
    /// The highest offsets that this sink may have left committed.
    positions: PartitionOffsets,
    topic_ids: BTreeMap<String, String>,
    /// The metadata of this sink's commits. Empty unless it is recoverable.
    mark: String,
    /// The stored state has not been compared with the group's offsets yet.
    pub(super) is_unchecked: bool,
    stored: Value,
}

/// What [`Rewinds::store`] writes.
#[derive(Deserialize)]
struct Stored {
    sink: Value,
    lost: PartitionOffsets,
    ends: PartitionOffsets,
    positions: PartitionOffsets,
    topic_ids: BTreeMap<String, String>,
    mark: String,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the sink's stored state is malformed, so lost records cannot be found: {0}; check the destination, and then delete \
     the connector and create it again, which keeps its offsets"
)]
pub(super) struct MalformedState(serde_json::Error);

impl Rewinds {
    pub(super) fn resume(stored: Value, sink: &mut dyn Recoverable) -> Result<Self, MalformedState> {
        let Some(state) = Option::<Stored>::deserialize(&stored).map_err(MalformedState)? else {
            return Ok(Self { mark: new_mark(), ..Self::default() });
        };
        let Stored { sink: sink_state, lost, ends, positions, topic_ids, mark } = state;
        sink.resume(sink_state).map_err(MalformedState)?;
        Ok(Self { pending: lost, ends, positions, topic_ids, mark, is_unchecked: true, stored, ..Self::default() })
    }

    pub(super) fn add(&mut self, lost: PartitionOffsets) {
        self.pending.merge(lost);
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn is_pending_in(&self, partition: &TopicPartition) -> bool {
        self.pending.get(partition).is_some()
    }

    /// The partitions with lost records that are not written again and committed yet.
    pub(super) fn partitions(&self) -> BTreeSet<TopicPartition> {
        self.lost().iter().map(|(partition, _)| partition).collect()
    }

    pub(super) fn mark(&self) -> &str {
        &self.mark
    }

    /// Whether another writer has moved the group's offset of a partition forward.
    pub(super) fn is_moved(&self, partition: &TopicPartition, committed: &OffsetAndMetadata) -> bool {
        committed.metadata != self.mark && self.position(partition).is_some_and(|position| position < committed.offset)
    }

    /// Schedules a rewind if the sink has committed beyond its stored position.
    pub(super) fn on_group_offset(&mut self, partition: &TopicPartition, committed: &OffsetAndMetadata) {
        let position = self.position(partition).filter(|position| *position < committed.offset);
        if let Some(position) = position.filter(|_| committed.metadata == self.mark) {
            tracing::warn!(
                "the sink's state is older than its commits, so it reads {partition} again from offset {position}"
            );
            self.pending.add(&partition.topic, partition.partition, position);
        }
    }

    pub(super) fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(partition)
    }

    /// Returns the partitions whose topic had another id before.
    pub(super) fn on_topic_ids(&mut self, current: &BTreeMap<String, TopicId>) -> BTreeSet<TopicPartition> {
        let mut recreated = BTreeSet::new();
        for (topic, id) in current {
            let id = id.to_string();
            if self.topic_ids.insert(topic.clone(), id.clone()).is_some_and(|known| known != id) {
                recreated.insert(topic);
            }
        }
        let known = self.positions.iter().map(|(partition, _)| partition);
        known.filter(|partition| recreated.contains(&partition.topic)).collect()
    }

    /// Gives up the partitions that do not continue where the sink left them. Returns their gaps.
    pub(super) fn forget(&mut self, partitions: &BTreeSet<TopicPartition>) -> Vec<String> {
        let lost = self.lost();
        for offsets in [&mut self.pending, &mut self.uncommitted, &mut self.ends] {
            offsets.retain(|partition| !partitions.contains(partition));
        }
        self.positions.retain(|partition| !partitions.contains(partition));
        let reason = "its offset was moved or its log was replaced since";
        partitions.iter().filter_map(|partition| Some(gap(partition, lost.get(partition)?, reason))).collect()
    }

    /// Returns the offsets to seek, and the gaps of what is below a log's start. No offset is ahead of its position.
    pub(super) fn begin(
        &mut self,
        positions: &BTreeMap<TopicPartition, Offset>,
        log_starts: &BTreeMap<TopicPartition, Offset>,
    ) -> (BTreeMap<TopicPartition, Offset>, Vec<String>) {
        let mut seeks = BTreeMap::new();
        let mut gaps = Vec::new();
        for (partition, lost) in self.pending.iter() {
            let Some(position) = positions.get(&partition) else { continue };
            let first = log_starts.get(&partition).map_or(lost, |start| lost.max(*start));
            if first > lost {
                gaps.push(gap(&partition, lost, &format!("its log now starts at offset {}", first.0)));
            }
            self.uncommitted.add(&partition.topic, partition.partition, first);
            self.ends.raise(&partition.topic, partition.partition, *position);
            seeks.insert(partition, first.min(*position));
        }
        self.pending.retain(|partition| !seeks.contains_key(partition));
        (seeks, gaps)
    }

    /// Gives up the partitions that another worker has, or that the connector no longer reads. Returns their gaps.
    pub(super) fn expire(&mut self, now: Instant, is_member: bool) -> Vec<String> {
        self.waiting_since = (is_member && self.is_pending()).then(|| self.waiting_since.unwrap_or(now));
        if self.waiting_since.is_none_or(|since| now < since + ASSIGNMENT_TIMEOUT) {
            return Vec::new();
        }
        let lost = std::mem::take(&mut self.pending);
        lost.iter()
            .map(|(partition, offset)| gap(&partition, offset, "the sink no longer reads that partition"))
            .collect()
    }

    /// A partition that is assigned again starts at its committed offset.
    pub(super) fn on_assigned(&mut self) {
        self.pending.merge(std::mem::take(&mut self.uncommitted));
    }

    /// A partition can leave the assignment without an event.
    pub(super) fn on_unassigned(&mut self, is_assigned: impl Fn(&TopicPartition) -> bool) {
        let mut unassigned = self.uncommitted.clone();
        unassigned.retain(|partition| !is_assigned(partition));
        self.uncommitted.retain(is_assigned);
        self.pending.merge(unassigned);
    }

    /// Until the commit has succeeded, the group may have the earlier offsets or these.
    pub(super) fn before_commit(&mut self, offsets: &BTreeMap<TopicPartition, Offset>) {
        self.positions.raise_all(offsets.clone());
    }

    pub(super) fn on_committed(&mut self, offsets: &BTreeMap<TopicPartition, Offset>) {
        self.uncommitted.retain(|partition| !offsets.contains_key(partition));
        for (partition, offset) in
            offsets.iter().filter(|(partition, offset)| self.ends.get(partition) > Some(**offset))
        {
            self.uncommitted.add(&partition.topic, partition.partition, *offset);
        }
        self.positions.retain(|partition| !offsets.contains_key(partition));
        self.positions.raise_all(offsets.clone());
    }

    /// Drops the positions and topic ids that nothing depends on.
    pub(super) fn prune(&mut self, is_needed: impl Fn(&TopicPartition) -> bool) {
        let lost = self.lost();
        self.ends.retain(|partition| lost.get(partition).is_some());
        self.positions.retain(|partition| is_needed(partition) || lost.get(partition).is_some());
        let topics: BTreeSet<_> = self.positions.iter().map(|(partition, _)| partition.topic).collect();
        self.topic_ids.retain(|topic, _| topics.contains(topic));
    }

    fn lost(&self) -> PartitionOffsets {
        let mut lost = self.pending.clone();
        lost.merge(self.uncommitted.clone());
        lost
    }

    /// Only after a flush. A failure is reported and does not stop delivery, and the next call tries again.
    pub(super) async fn store(&mut self, context: &Context<'_>, state: Value) {
        let lost = self.lost();
        let value = if state.is_null() && lost.is_empty() {
            Value::Null
        } else {
            let Self { ends, positions, topic_ids, mark, .. } = self;
            json!({
                "sink": state, "lost": lost, "ends": ends, "positions": positions, "topic_ids": topic_ids, "mark": mark,
            })
        };
        if value == self.stored {
            return;
        }
        match context.worker.store.set_sink_state(context.name, value.clone()).await {
            Ok(()) => self.stored = value,
            Err(error) => context.on_error(format!("after a restart, the sink may not notice lost records: {error:#}")),
        }
    }
}

fn new_mark() -> String {
    format!("vltava-sink-{:016x}", vltava_host::random::u64())
}

fn gap(partition: &TopicPartition, Offset(offset): Offset, reason: &str) -> String {
    format!("records of {partition} from offset {offset} were lost, and {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(partition: i32, offset: i64) -> BTreeMap<TopicPartition, Offset> {
        BTreeMap::from([(TopicPartition::new("t", partition), Offset(offset))])
    }

    /// Each of the partitions from offset 5.
    fn losing(partitions: i32) -> Rewinds {
        let mut rewinds = Rewinds::default();
        (0..partitions).for_each(|partition| rewinds.pending.add("t", partition, Offset(5)));
        rewinds
    }

    #[test]
    fn a_rewind_waits_for_its_partition_and_lasts_until_it_is_committed() {
        let mut rewinds = losing(2);
        let starts = at(0, 5);
        assert_eq!(rewinds.begin(&at(0, 9), &starts), (at(0, 5), vec![]));
        assert!(rewinds.begin(&at(0, 9), &starts).0.is_empty());
        rewinds.on_assigned();
        assert_eq!(rewinds.begin(&at(0, 9), &starts).0, at(0, 5));
        rewinds.on_committed(&at(0, 9));
        rewinds.on_assigned();
        assert!(rewinds.begin(&at(0, 9), &starts).0.is_empty());
        assert_eq!(rewinds.begin(&at(1, 3), &starts).0, at(1, 3));
    }

    #[test]
    fn a_partition_that_is_moved_before_its_records_are_written_again_is_a_gap() {
        for (committed, gaps) in [(5, 1), (8, 1), (9, 0)] {
            let mut rewinds = losing(1);
            rewinds.begin(&at(0, 9), &at(0, 0));
            rewinds.on_committed(&at(0, committed));
            assert_eq!(rewinds.forget(&at(0, 0).into_keys().collect()).len(), gaps, "committed at {committed}");
        }
    }

    #[test]
    fn a_partition_that_leaves_during_its_repeat_waits_again() {
        let mut rewinds = losing(1);
        rewinds.begin(&at(0, 9), &at(0, 0));
        let is_pending = [true, false].map(|is_assigned| {
            rewinds.on_unassigned(|_| is_assigned);
            rewinds.is_pending()
        });
        assert_eq!(is_pending, [false, true]);
    }

    #[test]
    fn a_rewind_ends_at_the_log_start() {
        let (seeks, gaps) = losing(1).begin(&at(0, 9), &at(0, 7));
        assert_eq!((seeks, gaps.len()), (at(0, 7), 1));
    }

    #[test]
    fn a_position_goes_back_only_when_that_is_committed() {
        let mut rewinds = Rewinds::default();
        let partition = TopicPartition::new("t", 0);
        rewinds.before_commit(&at(0, 9));
        rewinds.before_commit(&at(0, 5));
        assert_eq!(rewinds.position(&partition), Some(Offset(9)));
        rewinds.on_committed(&at(0, 5));
        assert_eq!(rewinds.position(&partition), Some(Offset(5)));
    }

    #[test]
    fn a_partition_that_a_member_does_not_get_is_a_gap() {
        let mut rewinds = losing(1);
        let start = Instant::now();
        let steps = [(0, true), (1, false), (2, true), (3, true), (4, true)];
        let gaps = steps.map(|(step, is_member)| rewinds.expire(start + ASSIGNMENT_TIMEOUT * step, is_member).len());
        assert_eq!(gaps, [0, 0, 0, 1, 0]);
    }
}
