//! Replaces dead voters, and spreads the votes that this has moved over the racks again.
//!
//! Invariant: a running voter loses its vote only if the balancer has given it, and no operator has changed the voters since.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use vltava_types::{BrokerId, mutation};

use crate::balancer::{Condition, Settings};
use crate::controller::{Controller, VoterChange};
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

struct VoteMove {
    from: BrokerId,
    to: BrokerId,
}

impl Controller {
    /// Moves at most one vote. The quorum's leader promotes the new voter before it demotes the old one.
    pub(super) fn move_vote(&self, image: &ClusterImage, settings: &Settings, now_ms: i64) -> Option<MetadataRecord> {
        let mut voters = VoterChange::current_voters(image, &self.quorum);
        let replacement = self.replace_dead_voter(image, &voters, settings, now_ms);
        let VoteMove { from, to } = replacement.or_else(|| self.spread_votes(image, &voters, settings, now_ms))?;
        voters.remove(&from);
        voters.insert(to);
        let mut moved = &image.balancer.moved_votes & &voters;
        moved.insert(to);
        let is_possible = VoterChange::check_enabled(image).and(VoterChange::check_majority(&voters, &self.quorum));
        is_possible.is_ok().then(|| MetadataRecord::Voters { voters: voters.into_iter().chain(moved).collect() })
    }

    /// Prefers a rack with few voters.
    fn replace_dead_voter(
        &self,
        image: &ClusterImage,
        voters: &BTreeSet<BrokerId>,
        settings: &Settings,
        now_ms: i64,
    ) -> Option<VoteMove> {
        let mut silent = self.balancing.silent_since_ms.iter();
        let (&from, _) = silent.find(|(_, at_ms)| now_ms.saturating_sub(**at_ms) >= settings.dead_broker_timeout_ms)?;
        let others = voters - &BTreeSet::from([from]);
        let to = self.spares(image, &others).min_by_key(|id| votes_in_rack_of(image, &others, *id))?;
        Some(VoteMove { from, to })
    }

    /// Takes a vote to a rack that has at least two fewer. Every such move evens out the racks, so the moves end.
    fn spread_votes(
        &self,
        image: &ClusterImage,
        voters: &BTreeSet<BrokerId>,
        settings: &Settings,
        now_ms: i64,
    ) -> Option<VoteMove> {
        let votes = |id: &BrokerId| votes_in_rack_of(image, voters, *id);
        let from = image.balancer.moved_votes.iter().copied().min_by_key(|id| Reverse(votes(id)))?;
        let is_healthy = |id: &BrokerId| {
            let is_following = self.quorum.get(id).is_some_and(|member| member.is_live && member.is_caught_up);
            is_following && image.is_active(*id) && !image.balancer.is_in_maintenance(*id)
        };
        // The previous change is complete once the voter that it removed has been demoted.
        let is_settled = self.quorum.iter().all(|(id, member)| member.is_voter == voters.contains(id));
        let has_rack = |id: &BrokerId| rack(image, *id).is_some();
        let are_ready = voters.iter().all(|id| is_healthy(id) && has_rack(id));
        if !is_settled || !are_ready || !self.balancing.is_stable(settings, now_ms) || mutation::is_off("vote-return") {
            return None;
        }
        let is_active = |id: &BrokerId| self.balancing.conditions.get(id) == Some(&Condition::Active);
        let to = self.spares(image, voters).filter(is_active).filter(has_rack).min_by_key(votes)?;
        (votes(&to) + 1 < votes(&from)).then_some(VoteMove { from, to })
    }

    /// The running nodes with the controller role that could take a vote.
    fn spares(&self, image: &ClusterImage, voters: &BTreeSet<BrokerId>) -> impl Iterator<Item = BrokerId> {
        let spares = self.quorum.iter().filter(move |(id, member)| {
            let is_controller = self.balancing.spare_reported_ms.contains_key(id)
                || (image.is_unfenced(**id) && self.sessions.load(image, **id).is_some_and(|it| it.is_controller));
            let is_available = !image.balancer.brokers.contains_key(id);
            is_controller && is_available && member.is_live && member.is_caught_up && !voters.contains(id)
        });
        spares.map(|(id, _)| *id)
    }
}

/// `None` also for a node without the broker role, which does not register.
fn rack(image: &ClusterImage, id: BrokerId) -> Option<&str> {
    image.broker(id)?.rack.as_deref()
}

fn votes_in_rack_of(image: &ClusterImage, voters: &BTreeSet<BrokerId>, id: BrokerId) -> usize {
    voters.iter().filter(|voter| rack(image, **voter) == rack(image, id)).count()
}
