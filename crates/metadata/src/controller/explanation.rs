//! Finds the events of a decision, from its trigger, its records and the image before it.
//!
//! It runs after the decision and changes nothing that a later one reads. Its cost is linear in the records.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, TopicPartition};

use super::brokers::start_of;
use super::draft::Draft;
use super::handover::is_handover;
use super::{Controller, ControllerRequest, VoterChange, unclean_leaders};
use crate::balancer::{BalancerRecord, Reason};
use crate::events::{BrokerEvent, Cause, Change, Coalescer, Fencing, Lag, PartitionEvent, Start};
use crate::image::{ClusterImage, PartitionImage};
use crate::record::MetadataRecord;

/// What made the controller decide.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Trigger<'a> {
    /// [`Controller::handle`].
    Request(&'a ControllerRequest),
    /// [`Controller::tick`].
    Tick,
    /// [`Controller::on_broker_down`].
    BrokerDown,
}

/// What is known about a decision as a whole.
struct Context<'a> {
    /// Its image is the one before the decision.
    draft: Draft<'a>,
    trigger: Trigger<'a>,
    /// The broker that the decision takes out of service, and why.
    leaving: Option<(BrokerId, Cause)>,
    is_handover: bool,
    unclean: BTreeSet<TopicPartition>,
    balancer_moves: BTreeMap<TopicPartition, Reason>,
    requested_elections: &'a BTreeSet<TopicPartition>,
}

/// The net effect of a decision on one partition.
#[derive(Clone, Copy)]
struct Difference<'a> {
    id: TopicPartition,
    before: &'a PartitionImage,
    after: &'a PartitionImage,
}

impl Controller {
    /// The events of the decision that was just made on `image`. Report them once `records` have committed.
    pub fn explain(&mut self, image: &ClusterImage, trigger: Trigger<'_>, records: &[MetadataRecord]) -> Coalescer {
        let mut events = Coalescer::default();
        if records.is_empty() {
            return events;
        }
        let mut leaving = None;
        let mut balancer_moves = BTreeMap::new();
        let mut changed = BTreeMap::new();
        for record in records {
            if let Some((broker_id, event)) = self.broker_event(image, trigger, record) {
                leaving = cause_of(broker_id, &event).map(|cause| (broker_id, cause)).or(leaving);
                events.add_broker(broker_id, event);
            } else if let MetadataRecord::Balancer(BalancerRecord::Move { partition, own: Some(own) }) = record {
                balancer_moves.insert(*partition, own.reason);
            } else if let MetadataRecord::PartitionChange(change) = record
                && let Some(before) = image.partition(change.topic_id, change.partition)
            {
                let id = TopicPartition { topic_id: change.topic_id, partition: change.partition };
                changed.entry(id).or_insert_with(|| (before, PartitionImage::clone(before))).1.apply(change);
            }
        }
        let context = Context {
            draft: Draft::new(image, &self.config, &self.sessions),
            trigger,
            leaving,
            is_handover: matches!(trigger, Trigger::Request(ControllerRequest::AlterPartitions(request))
                if request.partitions.iter().any(|proposal| is_handover(request.broker_id, proposal))),
            unclean: unclean_leaders(image, records).into_iter().map(|(id, _)| id).collect(),
            balancer_moves,
            requested_elections: &self.requested_elections,
        };
        for (id, (before, after)) in changed {
            let it = Difference { id, before, after: &after };
            let topic = image.topic_name(id.topic_id).unwrap_or("");
            let found = [context.election(it), context.shrink(it), context.expansion(it), context.new_target(it)];
            for event in found.into_iter().chain([completed_move(it)]).flatten() {
                events.add(event, topic, id.partition, Lag::default());
            }
        }
        self.remember_requested_elections(trigger, records);
        events
    }

    /// A planned election ends in a later decision, whose trigger does not show who wanted it.
    fn remember_requested_elections(&mut self, trigger: Trigger<'_>, records: &[MetadataRecord]) {
        let is_requested = matches!(trigger, Trigger::Request(ControllerRequest::ElectLeaders { .. }));
        for record in records {
            match record {
                MetadataRecord::PlannedElection { partition, successor: Some(_) } if is_requested => {
                    self.requested_elections.insert(*partition);
                }
                MetadataRecord::PlannedElection { partition, .. } => _ = self.requested_elections.remove(partition),
                MetadataRecord::RemoveTopic { topic_id } => {
                    self.requested_elections.retain(|partition| partition.topic_id != *topic_id);
                }
                _ => {}
            }
        }
    }

