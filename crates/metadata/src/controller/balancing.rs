//! The controller's part of the balancer: when to plan, and for which purpose ([`crate::balancer`]).
//!
//! All its clocks start when this controller is elected, so a change of controller can delay a repair, and never hastens one.

mod conditions;
mod moves;
mod requests;
mod status;
mod vacancies;
mod votes;

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, MetadataOffset, TopicPartition};

use super::draft::Draft;
use super::{Controller, ControllerConfig};
use crate::balancer::{
    BalancerRecord, Basis, BrokerState, Condition, FailedLog, LeaderRacks, Mode, Obstacle, Plan, Purpose, Reason,
    Rebalance, Settings, Survey,
};
use crate::configs::Configs;
use crate::features::BALANCER_VERSION;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;
use moves::Progress;
pub(super) use moves::on_assigned_by_operator;
pub(super) use vacancies::{on_relieved_by_operator, on_used_by_operator, set_vacancy};

/// The least time between two plans, and between two that an operator's request is waiting for.
const MIN_PLAN_GAP_MS: i64 = 250;
const REQUESTED_PLAN_GAP_MS: i64 = 2000;

/// A planner that has not answered by then has failed, and another starts.
const MAX_PLANNING_MS: i64 = 60_000;

/// How long a plan waits for reports that are newer than an election or an operator's request.
const REPORT_WAIT_MS: i64 = 5000;

/// With more than this share of the brokers down, the cause is more likely the network than the brokers.
const MAX_DOWN_PERCENT: usize = 40;

/// An imbalance becomes advice once the same broker has had too much for this long.
const ADVICE_DELAY_MS: i64 = 6 * 3_600_000;

/// What this controller has observed and planned. None of it is replicated.
#[derive(Debug, Default)]
pub(super) struct Balancing {
    /// Since when each broker has not been active, and each log has been offline.
    down_since_ms: BTreeMap<BrokerId, i64>,
    offline_since_ms: BTreeMap<(BrokerId, TopicPartition), i64>,
    /// When the broker of an offline log was told to rebuild it. It gets one attempt.
    rebuilding_since_ms: BTreeMap<(BrokerId, TopicPartition), i64>,
    /// Since when each voter has not answered this controller.
    silent_since_ms: BTreeMap<BrokerId, i64>,
    /// When each learner without the broker role last reported.
    spare_reported_ms: BTreeMap<BrokerId, i64>,
    /// The brokers' conditions, and when they last changed.
    conditions: BTreeMap<BrokerId, Condition>,
    changed_ms: i64,
    /// Plans wait for reports of an image at this offset, until this time.
    awaited_reports: (MetadataOffset, i64),
    plan: Option<Plan>,
    /// Whether that plan had any move, or was made beside running ones. Another follows it at once.
    has_more: bool,
    is_planning: bool,
    /// The plan that is being made is to be discarded.
    is_outdated: bool,
    surveyed_ms: Option<i64>,
    /// Since when every plan has found that a broker has too much.
    uneven_since_ms: BTreeMap<(BrokerId, Reason), i64>,
    progress: BTreeMap<TopicPartition, Progress>,
    /// See [`Survey::failed_copies`].
    failed_copies: BTreeSet<(BrokerId, TopicPartition)>,
    completed_moves: u64,
}

impl Balancing {
    pub(super) fn new(image: &ClusterImage, now_ms: i64) -> Self {
        let mut balancing = Self { changed_ms: now_ms, ..Self::default() };
        balancing.await_reports(image.offset, now_ms);
        balancing
    }

    fn await_reports(&mut self, offset: MetadataOffset, now_ms: i64) {
        (self.awaited_reports, self.plan) = ((offset, now_ms.saturating_add(REPORT_WAIT_MS)), None);
    }

    /// Whether no broker's condition has changed lately.
    const fn is_stable(&self, settings: &Settings, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.changed_ms) >= settings.interval_ms
    }

    fn has_lasting_imbalance(&self, now_ms: i64) -> bool {
        self.uneven_since_ms.values().any(|since_ms| now_ms.saturating_sub(*since_ms) >= ADVICE_DELAY_MS)
    }
}

