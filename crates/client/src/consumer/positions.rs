//! A consumer's position in each partition, and the offset lookup or fetch that each partition needs next.
//!
//! Owns no socket or clock. Each partition has a serial number that changes with every assignment, seek or leader
//! change. A response to a request with an older serial number is ignored.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use vltava_protocol::messages::MetadataResponse;
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use super::epochs::Epochs;
use super::{OffsetReset, PositionReset, ResetCause, TopicPartition};
use crate::error::is_retriable;
use crate::{ClusterView, PartitionView};

/// Where to start reading a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The group's committed offset, or the result of `auto.offset.reset` if there is none.
    Committed,
    Earliest,
    Latest,
    Offset(Offset),
}

/// The offset lookup that a partition needs before it can be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    Committed,
    /// A ListOffsets timestamp.
    ByTime(i64),
}

pub(crate) const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;

/// One partition's part of a lookup or fetch, with the partition's serial number at the time of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRequest {
    pub partition: TopicPartition,
    pub serial: u64,
    /// Where a fetch begins.
    pub offset: Offset,
}

/// How the consumer must handle a partition's error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionError {
    /// The leader may have changed.
    RefreshMetadata,
    /// The position was reset and will be looked up again.
    Reset,
    NoOffset(TopicPartition),
    Fatal(ErrorCode),
}

/// Where a partition ends, as the replica that was read reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    pub high_watermark: Offset,
    /// The last stable offset under `read_committed`.
    pub readable: Offset,
    /// The same for all partitions of a response.
    pub fetched_at: Instant,
}

#[derive(Debug)]
struct Position {
    serial: u64,
    state: State,
    /// The next offset that the application has not seen.
    consumed: Option<Offset>,
    is_paused: bool,
    ends: Option<LogEnds>,
    /// The value of `results` when a fetch last returned records for this partition.
    served: u64,
    epochs: Epochs,
    /// The offset that was out of range, until the next one is found.
    out_of_range: Option<Offset>,
    /// While a fetch is in flight: the follower that it was sent to.
    read_replica: Option<ReadReplica>,
}

/// The follower that the leader has told the consumer to fetch from (KIP-392).
#[derive(Clone, Copy, Debug)]
struct ReadReplica {
    broker: i32,
    /// The choice ends with this leadership.
    chosen_by: PartitionView,
    until: Instant,
}

impl Position {
    /// The preferred read replica, if the current leader has chosen it.
    fn follower(&self, partition: &TopicPartition, view: &ClusterView) -> Option<ReadReplica> {
        self.read_replica.filter(|it| view.partition(&partition.topic, partition.partition) == Some(it.chosen_by))
    }

    /// The broker to fetch from.
    fn source(&self, partition: &TopicPartition, view: &ClusterView) -> Option<i32> {
        match self.follower(partition, view) {
            Some(follower) => Some(follower.broker),
            None => view.leader(&partition.topic, partition.partition),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unknown(Lookup),
    LookedUp(Lookup),
    /// The next fetch starts at this offset.
    Ready(Offset),
    /// A fetch from this offset is in flight to this broker.
    Fetching(Offset, i32),
    /// Records were fetched, and some are not delivered yet.
    Buffered,
}

#[derive(Debug, Default)]
pub struct Positions {
    partitions: BTreeMap<TopicPartition, Position>,
    reset: OffsetReset,
    /// An offset that is out of range in one of these is reset to the earliest, whatever `reset` says.
    pub resets_to_earliest: BTreeSet<TopicPartition>,
    next_serial: u64,
    results: u64,
    resets: BTreeMap<TopicPartition, PositionReset>,
    /// The consumer logs and removes these after each response.
    pub unlogged_resets: Vec<PositionReset>,
}

impl Positions {
    pub fn new(reset: OffsetReset) -> Self {
        Self { reset, ..Self::default() }
    }

    /// Replaces all partitions.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Start)>) {
        self.partitions.clear();
        for (partition, start) in partitions {
            self.seek(partition, start);
        }
    }

    /// Moves a partition's position. Adds the partition if it is not assigned.
    pub fn seek(&mut self, partition: TopicPartition, start: Start) {
        let state = match start {
            Start::Committed => State::Unknown(Lookup::Committed),
            Start::Earliest => State::Unknown(Lookup::ByTime(EARLIEST)),
            Start::Latest => State::Unknown(Lookup::ByTime(LATEST)),
            Start::Offset(offset) => State::Ready(offset),
        };
        let consumed = if let Start::Offset(offset) = start { Some(offset) } else { None };
        self.next_serial += 1;
        let is_paused = self.is_paused(&partition);
        let position = Position {
            serial: self.next_serial,
            state,
            consumed,
            is_paused,
            ends: None,
            served: 0,
            epochs: Epochs::default(),
            out_of_range: None,
            read_replica: None,
        };
        self.partitions.insert(partition, position);
    }

    pub fn remove(&mut self, partition: &TopicPartition) {
        self.partitions.remove(partition);
    }

    /// Returns whether the partition is assigned.
    pub fn set_paused(&mut self, partition: &TopicPartition, is_paused: bool) -> bool {
        let Some(position) = self.partitions.get_mut(partition) else { return false };
        position.is_paused = is_paused;
        true
    }

    pub fn is_paused(&self, partition: &TopicPartition) -> bool {
        self.partitions.get(partition).is_some_and(|position| position.is_paused)
    }

    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    /// The next offset that the application has not seen, where it is known.
    pub fn consumed(&self) -> BTreeMap<TopicPartition, Offset> {
        let known = |(partition, position): (&TopicPartition, &Position)| Some((partition.clone(), position.consumed?));
        self.partitions.iter().filter_map(known).collect()
    }

    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.partitions.get(partition)?.consumed
    }

