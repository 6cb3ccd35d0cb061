//! Follows the rebalances of consumer, share and streams groups.
//!
//! There a rebalance begins with a new group epoch, and ends when every member has its assignment for the latest one.

use std::collections::BTreeSet;

use vltava_protocol::messages::StrBytes;
use vltava_types::ErrorCode;
use vltava_types::event::Event;

use super::{Participant, Reason};
use crate::core::Now;
use crate::group::consumer::GroupError;
use crate::group::reconcile::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::timers::Timer;
use crate::group::{Caller, ClusterSnapshot, GroupCoordinator};

/// A group whose members converge on an assignment one by one.
pub(in crate::group) trait Converging {
    fn epoch(&self) -> i32;

    fn size(&self) -> usize;

    /// A member without its final assignment, searched from `start` on first. A static member that is away does not count.
    fn unsettled(&self, start: &str) -> Option<&String>;

    fn participant(&self, member_id: &str) -> Option<Participant>;

    /// Whether a member holds the instance id.
    fn has_instance(&self, instance_id: Option<&str>) -> bool;

    /// Whether a heartbeat changes the subscription of its sender, who is a member.
    fn is_resubscribed_by(&self, heartbeat: &Heartbeat<'_>) -> bool;

    /// The members that the others may be waiting for.
    fn lagging(&self, group_id: &str) -> Vec<Lagging<'_>>;

    fn session_timeout_ms(&self, cluster: &ClusterSnapshot, group_id: &str, member_id: &str) -> i32;
}

pub(in crate::group) struct Lagging<'a> {
    pub member_id: &'a str,
    pub session: Timer,
    /// Set if it has something to revoke.
    pub revocation: Option<Timer>,
}

/// What the heartbeats of all kinds have in common.
pub(in crate::group) struct Heartbeat<'a> {
    pub group_id: &'a str,
    pub caller: &'a Caller,
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub epoch: i32,
    pub rebalance_timeout_ms: i32,
    pub topics: Option<&'a [StrBytes]>,
    pub pattern: Option<&'a str>,
}

/// A decision whose records are about to be replayed. The log may refuse them, and then nothing has happened.
pub(in crate::group) struct Observation {
    group_id: String,
    epoch: Option<i32>,
    /// Each member that acts, with its reason in case that the epoch rises.
    actors: Vec<(Participant, Reason)>,
    now: Now,
}

impl Heartbeat<'_> {
    fn sender(&self) -> Participant {
        Participant::calling(self.caller, self.member_id, self.instance_id, self.rebalance_timeout_ms)
    }

    /// Whether it names topics, and others than these.
    pub fn changes_topics(&self, old: &BTreeSet<String>) -> bool {
        self.topics.is_some_and(|new| !BTreeSet::from_iter(new.iter().map(StrBytes::as_str)).into_iter().eq(old))
    }
}

impl GroupCoordinator {
    pub(super) fn converging_group(&self, group_id: &str) -> Option<&dyn Converging> {
        match (self.consumer_group(group_id), self.streams_group(group_id)) {
            (Some(group), _) => Some(group),
            (None, Some(group)) => Some(group),
            (None, None) => self.shares.converging(group_id),
        }
    }

    /// Call it before the heartbeat's records are replayed. `outcome` tells whether it has any.
    pub(in crate::group) fn observe_heartbeat(
        &mut self,
        heartbeat: &Heartbeat<'_>,
        outcome: Result<bool, &GroupError>,
        now: Now,
    ) {
        let group_id = heartbeat.group_id;
        match outcome {
            Ok(true) => {}
            Err(error) if heartbeat.epoch == JOIN_EPOCH || error.code == ErrorCode::FencedInstanceId => {
                return self.refuse(group_id, heartbeat.sender(), error.code, &error.message, now);
            }
            Ok(false) | Err(_) => return,
        }
        let group = self.converging_group(group_id);
        let actor = match group.and_then(|group| Some((group, group.participant(heartbeat.member_id)?))) {
            Some((_, member)) if matches!(heartbeat.epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) => {
                (member, Reason::Left(None))
            }
            Some((group, member)) if group.is_resubscribed_by(heartbeat) => (member, Reason::Resubscribed),
            Some((_, member)) => (member, Reason::TopicsChanged),
            None if group.is_some_and(|group| group.has_instance(heartbeat.instance_id)) => {
                (heartbeat.sender(), Reason::Replaced)
            }
            None => (heartbeat.sender(), Reason::Joined),
        };
        self.observe(group_id, vec![actor], now);
    }

