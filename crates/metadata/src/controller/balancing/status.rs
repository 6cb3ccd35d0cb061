//! What the balancer is doing, for operators and metrics.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, TopicPartition};

use super::is_requested;
use super::moves::{measure, obstacle, partition_of, senders};
use crate::balancer::{
    BrokerStatus, Condition, DirectoryLoad, LimitCause, Mode, MoveLimit, MoveStatus, OwnMove, Settings, Status,
    THROTTLE,
};
use crate::controller::Controller;
use crate::controller::draft::Draft;
use crate::features::BALANCER_VERSION;
use crate::image::ClusterImage;

impl Controller {
    /// `None` until the cluster has finalized `balancer.version` 1.
    #[must_use]
    pub fn balancer_status(&self, image: &ClusterImage, now_ms: i64) -> Option<Status> {
        (BALANCER_VERSION.level(image) >= 1).then(|| self.status(image, now_ms))
    }

    pub(super) fn status(&self, image: &ClusterImage, now_ms: i64) -> Status {
        let settings = self.config.balancer_settings(image);
        let plan = self.balancing.plan.as_ref();
        let draft = Draft::new(image, &self.config, &self.sessions);
        let running =
            Vec::from_iter(image.balancer.moves.iter().map(|(id, own)| self.move_status(&draft, *id, own, now_ms)));
        let (advice, acting) = match plan {
            Some(plan) if plan.basis.purpose.is_advice => (Some(plan), None),
            plan => (None, plan),
        };
        let lasting = plan.filter(|_| self.balancing.has_lasting_imbalance(now_ms));
        let waiting = acting.iter().flat_map(|plan| &plan.moves);
        let waiting_bytes = waiting.clone().map(|planned| planned.bytes).fold(0, u64::saturating_add);
        let remaining_bytes =
            running.iter().map(|it| it.bytes - it.copied_bytes).fold(waiting_bytes, u64::saturating_add);
        let rates = self.balancing.progress.values().filter_map(|progress| progress.bytes_per_second(now_ms));
        let remaining_ms = remaining_bytes.saturating_mul(1000).checked_div(rates.fold(0, u64::saturating_add));
        let remaining_ms = remaining_ms.filter(|_| running.iter().all(|it| it.obstacle.is_none()));
        let conditions = self.conditions(image, &settings, now_ms).into_iter();
        let mut obstacles = plan.map(|plan| plan.obstacles.clone()).unwrap_or_default();
        obstacles.extend(self.config.leader_racks(image).obstacles(image, settings.mode));
        Status {
            mode: settings.mode,
            is_paused: image.balancer.is_paused,
            is_rebalancing: image.balancer.rebalance.is_some(),
            is_planned: plan.is_some() || (settings.mode == Mode::Off && !is_requested(image)),
            brokers: conditions.map(|(id, it)| self.broker_status(image, id, it, &settings, now_ms)).collect(),
            running,
            waiting_moves: waiting.count() as u64,
            waiting_bytes,
            advised_moves: advice.map_or(0, |plan| plan.moves.len() as u64)
                + lasting.map_or(0, |it| it.imbalance.moves),
            remaining_ms,
            obstacles,
            completed_moves: self.balancing.completed_moves,
            limits: self.limits(&draft),
        }
    }

    /// What limits each broker that sends for a move.
    fn limits(&self, draft: &Draft<'_>) -> Vec<String> {
        // By sender. A broker has no rate until all its moves are measured.
        let mut rates: BTreeMap<BrokerId, Option<u64>> = BTreeMap::new();
        for (&id, own) in draft.image.balancer.moves.iter().filter(|(id, _)| obstacle(draft, **id).is_none()) {
            let rate = self.balancing.progress.get(&id).and_then(|progress| progress.recent_bytes_per_second);
            for sender in senders(draft, id, own) {
                let sum = rates.entry(sender).or_insert(Some(0));
                *sum = sum.zip(rate).map(|(sum, rate)| sum.saturating_add(rate));
            }
        }
        let limits = rates
            .into_iter()
            .filter_map(|(id, rate)| Some(describe_limit(&draft.image, id, draft.load(id)?.move_limit?, rate)));
        limits.collect()
    }

