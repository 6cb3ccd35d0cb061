//! One assigned partition: its fetched records, and what is known about the records that are not fetched yet.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerRecord, Offset, TopicPartition};

use super::own_writes::{Earliest, OwnWrites};
use crate::plan::Plan;
use crate::topology::SourceId;

/// Beyond this, the newest arrival absorbs the next one, which only makes records wait longer.
const MAX_ARRIVALS: usize = 64;
/// A partition that waits for another one is paused at either of these.
const MAX_QUEUED_RECORDS: usize = 1_000;
const MAX_QUEUED_BYTES: usize = 1 << 20;

pub(super) struct Input {
    pub(super) partition: TopicPartition,
    pub(super) source: SourceId,
    pub(super) task: usize,
    pub(super) queue: VecDeque<ConsumerRecord>,
    queued_bytes: usize,
    /// Present if the topology writes to the topic, and the order of its records matters.
    pub(super) own_writes: Option<OwnWrites>,
    /// See [`Task::max_event_time`](crate::task::Task::max_event_time).
    pub(super) max_event_time: i64,
    /// The event time of the first queued record, once it was needed.
    head_time: Option<i64>,
    /// The event time of the record that emptied the queue, if the sub-topology feeds windows or joins.
    last_time: i64,
    /// `None` while the leader is not reached.
    progress: Option<Progress>,
    last_fetched_at: Option<Instant>,
    arrivals: VecDeque<Arrival>,
    is_repartition: bool,
}

/// What the last fetch of a partition showed.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) position: Offset,
    /// The end that the isolation level may read.
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
    pub(super) fetched_at: Instant,
}

/// What records of other inputs must wait for.
#[derive(Clone, Copy, Default)]
pub(super) struct Bound {
    /// Records that are on their way.
    pub(super) coming: Option<Earliest>,
    /// When the input was last found empty. A record that appeared later needs another fetch of it.
    pub(super) empty_at: Option<Instant>,
}

/// The records below `end` that appeared between two fetches.
#[derive(Clone, Copy)]
struct Arrival {
    end: Offset,
    absent_at: Option<Instant>,
    present_at: Instant,
}

