//! Judges the brokers' conditions from the image, their sessions and their reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_types::{BrokerEpoch, BrokerId};

use crate::balancer::{BrokerState, Condition, LoadReport, Settings, Vacancy};
use crate::controller::brokers::check_broker_epoch;
use crate::controller::draft::MAX_ABSENCE_MS;
use crate::controller::{Controller, ControllerError, Decision, VoterChange};
use crate::image::ClusterImage;

/// How long the report of a spare controller is valid.
const SPARE_EXPIRY_MS: i64 = 10_000;

impl Controller {
    pub(in crate::controller) fn report_load(
        &mut self,
        image: &ClusterImage,
        report: &LoadReport,
        now_ms: i64,
    ) -> Decision<Result<(), ControllerError>> {
        if report.broker_epoch == BrokerEpoch::NONE && report.is_controller {
            self.balancing.spare_reported_ms.insert(report.broker_id, now_ms);
            return Decision { records: vec![], response: Ok(()) };
        }
        let response = check_broker_epoch(image, report.broker_id, report.broker_epoch).map(|_| {
            let session = self.sessions.get_or_begin(report.broker_id, report.broker_epoch, image.offset, now_ms);
            session.load = Some((Arc::new(report.clone()), now_ms));
        });
        Decision { records: vec![], response }
    }

    /// Updates the clocks and the conditions.
    pub(super) fn observe_brokers(&mut self, image: &ClusterImage, settings: &Settings, now_ms: i64) {
        // A voter without the broker role is never registered, so only Raft shows whether it runs.
        let is_silent = |id: &BrokerId| !image.is_unfenced(*id) && self.quorum.get(id).is_none_or(|it| !it.is_live);
        let voters = VoterChange::current_voters(image, &self.quorum).into_iter();
        let silent = voters.filter(|id| is_silent(id) && !image.balancer.is_in_maintenance(*id));
        self.balancing.silent_since_ms = since(&self.balancing.silent_since_ms, silent, now_ms);
        self.balancing.spare_reported_ms.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < SPARE_EXPIRY_MS);

        let nodes = image.brokers.keys().chain(image.replica_counts.keys());
        let is_down = |id: &&BrokerId| image.broker(**id).is_none_or(|it| it.fenced || it.in_controlled_shutdown);
        // The timeout of a broker in maintenance starts when that ends.
        let down = nodes.filter(is_down).filter(|id| !image.balancer.is_in_maintenance(**id));
        self.balancing.down_since_ms = since(&self.balancing.down_since_ms, down.copied(), now_ms);
        let live = image.live_brokers().map(|it| it.broker_id).filter(|id| !image.balancer.is_in_maintenance(*id));
        let offline = live.flat_map(|id| self.sessions.offline(id).into_iter().flatten().map(move |it| (id, *it)));
        self.balancing.offline_since_ms = since(&self.balancing.offline_since_ms, offline, now_ms);
        self.balancing.rebuilding_since_ms.retain(|&(id, partition), since_ms| {
            // A broker does not report the replica as offline while it creates the new log.
            let may_be_creating = image.balancer.repair_directory(partition, id).is_some()
                && now_ms.saturating_sub(*since_ms) < MAX_ABSENCE_MS;
            may_be_creating || self.balancing.offline_since_ms.contains_key(&(id, partition))
        });

        let conditions = self.conditions(image, settings, now_ms);
        if conditions != self.balancing.conditions {
            (self.balancing.conditions, self.balancing.changed_ms) = (conditions, now_ms);
        }
    }

    /// Of every broker that is registered or has a replica.
    pub(super) fn conditions(
        &self,
        image: &ClusterImage,
        settings: &Settings,
        now_ms: i64,
    ) -> BTreeMap<BrokerId, Condition> {
        let condition = |id: BrokerId| match image.balancer.brokers.get(&id) {
            Some(BrokerState::Draining { .. }) => Condition::Draining,
            Some(BrokerState::Maintenance) => Condition::Maintenance,
            None if !image.is_active(id) && self.dead_in_ms(id, settings, now_ms) == Some(0) => Condition::Dead,
            None if !image.is_active(id) => Condition::Down,
            None if self.sessions.is_cordoned(image, id) => Condition::Cordoned,
            None if self.sessions.load(image, id).is_none() => Condition::Unreported,
            None if image.balancer.vacancies.get(&id) == Some(&Vacancy::Emptied) => Condition::Emptied,
            None => Condition::Active,
        };
        let registered = image.brokers.values().filter(|broker| broker.is_broker).map(|broker| &broker.broker_id);
        registered.chain(image.replica_counts.keys()).map(|id| (*id, condition(*id))).collect()
    }

    /// `None` unless the broker is down.
    pub(super) fn dead_in_ms(&self, id: BrokerId, settings: &Settings, now_ms: i64) -> Option<u64> {
        let down_ms = now_ms.saturating_sub(*self.balancing.down_since_ms.get(&id)?);
        Some(settings.dead_broker_timeout_ms.saturating_sub(down_ms).max(0).unsigned_abs())
    }

    pub(super) fn awaits_reports(&self, image: &ClusterImage, now_ms: i64) -> bool {
        let (offset, until_ms) = self.balancing.awaited_reports;
        let is_behind = |id| self.sessions.load(image, id).is_none_or(|report| report.applied < offset);
        now_ms < until_ms && image.live_brokers().any(|broker| is_behind(broker.broker_id))
    }
}

/// When each of `current` began, given the earlier answer.
pub(super) fn since<K: Ord>(
    before: &BTreeMap<K, i64>,
    current: impl Iterator<Item = K>,
    now_ms: i64,
) -> BTreeMap<K, i64> {
    let began = |key: K| {
        let began_ms = before.get(&key).copied().unwrap_or(now_ms);
        (key, began_ms)
    };
    current.map(began).collect()
}