    fn move_status(&self, draft: &Draft<'_>, id: TopicPartition, own: &OwnMove, now_ms: i64) -> MoveStatus {
        let image = &draft.image;
        let progress = self.balancing.progress.get(&id);
        let partition = partition_of(image, id);
        let (bytes, copied_bytes) = measure(draft, id, own);
        let stalled = || {
            let is_stalled = (partition.is_reassigning() || copied_bytes < bytes) && progress?.is_stalled(now_ms);
            is_stalled.then(|| format!("it is not gaining on its producers; raise {THROTTLE}, or move fewer at a time"))
        };
        let obstacle = obstacle(draft, id).or_else(stalled);
        let rate = progress.filter(|_| obstacle.is_none()).and_then(|progress| progress.bytes_per_second(now_ms));
        MoveStatus {
            topic: image.topics[&id.topic_id].name.clone(),
            partition: id.partition,
            from: partition.replicas.iter().copied().filter(|it| !partition.adding_replicas.contains(it)).collect(),
            to: partition.target_replicas().collect(),
            reason: own.reason,
            bytes,
            copied_bytes,
            remaining_ms: rate.map(|rate| (bytes - copied_bytes).saturating_mul(1000) / rate),
            obstacle,
        }
    }

    fn broker_status(
        &self,
        image: &ClusterImage,
        broker_id: BrokerId,
        condition: Condition,
        settings: &Settings,
        now_ms: i64,
    ) -> BrokerStatus {
        let directories = self.sessions.load(image, broker_id).map(|report| &report.directories);
        let replicas = directories.map(|directories| directories.iter().flat_map(|directory| &directory.replicas));
        BrokerStatus {
            broker_id,
            rack: image.broker(broker_id).and_then(|broker| broker.rack.clone()),
            condition,
            replicas: image.replica_count(broker_id) as u64,
            bytes: replicas.map(|replicas| replicas.map(|replica| replica.size_bytes).fold(0, u64::saturating_add)),
            disk_percent: directories.and_then(|all| all.iter().map(DirectoryLoad::used_percent).max()),
            dead_in_ms: self.dead_in_ms(broker_id, settings, now_ms).filter(|_| condition == Condition::Down),
        }
    }
}

/// `rate` is what the broker has lately sent, in bytes per second.
fn describe_limit(image: &ClusterImage, id: BrokerId, limit: MoveLimit, rate: Option<u64>) -> String {
    // Under a lower limit, the pause after one large batch can outlast the window in which the rate is measured.
    let is_measurable = limit.bytes_per_second >= 1 << 20;
    let cause = match (limit.cause, rate) {
        (LimitCause::RampUp, _) => "it speeds up while its produce latency allows".to_owned(),
        (LimitCause::Producers, _) => "it has slowed down, because its produce latency rose".to_owned(),
        // The rate is some seconds old, and may be from the end of the ramp-up.
        (LimitCause::Throttle, Some(rate)) if rate < limit.bytes_per_second / 3 && is_measurable => {
            format!("disks, the network or replication throttles allow only {}", per_second(rate))
        }
        (LimitCause::Throttle, _) if image.balancer.requested_throttle().is_some() => {
            "that is the throttle of the rebalance".to_owned()
        }
        (LimitCause::Throttle, _) => format!("that is {THROTTLE}"),
    };
    format!("broker {id} may send {}: {cause}", per_second(limit.bytes_per_second))
}

fn per_second(bytes: u64) -> String {
    let (unit, name) = if bytes < 1 << 20 { (1 << 10, "KiB") } else { (1 << 20, "MiB") };
    format!("{:.1} {name}/s", bytes as f64 / f64::from(unit))
}