    pub fn log_ends(&self, partition: &TopicPartition) -> Option<LogEnds> {
        self.partitions.get(partition)?.ends
    }

    pub fn on_log_ends(&mut self, requested: &PartitionRequest, ends: LogEnds) {
        if let Some(position) = self.current_position(requested) {
            position.ends = Some(ends);
        }
    }

    /// The leader epoch of the record before `offset`, if that was delivered.
    pub fn epoch_before(&self, partition: &TopicPartition, offset: Offset) -> LeaderEpoch {
        let position = self.partitions.get(partition).filter(|position| Some(offset) <= position.consumed);
        position.map_or(LeaderEpoch::NONE, |position| position.epochs.before(offset))
    }

    pub fn on_epochs(&mut self, requested: &PartitionRequest, epochs: &[(LeaderEpoch, Offset)]) {
        if let Some(position) = self.current_position(requested) {
            epochs.iter().for_each(|(epoch, base_offset)| position.epochs.observe(*epoch, *base_offset));
        }
    }

    /// The leader's log does not have the record before the position: its `epoch` ends at `end_offset`. As in Kafka,
    /// the position moves to where the logs diverge, unless there is no reset policy.
    pub fn on_diverged(
        &mut self,
        requested: &PartitionRequest,
        epoch: LeaderEpoch,
        end_offset: Offset,
    ) -> Result<(), PartitionError> {
        let may_move = self.reset != OffsetReset::None;
        let Some(position) = self.current_position(requested) else { return Ok(()) };
        let mut epochs = position.epochs.clone();
        let to = epochs.truncate(requested.offset, epoch, end_offset);
        let is_truncated = to < requested.offset;
        if may_move || !is_truncated {
            (position.state, position.consumed, position.epochs) = (State::Ready(to), Some(to), epochs);
            position.ends = None;
        }
        if is_truncated {
            self.report_reset(requested, requested.offset, to, ResetCause::Truncation);
        }
        if may_move || !is_truncated { Ok(()) } else { Err(PartitionError::NoOffset(requested.partition.clone())) }
    }

    pub fn take_resets(&mut self) -> Vec<PositionReset> {
        std::mem::take(&mut self.resets).into_values().collect()
    }

    pub fn needs_committed_lookup(&self) -> bool {
        self.partitions.values().any(|position| position.state == State::Unknown(Lookup::Committed))
    }

    /// Returns the partitions that need their committed offset, and marks those lookups as in flight.
    pub fn take_committed_lookups(&mut self) -> Vec<PartitionRequest> {
        let mut taken = Vec::new();
        for (partition, position) in &mut self.partitions {
            if position.state == State::Unknown(Lookup::Committed) {
                position.state = State::LookedUp(Lookup::Committed);
                taken.push(PartitionRequest {
                    partition: partition.clone(),
                    serial: position.serial,
                    offset: Offset(-1),
                });
            }
        }
        taken
    }

