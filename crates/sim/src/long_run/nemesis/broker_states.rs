//! Acts as the operator who drains brokers and puts them into maintenance.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_admin::balancer::messages::Request;
use vltava_metadata::balancer::BrokerState;
use vltava_types::BrokerId;

use super::World;
use crate::long_run::plan::AdminOp;

/// Requests are repeated, because they may be lost or overtake each other.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) const DRAINING: BrokerState = BrokerState::Draining { max_moves: 4 };

#[derive(Default)]
pub(super) struct BrokerStates {
    next_request: Duration,
}

impl BrokerStates {
    /// Requests the `wanted` states, and ends all others. The last one for a broker counts.
    pub fn tick(&mut self, world: &World<'_>, wanted: impl Iterator<Item = (i32, BrokerState)>) {
        if world.now < self.next_request {
            return;
        }
        let wanted = BTreeMap::from_iter(wanted);
        let actual = &world.invariants.newest().balancer.brokers;
        for broker in world.all().into_iter().filter(|id| wanted.get(id) != actual.get(&BrokerId(*id))) {
            let brokers = vec![broker];
            (world.request)(AdminOp::Balancer(match wanted.get(&broker) {
                Some(&BrokerState::Draining { max_moves }) => Request::Drain { brokers, max_moves },
                Some(BrokerState::Maintenance) => Request::Maintain { brokers },
                None => Request::Activate { brokers },
            }));
            self.next_request = world.now + RETRY_INTERVAL;
        }
    }
}