    fn broker_event(
        &self,
        image: &ClusterImage,
        trigger: Trigger<'_>,
        record: &MetadataRecord,
    ) -> Option<(BrokerId, BrokerEvent)> {
        match (record, trigger) {
            (MetadataRecord::RegisterBroker(_), Trigger::Request(ControllerRequest::RegisterBroker(request))) => {
                let existing = image.broker(request.broker_id);
                let is_new = request.is_broker && existing.is_none_or(|it| it.incarnation_id != request.incarnation_id);
                let start = existing.map_or(Start::First, |existing| start_of(existing, request));
                is_new.then_some((request.broker_id, BrokerEvent::Registered(start)))
            }
            (&MetadataRecord::BrokerRegistrationChange { broker_id, fenced, in_controlled_shutdown, .. }, _) => {
                let broker = image.broker(broker_id).filter(|broker| broker.is_broker)?;
                let event = match trigger {
                    Trigger::Request(
                        ControllerRequest::RegisterBroker(_) | ControllerRequest::UnregisterBroker { .. },
                    ) => {
                        return None;
                    }
                    _ if !fenced && broker.fenced => BrokerEvent::Unfenced,
                    _ if !fenced => BrokerEvent::Stopping,
                    _ if in_controlled_shutdown => BrokerEvent::Stopped,
                    Trigger::Tick => {
                        let silent_ms = self.sessions.silent_ms(self.sessions.get(broker_id, broker.broker_epoch));
                        BrokerEvent::Fenced(Fencing::SessionExpired { silent_ms })
                    }
                    Trigger::BrokerDown => BrokerEvent::Fenced(Fencing::ProcessDead),
                    Trigger::Request(ControllerRequest::Heartbeat(heartbeat)) if heartbeat.want_fence => {
                        BrokerEvent::Fenced(Fencing::Requested)
                    }
                    Trigger::Request(_) => BrokerEvent::Fenced(Fencing::LogDirsFailed),
                };
                Some((broker_id, event))
            }
            (MetadataRecord::UnregisterBroker { broker_id, .. }, _) => Some((*broker_id, BrokerEvent::Unregistered)),
            (MetadataRecord::Balancer(BalancerRecord::Broker { broker_id, state }), Trigger::Request(_)) => {
                Some((*broker_id, BrokerEvent::StateChanged(*state)))
            }
            (MetadataRecord::Voters { voters }, Trigger::Tick) => {
                let voters = BTreeSet::from_iter(voters.iter().copied());
                let former = *VoterChange::current_voters(image, &self.quorum).difference(&voters).next()?;
                let is_dead = !image.is_unfenced(former);
                Some((former, BrokerEvent::VoterReplaced { voters: Vec::from_iter(voters), is_dead }))
            }
            _ => None,
        }
    }
}

/// Why the broker's replicas leave their roles.
const fn cause_of(broker_id: BrokerId, event: &BrokerEvent) -> Option<Cause> {
    Some(match event {
        BrokerEvent::Fenced(_) => Cause::Fenced(broker_id),
        BrokerEvent::Stopping | BrokerEvent::Stopped => Cause::Shutdown(broker_id),
        BrokerEvent::Registered(Start::First | Start::Clean) => Cause::CleanRestart(broker_id),
        BrokerEvent::Registered(_) => Cause::UncleanRestart(broker_id),
        BrokerEvent::Unregistered => Cause::Unregistered(broker_id),
        BrokerEvent::Unfenced | BrokerEvent::StateChanged(_) | BrokerEvent::VoterReplaced { .. } => return None,
    })
}

