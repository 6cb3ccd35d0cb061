//! Plans in which each of three racks is lost in turn, and the cluster must stay available throughout.

use std::time::Duration;

use super::availability::{FAILOVER_LIMIT, TRANSACTION_ROUND_TRIPS};
use super::random::Draw;
use super::{Action, Availability, BalancerPlan, CLIENT_HOSTS, Fault, NetworkFault, Plan, Step, Target};

const RACKS: i32 = 3;

/// The time before the first outage, in which the balancer spreads topics that were created before all brokers had registered.
const WARM_UP: Duration = Duration::from_secs(15);

/// Longer than the longest pause, and than a failover followed by [`SHORT_DEAD_BROKER_TIMEOUT`].
const OUTAGE: Duration = Duration::from_secs(15);

/// The time from a rack's return to the loss of the next one. Replicas and voters must span the racks by then.
const RETURN_LIMIT: Duration = Duration::from_secs(25);

/// With this timeout, the balancer replaces the lost rack's replicas and voters if the other racks have spare brokers.
const SHORT_DEAD_BROKER_TIMEOUT: Duration = Duration::from_secs(4);
const DEFAULT_DEAD_BROKER_TIMEOUT: Duration = Duration::from_secs(900);

/// The numbers of brokers, of brokers that vote, and of dedicated controllers. Seeds take them in turn.
const LAYOUTS: [(u16, u16, u16); 5] = [(6, 3, 0), (3, 3, 0), (6, 0, 3), (6, 5, 0), (9, 3, 0)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    PowerLoss,
    Kill,
    /// The rack's nodes reach only each other.
    Disconnected,
    /// The rack's nodes reach each other, and clients reach them.
    Isolated,
}

/// Seeds take these in turn too, so twenty seeds combine each with each layout.
const OUTAGES: [Outage; 4] = [Outage::PowerLoss, Outage::Isolated, Outage::Disconnected, Outage::Kill];

impl Plan {
    /// Generates the plan with racks for a seed. Its timeouts, topics and clients are those of an availability plan.
    #[must_use]
    pub fn draw_racks(seed: u64) -> Self {
        let mut draw = Draw::new(seed ^ 0x0072_6163_6b73);
        let (brokers, voters, controllers) = LAYOUTS[seed as usize % LAYOUTS.len()];
        let outage = OUTAGES[seed as usize % OUTAGES.len()];
        let replaces_rack = seed as usize % 3 != 2;
        let balancer = BalancerPlan {
            dead_broker_timeout: if replaces_rack { SHORT_DEAD_BROKER_TIMEOUT } else { DEFAULT_DEAD_BROKER_TIMEOUT },
            interval: Duration::from_secs(1),
            min_imbalance_bytes: 2_000_000,
            max_moves: 20,
            throttle_bytes_per_second: 100_000_000,
            racks: RACKS,
            // The balancer does not spread the votes of a quorum with dedicated controllers.
            has_spare_controllers: controllers == 0,
        };
        let base = Self::draw_availability(seed);
        // A new client may ask a broker that it reaches, and that cannot learn the new leaders.
        let includes_new_clients = outage != Outage::Isolated;
        let round_trip = base.links.filter(|_| includes_new_clients).map_or(Duration::ZERO, |links| links.round_trip);
        let availability = Availability {
            limit: FAILOVER_LIMIT + round_trip * TRANSACTION_ROUND_TRIPS,
            includes_new_clients,
            moves_leader: false,
            purges: false,
            spans_racks: true,
        };
        let mut plan = Self {
            brokers,
            voters,
            controllers,
            duration: WARM_UP + (OUTAGE + RETURN_LIMIT) * RACKS as u32 - RETURN_LIMIT,
            balancer: Some(balancer),
            availability: Some(availability),
            steps: vec![],
            ..base
        };
        // Every broker leads a partition.
        plan.topics[0].partitions = i32::from(brokers);
        let first_rack = draw.below(RACKS as u64) as i32;
        for turn in 0..RACKS {
            let at = WARM_UP + (OUTAGE + RETURN_LIMIT) * turn as u32;
            for fault in outage.faults(&plan, (first_rack + turn) % RACKS) {
                plan.steps.push(Step { at, action: Action::Fault(fault, Target::Named, OUTAGE) });
            }
        }
        plan
    }

    /// A node's rack, if the cluster has racks.
    #[must_use]
    pub fn rack(&self, node: i32) -> Option<i32> {
        node.checked_rem(self.balancer.as_ref()?.racks)
    }
}

impl Outage {
    fn faults(self, plan: &Plan, rack: i32) -> Vec<Fault> {
        let (lost, others): (Vec<i32>, Vec<i32>) =
            (1..=i32::from(plan.nodes())).partition(|node| plan.rack(*node) == Some(rack));
        let from_nodes = Fault::Network(NetworkFault::Halves(lost.clone(), others));
        match self {
            Self::PowerLoss => vec![Fault::PowerLoss(lost)],
            Self::Kill => vec![Fault::Kill(lost)],
            Self::Isolated => vec![from_nodes],
            Self::Disconnected => {
                let mut faults = vec![from_nodes];
                for host in 0..CLIENT_HOSTS {
                    faults
                        .extend(lost.iter().map(|node| Fault::Network(NetworkFault::ClientsPartitioned(host, *node))));
                }
                faults
            }
        }
    }
}
