//! What a leader owes to its predecessor, and who could succeed it (ADR 23).
//!
//! Invariant: a working leader is replaced only after it has waited for its successors, unless it asks for that because
//! it is cut off or slow (ADR 28).

use std::collections::BTreeSet;

use vltava_types::{BrokerId, Offset, mutation};

use super::{Departure, LeaderState};

/// Which followers have all the `acks=1` records of a leader that stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// Every one that the controller may elect.
    Any,
    /// This one, but not every one.
    Only(BrokerId),
    /// None. This one has the most.
    Incomplete(BrokerId),
}

impl LeaderState {
    /// Keeps a promise to a former leader: until `end_ms`, or until that broker subscribes, this leader commits no
    /// record, confirms no deletion and admits nobody to the ISR.
    pub fn keep_promise(&mut self, former_leader: BrokerId, end_ms: i64) {
        self.promises.push((former_leader, end_ms));
    }

    /// Whether a former leader may still serve under a promise of this broker.
    #[must_use]
    pub fn is_bound_by_promise(&self) -> bool {
        let has_subscribed = |id: &BrokerId| self.followers.get(id).is_some_and(|follower| follower.stored.is_some());
        self.promises.iter().any(|(id, _)| !has_subscribed(id))
    }

    /// Ends the promises to the former leaders for which `is_kept` is false.
    pub fn retain_promises(&mut self, is_kept: impl Fn(BrokerId) -> bool) {
        self.promises.retain(|(former_leader, _)| is_kept(*former_leader));
    }

    pub(super) fn expire_promises(&mut self, now_ms: i64) {
        self.promises.retain(|(_, end_ms)| now_ms <= *end_ms);
    }

    /// Whether this leader is about to let the controller elect a successor: by proposing its ISR or a larger one, or
    /// by shutting down. `acks=1` must wait for the high watermark meanwhile.
    #[must_use]
    pub const fn is_handing_over(&self) -> bool {
        self.handover_offset.is_some()
    }

    /// Begins the handover of a leader whose broker stops. Call it again to see how far the followers are.
    pub fn on_stopping(&mut self) -> Succession {
        self.is_broker_stopping = true;
        self.begin_handover();
        let mut candidates = Vec::from_iter(self.maximal_isr().filter(|id| *id != self.broker_id));
        if self.isr.len() == 1 {
            let is_running = |id: &&BrokerId| self.brokers.get(id).is_some_and(|status| !status.fenced);
            candidates.extend(self.assignment.other_candidates.iter().filter(is_running));
        }
        let followers = || candidates.iter().copied();
        let Some(best) = followers().max_by_key(|id| self.stored_by(*id)) else { return Succession::Any };
        if !followers().any(|id| self.lacks_acknowledged_records(id)) {
            Succession::Any
        } else if self.lacks_acknowledged_records(best) {
            Succession::Incomplete(best)
        } else {
            Succession::Only(best)
        }
    }

    /// Whether the proposal of `isr` must wait, because it could elect a replica that lacks `acks=1` records. A
    /// replica that does not catch up leaves the ISR, which ends the wait too.
    pub(super) fn awaits_successors(&mut self, isr: &BTreeSet<BrokerId>) -> bool {
        let chosen = match self.assignment.departure {
            _ if self.is_broker_stopping => None,
            Departure::None => {
                self.handover_offset = None;
                return false;
            }
            Departure::Planned | Departure::Due => None,
            Departure::To(successor) => Some(successor),
        };
        self.begin_handover();
        isr.iter().any(|id| chosen.is_none_or(|chosen| chosen == *id) && self.lacks_acknowledged_records(*id))
    }

    fn begin_handover(&mut self) {
        self.handover_offset.get_or_insert(self.offsets.log_end_offset);
    }

    fn lacks_acknowledged_records(&self, id: BrokerId) -> bool {
        id != self.broker_id && Some(self.stored_by(id)) < self.handover_offset && !mutation::is_off("handover-wait")
    }

    /// A member of the ISR that has not subscribed yet has at least the committed records.
    fn stored_by(&self, follower: BrokerId) -> Offset {
        let acknowledged = self.followers.get(&follower).and_then(|it| it.acknowledged(self.config.durability));
        acknowledged.unwrap_or(self.offsets.high_watermark)
    }

    /// The other replicas that the controller may elect without an operator.
    #[must_use]
    pub fn successors(&self, allows_unclean_election: bool) -> Vec<BrokerId> {
        let is_electable = |id: &BrokerId| {
            allows_unclean_election
                || self.maximal_isr().any(|member| member == *id)
                || self.assignment.other_candidates.contains(id)
        };
        self.followers.keys().copied().filter(is_electable).collect()
    }
}