impl Controller {
    /// The input of the next plan, if one is due. Call it after [`Controller::tick`], run [`Survey::plan`] on another
    /// thread, and pass the result to [`Controller::on_planned`].
    pub fn survey(&mut self, image: &ClusterImage, now_ms: i64) -> Option<Survey> {
        let balancing = &self.balancing;
        let age_ms = balancing.surveyed_ms.map_or(i64::MAX, |at_ms| now_ms.saturating_sub(at_ms));
        let gap_ms = if balancing.is_planning { MAX_PLANNING_MS } else { MIN_PLAN_GAP_MS };
        if BALANCER_VERSION.level(image) < 1 || age_ms < gap_ms {
            return None;
        }
        let settings = self.config.balancer_settings(image);
        let due_ms = match &balancing.plan {
            None => 0,
            Some(plan) if plan.basis.purpose.is_advice || !plan.moves.is_empty() => settings.interval_ms,
            Some(_) if balancing.has_more && image.balancer.moves.is_empty() => 0,
            Some(_) if is_requested(image) => REQUESTED_PLAN_GAP_MS.min(settings.interval_ms),
            Some(_) => settings.interval_ms,
        };
        if age_ms < due_ms || (settings.mode == Mode::Off && !is_requested(image)) || self.awaits_reports(image, now_ms)
        {
            return None;
        }
        self.observe_brokers(image, &settings, now_ms);
        let basis = self.basis(image, now_ms);
        (self.balancing.is_planning, self.balancing.surveyed_ms) = (true, Some(now_ms));
        Some(self.take_survey(image, basis, now_ms))
    }

    pub fn on_planned(&mut self, plan: Plan) {
        let balancing = &mut self.balancing;
        if !std::mem::take(&mut balancing.is_planning) | std::mem::take(&mut balancing.is_outdated) {
            return;
        }
        let sources = plan.imbalance.sources.iter().copied();
        let surveyed_ms = balancing.surveyed_ms.unwrap_or_default();
        balancing.uneven_since_ms = conditions::since(&balancing.uneven_since_ms, sources, surveyed_ms);
        balancing.has_more = !plan.moves.is_empty() || plan.is_provisional;
        balancing.plan = Some(plan);
    }

