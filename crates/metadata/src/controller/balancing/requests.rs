//! An operator's requests to the balancer.

use vltava_types::{BrokerId, ErrorCode, MetadataOffset, TopicPartition};

use super::moves::{cancel_move, partition_of};
use super::set_vacancy;
use crate::balancer::{
    BalancerRecord, BalancerReply, BalancerRequest, Basis, BrokerState, Condition, Purpose, Reason, Rebalance, Survey,
    Vacancy,
};
use crate::controller::draft::{Draft, error};
use crate::controller::{Controller, ControllerError, Decision};
use crate::features::BALANCER_VERSION;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

impl Controller {
    pub(in crate::controller) fn ask_balancer(
        &mut self,
        image: &ClusterImage,
        request: &BalancerRequest,
        now_ms: i64,
    ) -> Decision<Result<BalancerReply, ControllerError>> {
        if let BalancerRequest::Preview { drain, rebalance } = request {
            let survey = self.survey_for_preview(image, drain, rebalance.as_ref(), now_ms);
            return Decision { records: vec![], response: survey.map(|it| BalancerReply::Preview(it.preview())) };
        }
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        if let Err(refused) = check_enabled(image).and_then(|()| change(&mut draft, request)) {
            return Decision { records: vec![], response: Err(refused) };
        }
        let changed = draft.image.clone();
        let records = draft.into_records();
        if !records.is_empty() {
            self.balancing.await_reports(MetadataOffset(image.offset.0 + 1), now_ms);
            // A plan that is being made may rest on older reports.
            self.balancing.is_outdated = self.balancing.is_planning;
        }
        Decision { records, response: Ok(BalancerReply::Status(self.status(&changed, now_ms))) }
    }

    /// The input of a [`BalancerRequest::Preview`], for a caller that runs [`Survey::preview`] on another thread.
    pub fn survey_for_preview(
        &self,
        image: &ClusterImage,
        drain: &[BrokerId],
        rebalance: Option<&Rebalance>,
        now_ms: i64,
    ) -> Result<Survey, ControllerError> {
        check_enabled(image)?;
        check_known(image, drain.iter().chain(rebalance.iter().flat_map(|rebalance| &rebalance.excluded)))?;
        let settings = self.config.balancer_settings(image);
        let mut conditions = self.conditions(image, &settings, now_ms);
        conditions.values_mut().filter(|it| **it == Condition::Unreported).for_each(|it| *it = Condition::Active);
        conditions.extend(drain.iter().map(|id| (*id, Condition::Draining)));
        let purpose = match (drain, rebalance) {
            ([], None) => {
                let purpose = self.unasked_purpose(image, &conditions, true);
                Purpose {
                    evens_replicas: purpose.spreads_racks && self.balancing.has_lasting_imbalance(now_ms),
                    ..purpose
                }
            }
            _ => Purpose::default().with_rebalance(rebalance.cloned()),
        };
        let basis = Basis { settings, conditions, cordoned: self.sessions.cordoned_directories(image), purpose };
        Ok(self.take_survey(image, basis, now_ms))
    }
}

