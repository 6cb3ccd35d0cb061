//! What members have seen of each offset, and what may therefore happen to it next.
//!
//! A request takes effect at an unknown time between its sending and its response. A rule applies only where all such times
//! give the same verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::Acknowledgement::{self, Accept, Reject, Release, Renew};
use vltava_types::{LeaderEpoch, Offset, TopicPartition};

use crate::share_groups::{BACKOFF, DELIVERY_LIMIT, LOCK, now};

pub type Position = (TopicPartition, Offset);

/// A broker that acts as the leader of a partition, even if it has been replaced.
type Leader = (i32, TopicPartition, LeaderEpoch);

#[derive(Default)]
pub struct Model {
    pub records: BTreeMap<Position, History>,
    leaders_since: BTreeMap<Leader, Duration>,
}

#[derive(Debug, Default)]
pub struct History {
    pub deliveries: Vec<Delivery>,
    acknowledgements: Vec<Acknowledged>,
    lock: Option<Lock>,
}

#[derive(Clone, Debug)]
pub struct Delivery {
    pub position: Position,
    pub value: String,
    pub count: i16,
    pub member: u64,
    /// Unknown for the client's share consumer.
    pub broker: Option<i32>,
    /// The fetch was sent no earlier.
    pub requested: Duration,
    pub received: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Confirmed,
    /// INVALID_RECORD_STATE
    Refused,
    Unknown,
}

/// A time in which a member certainly holds a record, unless the leader changes.
#[derive(Debug)]
struct Lock {
    delivery: Delivery,
    until: Duration,
}

/// An acknowledgement that may have taken effect.
#[derive(Debug)]
struct Acknowledged {
    kind: Acknowledgement,
    count: i16,
    sent: Duration,
    confirmed: Option<Duration>,
    /// It was confirmed within the lock. A later one is also confirmed if the record was finished in another way.
    is_applied: bool,
}

impl Model {
    pub fn on_leaders(&mut self, leaders: &[Leader], now: Duration) {
        self.leaders_since.retain(|leader, _| leaders.contains(leader));
        for leader in leaders {
            self.leaders_since.entry(*leader).or_insert(now);
        }
    }

    pub fn on_delivery(&mut self, delivery: &Delivery) {
        // If this member still holds the record, the order of the two fetches does not matter.
        let is_held = now() < delivery.requested + LOCK && self.has_same_leader(delivery);
        let is_locked = self.is_locked_against(delivery, if is_held { now() } else { delivery.requested });
        let history = self.records.entry(delivery.position).or_default();
        let require = |holds: bool, violation: &str| assert!(holds, "a record {violation}: {delivery:?}\n{history:?}");
        require(!delivery.value.starts_with("aborted"), "is aborted");
        require(history.value().is_none_or(|value| value == delivery.value), "has changed");
        require(!is_locked, "is delivered while another member holds it");
        require((1..=DELIVERY_LIMIT).contains(&delivery.count), "exceeds the delivery limit");
        for earlier in
            history.acknowledgements.iter().filter(|it| it.confirmed.is_some_and(|at| at < delivery.requested))
        {
            require(earlier.kind == Release, "is delivered after its confirmed acceptance or rejection");
            if earlier.is_applied {
                require(earlier.count < delivery.count, "repeats a delivery count after its confirmed release");
                require(earlier.sent + BACKOFF * (1 << (earlier.count - 1)) <= now(), "is delivered in its back-off");
            }
        }
        history.deliveries.push(delivery.clone());
        if delivery.broker.is_some() {
            history.lock = Some(Lock { delivery: delivery.clone(), until: delivery.requested + LOCK });
        }
    }

    /// The member is about to acknowledge the record or to disconnect.
    pub fn unlock(&mut self, delivery: &Delivery) {
        self.history(delivery).lock.take_if(|lock| lock.delivery.member == delivery.member);
    }

    /// `locked_until` is the earliest time at which the member's lock could expire.
    pub fn on_acknowledgement(
        &mut self,
        delivery: &Delivery,
        kind: Acknowledgement,
        sent: Duration,
        locked_until: Duration,
        outcome: Outcome,
    ) {
        let is_locked = self.is_locked_against(delivery, sent);
        let is_held = now() < locked_until && self.has_same_leader(delivery);
        let history = self.history(delivery);
        let is_confirmed = outcome == Outcome::Confirmed;
        let require = |holds: bool, violation: &str| assert!(holds, "a record {violation}: {delivery:?}\n{history:?}");
        require(!(is_confirmed && is_locked), "is acknowledged while another member holds it");
        require(!(outcome == Outcome::Refused && is_held), "was taken from its member");
        let confirmed = is_confirmed.then(now);
        let is_applied = is_confirmed && is_held;
        if kind == Renew && is_applied {
            history.lock = Some(Lock { delivery: delivery.clone(), until: sent + LOCK });
        } else if kind != Renew && outcome != Outcome::Refused {
            history.acknowledgements.push(Acknowledged { kind, count: delivery.count, sent, confirmed, is_applied });
        }
    }

    /// Whether another member has held the record at the same broker from `since` until now.
    fn is_locked_against(&self, delivery: &Delivery, since: Duration) -> bool {
        let lock = self.records.get(&delivery.position).and_then(|history| history.lock.as_ref());
        lock.is_some_and(|Lock { delivery: held, until }| {
            held.member != delivery.member
                && held.broker == delivery.broker
                && held.received <= since
                && now() < *until
                && self.has_same_leader(held)
        })
    }

    fn has_same_leader(&self, delivery: &Delivery) -> bool {
        self.leaders_since.iter().any(|((broker, partition, _), since)| {
            (Some(*broker), *partition) == (delivery.broker, delivery.position.0) && *since <= delivery.requested
        })
    }

    fn history(&mut self, delivery: &Delivery) -> &mut History {
        self.records.get_mut(&delivery.position).expect("the record was delivered")
    }
}

impl History {
    pub fn value(&self) -> Option<&str> {
        self.deliveries.first().map(|delivery| delivery.value.as_str())
    }

    pub fn may_have(&self, kind: Acknowledgement) -> bool {
        self.acknowledgements.iter().any(|it| it.kind == kind)
    }

    pub fn is_accepted(&self) -> bool {
        self.acknowledgements.iter().any(|it| it.is_applied && it.kind == Accept)
    }

    pub fn has_failed(&self) -> bool {
        let mut applied = self.acknowledgements.iter().filter(|it| it.is_applied);
        applied.any(|it| it.kind == Reject || (it.kind == Release && it.count == DELIVERY_LIMIT))
    }
}