    /// Returns the ListOffsets lookups by leader, each with its timestamp, and marks them as in flight. The flag is set
    /// if a partition has to wait because its leader is unknown.
    pub fn take_leader_lookups(&mut self, view: &ClusterView) -> (BTreeMap<i32, Vec<(PartitionRequest, i64)>>, bool) {
        let mut by_broker: BTreeMap<i32, Vec<(PartitionRequest, i64)>> = BTreeMap::new();
        let mut lacks_leader = false;
        for (partition, position) in &mut self.partitions {
            let State::Unknown(lookup @ Lookup::ByTime(timestamp)) = position.state else { continue };
            let Some(leader) = view.leader(&partition.topic, partition.partition) else {
                lacks_leader = true;
                continue;
            };
            position.state = State::LookedUp(lookup);
            let requested =
                PartitionRequest { partition: partition.clone(), serial: position.serial, offset: Offset(-1) };
            by_broker.entry(leader).or_default().push((requested, timestamp));
        }
        (by_broker, lacks_leader)
    }

    /// Returns the fetches by broker, and marks them as in flight. `is_free` selects the brokers that can take a fetch
    /// now. The flag is set if a partition's leader is unknown.
    pub fn take_fetches(
        &mut self,
        view: &ClusterView,
        is_free: impl Fn(i32) -> bool,
    ) -> (BTreeMap<i32, Vec<PartitionRequest>>, bool) {
        let mut by_broker: BTreeMap<i32, Vec<PartitionRequest>> = BTreeMap::new();
        let mut lacks_leader = false;
        let deferred = self.deferred_brokers(view);
        let is_free = |broker| is_free(broker) && !deferred.contains(&broker);
        for (partition, position) in self.partitions.iter_mut().filter(|(_, position)| !position.is_paused) {
            let State::Ready(offset) = position.state else { continue };
            match position.source(partition, view) {
                None => lacks_leader = true,
                Some(broker) if is_free(broker) => {
                    position.read_replica = position.follower(partition, view);
                    position.state = State::Fetching(offset, broker);
                    let requested = PartitionRequest { partition: partition.clone(), serial: position.serial, offset };
                    by_broker.entry(broker).or_default().push(requested);
                }
                Some(_) => {}
            }
        }
        // A broker fills its response in request order, so put the most recently served partitions last.
        for requested in by_broker.values_mut() {
            requested.sort_by_key(|requested| self.partitions[&requested.partition].served);
        }
        (by_broker, lacks_leader)
    }

    /// The brokers whose next fetch should wait until their buffered records are delivered. It would ask only for
    /// partitions that are at their end, and so keep the buffered partition from fetching for `fetch.max.wait.ms`.
    fn deferred_brokers(&self, view: &ClusterView) -> BTreeSet<i32> {
        let sources = |test: fn(&Position) -> bool| {
            let matching = self.partitions.iter().filter(move |(_, position)| !position.is_paused && test(position));
            matching.filter_map(|(partition, position)| position.source(partition, view))
        };
        let mut deferred: BTreeSet<i32> = sources(|position| position.state == State::Buffered).collect();
        let is_behind = |position: &Position| match position.state {
            State::Ready(offset) => position.ends.is_none_or(|ends| offset < ends.readable),
            _ => false,
        };
        sources(is_behind).for_each(|broker| _ = deferred.remove(&broker));
        deferred
    }

    /// Applies the result of a lookup. `None` means that there is no such offset, so the reset policy applies.
    pub fn on_found(&mut self, requested: &PartitionRequest, offset: Option<Offset>) -> Result<(), PartitionError> {
        let Some(position) = self.current_position(requested) else { return Ok(()) };
        match offset {
            Some(offset) => {
                position.state = State::Ready(offset);
                position.consumed = Some(offset);
                position.epochs = Epochs::default();
                if let Some(from) = position.out_of_range.take() {
                    self.report_reset(requested, from, offset, ResetCause::OutOfRange);
                }
                Ok(())
            }
            None => self.reset(requested, self.reset),
        }
    }

    /// The group's offset was found, with the leader epoch of the record before it.
    pub fn on_committed(
        &mut self,
        requested: &PartitionRequest,
        committed: Option<(Offset, LeaderEpoch)>,
    ) -> Result<(), PartitionError> {
        self.on_found(requested, committed.map(|(offset, _)| offset))?;
        if let (Some(position), Some((offset, epoch))) = (self.current_position(requested), committed) {
            position.epochs = Epochs::committed(offset, epoch);
        }
        Ok(())
    }

