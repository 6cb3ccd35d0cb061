//! Chooses the error that an isolated leader returns: one that has neither a session with the controller nor the
//! promises of its followers.
//!
//! Another broker may lead by now, so this one takes no write. It only chooses between two errors:
//! - NOT_LEADER_OR_FOLLOWER makes clients look for another leader. It is correct whenever there may be one.
//! - NOT_ENOUGH_REPLICAS is for acks=all when no other leader can be elected, because too many voters are dead for a
//!   metadata quorum without this broker, and fewer than `min.insync.replicas` ISR members are alive. The next
//!   controller will find the ISR too small, and clients would find no other leader.
//!
//! A node that does not respond is not known to be dead: behind a network partition the others may have elected a
//! leader. A node counts as dead only for a short time after its host has refused a connection. Even that never allows
//! an acknowledgement, because another broker may have led and died between the end of the session and the probe.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::BrokerId;

use crate::min_isr::NotEnoughReplicas;

/// How long a probe result is valid. A dead process may have been restarted since.
pub const MAX_PROBE_AGE_MS: i64 = 2000;

/// The result of connecting to another node's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// A process accepted the connection.
    Reachable,
    /// The host refused the connection, so the process is dead.
    Refused,
    /// The attempt timed out or failed in another way.
    Unknown,
}

/// The result of one liveness probe, and the time at which the probe started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessProbe {
    /// The result.
    pub sign: Liveness,
    pub at_ms: i64,
}

/// What a broker whose session has expired knows about the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsolatedBroker {
    pub broker_id: BrokerId,
    /// Every voter set that some node may currently use, as during a membership change. A majority of any one of them
    /// is a quorum. Empty if the voters are unknown.
    pub voter_sets: Vec<BTreeSet<BrokerId>>,
    /// The latest liveness probe of each probed node.
    pub sightings: BTreeMap<BrokerId, LivenessProbe>,
}

impl IsolatedBroker {
    /// Whether no metadata quorum can exist without this broker, so that no other leader can be elected.
    #[must_use]
    pub fn precludes_other_quorum(&self, now_ms: i64) -> bool {
        let lacks_majority = |voters: &BTreeSet<BrokerId>| {
            let may_vote = voters.iter().filter(|id| **id != self.broker_id && !self.is_dead(**id, now_ms)).count();
            may_vote <= voters.len() / 2
        };
        !self.voter_sets.is_empty() && self.voter_sets.iter().all(lacks_majority)
    }

    /// Returns the error for acks=all if no other leader can be elected and fewer than `required` members of `isr` may
    /// be alive. With `None`, the caller returns NOT_LEADER_OR_FOLLOWER.
    #[must_use]
    pub fn too_few_alive(
        &self,
        isr: impl IntoIterator<Item = BrokerId>,
        required: usize,
        now_ms: i64,
    ) -> Option<NotEnoughReplicas> {
        if !self.precludes_other_quorum(now_ms) {
            return None;
        }
        let in_sync = isr.into_iter().filter(|id| *id == self.broker_id || !self.is_dead(*id, now_ms)).count();
        (in_sync < required).then_some(NotEnoughReplicas { in_sync, required })
    }

