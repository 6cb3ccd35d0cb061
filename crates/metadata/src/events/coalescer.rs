//! Groups the events of partitions by change, cause and brokers, also when they arrive over many decisions.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::event::Event;
use vltava_types::{BrokerId, PartitionIndex};

use super::{BrokerEvent, Lag, PartitionEvent};

/// How long an event waits for others like it.
const WINDOW_MS: i64 = 2000;

/// Events that differ only in their brokers become one if there are more than this many.
const MAX_VARIANTS: usize = 4;

/// Events that have not been reported yet. It holds a partition at most once for each of its changes in one window.
#[derive(Debug, Default)]
pub struct Coalescer {
    brokers: Vec<(BrokerId, BrokerEvent)>,
    partitions: BTreeMap<PartitionEvent, Group>,
    /// When [`Coalescer::take_due`] first found an event.
    since_ms: Option<i64>,
}

#[derive(Debug, Default)]
struct Group {
    topics: BTreeMap<String, BTreeSet<PartitionIndex>>,
    max_lag: Lag,
}

impl Coalescer {
    pub(crate) fn add_broker(&mut self, broker_id: BrokerId, event: BrokerEvent) {
        self.brokers.push((broker_id, event));
    }

    pub fn add(&mut self, event: PartitionEvent, topic: &str, partition: PartitionIndex, lag: Lag) {
        let group = self.partitions.entry(event).or_default();
        group.raise_lag(lag);
        match group.topics.get_mut(topic) {
            Some(partitions) => _ = partitions.insert(partition),
            None => _ = group.topics.insert(topic.to_owned(), [partition].into()),
        }
    }

    /// Adds the events of a decision that has committed, and returns those to report at once.
    ///
    /// Warnings and the events of brokers do not wait, because this node may fail next. All earlier events precede them.
    pub fn on_committed(&mut self, mut decision: Self) -> Vec<Event> {
        if !decision.brokers.is_empty() || decision.partitions.keys().any(|event| event.change.kind().is_warning) {
            return self.take().into_iter().chain(decision.take()).collect();
        }
        for (event, group) in decision.partitions {
            self.partitions.entry(event).or_default().absorb(group);
        }
        vec![]
    }

    /// All events, once the oldest has waited long enough. Call it several times a second.
    pub fn take_due(&mut self, now_ms: i64) -> Vec<Event> {
        let is_due = !self.partitions.is_empty() && now_ms - *self.since_ms.get_or_insert(now_ms) >= WINDOW_MS;
        if is_due { self.take() } else { vec![] }
    }

    /// All events.
    pub fn take(&mut self) -> Vec<Event> {
        let Self { brokers, partitions, .. } = std::mem::take(self);
        let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (event, group) in partitions {
            alike.entry((event.change, event.cause)).or_default().push((event, group));
        }
        let mut events = Vec::from_iter(brokers.into_iter().map(|(broker_id, event)| event.into_event(broker_id)));
        for mut variants in alike.into_values() {
            if variants.len() > MAX_VARIANTS {
                variants = Vec::from_iter(variants.into_iter().reduce(merge));
            }
            events.extend(variants.into_iter().map(|(event, group)| group.into_event(event)));
        }
        events
    }
}

fn merge(mut one: (PartitionEvent, Group), other: (PartitionEvent, Group)) -> (PartitionEvent, Group) {
    for (brokers, more) in [(&mut one.0.from, other.0.from), (&mut one.0.to, other.0.to)] {
        brokers.extend(more);
        brokers.sort_unstable();
        brokers.dedup();
    }
    one.1.absorb(other.1);
    one
}

impl Group {
    fn raise_lag(&mut self, lag: Lag) {
        self.max_lag.offsets = self.max_lag.offsets.max(lag.offsets);
        self.max_lag.duration_ms = self.max_lag.duration_ms.max(lag.duration_ms);
    }

    fn absorb(&mut self, other: Self) {
        self.raise_lag(other.max_lag);
        for (topic, partitions) in other.topics {
            self.topics.entry(topic).or_default().extend(partitions);
        }
    }

    fn into_event(self, event: PartitionEvent) -> Event {
        let event = event.into_event(self.topics.values().map(BTreeSet::len).sum(), self.max_lag);
        self.topics.into_iter().fold(event, |event, (topic, partitions)| event.with_topic(&topic, partitions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::{Cause, Change};

    fn messages(events: Vec<Event>) -> Vec<String> {
        events.into_iter().map(|event| event.message).collect()
    }

    #[test]
    fn changes_of_one_window_become_one_event_with_the_largest_lag() {
        let mut coalescer = Coalescer::default();
        for index in 0..20 {
            let event = PartitionEvent::new(Change::IsrShrunk, Cause::Lagging(BrokerId(1)), vec![BrokerId(2)], vec![]);
            let lag = Lag { offsets: index.into(), duration_ms: 30_000 };
            coalescer.add(event, "orders", PartitionIndex(index), lag);
            assert!(coalescer.take_due(i64::from(index) * 100).is_empty());
        }
        let expected = "broker 2 left the ISR of 20 partitions: it did not keep up with leader 1; it was behind for up to \
                        30000 ms, by up to 19 offsets";
        assert_eq!(messages(coalescer.take_due(2000)), [expected]);
        assert!(coalescer.take().is_empty());
    }

    #[test]
    fn a_failover_to_many_brokers_is_one_event() {
        let mut coalescer = Coalescer::default();
        for index in 0..5000 {
            let from = vec![BrokerId(9)];
            let to = vec![BrokerId(index % 5)];
            let event = PartitionEvent::new(Change::Elected, Cause::Fenced(BrokerId(9)), from, to);
            coalescer.add(event, "orders", PartitionIndex(index), Lag::default());
        }
        let expected =
            "brokers 0, 1, 2, 3, 4 took the leadership of 5000 partitions from broker 9: broker 9 was fenced";
        assert_eq!(messages(coalescer.take()), [expected]);
    }
}
