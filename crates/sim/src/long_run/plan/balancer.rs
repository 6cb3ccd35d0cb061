//! The balancer's part of a plan: short settings, and the faults and requests that make it move replicas.

use std::fmt;
use std::time::Duration;

use vltava_admin::balancer::messages::{Rebalance, Request};

use super::random::Draw;
use super::{Action, AdminOp, Fault, Plan, Step, Target};
use crate::cluster::log_dir_disks;

/// The `vltava.balancer.*` settings, and the properties of the nodes that it plans by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerPlan {
    pub dead_broker_timeout: Duration,
    pub interval: Duration,
    pub min_imbalance_bytes: u64,
    pub max_moves: u16,
    pub throttle_bytes_per_second: u64,
    /// Nodes take the racks in turn. With 0, they have none.
    pub racks: i32,
    /// Whether the learners have the controller role, so that one can replace a dead voter.
    pub has_spare_controllers: bool,
}

impl BalancerPlan {
    pub(super) fn draw(draw: &mut Draw) -> Self {
        Self {
            dead_broker_timeout: Duration::from_secs(draw.choose(&[2, 5, 12])),
            interval: Duration::from_millis(draw.choose(&[500, 2_000, 4_000])),
            min_imbalance_bytes: draw.choose(&[2_000, 20_000]),
            max_moves: draw.choose(&[1, 3, 20]),
            throttle_bytes_per_second: draw.choose(&[100_000, 100_000_000]),
            racks: draw.choose(&[0, 0, 2, 3]),
            has_spare_controllers: draw.one_in(2),
        }
    }

    #[must_use]
    pub fn broker_properties(&self) -> [(&'static str, String); 5] {
        [
            ("vltava.balancer.dead.broker.timeout.ms", self.dead_broker_timeout.as_millis().to_string()),
            ("vltava.balancer.interval.ms", self.interval.as_millis().to_string()),
            ("vltava.balancer.min.imbalance.bytes", self.min_imbalance_bytes.to_string()),
            ("vltava.balancer.max.moves", self.max_moves.to_string()),
            ("vltava.balancer.throttle.bytes.per.second", self.throttle_bytes_per_second.to_string()),
        ]
    }

    /// Steps to add to the plan's others, with which they overlap.
    pub(super) fn steps(&self, draw: &mut Draw, plan: &Plan) -> Vec<Step> {
        let mut steps = vec![];
        let mut at = draw.millis(2_000, 20_000);
        while at < plan.duration {
            let actions = self.actions(draw, plan);
            steps.extend(actions.into_iter().map(|action| Step { at, action }));
            at += draw.millis(5_000, 35_000);
        }
        steps
    }

    fn actions(&self, draw: &mut Draw, plan: &Plan) -> Vec<Action> {
        let broker = draw.broker(plan.brokers);
        let target = draw.choose(&[Target::Named, Target::Controller]);
        let outage = self.dead_broker_timeout + draw.millis(3_000, 20_000);
        let fault = |fault, duration| Action::Fault(fault, target.clone(), duration);
        let request = |request| Action::Admin(AdminOp::Balancer(request));
        match (draw.below(8), plan.bad_disk) {
            (0 | 1, Some(bad)) => vec![Action::Fault(Fault::WipedDisk(bad, None), Target::Named, outage)],
            (0, None) if !plan.has_page_cache() => vec![fault(Fault::PowerLoss(vec![broker]), outage)],
            (0..3, _) => vec![fault(Fault::Kill(vec![broker]), outage)],
            (3, _) => vec![fault(Fault::Drain(broker), draw.millis(500, 20_000))],
            (4, _) => vec![fault(Fault::Maintenance(broker), draw.millis(500, 20_000))],
            (5, _) => {
                let free_bytes = draw.choose(&[20_000, 100_000, 300_000]);
                let duration = draw.millis(20_000, 80_000);
                let limit = |disk| fault(Fault::FullDisk(broker, disk, free_bytes), duration);
                log_dir_disks(plan.data_disks).map(limit).collect()
            }
            (6, _) => vec![request(Request::Unpin { topics: plan.topics.iter().map(|it| it.name.clone()).collect() })],
            _ => vec![request(Request::StartRebalance(Rebalance {
                excluded: Vec::from_iter(draw.one_in(3).then_some(broker)),
                bytes_per_second: self.throttle_bytes_per_second,
                max_moves: self.max_moves,
            }))],
        }
    }
}

impl fmt::Display for BalancerPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} racks, spare controllers: {},", self.racks, self.has_spare_controllers)?;
        self.broker_properties().iter().try_for_each(|(name, value)| write!(formatter, " {name}={value}"))
    }
}