impl Context<'_> {
    fn election(&self, it: Difference<'_>) -> Option<PartitionEvent> {
        let former = it.before.leader;
        let leader = it.after.leader;
        let is_request = matches!(self.trigger, Trigger::Request(ControllerRequest::ElectLeaders { .. }));
        let (change, cause) = match (former, leader) {
            (_, Some(_)) if self.unclean.contains(&it.id) => {
                (Change::UncleanElection, if is_request { Cause::Requested } else { Cause::NoCompleteReplica })
            }
            (None, None) => return None,
            (Some(former), Some(leader)) if former == leader => return None,
            (Some(former), None) => {
                let cause = self.failure(former, it.id).unwrap_or(Cause::DivergedLogs);
                (Change::Offline { is_planned: self.is_planned(cause, it) }, cause)
            }
            (None, Some(leader)) if it.before.eligible_leader_replicas.contains(&leader) => {
                (Change::Elected, Cause::EligibleReplica)
            }
            (None, Some(_)) => (Change::Elected, Cause::LogComparison),
            (Some(former), Some(_)) => {
                let is_requested = is_request || self.requested_elections.contains(&it.id);
                let causes = [
                    (self.is_handover, Cause::Handover(former)),
                    (self.draft.image.balancer.is_in_maintenance(former), Cause::Maintenance(former)),
                    (it.after.target_replicas().all(|replica| replica != former), Cause::Move),
                    (is_requested, Cause::Requested),
                    (!it.after.isr.contains(&former), Cause::DivergedLogs),
                ];
                let other = causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause));
                (Change::Elected, self.failure(former, it.id).or(other).unwrap_or(Cause::Preferred))
            }
        };
        Some(PartitionEvent::new(change, cause, Vec::from_iter(former), Vec::from_iter(leader)))
    }

    /// A leader reports the removals that it proposes, because only it knows their cause.
    fn shrink(&self, it: Difference<'_>) -> Option<PartitionEvent> {
        if self.is_proposal() || it.after.leader.is_none() {
            return None;
        }
        let mut left = without(&it.before.isr, &it.after.isr);
        left.retain(|replica| it.after.replicas.contains(replica));
        let cause = self.failure(*left.first()?, it.id).unwrap_or(Cause::DivergedLogs);
        let change = if it.after.isr.len() < self.draft.min_insync_replicas(it.id.topic_id, it.after) {
            Change::UnderMinIsr { is_planned: self.is_planned(cause, it) }
        } else {
            Change::IsrShrunk
        };
        Some(PartitionEvent::new(change, cause, left, vec![]))
    }

    /// The new replicas of a move are reported when that completes.
    fn expansion(&self, it: Difference<'_>) -> Option<PartitionEvent> {
        let joined = without(&without(&it.after.isr, &it.before.isr), &it.before.adding_replicas);
        (self.is_proposal() && !joined.is_empty())
            .then(|| PartitionEvent::new(Change::IsrExpanded, Cause::CaughtUp, vec![], joined))
    }

    /// A move that starts, is redirected or is cancelled.
    fn new_target(&self, it: Difference<'_>) -> Option<PartitionEvent> {
        let former = target_of(it.before);
        let target = target_of(it.after);
        if former == target {
            return None;
        }
        let original = original_of(it.before);
        let is_tick = matches!(self.trigger, Trigger::Tick);
        let (change, goal, unasked) = if target == original {
            (Change::MoveCancelled, former, Cause::MoveAbandoned)
        } else {
            let reason = self.balancer_moves.get(&it.id);
            (Change::MoveStarted, target, reason.map_or(Cause::InternalTopic, |reason| Cause::Balancer(*reason)))
        };
        let cause = if is_tick { unasked } else { Cause::Requested };
        Some(PartitionEvent::new(change, cause, without(&original, &goal), without(&goal, &original)))
    }

    /// Why a replica cannot keep its role, if that is the case.
    fn failure(&self, broker_id: BrokerId, id: TopicPartition) -> Option<Cause> {
        match self.leaving {
            Some((leaving, cause)) if leaving == broker_id => Some(cause),
            _ if self.draft.is_offline(broker_id, id) => Some(Cause::LogFailed(broker_id)),
            _ => self.draft.is_full(broker_id, id).then_some(Cause::FullDisk(broker_id)),
        }
    }

    /// Whether an operator has stopped every replica that is out of sync, as when a whole cluster stops.
    fn is_planned(&self, cause: Cause, it: Difference<'_>) -> bool {
        let has_stopped = |id: &BrokerId| self.draft.image.broker(*id).is_some_and(|it| it.in_controlled_shutdown);
        match cause {
            Cause::Shutdown(_) => without(&original_of(it.before), &it.before.isr).iter().all(has_stopped),
            Cause::CleanRestart(_) => true,
            _ => false,
        }
    }

    const fn is_proposal(&self) -> bool {
        matches!(self.trigger, Trigger::Request(ControllerRequest::AlterPartitions(_)))
    }
}

fn completed_move(it: Difference<'_>) -> Option<PartitionEvent> {
    if it.after.is_reassigning() {
        return None;
    }
    let original = original_of(it.before);
    let replicas = target_of(it.after);
    (original != replicas).then(|| {
        let from = without(&original, &replicas);
        let to = without(&replicas, &original);
        PartitionEvent::new(Change::MoveCompleted, Cause::CaughtUp, from, to)
    })
}

/// The replicas from before any move in progress, in the order of their ids.
fn original_of(partition: &PartitionImage) -> Vec<BrokerId> {
    without(&partition.replicas, &partition.adding_replicas)
}

fn target_of(partition: &PartitionImage) -> Vec<BrokerId> {
    without(&partition.replicas, &partition.removing_replicas)
}

/// In the order of their ids.
fn without(brokers: &[BrokerId], excluded: &[BrokerId]) -> Vec<BrokerId> {
    let mut rest = Vec::from_iter(brokers.iter().copied().filter(|id| !excluded.contains(id)));
    rest.sort_unstable();
    rest
}

#[cfg(test)]
mod tests;
