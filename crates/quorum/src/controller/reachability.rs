//! Finds a voter that reaches more brokers than the active controller, which then hands over instead of fencing them.
//!
//! While a broker is silent, the controller has each voter call each unfenced broker, and the broker call back. It never
//! waits for the results, so a stopped broker is fenced on time. Each handover raises the number of brokers that the
//! controller reaches, so the leadership does not move in circles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::Controller;
use vltava_peer::CallError;
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_types::BrokerId;

use crate::membership::identity::Identity;
use crate::raft::types::broker_id;

/// The most nodes that a request may ask its target to relay through.
pub(crate) const MAX_HOPS: usize = 2;

#[derive(Default)]
pub(crate) struct Reachability {
    next_probe_ms: i64,
    /// For each voter and broker, the start of the last probe in which they reached each other.
    reached_ms: Arc<Mutex<BTreeMap<(u64, BrokerId), i64>>>,
}

impl Reachability {
    /// Starts a probe if one is due. Once a session has expired, returns the voter that should take over, if any.
    pub fn check(
        &mut self,
        identity: &Arc<Identity>,
        controller: &mut Controller,
        image: &ClusterImage,
        now_ms: i64,
    ) -> Option<u64> {
        // By default, three fifths of a session are enough for a probe's three round trips of 300 ms.
        let fifth_ms = controller.session_timeout_ms() / 5;
        let silent = controller.silent_brokers(image, 2 * fifth_ms, now_ms);
        if silent.is_empty() {
            return None;
        }
        let unfenced: BTreeSet<BrokerId> = image.live_brokers().map(|broker| broker.broker_id).collect();
        if self.next_probe_ms <= now_ms {
            self.next_probe_ms = now_ms + fifth_ms;
            self.probe(identity, &unfenced, now_ms);
        }
        if !controller.has_expired_session(image, now_ms) {
            return None;
        }
        let mut reached_ms = self.reached_ms.lock();
        reached_ms.retain(|(_, broker), at_ms| now_ms - *at_ms < 4 * fifth_ms && unfenced.contains(broker));
        let heard = unfenced.difference(&silent).map(|broker| (identity.node_id, *broker));
        better_voter(identity.node_id, &reached_ms.keys().copied().chain(heard).collect())
    }

    fn probe(&self, identity: &Arc<Identity>, brokers: &BTreeSet<BrokerId>, now_ms: i64) {
        let Some(membership) = identity.membership() else { return };
        for voter in membership.voter_ids() {
            for broker in brokers.iter().filter_map(|id| u64::try_from(id.value()).ok()) {
                let identity = Arc::clone(identity);
                let reached_ms = Arc::clone(&self.reached_ms);
                task::spawn(async move {
                    if relay(&identity, &[voter, broker, voter]).await.is_ok() {
                        let mut reached_ms = reached_ms.lock();
                        let at_ms = reached_ms.entry((voter, broker_id(broker))).or_default();
                        *at_ms = now_ms.max(*at_ms);
                    }
                });
            }
        }
    }
}

/// Succeeds if this node can call the first member on `path`, and each member the next one.
pub(crate) async fn relay(identity: &Identity, path: &[u64]) -> Result<(), CallError> {
    let Some(position) = path.iter().position(|id| *id != identity.node_id) else { return Ok(()) };
    let next = path[position];
    let directory_id = identity.membership().and_then(|membership| Some(membership.get_node(&next)?.directory_id));
    let Some((client, directory_id)) = identity.peers.known(next).zip(directory_id) else {
        return Err(CallError::Unreachable(format!("there is no connection to node {next}")));
    };
    client.relay(identity.envelope(next, directory_id), path[position + 1..].to_vec(), FIRST_CALL_TIMEOUT).await
}

/// The voter that reaches the most brokers, unless this node reaches as many.
fn better_voter(own_id: u64, reached: &BTreeSet<(u64, BrokerId)>) -> Option<u64> {
    let mut counts = BTreeMap::<u64, usize>::new();
    for (voter, _) in reached {
        *counts.entry(*voter).or_default() += 1;
    }
    let (best, _) = counts.into_iter().max_by_key(|(voter, count)| (*count, *voter == own_id))?;
    (best != own_id).then_some(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_voter_that_reaches_more_brokers_takes_over() {
        let successor = |reached: &[(u64, i32)]| {
            better_voter(1, &reached.iter().map(|(voter, broker)| (*voter, BrokerId(*broker))).collect())
        };
        assert_eq!(successor(&[]), None);
        assert_eq!(successor(&[(1, 7), (2, 7), (3, 8)]), None);
        assert_eq!(successor(&[(1, 7), (2, 7), (2, 8), (3, 8)]), Some(2));
        assert_eq!(successor(&[(3, 8)]), Some(3));
    }
}
