//! Where a consumer stands in each of its partitions, and what it has to find out or fetch next.
//!
//! Owns no socket and no clock. Each partition has a serial number that changes with every assignment, seek or change of
//! leader: what was asked for under an older one is not taken in.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use super::epochs::Epochs;
use super::{OffsetReset, PositionReset, ResetCause, TopicPartition};
use crate::ClusterView;
use crate::error::is_retriable;

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the group's committed offset, else where `auto.offset.reset` says.
    Committed,
    Earliest,
    Latest,
    Offset(Offset),
}

/// What a partition waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    Committed,
    /// A ListOffsets timestamp.
    ByTime(i64),
}

pub(crate) const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;

/// A question asked under a serial number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    pub partition: TopicPartition,
    pub serial: u64,
    /// Where a fetch begins.
    pub offset: Offset,
}

/// What an error of a partition means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The leader may be another one.
    AskForLeader,
    /// The position is looked up anew.
    Reset,
    NoOffset(TopicPartition),
    Fatal(ErrorCode),
}

/// Where a partition ends, as its leader reported.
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
    /// The number of the last fetch result that had records for it.
    served: u64,
    epochs: Epochs,
    /// The offset that was out of range, until the next one is found.
    out_of_range: Option<Offset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unknown(Lookup),
    LookedUp(Lookup),
    /// To be fetched from here.
    Ready(Offset),
    /// Asked for at this broker.
    Fetching(Offset, i32),
    /// Fetched and not delivered in full.
    Buffered,
}

#[derive(Debug)]
pub struct Positions {
    partitions: BTreeMap<TopicPartition, Position>,
    reset: OffsetReset,
    next_serial: u64,
    results: u64,
    resets: BTreeMap<TopicPartition, PositionReset>,
    /// The consumer logs and removes these after each response.
    pub unlogged_resets: Vec<PositionReset>,
}

impl Positions {
    pub fn new(reset: OffsetReset) -> Self {
        Self {
            partitions: BTreeMap::new(),
            reset,
            next_serial: 0,
            results: 0,
            resets: BTreeMap::new(),
            unlogged_resets: Vec::new(),
        }
    }

