//! Decides what a replica may tell clients (ADR 23).
//!
//! A leader is *confirmed* while no successor can have committed anything: its broker has a session with the
//! controller, or promises from all possible successors. Any other replica serves committed records at most.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_metadata::ClusterImage;
use vltava_replication::{LeaderState, PROMISE_MS};
use vltava_types::{BrokerId, LeaderEpoch, MetadataOffset, TopicPartition, mutation};

use super::{Partition, PartitionContext, Role, State};

/// A copy of [`LeaderState::successors`] that can be read without the partition lock.
pub(super) struct Successors {
    leader_epoch: LeaderEpoch,
    brokers: Vec<BrokerId>,
}

/// The promises that this broker has given, oldest first.
#[derive(Default)]
pub(crate) struct GivenPromises(Mutex<VecDeque<GivenPromise>>);

struct GivenPromise {
    /// It covers the partitions that this broker leads in this image. `None` stands for the promises of the previous
    /// process, which may cover anything.
    subject: Option<(BrokerId, Arc<ClusterImage>)>,
    end_ms: i64,
}

impl GivenPromises {
    /// Ends the promises that `leader` no longer uses, because it has seen the image at `known`. It serves only what it
    /// leads there, and the last promise up to that image covers all of it.
    pub(crate) fn release(&self, leader: BrokerId, known: MetadataOffset) {
        let mut given = self.0.lock();
        let offsets = given.iter().filter_map(|promise| promise.offset_for(leader));
        let Some(last_seen) = offsets.filter(|offset| *offset <= known).max() else { return };
        given.retain(|promise| promise.offset_for(leader).is_none_or(|offset| last_seen <= offset));
    }
}

impl GivenPromise {
    /// The offset of its image, if it was given to `leader` by this process.
    fn offset_for(&self, leader: BrokerId) -> Option<MetadataOffset> {
        self.subject.as_ref().filter(|(broker, _)| *broker == leader).map(|(_, image)| image.offset)
    }

    /// Whether `former_leader` may serve the partition under this promise.
    fn covers(&self, id: TopicPartition, former_leader: BrokerId) -> bool {
        self.subject.as_ref().is_none_or(|(broker, image)| {
            *broker == former_leader
                && image.partition(id.topic_id, id.partition).is_some_and(|it| it.leader == Some(former_leader))
        })
    }
}

impl PartitionContext {
    /// Gives `leader` a promise for its partitions in the newest image, and returns that image.
    pub(crate) fn promise(&self, leader: BrokerId, newest: impl FnOnce() -> Arc<ClusterImage>) -> Arc<ClusterImage> {
        // The image is read under the lock, so that a role from any later image finds the promise.
        let mut given = self.given_promises.0.lock();
        let image = newest();
        given.push_back(GivenPromise {
            subject: Some((leader, Arc::clone(&image))),
            end_ms: self.now_ms() + PROMISE_MS,
        });
        drop(given);
        self.forget_expired_promises();
        image
    }

    /// Assumes that the previous process gave promises until this one started.
    pub(crate) fn inherit_promises(&self) {
        self.given_promises.0.lock().push_front(GivenPromise { subject: None, end_ms: PROMISE_MS });
    }

    pub(crate) fn forget_expired_promises(&self) {
        let now_ms = self.now_ms();
        self.given_promises.0.lock().retain(|promise| now_ms <= promise.end_ms);
    }
}

impl Partition {
    /// Whether this replica may answer all requests of its role, including from state that a coordinator has in memory.
    pub fn is_serving(&self) -> bool {
        self.is_active() && (self.context.is_serving() || self.is_confirmed_by_promises())
    }

    /// Whether this replica may serve records below its high watermark, which no clean election changes.
    pub(super) fn serves_committed_records(&self) -> bool {
        let is_replaced = |led: &Successors| !self.context.held_promises.read().is_leader(self.id, led.leader_epoch);
        self.is_active() && !self.context.is_known_fenced() && !self.successors.lock().as_ref().is_some_and(is_replaced)
    }

    /// Must be called before the controller can learn of a new possible successor.
    pub(super) fn update_successors(&self, state: &State) {
        *self.successors.lock() = match &state.role {
            Role::Leader(leader) => Some(Successors {
                leader_epoch: leader.leader_epoch(),
                brokers: leader.successors(state.config.topic.unclean_leader_election_enable),
            }),
            Role::Follower(_) => None,
        };
    }

    /// Binds a new leader to the promises that cover this partition.
    pub(super) fn keep_promises(&self, leader: &mut LeaderState) {
        if mutation::is_off("promise-wait") {
            return;
        }
        for promise in self.context.given_promises.0.lock().iter() {
            let end_ms = promise.end_ms;
            match promise.subject {
                None => leader.successors(true).into_iter().for_each(|replica| leader.keep_promise(replica, end_ms)),
                Some((broker, _)) if promise.covers(self.id, broker) => leader.keep_promise(broker, end_ms),
                Some(_) => {}
            }
        }
    }

    /// Frees a leader from the promises that [`GivenPromises::release`] has ended.
    pub(super) fn forget_released_promises(&self, leader: &mut LeaderState) {
        let given = self.context.given_promises.0.lock();
        leader.retain_promises(|former_leader| given.iter().any(|promise| promise.covers(self.id, former_leader)));
    }

    fn is_active(&self) -> bool {
        self.status().is_serving() && !self.has_disk_failed()
    }

    fn is_confirmed_by_promises(&self) -> bool {
        let context = &self.context;
        let is_promised = |led: &Successors| {
            context.held_promises.read().confirm(self.id, led.leader_epoch, &led.brokers, context.now_ms())
        };
        context.serves_without_session() && self.successors.lock().as_ref().is_some_and(is_promised)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_ends_once_its_holder_has_seen_a_later_one() {
        let promise = |subject: Option<(i32, i64)>| {
            let subject = subject.map(|(leader, offset)| {
                let image = ClusterImage { offset: MetadataOffset(offset), ..ClusterImage::default() };
                (BrokerId(leader), Arc::new(image))
            });
            GivenPromise { subject, end_ms: 0 }
        };
        for (known, kept) in [(9, vec![10, 20, 30]), (19, vec![10, 20, 30]), (20, vec![20, 30]), (40, vec![30])] {
            let subjects = [None, Some((1, 10)), Some((2, 10)), Some((1, 20)), Some((1, 30))];
            let given = GivenPromises(Mutex::new(subjects.map(promise).into()));
            given.release(BrokerId(1), MetadataOffset(known));
            let given = given.0.into_inner();
            let offsets: Vec<_> = given.iter().filter_map(|promise| Some(promise.offset_for(BrokerId(1))?.0)).collect();
            assert_eq!((offsets, given.len()), (kept.clone(), kept.len() + 2), "{known}");
        }
    }
}