    /// As [`GroupCoordinator::observe_heartbeat`], for the removal of a member whose `timer` has expired.
    pub(in crate::group) fn observe_expiry(&mut self, timer: &Timer, group_id: &str, member_id: &str, now: Now) {
        let Some(group) = self.converging_group(group_id) else { return };
        let Some(member) = group.participant(member_id) else { return };
        let reason = if matches!(timer, Timer::Rebalance { .. } | Timer::StreamsRevocation { .. }) {
            Reason::RebalanceTimeout { step: "give up its old assignment", timeout_ms: member.rebalance_timeout_ms }
        } else {
            let timeout_ms = group.session_timeout_ms(&(self.consumers.cluster)(), group_id, member_id);
            Reason::SessionTimeout { timeout_ms }
        };
        self.observe(group_id, vec![(member, reason)], now);
    }

    /// As [`GroupCoordinator::observe_heartbeat`], for any decision.
    pub(in crate::group) fn observe(&mut self, group_id: &str, actors: Vec<(Participant, Reason)>, now: Now) {
        self.conclude_observation();
        let epoch = self.converging_group(group_id).map(Converging::epoch);
        self.observation = Some(Observation { group_id: group_id.to_owned(), epoch, actors, now });
    }

    /// Takes up the rebalances that the previous coordinator has left unfinished.
    pub(in crate::group) fn observe_load(&mut self, now: Now) {
        self.history.loaded_ms = now.monotonic_ms;
        let ids = self.consumers.ids().chain(self.streams.ids()).chain(self.shares.ids());
        let unsettled = ids.filter(|id| self.converging_group(id).is_some_and(|group| group.unsettled("").is_some()));
        for group_id in Vec::from_iter(unsettled.cloned()) {
            self.history.cause(&group_id, None, Reason::CoordinatorMoved, now);
        }
    }

    pub(in crate::group) fn explanations(&mut self) -> Vec<Event> {
        self.conclude_observation();
        self.history.take_events()
    }

    pub(super) fn conclude_observation(&mut self) {
        let Some(Observation { group_id, epoch, actors, now }) = self.observation.take() else { return };
        let has_new_epoch = self.converging_group(&group_id).map(Converging::epoch) != epoch;
        for (member, reason) in actors {
            // A member that leaves may have been waiting itself.
            if !matches!(reason, Reason::Joined | Reason::Replaced | Reason::Left(_)) {
                self.history.progress(&group_id, Some(member.clone()), now);
            }
            match reason {
                Reason::TopicsChanged if has_new_epoch => self.history.cause(&group_id, None, reason, now),
                _ if has_new_epoch => self.history.cause(&group_id, Some(member), reason, now),
                Reason::Replaced => self.history.replaced(&group_id, member, now),
                _ => {}
            }
        }
        let Some(start) = self.history.rebalance_mut(&group_id).map(|it| it.last_unsettled.clone()) else { return };
        let Some(group) = self.converging_group(&group_id) else { return };
        let epoch = group.epoch();
        let members = group.size();
        let unsettled = group.unsettled(&start).cloned();
        match (unsettled, self.history.rebalance_mut(&group_id)) {
            (Some(member_id), Some(rebalance)) => rebalance.last_unsettled = member_id,
            _ => self.history.finish(&group_id, false, epoch, members, now),
        }
    }
}
