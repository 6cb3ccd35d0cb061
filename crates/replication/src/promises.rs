//! The promises that let a leader serve without a session with the controller (ADR 23).
//!
//! A broker promises to commit nothing, for [`PROMISE_MS`], on the partitions that the asking broker leads in the
//! promising broker's image. A leader that has this promise from every possible successor has the partition's latest
//! state. The leader counts from its request, and the other broker from its response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::{BrokerId, LeaderEpoch, MetadataOffset, TopicPartition};

/// How long a promise lasts. It is part of the protocol: a restarted broker assumes that it gave promises of this
/// length.
pub const PROMISE_MS: i64 = 1500;

/// What one image says about a broker.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Leaderships {
    pub offset: MetadataOffset,
    pub is_fenced: bool,
    /// The partitions that it leads.
    pub epochs: BTreeMap<TopicPartition, LeaderEpoch>,
}

impl Leaderships {
    #[must_use]
    pub fn new(offset: MetadataOffset, is_fenced: bool, epochs: BTreeMap<TopicPartition, LeaderEpoch>) -> Arc<Self> {
        Arc::new(Self { offset, is_fenced, epochs })
    }

    fn has(&self, id: TopicPartition, epoch: LeaderEpoch) -> bool {
        self.epochs.get(&id) == Some(&epoch)
    }
}

#[derive(Clone, Debug)]
struct Promise {
    leaderships: Arc<Leaderships>,
    end_ms: i64,
}

/// The promises that this broker holds.
#[derive(Debug, Default)]
pub struct HeldPromises {
    /// The other live brokers in this broker's image. `None` until one is applied.
    others: Option<BTreeSet<BrokerId>>,
    promises: BTreeMap<BrokerId, Promise>,
    /// From the newest image that this broker has or has heard of.
    newest: Arc<Leaderships>,
}

impl HeldPromises {
    /// Applies this broker's own image, which lists `others` as live.
    pub fn on_image(&mut self, own: &Arc<Leaderships>, others: BTreeSet<BrokerId>) {
        self.others = Some(others);
        self.observe(own);
    }

    pub fn on_promised(&mut self, broker: BrokerId, leaderships: Arc<Leaderships>, asked_at_ms: i64) {
        self.observe(&leaderships);
        self.promises.insert(broker, Promise { leaderships, end_ms: asked_at_ms + PROMISE_MS });
    }

    /// The leaderships that `broker` need not send again.
    #[must_use]
    pub fn known(&self, broker: BrokerId) -> Vec<Arc<Leaderships>> {
        let last = self.promises.get(&broker).map(|promise| &promise.leaderships);
        last.into_iter().chain([&self.newest]).cloned().collect()
    }

    /// Whether the controller is known to have fenced this broker.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.newest.is_fenced
    }

    /// Whether this broker leads in `epoch` according to the newest image that it has heard of.
    #[must_use]
    pub fn is_leader(&self, id: TopicPartition, epoch: LeaderEpoch) -> bool {
        self.newest.has(id, epoch)
    }

    /// Whether another live broker answers, or there is none.
    #[must_use]
    pub fn has_contact(&self, now_ms: i64) -> bool {
        let answers = |broker: &BrokerId| self.is_answering(*broker, now_ms);
        self.others.as_ref().is_some_and(|others| others.is_empty() || others.iter().any(answers))
    }

    #[must_use]
    pub fn is_answering(&self, broker: BrokerId, now_ms: i64) -> bool {
        self.valid(broker, now_ms).is_some()
    }

    /// Whether none of `successors` can have committed a record after `epoch`.
    #[must_use]
    pub fn confirm(&self, id: TopicPartition, epoch: LeaderEpoch, successors: &[BrokerId], now_ms: i64) -> bool {
        let has_promised = |broker: &BrokerId| self.valid(*broker, now_ms).is_some_and(|led| led.has(id, epoch));
        self.is_leader(id, epoch) && successors.iter().all(has_promised)
    }

    fn valid(&self, broker: BrokerId, now_ms: i64) -> Option<&Leaderships> {
        self.promises.get(&broker).filter(|promise| now_ms < promise.end_ms).map(|promise| &*promise.leaderships)
    }

    fn observe(&mut self, leaderships: &Arc<Leaderships>) {
        if self.newest.offset < leaderships.offset {
            self.newest = Arc::clone(leaderships);
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId, Uuid};

    use super::*;

    const ID: TopicPartition = TopicPartition { topic_id: TopicId(Uuid([1; 16])), partition: PartitionIndex(0) };
    const EPOCH: LeaderEpoch = LeaderEpoch(4);
    const FOLLOWERS: [BrokerId; 2] = [BrokerId(2), BrokerId(3)];

    fn image(offset: i64, epoch: Option<i32>) -> Arc<Leaderships> {
        Leaderships::new(
            MetadataOffset(offset),
            false,
            epoch.map(|epoch| (ID, LeaderEpoch(epoch))).into_iter().collect(),
        )
    }

    fn among(brokers: i32) -> HeldPromises {
        let mut held = HeldPromises::default();
        held.on_image(&image(10, Some(4)), (2..=brokers).map(BrokerId).collect());
        held
    }

    #[test]
    fn a_leader_needs_an_unexpired_promise_from_every_successor() {
        let mut held = among(3);
        assert!(held.confirm(ID, EPOCH, &[], 0), "a sole replica has no successor");
        held.on_promised(BrokerId(2), image(9, Some(4)), 0);
        assert!(!held.confirm(ID, EPOCH, &FOLLOWERS, 0));
        held.on_promised(BrokerId(3), image(5, Some(2)), 0);
        assert!(!held.confirm(ID, EPOCH, &FOLLOWERS, 0), "that promise is for another epoch");
        held.on_promised(BrokerId(3), image(11, Some(4)), 100);
        assert!(held.confirm(ID, EPOCH, &FOLLOWERS, PROMISE_MS - 1));
        assert!(!held.confirm(ID, EPOCH, &FOLLOWERS, PROMISE_MS));
    }

    #[test]
    fn any_broker_can_tell_a_sole_replica_that_its_topic_is_deleted() {
        let mut held = among(3);
        held.on_promised(BrokerId(2), image(9, None), 0);
        assert!(held.confirm(ID, EPOCH, &[], 0), "that image precedes the topic");
        held.on_promised(BrokerId(3), image(11, None), 0);
        held.on_promised(BrokerId(2), image(10, Some(4)), 0);
        assert!(!held.confirm(ID, EPOCH, &[], 10 * PROMISE_MS));
    }

    #[test]
    fn a_broker_is_cut_off_only_if_no_other_answers() {
        assert!(!HeldPromises::default().has_contact(0));
        assert!(among(1).has_contact(0));
        let mut held = among(5);
        assert!(!held.has_contact(0));
        held.on_promised(BrokerId(2), image(10, Some(4)), 0);
        assert!(held.has_contact(0) && !held.has_contact(PROMISE_MS));
    }
}
