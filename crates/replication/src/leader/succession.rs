//! What a leader owes to its predecessor, and who could succeed it (ADR 23).

use std::collections::BTreeSet;

use vltava_types::BrokerId;

use super::{Departure, LeaderState};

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

    /// Whether this leader is to be replaced, and is about to propose its ISR or a larger one. That can elect a
    /// successor, so `acks=1` must wait for the high watermark meanwhile.
    #[must_use]
    pub const fn is_handing_over(&self) -> bool {
        self.handover_offset.is_some()
    }

    /// Whether the proposal of `isr` must wait, because it could elect a replica that lacks `acks=1` records. A
    /// replica that does not catch up leaves the ISR, which ends the wait too.
    pub(super) fn awaits_successors(&mut self, isr: &BTreeSet<BrokerId>) -> bool {
        if self.assignment.departure == Departure::None {
            self.handover_offset = None;
            return false;
        }
        let offset = *self.handover_offset.get_or_insert(self.offsets.log_end_offset);
        let members = isr.iter().filter_map(|id| self.followers.get(id));
        let mut ends = members.map(|follower| follower.acknowledged(self.config.durability));
        ends.any(|end| end.unwrap_or(self.offsets.high_watermark) < offset)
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