    /// The group has no offset for the partition, which was added to a topic that the group reads.
    pub fn on_added(&mut self, requested: &PartitionRequest) -> Result<(), PartitionError> {
        let policy = if self.reset == OffsetReset::LatestThenEarliest { OffsetReset::Earliest } else { self.reset };
        self.reset(requested, policy)
    }

    /// The request got no response, or went to the wrong broker. Schedules a retry at the leader.
    pub fn on_no_response(&mut self, requested: &PartitionRequest) {
        if let Some(position) = self.current_position(requested) {
            match position.state {
                State::LookedUp(lookup) => position.state = State::Unknown(lookup),
                State::Fetching(offset, _) => {
                    (position.state, position.ends) = (State::Ready(offset), None);
                    position.read_replica = None;
                }
                State::Unknown(_) | State::Ready(_) | State::Buffered => {}
            }
        }
    }

    /// A quota left the partition out of the response. Schedules a retry at the same broker.
    pub fn on_throttled(&mut self, requested: &PartitionRequest) {
        if let Some(position) = self.current_position(requested)
            && let State::Fetching(offset, _) = position.state
        {
            (position.state, position.ends) = (State::Ready(offset), None);
        }
    }

    /// The response has no records, and names the broker to fetch from. A follower may name the leader.
    pub fn on_redirected(&mut self, requested: &PartitionRequest, broker: i32, view: &ClusterView, until: Instant) {
        self.on_no_response(requested);
        if let Some(position) = self.current_position(requested)
            && let Some(chosen_by) = view.partition(&requested.partition.topic, requested.partition.partition)
            && chosen_by.leader != Some(broker)
        {
            position.read_replica = Some(ReadReplica { broker, chosen_by, until });
        }
    }

    /// Whether this fetch in flight went to a preferred read replica.
    pub fn is_sent_to_follower(&mut self, requested: &PartitionRequest) -> bool {
        self.current_position(requested).is_some_and(|position| position.read_replica.is_some())
    }

    /// The next fetch of these partitions asks the leader to choose again.
    pub fn expire_read_replicas(&mut self, now: Instant) {
        for position in self.partitions.values_mut().filter(|it| matches!(it.state, State::Ready(_))) {
            position.read_replica.take_if(|replica| replica.until <= now);
        }
    }