fn change(draft: &mut Draft<'_>, request: &BalancerRequest) -> Result<(), ControllerError> {
    let before = draft.image.clone();
    let push = |draft: &mut Draft<'_>, record| draft.push(MetadataRecord::Balancer(record));
    match request {
        BalancerRequest::SetPaused(is_paused) if *is_paused != before.balancer.is_paused => {
            push(draft, BalancerRecord::Paused(*is_paused));
        }
        BalancerRequest::SetBrokers { brokers, state } => {
            check_known(&before, brokers)?;
            check_positive(*state != Some(BrokerState::Draining { max_moves: 0 }))?;
            for &broker_id in brokers {
                let is_emptied = before.balancer.vacancies.get(&broker_id) == Some(&Vacancy::Emptied);
                let is_reused = state.is_none() && is_emptied && !before.balancer.is_in_maintenance(broker_id);
                // A drained broker is filled when it is active again.
                if is_reused || matches!(state, Some(BrokerState::Draining { .. })) {
                    set_vacancy(draft, broker_id, Some(Vacancy::Joining));
                }
                if draft.image.balancer.brokers.get(&broker_id) != state.as_ref() {
                    push(draft, BalancerRecord::Broker { broker_id, state: *state });
                    on_state_changed(draft, broker_id, *state, before.balancer.is_in_maintenance(broker_id));
                }
            }
        }
        BalancerRequest::SetRebalance(rebalance) if *rebalance != before.balancer.rebalance => {
            check_known(&before, rebalance.iter().flat_map(|rebalance| &rebalance.excluded))?;
            check_positive(rebalance.as_ref().is_none_or(|it| it.max_moves > 0 && it.bytes_per_second > 0))?;
            push(draft, BalancerRecord::Rebalance(rebalance.clone()));
            let moves = before.balancer.moves.iter().filter(|(_, own)| rebalance.is_none() && !own.reason.is_urgent());
            moves.for_each(|(id, _)| _ = cancel_move(draft, *id));
        }
        BalancerRequest::Unpin { topics } => {
            for name in topics {
                let unknown = || error(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name:.255}"));
                let topic = before.topic_by_name(name).ok_or_else(unknown)?;
                for (partition, _) in topic.indexed_partitions() {
                    let partition = TopicPartition { topic_id: topic.topic_id, partition };
                    if draft.image.balancer.pinned.contains_key(&partition) {
                        push(draft, BalancerRecord::Pinned { partition, is_pinned: false });
                    }
                }
            }
        }
        BalancerRequest::Describe
        | BalancerRequest::Preview { .. }
        | BalancerRequest::SetPaused(_)
        | BalancerRequest::SetRebalance(_) => {}
    }
    Ok(())
}

/// Cancels the moves of a drain that has ended, and lets the leaders that a maintenance concerns look for a successor.
fn on_state_changed(draft: &mut Draft<'_>, broker_id: BrokerId, state: Option<BrokerState>, was_in_maintenance: bool) {
    let image = draft.image.clone();
    if !matches!(state, Some(BrokerState::Draining { .. })) {
        for (&id, _) in image.balancer.moves.iter().filter(|(_, own)| own.reason == Reason::Drain) {
            if partition_of(&image, id).removing_replicas.contains(&broker_id) {
                cancel_move(draft, id);
            }
        }
    }
    if was_in_maintenance || state == Some(BrokerState::Maintenance) {
        let is_concerned = |leader| leader == broker_id || image.balancer.is_in_maintenance(leader);
        let partitions = image.partitions().filter(|(_, it)| it.isr.contains(&broker_id));
        // The new partition epoch also voids the proposals from before the change.
        for (id, _) in partitions.filter(|(_, it)| it.leader.is_some_and(is_concerned)) {
            draft.bump_partition_epoch(id);
        }
    }
}

fn check_enabled(image: &ClusterImage) -> Result<(), ControllerError> {
    let message = "the balancer needs balancer.version 1; run `vltava features upgrade`";
    if BALANCER_VERSION.level(image) >= 1 { Ok(()) } else { Err(error(ErrorCode::UnsupportedVersion, message)) }
}

fn check_known<'a>(image: &ClusterImage, ids: impl IntoIterator<Item = &'a BrokerId>) -> Result<(), ControllerError> {
    let is_known = |id: &&BrokerId| {
        image.broker(**id).is_some_and(|broker| broker.is_broker)
            || image.replica_count(**id) > 0
            || image.balancer.brokers.contains_key(id)
    };
    let Some(id) = ids.into_iter().find(|id| !is_known(id)) else { return Ok(()) };
    Err(error(
        ErrorCode::BrokerIdNotRegistered,
        format!("there is no broker {id} in this cluster; see `vltava brokers`"),
    ))
}

fn check_positive(is_positive: bool) -> Result<(), ControllerError> {
    if is_positive { Ok(()) } else { Err(error(ErrorCode::InvalidRequest, "a limit of zero would move nothing")) }
}