    /// Ends and starts moves, and moves a vote.
    pub(super) fn balance_replicas(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<MetadataRecord> {
        if BALANCER_VERSION.level(image) < 1 {
            return vec![];
        }
        let settings = self.config.balancer_settings(image);
        self.observe_brokers(image, &settings, now_ms);
        let basis = self.basis(image, now_ms);
        self.balancing.plan.take_if(|plan| plan.basis != basis);

        let mut draft = Draft::new(image, &self.config, &self.sessions);
        self.balancing.end_moves(&mut draft, &self.handovers, &settings, now_ms);
        // A drain outlasts its broker's registration while replicas are left.
        for &broker_id in image.balancer.brokers.keys().filter(|id| !basis.conditions.contains_key(id)) {
            draft.push(MetadataRecord::Balancer(BalancerRecord::Broker { broker_id, state: None }));
        }
        vacancies::forget_unregistered(&mut draft, &basis.conditions);
        if image.balancer.is_paused {
            return draft.into_records();
        }
        self.balancing.start_moves(&mut draft, now_ms);
        let is_moving = !image.balancer.moves.is_empty() || !image.successors.is_empty();
        let is_complete = self.balancing.plan.is_some() && !self.balancing.has_more && !is_moving;
        let is_unreported = basis.conditions.values().any(|condition| *condition == Condition::Unreported);
        if image.balancer.rebalance.is_some() && is_complete && !is_unreported {
            draft.push(MetadataRecord::Balancer(BalancerRecord::Rebalance(None)));
        }
        if is_complete {
            vacancies::on_filled(&mut draft, &basis.purpose.joining);
        }
        if settings.mode == Mode::Continuous && basis.purpose.repairs {
            self.move_vote(image, &settings, now_ms).into_iter().for_each(|record| draft.push(record));
        }
        draft.into_records()
    }

    fn basis(&self, image: &ClusterImage, now_ms: i64) -> Basis {
        let settings = self.config.balancer_settings(image);
        let conditions = self.balancing.conditions.clone();
        let is_stable = self.balancing.is_stable(&settings, now_ms);
        let purpose = match settings.mode {
            Mode::Continuous => self.unasked_purpose(image, &conditions, is_stable),
            Mode::Advise if !is_requested(image) => {
                Purpose { is_advice: true, ..self.unasked_purpose(image, &conditions, is_stable) }
            }
            Mode::Advise | Mode::Off => Purpose::default(),
        };
        let purpose = purpose.with_rebalance(image.balancer.rebalance.clone());
        Basis { settings, conditions, cordoned: self.sessions.cordoned_directories(image), purpose }
    }

    /// What `continuous` does. `is_stable` says that no broker's condition has changed lately.
    fn unasked_purpose(
        &self,
        image: &ClusterImage,
        conditions: &BTreeMap<BrokerId, Condition>,
        is_stable: bool,
    ) -> Purpose {
        // A broker that is gone and has no replica is retired.
        let is_retired = |id: &BrokerId| !image.is_active(*id) && image.replica_count(*id) == 0;
        let brokers = Vec::from_iter(conditions.iter().filter(|(id, _)| !is_retired(id)));
        let down = brokers.iter().filter(|(_, it)| matches!(it, Condition::Down | Condition::Dead)).count();
        if down > 1 && down * 100 > brokers.len() * MAX_DOWN_PERCENT {
            let text = format!(
                "{down} of {} brokers are down, so nothing moves; restart them, or run `vltava brokers drain` for those \
                 that are lost",
                brokers.len()
            );
            return Purpose { restraint: Some(Obstacle::general(Reason::Repair, text, false)), ..Purpose::default() };
        }
        let is_absent = |it: &Condition| matches!(it, Condition::Down | Condition::Unreported | Condition::Maintenance);
        let restraint = match brokers.iter().find(|(_, condition)| is_absent(condition)) {
            Some((id, Condition::Maintenance)) => Some(format!("balancing waits while broker {id} is in maintenance")),
            Some((id, condition)) => Some(format!("balancing waits while broker {id} is {}", condition.name())),
            None if is_stable => None,
            None => Some("balancing waits until no broker has changed for vltava.balancer.interval.ms".to_owned()),
        };
        Purpose {
            repairs: true,
            relieves_disks: true,
            spreads_racks: restraint.is_none(),
            joining: if restraint.is_none() { vacancies::joining(image, conditions) } else { BTreeSet::new() },
            evens_leaders: restraint.is_none() && self.config.auto_leader_rebalance_enable,
            restraint: restraint.map(|text| Obstacle::general(Reason::Bytes, text, false)),
            ..Purpose::default()
        }
    }

    fn take_survey(&self, image: &ClusterImage, basis: Basis, now_ms: i64) -> Survey {
        let is_lost = |since_ms: i64| now_ms.saturating_sub(since_ms) >= basis.settings.dead_broker_timeout_ms;
        let offline = self.balancing.offline_since_ms.iter().map(|(&replica, since_ms)| {
            let failed = match self.balancing.rebuilding_since_ms.contains_key(&replica) {
                false if is_lost(*since_ms) => FailedLog::Rebuild,
                true if image.balancer.repair_directory(replica.1, replica.0).is_none() => FailedLog::Replace,
                _ => FailedLog::Wait,
            };
            (replica, failed)
        });
        let reports = basis.conditions.keys().filter_map(|id| Some((*id, self.sessions.load(image, *id)?.clone())));
        let offline = offline.collect();
        let reports = reports.collect();
        let failed_copies = self.balancing.failed_copies.clone();
        Survey {
            image: image.clone(),
            basis,
            leader_racks: self.config.leader_racks(image),
            reports,
            offline,
            failed_copies,
        }
    }
}

impl ControllerConfig {
    pub(super) fn balancer_settings(&self, image: &ClusterImage) -> Settings {
        Settings::read(&self.balancer_configs(image))
    }

    pub(super) fn leader_racks(&self, image: &ClusterImage) -> LeaderRacks {
        LeaderRacks::read(&self.balancer_configs(image))
    }

    pub(super) fn balancer_configs<'a>(&'a self, image: &'a ClusterImage) -> Configs<'a> {
        Configs { image, broker_id: BrokerId::NONE, properties: &self.balancer_properties }
    }
}

impl Purpose {
    fn with_rebalance(self, rebalance: Option<Rebalance>) -> Self {
        if rebalance.is_none() {
            return self;
        }
        let restraint = self.restraint.filter(|restraint| restraint.reason.is_urgent());
        Self {
            relieves_disks: true,
            spreads_racks: true,
            evens_replicas: true,
            evens_leaders: true,
            rebalance,
            restraint,
            ..self
        }
    }
}

/// Whether an operator waits for a rebalance or a drain.
fn is_requested(image: &ClusterImage) -> bool {
    let is_draining = |(id, state): (&BrokerId, &BrokerState)| {
        matches!(state, BrokerState::Draining { .. }) && image.replica_count(*id) > 0
    };
    image.balancer.rebalance.is_some() || image.balancer.brokers.iter().any(is_draining)
}