    /// A follower that hangs cannot send the consumer back itself. Call [`Positions::on_metadata`] next, which abandons
    /// the fetch.
    pub fn forget_out_of_sync_replicas(&mut self, response: &MetadataResponse) {
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            for partition in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
                let key = TopicPartition::new(name.as_str(), partition.partition_index);
                if let Some(position) = self.partitions.get_mut(&key) {
                    position.read_replica.take_if(|replica| !partition.isr_nodes.contains(&replica.broker));
                }
            }
        }
    }

    /// Handles the error code of a lookup or a fetch.
    pub fn on_refused(&mut self, requested: &PartitionRequest, code: ErrorCode) -> PartitionError {
        if self.current_position(requested).is_none() {
            return PartitionError::RefreshMetadata;
        }
        if code == ErrorCode::OffsetOutOfRange {
            let is_overridden =
                self.reset == OffsetReset::LatestThenEarliest || self.resets_to_earliest.contains(&requested.partition);
            return match self.reset(requested, if is_overridden { OffsetReset::Earliest } else { self.reset }) {
                Ok(()) => PartitionError::Reset,
                Err(error) => error,
            };
        }
        self.on_no_response(requested);
        // A producer can send its batch again, but stored records stay corrupt until someone repairs them.
        if is_retriable(code) && code != ErrorCode::CorruptMessage {
            PartitionError::RefreshMetadata
        } else {
            PartitionError::Fatal(code)
        }
    }

    /// Applies a fetch result. Returns false if the request is stale. Without records, the next fetch starts at
    /// `next_offset`. With records, it waits until they are delivered: see [`Positions::on_delivered`].
    pub fn on_fetched(&mut self, requested: &PartitionRequest, has_records: bool, next_offset: Offset) -> bool {
        self.results += 1;
        let result = self.results;
        let Some(position) = self.current_position(requested) else { return false };
        if has_records {
            position.served = result;
            position.state = State::Buffered;
        } else {
            position.state = State::Ready(next_offset);
            position.consumed = Some(next_offset);
        }
        true
    }

    /// Whether the request's serial number is still the partition's current one.
    pub fn is_current(&self, requested: &PartitionRequest) -> bool {
        self.partitions.get(&requested.partition).is_some_and(|position| position.serial == requested.serial)
    }

    /// The application has received all records below `next_offset`. `is_all` means that none remain buffered.
    pub fn on_delivered(&mut self, requested: &PartitionRequest, next_offset: Offset, is_all: bool) {
        if let Some(position) = self.current_position(requested) {
            position.consumed = Some(next_offset);
            if is_all {
                position.state = State::Ready(next_offset);
            }
        }
    }

    /// Abandons fetches in flight to former leaders and read replicas, so that the next ones start immediately.
    pub fn on_metadata(&mut self, view: &ClusterView) {
        for (partition, position) in &mut self.partitions {
            if let State::Fetching(offset, broker) = position.state
                && position.source(partition, view).is_some_and(|source| source != broker)
            {
                self.next_serial += 1;
                position.serial = self.next_serial;
                position.state = State::Ready(offset);
            }
        }
    }

    fn current_position(&mut self, requested: &PartitionRequest) -> Option<&mut Position> {
        self.partitions.get_mut(&requested.partition).filter(|position| position.serial == requested.serial)
    }

    fn report_reset(&mut self, requested: &PartitionRequest, from: Offset, to: Offset, cause: ResetCause) {
        let reset = PositionReset { partition: requested.partition.clone(), from, to, cause };
        // Without a reset policy, every fetch finds the same truncation.
        if self.resets.insert(requested.partition.clone(), reset.clone()).as_ref() != Some(&reset) {
            self.unlogged_resets.push(reset);
        }
    }

    fn reset(&mut self, requested: &PartitionRequest, policy: OffsetReset) -> Result<(), PartitionError> {
        let timestamp = match policy {
            OffsetReset::Earliest => EARLIEST,
            OffsetReset::Latest | OffsetReset::LatestThenEarliest => LATEST,
            OffsetReset::None => {
                // Every retry returns the same error until the application seeks.
                self.on_no_response(requested);
                return Err(PartitionError::NoOffset(requested.partition.clone()));
            }
        };
        if let Some(position) = self.current_position(requested) {
            if let State::Fetching(offset, _) = position.state {
                (position.out_of_range, position.ends) = (Some(offset), None);
            }
            position.state = State::Unknown(Lookup::ByTime(timestamp));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;
    use vltava_protocol::messages::MetadataResponse;
    use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    fn led_by(leader_id: i32, leader_epoch: i32) -> ClusterView {
        let partition = make!(MetadataResponsePartition { partition_index: 0, leader_id, leader_epoch });
        let topic = make!(MetadataResponseTopic { name: Some("t".into()), partitions: vec![partition] });
        let mut view = ClusterView::default();
        view.update(&make!(MetadataResponse { topics: vec![topic] }));
        view
    }

    fn partition() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn fetch(positions: &mut Positions, view: &ClusterView) -> Option<(i32, PartitionRequest)> {
        let (fetches, _) = positions.take_fetches(view, |_| true);
        fetches.into_iter().next().map(|(broker, mut requested)| (broker, requested.remove(0)))
    }

    #[test]
    fn a_partition_without_a_committed_offset_follows_the_reset_policy() {
        let mut positions = Positions::new(OffsetReset::Earliest);
        positions.assign([(partition(), Start::Committed)]);
        let requested = positions.take_committed_lookups().remove(0);
        assert!(positions.take_committed_lookups().is_empty(), "the lookup is already in flight");
        positions.on_found(&requested, None).expect("reset");
        let (lookups, _) = positions.take_leader_lookups(&led_by(1, 0));
        let (requested, timestamp) = &lookups[&1][0];
        assert_eq!(*timestamp, EARLIEST);
        positions.on_found(requested, Some(Offset(4))).expect("found");
        assert_eq!(fetch(&mut positions, &led_by(1, 0)).expect("ready").1.offset, Offset(4));
        assert_eq!(positions.consumed(), BTreeMap::from([(partition(), Offset(4))]));
    }

    #[test]
    fn an_empty_partition_does_not_delay_a_busy_one_and_is_fetched_first() {
        let partitions =
            [0, 1].map(|partition_index| make!(MetadataResponsePartition { partition_index, leader_id: 1 }));
        let topic = make!(MetadataResponseTopic { name: Some("t".into()), partitions: partitions.into() });
        let mut view = ClusterView::default();
        view.update(&make!(MetadataResponse { topics: vec![topic] }));
        let mut positions = Positions::new(OffsetReset::None);
        positions.assign([0, 1].map(|index| (TopicPartition::new("t", index), Start::Offset(Offset(0)))));
        let requested = positions.take_fetches(&view, |_| true).0.remove(&1).expect("both are ready");
        for (requested, end, next) in [(&requested[0], 100, 10), (&requested[1], 0, 0)] {
            positions.on_log_ends(
                requested,
                LogEnds { high_watermark: Offset(end), readable: Offset(end), fetched_at: Instant::now() },
            );
            positions.on_fetched(requested, next > 0, Offset(next));
        }
        assert_eq!(fetch(&mut positions, &view), None, "the broker would hold this fetch");
        positions.on_delivered(&requested[0], Offset(10), true);
        let requested = positions.take_fetches(&view, |_| true).0.remove(&1).expect("both are ready");
        assert_eq!(requested.iter().map(|requested| requested.partition.partition).collect::<Vec<_>>(), [1, 0]);
        positions.on_no_response(&requested[1]);
        assert_eq!(positions.log_ends(&partition()), None, "the lag is unknown after a failed fetch");
    }

    #[test]
    fn without_a_policy_a_missing_commit_is_an_error() {
        let mut positions = Positions::new(OffsetReset::None);
        positions.assign([(partition(), Start::Committed)]);
        let requested = positions.take_committed_lookups().remove(0);
        assert_eq!(positions.on_found(&requested, None), Err(PartitionError::NoOffset(partition())));
    }

    #[test]
    fn an_offset_out_of_range_can_be_reset_to_the_earliest_under_any_policy() {
        let view = led_by(1, 0);
        for policy in [OffsetReset::Latest, OffsetReset::None] {
            let mut positions = Positions::new(policy);
            positions.assign([(partition(), Start::Offset(Offset(3)))]);
            positions.resets_to_earliest.insert(partition());
            let (_, requested) = fetch(&mut positions, &view).expect("ready");
            assert_eq!(positions.on_refused(&requested, ErrorCode::OffsetOutOfRange), PartitionError::Reset);
            assert_eq!(positions.take_leader_lookups(&view).0[&1][0].1, EARLIEST);
        }
    }

    #[test]
    fn by_default_only_a_new_group_starts_at_the_end() {
        let view = led_by(1, 0);
        let lookups = |policy| {
            let mut positions = Positions::new(policy);
            let starts = [Start::Committed, Start::Committed, Start::Offset(Offset(3))];
            let mut timestamps = Vec::new();
            for (case, start) in starts.into_iter().enumerate() {
                positions.assign([(partition(), start)]);
                let requested = positions.take_committed_lookups().pop();
                let requested = requested.unwrap_or_else(|| fetch(&mut positions, &view).expect("ready").1);
                match case {
                    0 => positions.on_committed(&requested, None).expect("reset"),
                    1 => positions.on_added(&requested).expect("reset"),
                    _ => _ = positions.on_refused(&requested, ErrorCode::OffsetOutOfRange),
                }
                timestamps.push(positions.take_leader_lookups(&view).0[&1][0].1);
            }
            timestamps
        };
        assert_eq!(lookups(OffsetReset::default()), [LATEST, EARLIEST, EARLIEST]);
        assert_eq!(lookups(OffsetReset::Latest), [LATEST; 3]);
    }

    #[test]
    fn only_delivered_records_count_as_consumed() {
        let view = led_by(1, 0);
        let mut positions = Positions::new(OffsetReset::Latest);
        positions.assign([(partition(), Start::Offset(Offset(0)))]);
        let (_, requested) = fetch(&mut positions, &view).expect("ready");
        assert!(positions.on_fetched(&requested, true, Offset(10)));
        assert!(fetch(&mut positions, &view).is_none(), "no fetch while records are buffered");
        positions.on_delivered(&requested, Offset(6), false);
        assert_eq!(positions.consumed()[&partition()], Offset(6));
        positions.on_delivered(&requested, Offset(10), true);
        assert_eq!(fetch(&mut positions, &view).expect("ready").1.offset, Offset(10));
    }

    #[test]
    fn a_response_from_before_a_seek_is_ignored() {
        let view = led_by(1, 0);
        let mut positions = Positions::new(OffsetReset::Latest);
        positions.assign([(partition(), Start::Offset(Offset(0)))]);
        let (_, requested) = fetch(&mut positions, &view).expect("ready");
        positions.seek(partition(), Start::Offset(Offset(100)));
        assert!(!positions.on_fetched(&requested, true, Offset(10)));
        assert_eq!(fetch(&mut positions, &view).expect("ready").1.offset, Offset(100));
    }

    #[test]
    fn a_fetch_moves_to_the_new_leader_without_waiting_for_the_former_one() {
        let mut positions = Positions::new(OffsetReset::Latest);
        positions.assign([(partition(), Start::Offset(Offset(3)))]);
        let (_, old) = fetch(&mut positions, &led_by(1, 0)).expect("ready");
        positions.on_metadata(&led_by(2, 1));
        let (broker, new) = fetch(&mut positions, &led_by(2, 1)).expect("ready");
        assert_eq!((broker, new.offset), (2, Offset(3)));
        assert!(!positions.on_fetched(&old, true, Offset(9)));
    }

    #[test]
    fn a_read_replica_lasts_until_it_fails_expires_or_leaves_the_isr_or_the_leader_changes() {
        let view = led_by(1, 0);
        let until = Instant::now();
        let source_after = |view_after: &ClusterView, event: &dyn Fn(&mut Positions, &PartitionRequest)| {
            let mut positions = Positions::new(OffsetReset::Latest);
            positions.assign([(partition(), Start::Offset(Offset(3)))]);
            let (_, requested) = fetch(&mut positions, &view).expect("ready");
            positions.on_redirected(&requested, 2, &view, until);
            let (broker, requested) = fetch(&mut positions, &view).expect("ready");
            assert_eq!((broker, positions.is_sent_to_follower(&requested)), (2, true));
            event(&mut positions, &requested);
            positions.on_metadata(view_after);
            fetch(&mut positions, view_after).map(|(broker, requested)| (broker, requested.offset.0))
        };
        let in_sync = |isr_nodes| {
            let partitions = vec![make!(MetadataResponsePartition { isr_nodes })];
            make!(MetadataResponse {
                topics: vec![make!(MetadataResponseTopic { name: Some("t".into()), partitions })]
            })
        };
        assert_eq!(source_after(&view, &|it, fetch| assert!(it.on_fetched(fetch, false, Offset(3)))), Some((2, 3)));
        assert_eq!(source_after(&view, &|it, _| it.forget_out_of_sync_replicas(&in_sync(vec![1, 2]))), None);
        assert_eq!(source_after(&view, &|it, _| it.forget_out_of_sync_replicas(&in_sync(vec![1]))), Some((1, 3)));
        assert_eq!(source_after(&view, &|it, fetch| it.on_no_response(fetch)), Some((1, 3)));
        assert_eq!(source_after(&view, &|it, fetch| it.on_redirected(fetch, 1, &view, until)), Some((1, 3)));
        assert_eq!(source_after(&led_by(3, 1), &|_, _| {}), Some((3, 3)));
        let expire = |positions: &mut Positions, requested: &PartitionRequest| {
            positions.on_fetched(requested, false, Offset(3));
            positions.expire_read_replicas(until);
        };
        assert_eq!(source_after(&view, &expire), Some((1, 3)));
    }

    #[test]
    fn error_codes_map_to_actions() {
        let mut positions = Positions::new(OffsetReset::Earliest);
        let mut error = |code| {
            positions.assign([(partition(), Start::Offset(Offset(3)))]);
            let (_, requested) = fetch(&mut positions, &led_by(1, 0)).expect("ready");
            positions.on_refused(&requested, code)
        };
        assert_eq!(error(ErrorCode::NotLeaderOrFollower), PartitionError::RefreshMetadata);
        assert_eq!(error(ErrorCode::UnknownTopicOrPartition), PartitionError::RefreshMetadata);
        assert_eq!(error(ErrorCode::OffsetOutOfRange), PartitionError::Reset);
        assert_eq!(error(ErrorCode::CorruptMessage), PartitionError::Fatal(ErrorCode::CorruptMessage));
        let forbidden = ErrorCode::TopicAuthorizationFailed;
        assert_eq!(error(forbidden), PartitionError::Fatal(forbidden));
    }
}
