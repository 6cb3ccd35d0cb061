//! Decides what a replica may tell clients (ADR 23).
//!
//! A leader is *confirmed* while no successor can have committed anything: its broker has a session with the
//! controller, or promises from all possible successors. Any other replica serves committed records at most.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_metadata::ClusterImage;
use vltava_replication::{LeaderState, PROMISE_MS};
use vltava_types::{BrokerId, LeaderEpoch, mutation};

use super::{Partition, PartitionContext, Role, State};

/// A copy of [`LeaderState::successors`] that can be read without the partition lock.
pub(super) struct Successors {
    leader_epoch: LeaderEpoch,
    brokers: Vec<BrokerId>,
}

/// The promises that this broker has given, oldest first.
#[derive(Default)]
pub(super) struct GivenPromises(Mutex<VecDeque<GivenPromise>>);

struct GivenPromise {
    /// It covers the partitions that this broker leads in this image. `None` stands for the promises of the previous
    /// process, which may cover anything.
    subject: Option<(BrokerId, Arc<ClusterImage>)>,
    end_ms: i64,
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
        for GivenPromise { subject, end_ms } in self.context.given_promises.0.lock().iter() {
            match subject {
                None => leader.successors(true).into_iter().for_each(|replica| leader.keep_promise(replica, *end_ms)),
                Some((broker, image)) => {
                    let partition = image.partition(self.id.topic_id, self.id.partition);
                    if partition.is_some_and(|partition| partition.leader == Some(*broker)) {
                        leader.keep_promise(*broker, *end_ms);
                    }
                }
            }
        }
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