    /// Replaces all partitions.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Start)>) {
        self.partitions.clear();
        for (partition, start) in partitions {
            self.seek(partition, start);
        }
    }

    /// Goes on from elsewhere; also adds a partition.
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

    pub fn on_log_ends(&mut self, asked: &Asked, ends: LogEnds) {
        if let Some(position) = self.asked(asked) {
            position.ends = Some(ends);
        }
    }

    /// The leader epoch of the record before `offset`, if that was delivered.
    pub fn epoch_before(&self, partition: &TopicPartition, offset: Offset) -> LeaderEpoch {
        let position = self.partitions.get(partition).filter(|position| Some(offset) <= position.consumed);
        position.map_or(LeaderEpoch::NONE, |position| position.epochs.before(offset))
    }

    pub fn on_epochs(&mut self, asked: &Asked, epochs: &[(LeaderEpoch, Offset)]) {
        if let Some(position) = self.asked(asked) {
            epochs.iter().for_each(|(epoch, base_offset)| position.epochs.observe(*epoch, *base_offset));
        }
    }

    /// The leader's log does not have the record before the position: its `epoch` ends at `end_offset`. As in Kafka,
    /// the position moves to where the logs diverge, unless there is no reset policy.
    pub fn on_diverged(&mut self, asked: &Asked, epoch: LeaderEpoch, end_offset: Offset) -> Result<(), Trouble> {
        let may_move = self.reset != OffsetReset::None;
        let Some(position) = self.asked(asked) else { return Ok(()) };
        let mut epochs = position.epochs.clone();
        let to = epochs.truncate(asked.offset, epoch, end_offset);
        let is_truncated = to < asked.offset;
        if may_move || !is_truncated {
            (position.state, position.consumed, position.epochs) = (State::Ready(to), Some(to), epochs);
            position.ends = None;
        }
        if is_truncated {
            self.report_reset(asked, asked.offset, to, ResetCause::Truncation);
        }
        if may_move || !is_truncated { Ok(()) } else { Err(Trouble::NoOffset(asked.partition.clone())) }
    }

    pub fn take_resets(&mut self) -> Vec<PositionReset> {
        std::mem::take(&mut self.resets).into_values().collect()
    }

    /// The positions to look up in the group's commits; marks them as asked for.
    pub fn take_committed_lookups(&mut self) -> Vec<Asked> {
        let mut taken = Vec::new();
        for (partition, position) in &mut self.partitions {
            if position.state == State::Unknown(Lookup::Committed) {
                position.state = State::LookedUp(Lookup::Committed);
                taken.push(Asked { partition: partition.clone(), serial: position.serial, offset: Offset(-1) });
            }
        }
        taken
    }

    /// The positions to ask the leaders for, by broker, each with its timestamp; marks them as asked for. Partitions
    /// without a leader wait; returns whether there are any.
    pub fn take_leader_lookups(&mut self, view: &ClusterView) -> (BTreeMap<i32, Vec<(Asked, i64)>>, bool) {
        let mut by_broker: BTreeMap<i32, Vec<(Asked, i64)>> = BTreeMap::new();
        let mut lacks_leader = false;
        for (partition, position) in &mut self.partitions {
            let State::Unknown(lookup @ Lookup::ByTime(timestamp)) = position.state else { continue };
            let Some(leader) = view.leader(&partition.topic, partition.partition) else {
                lacks_leader = true;
                continue;
            };
            position.state = State::LookedUp(lookup);
            let asked = Asked { partition: partition.clone(), serial: position.serial, offset: Offset(-1) };
            by_broker.entry(leader).or_default().push((asked, timestamp));
        }
        (by_broker, lacks_leader)
    }

    /// What to fetch, by broker; marks it as asked for. `is_free` tells which brokers take a fetch now. Returns also
    /// whether partitions lack a leader.
    pub fn take_fetches(
        &mut self,
        view: &ClusterView,
        is_free: impl Fn(i32) -> bool,
    ) -> (BTreeMap<i32, Vec<Asked>>, bool) {
        let mut by_broker: BTreeMap<i32, Vec<Asked>> = BTreeMap::new();
        let mut lacks_leader = false;
        let deferred = self.deferred_brokers(view);
        let is_free = |broker| is_free(broker) && !deferred.contains(&broker);
        for (partition, position) in self.partitions.iter_mut().filter(|(_, position)| !position.is_paused) {
            let State::Ready(offset) = position.state else { continue };
            match view.leader(&partition.topic, partition.partition) {
                None => lacks_leader = true,
                Some(leader) if is_free(leader) => {
                    position.state = State::Fetching(offset, leader);
                    let asked = Asked { partition: partition.clone(), serial: position.serial, offset };
                    by_broker.entry(leader).or_default().push(asked);
                }
                Some(_) => {}
            }
        }
        // A broker fills its response in the order of the request, so those that were served last go last.
        for asked in by_broker.values_mut() {
            asked.sort_by_key(|asked| self.partitions[&asked.partition].served);
        }
        (by_broker, lacks_leader)
    }

    /// The brokers whose next fetch should wait until their buffered records are delivered. It would ask only for
    /// partitions that are at their end, and so keep the buffered partition from fetching for `fetch.max.wait.ms`.
    fn deferred_brokers(&self, view: &ClusterView) -> BTreeSet<i32> {
        let leaders = |test: fn(&Position) -> bool| {
            let matching = self.partitions.iter().filter(move |(_, position)| !position.is_paused && test(position));
            matching.filter_map(|(partition, _)| view.leader(&partition.topic, partition.partition))
        };
        let mut deferred: BTreeSet<i32> = leaders(|position| position.state == State::Buffered).collect();
        let is_behind = |position: &Position| match position.state {
            State::Ready(offset) => position.ends.is_none_or(|ends| offset < ends.readable),
            _ => false,
        };
        leaders(is_behind).for_each(|broker| _ = deferred.remove(&broker));
        deferred
    }

    /// A position was found; `None` if there is none to be found.
    pub fn on_found(&mut self, asked: &Asked, offset: Option<Offset>) -> Result<(), Trouble> {
        let Some(position) = self.asked(asked) else { return Ok(()) };
        match offset {
            Some(offset) => {
                position.state = State::Ready(offset);
                position.consumed = Some(offset);
                position.epochs = Epochs::default();
                if let Some(from) = position.out_of_range.take() {
                    self.report_reset(asked, from, offset, ResetCause::OutOfRange);
                }
                Ok(())
            }
            None => self.reset(asked),
        }
    }

    /// The group's offset was found, with the leader epoch of the record before it.
    pub fn on_committed(&mut self, asked: &Asked, committed: Option<(Offset, LeaderEpoch)>) -> Result<(), Trouble> {
        self.on_found(asked, committed.map(|(offset, _)| offset))?;
        if let (Some(position), Some((offset, epoch))) = (self.asked(asked), committed) {
            position.epochs = Epochs::committed(offset, epoch);
        }
        Ok(())
    }

    /// An answer did not come, or not from the right broker. The question is asked again.
    pub fn on_unanswered(&mut self, asked: &Asked) {
        if let Some(position) = self.asked(asked) {
            match position.state {
                State::LookedUp(lookup) => position.state = State::Unknown(lookup),
                State::Fetching(offset, _) => (position.state, position.ends) = (State::Ready(offset), None),
                State::Unknown(_) | State::Ready(_) | State::Buffered => {}
            }
        }
    }

    /// A lookup or a fetch was refused.
    pub fn on_refused(&mut self, asked: &Asked, code: ErrorCode) -> Trouble {
        if self.asked(asked).is_none() {
            return Trouble::AskForLeader;
        }
        if code == ErrorCode::OffsetOutOfRange {
            return match self.reset(asked) {
                Ok(()) => Trouble::Reset,
                Err(trouble) => trouble,
            };
        }
        self.on_unanswered(asked);
        if is_retriable(code) { Trouble::AskForLeader } else { Trouble::Fatal(code) }
    }

    /// Records came. Returns false if nobody waits for them any more. Without records the next fetch goes on from
    /// `next_offset`; with some it waits until they are delivered, see [`Positions::on_delivered`].
    pub fn on_fetched(&mut self, asked: &Asked, has_records: bool, next_offset: Offset) -> bool {
        self.results += 1;
        let result = self.results;
        let Some(position) = self.asked(asked) else { return false };
        if has_records {
            position.served = result;
            position.state = State::Buffered;
        } else {
            position.state = State::Ready(next_offset);
            position.consumed = Some(next_offset);
        }
        true
    }

    /// Whether what was fetched under this serial number is still wanted.
    pub fn is_current(&self, asked: &Asked) -> bool {
        self.partitions.get(&asked.partition).is_some_and(|position| position.serial == asked.serial)
    }

    /// The application has everything below `next_offset`; `is_all` if nothing more is buffered.
    pub fn on_delivered(&mut self, asked: &Asked, next_offset: Offset, is_all: bool) {
        if let Some(position) = self.asked(asked) {
            position.consumed = Some(next_offset);
            if is_all {
                position.state = State::Ready(next_offset);
            }
        }
    }

    /// What is asked for at a broker that is no leader any more is asked for at the new one at once.
    pub fn on_metadata(&mut self, view: &ClusterView) {
        for (partition, position) in &mut self.partitions {
            if let State::Fetching(offset, broker) = position.state
                && view.leader(&partition.topic, partition.partition).is_some_and(|leader| leader != broker)
            {
                self.next_serial += 1;
                position.serial = self.next_serial;
                position.state = State::Ready(offset);
            }
        }
    }

    fn asked(&mut self, asked: &Asked) -> Option<&mut Position> {
        self.partitions.get_mut(&asked.partition).filter(|position| position.serial == asked.serial)
    }

    fn report_reset(&mut self, asked: &Asked, from: Offset, to: Offset, cause: ResetCause) {
        let reset = PositionReset { partition: asked.partition.clone(), from, to, cause };
        // Without a reset policy, every fetch finds the same truncation.
        if self.resets.insert(asked.partition.clone(), reset.clone()).as_ref() != Some(&reset) {
            self.unlogged_resets.push(reset);
        }
    }

    fn reset(&mut self, asked: &Asked) -> Result<(), Trouble> {
        let timestamp = match self.reset {
            OffsetReset::Earliest => EARLIEST,
            OffsetReset::Latest => LATEST,
            OffsetReset::None => {
                // Asked again, and the same error again, until the application says where to go on.
                self.on_unanswered(asked);
                return Err(Trouble::NoOffset(asked.partition.clone()));
            }
        };
        if let Some(position) = self.asked(asked) {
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

    fn fetch(positions: &mut Positions, view: &ClusterView) -> Option<(i32, Asked)> {
        let (fetches, _) = positions.take_fetches(view, |_| true);
        fetches.into_iter().next().map(|(broker, mut asked)| (broker, asked.remove(0)))
    }

    #[test]
    fn a_group_without_a_commit_begins_where_the_reset_policy_says() {
        let mut positions = Positions::new(OffsetReset::Earliest);
        positions.assign([(partition(), Start::Committed)]);
        let asked = positions.take_committed_lookups().remove(0);
        assert!(positions.take_committed_lookups().is_empty(), "asked once");
        positions.on_found(&asked, None).expect("reset");
        let (lookups, _) = positions.take_leader_lookups(&led_by(1, 0));
        let (asked, timestamp) = &lookups[&1][0];
        assert_eq!(*timestamp, EARLIEST);
        positions.on_found(asked, Some(Offset(4))).expect("found");
        assert_eq!(fetch(&mut positions, &led_by(1, 0)).expect("ready").1.offset, Offset(4));
        assert_eq!(positions.consumed(), BTreeMap::from([(partition(), Offset(4))]));
    }

    #[test]
    fn an_empty_partition_does_not_delay_a_busy_one_and_is_asked_for_first() {
        let partitions =
            [0, 1].map(|partition_index| make!(MetadataResponsePartition { partition_index, leader_id: 1 }));
        let topic = make!(MetadataResponseTopic { name: Some("t".into()), partitions: partitions.into() });
        let mut view = ClusterView::default();
        view.update(&make!(MetadataResponse { topics: vec![topic] }));
        let mut positions = Positions::new(OffsetReset::None);
        positions.assign([0, 1].map(|index| (TopicPartition::new("t", index), Start::Offset(Offset(0)))));
        let asked = positions.take_fetches(&view, |_| true).0.remove(&1).expect("both are ready");
        for (asked, end, next) in [(&asked[0], 100, 10), (&asked[1], 0, 0)] {
            positions.on_log_ends(
                asked,
                LogEnds { high_watermark: Offset(end), readable: Offset(end), fetched_at: Instant::now() },
            );
            positions.on_fetched(asked, next > 0, Offset(next));
        }
        assert_eq!(fetch(&mut positions, &view), None, "the broker would hold this fetch");
        positions.on_delivered(&asked[0], Offset(10), true);
        let asked = positions.take_fetches(&view, |_| true).0.remove(&1).expect("both are ready");
        assert_eq!(asked.iter().map(|asked| asked.partition.partition).collect::<Vec<_>>(), [1, 0]);
        positions.on_unanswered(&asked[1]);
        assert_eq!(positions.log_ends(&partition()), None, "the lag is unknown after a failed fetch");
    }

    #[test]
    fn without_a_policy_a_missing_commit_is_an_error() {
        let mut positions = Positions::new(OffsetReset::None);
        positions.assign([(partition(), Start::Committed)]);
        let asked = positions.take_committed_lookups().remove(0);
        assert_eq!(positions.on_found(&asked, None), Err(Trouble::NoOffset(partition())));
    }

    #[test]
    fn only_what_was_delivered_counts_as_consumed() {
        let view = led_by(1, 0);
        let mut positions = Positions::new(OffsetReset::Latest);
        positions.assign([(partition(), Start::Offset(Offset(0)))]);
        let (_, asked) = fetch(&mut positions, &view).expect("ready");
        assert!(positions.on_fetched(&asked, true, Offset(10)));
        assert!(fetch(&mut positions, &view).is_none(), "not while records wait");
        positions.on_delivered(&asked, Offset(6), false);
        assert_eq!(positions.consumed()[&partition()], Offset(6));
        positions.on_delivered(&asked, Offset(10), true);
        assert_eq!(fetch(&mut positions, &view).expect("ready").1.offset, Offset(10));
    }

    #[test]
    fn an_answer_from_before_a_seek_is_not_taken_in() {
        let view = led_by(1, 0);
        let mut positions = Positions::new(OffsetReset::Latest);
        positions.assign([(partition(), Start::Offset(Offset(0)))]);
        let (_, asked) = fetch(&mut positions, &view).expect("ready");
        positions.seek(partition(), Start::Offset(Offset(100)));
        assert!(!positions.on_fetched(&asked, true, Offset(10)));
        assert_eq!(fetch(&mut positions, &view).expect("ready").1.offset, Offset(100));
    }

    #[test]
    fn a_new_leader_is_asked_while_the_former_one_has_not_answered() {
        let mut positions = Positions::new(OffsetReset::Latest);
        positions.assign([(partition(), Start::Offset(Offset(3)))]);
        let (_, old) = fetch(&mut positions, &led_by(1, 0)).expect("ready");
        positions.on_metadata(&led_by(2, 1));
        let (broker, new) = fetch(&mut positions, &led_by(2, 1)).expect("ready");
        assert_eq!((broker, new.offset), (2, Offset(3)));
        assert!(!positions.on_fetched(&old, true, Offset(9)));
    }

    #[test]
    fn errors_say_what_to_do() {
        let mut positions = Positions::new(OffsetReset::Earliest);
        let mut trouble = |code| {
            positions.assign([(partition(), Start::Offset(Offset(3)))]);
            let (_, asked) = fetch(&mut positions, &led_by(1, 0)).expect("ready");
            positions.on_refused(&asked, code)
        };
        assert_eq!(trouble(ErrorCode::NotLeaderOrFollower), Trouble::AskForLeader);
        assert_eq!(trouble(ErrorCode::UnknownTopicOrPartition), Trouble::AskForLeader);
        assert_eq!(trouble(ErrorCode::OffsetOutOfRange), Trouble::Reset);
        let forbidden = ErrorCode::TopicAuthorizationFailed;
        assert_eq!(trouble(forbidden), Trouble::Fatal(forbidden));
    }
}
