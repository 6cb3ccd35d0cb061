//! Holds the queues of all partitions, and builds the next Produce requests for each broker.

use std::collections::BTreeMap;

use vltava_types::ProducerIdAndEpoch;

use super::queue::{Attempt, Completed, Millis, PartitionQueue, RecordFields, ToSend};
use super::step::Outcome;
use super::{ProduceError, Rules};
use crate::ClusterView;

/// A partition by name.
pub(crate) type TopicPartition = (String, i32);

#[derive(Debug)]
pub struct Accumulator<T> {
    rules: Rules,
    identity: Option<ProducerIdAndEpoch>,
    is_transactional: bool,
    has_fixed_epoch: bool,
    /// Empty queues are kept, because they hold the partition's next sequence number.
    queues: BTreeMap<TopicPartition, PartitionQueue<T>>,
    /// The number of requests in flight to each broker.
    in_flight: BTreeMap<i32, usize>,
    /// The last partition that was added to a request. For fairness, the next request starts after it.
    last_served: Option<TopicPartition>,
}

/// One request: at most one batch of each partition.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    pub broker: i32,
    pub batches: Vec<(TopicPartition, ToSend)>,
}

/// What the sender has to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub requests: Vec<Request>,
    /// A partition has records to send but no known leader.
    pub needs_metadata: bool,
    pub needs_identity: bool,
    /// When the sender must run again, unless something wakes it earlier.
    pub next_event: Option<Millis>,
}

impl<T> Accumulator<T> {
    pub fn new(rules: Rules) -> Self {
        Self {
            rules,
            identity: None,
            is_transactional: false,
            has_fixed_epoch: false,
            queues: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            last_served: None,
        }
    }

    /// Appends a record. Returns whether the sender must be woken.
    pub fn append(&mut self, to: TopicPartition, record: &RecordFields<'_>, waiting: T, now: Millis) -> bool {
        let queue =
            self.queues.entry(to).or_insert_with(|| PartitionQueue::new(self.is_transactional, self.has_fixed_epoch));
        queue.append(&self.rules, record, waiting, now)
    }

    /// Expires overdue batches and returns the requests to send now. With `ignore_linger`, batches ignore `linger.ms`.
    pub fn work(&mut self, view: &ClusterView, ignore_linger: bool, now: Millis) -> (Work, Vec<Completed<T>>) {
        let mut completed = Vec::new();
        for queue in self.queues.values_mut() {
            completed.extend(queue.expire(&self.rules, now));
        }
        let mut work = Work::default();
        let mut by_broker: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for (key, _) in self.queues.iter().filter(|(_, queue)| !queue.is_empty()) {
            match view.leader(&key.0, key.1) {
                Some(leader) => by_broker.entry(leader).or_default().push(key.clone()),
                None => work.needs_metadata = true,
            }
        }
        for (broker, mut keys) in by_broker {
            if let Some(last) = &self.last_served {
                let after = keys.partition_point(|key| key <= last);
                keys.rotate_left(after);
            }
            while self.in_flight.get(&broker).is_none_or(|count| *count < self.rules.requests_in_flight) {
                let batches = self.fill(broker, &keys, ignore_linger, now);
                if batches.is_empty() {
                    break;
                }
                *self.in_flight.entry(broker).or_default() += 1;
                work.requests.push(Request { broker, batches });
            }
        }
        work.needs_identity =
            self.rules.is_idempotent && self.queues.values().any(|queue| queue.needs_identity(self.identity));
        work.next_event = self.queues.values().filter_map(|queue| queue.next_event(&self.rules, now)).min();
        (work, completed)
    }

    fn fill(
        &mut self,
        broker: i32,
        keys: &[TopicPartition],
        ignore_linger: bool,
        now: Millis,
    ) -> Vec<(TopicPartition, ToSend)> {
        let mut batches = Vec::new();
        let mut size = 0;
        for key in keys {
            if size >= self.rules.max_request_size {
                break;
            }
            let queue = self.queues.get_mut(key).expect("the keys come from the queues");
            if let Some(to_send) = queue.send(&self.rules, broker, self.identity, ignore_linger, now) {
                size += to_send.bytes.len();
                self.last_served = Some(key.clone());
                batches.push((key.clone(), to_send));
            }
        }
        batches
    }

    /// Records that a request to this broker has completed or failed.
    pub fn request_ended(&mut self, broker: i32) {
        let count = self.in_flight.get_mut(&broker).expect("the request was counted when it was sent");
        *count = count.checked_sub(1).expect("the request was counted when it was sent");
    }

    pub fn on_outcome(
        &mut self,
        partition: &TopicPartition,
        attempt: Attempt,
        outcome: Outcome,
        now: Millis,
    ) -> Option<Completed<T>> {
        self.queues.get_mut(partition)?.on_outcome(&self.rules, attempt, outcome, now)
    }

    /// Notifies each queue whose leader or leader epoch differs between the two views.
    pub fn on_metadata(&mut self, before: &ClusterView, now: &ClusterView) {
        for ((topic, partition), queue) in &mut self.queues {
            let current = now.partition(topic, *partition);
            if before.partition(topic, *partition) != current
                && let Some(leader) = current.and_then(|current| current.leader)
            {
                queue.on_new_leader(&self.rules, leader);
            }
        }
    }

    pub fn set_identity(&mut self, identity: ProducerIdAndEpoch) {
        self.identity = Some(identity);
    }

    /// Sets an identity that the producer keeps. All queues must be empty.
    pub fn set_fixed_identity(&mut self, identity: ProducerIdAndEpoch) {
        self.has_fixed_epoch = true;
        if self.identity.replace(identity) != Some(identity) {
            self.queues.values_mut().for_each(PartitionQueue::restart_sequence);
        }
    }

    /// Sets the identity of the next transaction. All queues must be empty.
    pub fn set_transactional_identity(&mut self, identity: ProducerIdAndEpoch) {
        self.is_transactional = true;
        self.set_fixed_identity(identity);
    }

    /// Makes all current batches ready to send, regardless of `linger.ms`.
    pub fn make_urgent(&mut self) {
        self.queues.values_mut().for_each(PartitionQueue::make_urgent);
    }

    pub fn abort(&mut self, error: &ProduceError) -> Vec<Completed<T>> {
        self.queues.values_mut().flat_map(|queue| queue.abort(error)).collect()
    }
}