impl Input {
    pub(super) fn new(plan: &Plan, partition: TopicPartition, source: SourceId, task: usize) -> Self {
        let reader = plan.subtopology_of(source);
        let is_ordered = plan.uses_event_time(reader) || plan.feeds_event_time(reader);
        Self {
            own_writes: plan.writers(source).next().filter(|_| is_ordered).map(|_| OwnWrites::new(partition.partition)),
            is_repartition: plan.is_repartition(source),
            partition,
            source,
            task,
            queue: VecDeque::new(),
            queued_bytes: 0,
            max_event_time: i64::MAX,
            head_time: None,
            last_time: i64::MIN,
            progress: None,
            last_fetched_at: None,
            arrivals: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, record: ConsumerRecord) {
        self.queued_bytes += payload_bytes(&record);
        self.queue.push_back(record);
    }

    pub(super) fn is_full(&self) -> bool {
        MAX_QUEUED_RECORDS <= self.queue.len() || MAX_QUEUED_BYTES <= self.queued_bytes
    }

    /// Called after the records of a poll are queued.
    pub(super) fn on_poll(&mut self, progress: Option<Progress>) {
        self.progress = progress;
        let Some(Progress { position, end, fetched_at, .. }) = progress else { return };
        let previous_fetch = self.last_fetched_at.replace(fetched_at);
        if self.arrivals.back().is_none_or(|last| last.end < end) {
            let is_full = self.arrivals.len() == MAX_ARRIVALS;
            let absent_at = self.arrivals.pop_back_if(|_| is_full).map_or(previous_fetch, |last| last.absent_at);
            self.arrivals.push_back(Arrival { end, absent_at, present_at: fetched_at });
        }
        if let Some(writes) = &mut self.own_writes {
            writes.on_poll(position, self.queue.front().map_or(position, |record| record.offset));
        }
    }

    pub(super) fn on_position_reset(&mut self) {
        self.arrivals.clear();
        self.own_writes.iter_mut().for_each(OwnWrites::on_position_reset);
    }

    /// A record that is too far ahead comes first, like one without a valid time. Otherwise it would hold its partition
    /// back until all others are empty, and make the records behind it late.
    pub(super) fn head_time(&mut self, plan: &Plan) -> Option<i64> {
        let head = self.queue.front()?;
        Some(*self.head_time.get_or_insert_with(|| {
            let time = (plan.sources[self.source].event_time)(head);
            if time <= self.max_event_time { time } else { -1 }
        }))
    }

    /// When a fetch first showed that the next record exists.
    pub(super) fn next_present_at(&mut self) -> Option<Instant> {
        Some(self.next_arrival()?.present_at)
    }

    /// When the next record, or the input record that caused it, was last known not to exist.
    pub(super) fn next_absent_at(&mut self) -> Option<Instant> {
        let absent_at = self.next_arrival()?.absent_at;
        let own = self.own_writes.as_ref().and_then(|writes| writes.unprocessed);
        own.map_or(absent_at, |own| own.absent_at.min(absent_at))
    }

    pub(super) fn pop(&mut self, plan: &Plan, feeds_event_time: bool) -> Option<ConsumerRecord> {
        if feeds_event_time && self.queue.len() == 1 {
            self.last_time = self.head_time(plan)?;
        }
        self.head_time = None;
        let record = self.queue.pop_front()?;
        self.queued_bytes -= payload_bytes(&record);
        Some(record)
    }

    /// The bound of an empty input on the inputs that are merged with it. `None` if its next record can have any time.
    pub(super) fn bound_on_group(&self) -> Option<Bound> {
        let Progress { position, end, high_watermark, fetched_at } = self.progress?;
        let coming = self.pending_writes();
        // The markers of a commit reach the partitions one by one, also those of other instances and of a predecessor.
        let awaits_marker = self.own_writes.is_some() && coming.is_none() && position < high_watermark;
        (end <= position && !awaits_marker)
            .then_some(Bound { coming, empty_at: (!self.is_repartition).then_some(fetched_at) })
    }

    /// The bound on the inputs that are merged with this input's results. It assumes that the input is in order,
    /// because waiting until it is empty would stop those inputs for the whole of a backlog.
    pub(super) fn bound_downstream(&mut self, plan: &Plan) -> Bound {
        let event_time = match (self.head_time(plan), self.bound_on_group()) {
            (None, Some(bound)) => return bound,
            (head_time, _) => head_time.unwrap_or(self.last_time),
        };
        Bound { coming: Some(Earliest { event_time, absent_at: self.next_absent_at() }), empty_at: None }
    }

    /// Whether records are queued or may be at the broker.
    pub(super) fn has_backlog(&self) -> bool {
        !self.queue.is_empty() || self.progress.is_none_or(|progress| progress.position < progress.end)
    }

    /// Whether everything is processed, and no open transaction holds records back. `None` if the leader is not reached.
    pub(super) fn is_drained(&self) -> Option<bool> {
        let Progress { position, high_watermark, .. } = self.progress?;
        Some(high_watermark <= position && self.queue.is_empty() && self.pending_writes().is_none())
    }

    fn pending_writes(&self) -> Option<Earliest> {
        self.own_writes.as_ref()?.pending
    }

    fn next_arrival(&mut self) -> Option<Arrival> {
        let next = self.queue.front().map(|record| record.offset).or_else(|| Some(self.progress?.position))?;
        while self.arrivals.pop_front_if(|arrival| arrival.end <= next).is_some() {}
        self.arrivals.front().copied()
    }
}

impl Progress {
    pub(super) fn of(consumer: &Consumer, partition: &TopicPartition) -> Option<Self> {
        let position = consumer.position(partition)?;
        Some(Self {
            position,
            end: Offset(position.0 + consumer.current_lag(partition)?),
            high_watermark: consumer.high_watermark(partition)?,
            fetched_at: consumer.last_fetched_at(partition)?,
        })
    }
}

impl Bound {
    /// The bound that allows what both allow.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            coming: either(self.coming, other.coming, Earliest::and),
            empty_at: either(self.empty_at, other.empty_at, Ord::min),
        }
    }

    /// Whether a record may be processed. `horizon` turns the event time of a coming record into the highest one that
    /// may precede it. A record never waits for one that appeared after it, or steady input would starve a record
    /// whose producer's clock is ahead.
    pub(super) fn allows(self, event_time: i64, present_at: Option<Instant>, horizon: impl Fn(i64) -> i64) -> bool {
        let is_after = |coming: Earliest| {
            event_time <= coming.event_time
                || (present_at.is_some() && present_at <= coming.absent_at)
                || event_time <= horizon(coming.event_time)
        };
        self.coming.is_none_or(is_after) && self.empty_at.is_none_or(|empty_at| present_at <= Some(empty_at))
    }
}

fn payload_bytes(record: &ConsumerRecord) -> usize {
    record.key.as_ref().map_or(0, Bytes::len) + record.value.as_ref().map_or(0, Bytes::len)
}

fn either<T>(one: Option<T>, other: Option<T>, both: impl FnOnce(T, T) -> T) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(both(one, other)),
        (one, other) => one.or(other),
    }
}