    fn is_dead(&self, id: BrokerId, now_ms: i64) -> bool {
        self.sightings.get(&id).is_some_and(|probe| {
            probe.sign == Liveness::Refused && now_ms.saturating_sub(probe.at_ms) < MAX_PROBE_AGE_MS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(text: &str) -> BTreeSet<BrokerId> {
        text.split_whitespace().map(|id| BrokerId(id.parse().expect("a number"))).collect()
    }

    /// Broker 1 probed the others 500 ms ago. `probes` has the form `2:refused 3:reachable 4:unknown`, and `|`
    /// separates voter sets. Returns `None` for NOT_LEADER_OR_FOLLOWER, or else the number of ISR members that may be
    /// alive. Two are required.
    fn check(voters: &str, probes: &str, isr: &str) -> Option<usize> {
        let probe = |text: &str| {
            let (id, result) = text.split_once(':').expect("id:result");
            let sign = match result {
                "refused" => Liveness::Refused,
                "reachable" => Liveness::Reachable,
                "unknown" => Liveness::Unknown,
                other => panic!("{other}"),
            };
            (BrokerId(id.parse().expect("a number")), LivenessProbe { sign, at_ms: 1000 })
        };
        let isolated = IsolatedBroker {
            broker_id: BrokerId(1),
            voter_sets: voters.split('|').map(ids).filter(|set| !set.is_empty()).collect(),
            sightings: probes.split_whitespace().map(probe).collect(),
        };
        isolated.too_few_alive(ids(isr), 2, 1500).map(|few| few.in_sync)
    }

    #[test]
    fn only_survivor_of_three_reports_not_enough_replicas() {
        assert_eq!(check("1 2 3", "2:refused 3:refused", "1 2 3"), Some(1));
        assert_eq!(check("1 2 3", "2:refused 3:refused", "1"), Some(1));
    }

    #[test]
    fn others_may_lead_behind_a_network_partition() {
        assert_eq!(check("1 2 3", "2:unknown 3:unknown", "1 2 3"), None);
        assert_eq!(check("1 2 3", "2:reachable 3:reachable", "1 2 3"), None);
        assert_eq!(check("1 2 3", "", "1 2 3"), None);
        // Three of five voters can elect a leader by themselves.
        assert_eq!(check("1 2 3 4 5", "2:refused 3:unknown 4:unknown 5:unknown", "1 2"), None);
    }

    #[test]
    fn one_possibly_live_node_is_no_quorum_but_counts_toward_the_isr() {
        assert_eq!(check("1 2 3", "2:refused 3:unknown", "1 2 3"), None);
        assert_eq!(check("1 2 3", "2:refused 3:reachable", "1 2 3"), None);
        assert_eq!(check("1 2 3", "2:refused 3:unknown", "1 2"), Some(1));
        assert_eq!(check("1 2 3 4", "2:refused 3:unknown 4:unknown", "1 2"), Some(1));
    }

    #[test]
    fn non_voter_reports_not_enough_replicas_when_the_voters_are_dead() {
        assert_eq!(check("100", "100:refused 2:refused 3:refused", "1 2 3"), Some(1));
        assert_eq!(check("100", "100:refused 2:refused 3:reachable", "1 2 3"), None);
        assert_eq!(check("100", "100:unknown 2:refused 3:refused", "1 2 3"), None);
        assert_eq!(check("100 101 102", "100:refused 101:refused 102:unknown 2:refused", "1 2"), Some(1));
        assert_eq!(check("100 101 102", "100:refused 101:unknown 102:unknown 2:refused", "1 2"), None);
    }

    #[test]
    fn every_possible_voter_set_must_lack_a_quorum() {
        assert_eq!(check("1 2 3|1 2 4", "2:refused 3:refused 4:refused", "1 2"), Some(1));
        assert_eq!(check("1 2 3|4 5 6", "2:refused 3:refused", "1 2"), None);
        assert_eq!(check("", "2:refused 3:refused", "1 2 3"), None);
    }

    #[test]
    fn expired_probe_results_are_ignored() {
        let probe = LivenessProbe { sign: Liveness::Refused, at_ms: 1000 };
        let isolated = IsolatedBroker {
            broker_id: BrokerId(1),
            voter_sets: vec![ids("1 2 3")],
            sightings: ids("2 3").into_iter().map(|id| (id, probe)).collect(),
        };
        let verdict = |age| isolated.too_few_alive(ids("1 2 3"), 2, 1000 + age);
        let too_few = Some(NotEnoughReplicas { in_sync: 1, required: 2 });
        assert_eq!(verdict(0), too_few);
        assert_eq!(verdict(MAX_PROBE_AGE_MS - 1), too_few);
        assert_eq!(verdict(MAX_PROBE_AGE_MS), None);
    }
}
