//! Broker heartbeats. They renew the session, unfence the broker, drive its controlled shutdown, and report failed logs
//! and log ends.

use std::collections::BTreeSet;

use vltava_types::{BrokerId, ErrorCode, MetadataOffset, TopicPartition};

use super::brokers::{check_broker_epoch, remove_from_isrs, set_fenced, set_unfenced};
use super::draft::{Draft, error};
use super::elections::log_evidence::ReportedLog;
use super::elections::planned_elections::elect_successors;
use super::{Controller, ControllerError, Decision, Heartbeat, HeartbeatReply, min_insync};
use crate::elections::ElectionState;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

impl Controller {
    pub(super) fn heartbeat(
        &mut self,
        image: &ClusterImage,
        request: &Heartbeat,
        now_ms: i64,
    ) -> Decision<Result<HeartbeatReply, ControllerError>> {
        let broker_id = request.broker_id;
        let broker = match check_broker_epoch(image, broker_id, request.broker_epoch) {
            Ok(broker) => broker,
            Err(refused) => return Decision { records: vec![], response: Err(refused) },
        };
        let session = self.sessions.get_or_begin(broker_id, broker.broker_epoch, image.offset, now_ms);
        if request.sequence < session.sequence {
            // A delayed heartbeat, whose sender no longer waits. It may omit a log that has since failed and been
            // reset.
            let refused = error(ErrorCode::InvalidRequest, "A later heartbeat was decided before this one.");
            return Decision { records: vec![], response: Err(refused) };
        }
        session.sequence = request.sequence;
        session.min_insync_replicas = request.min_insync_replicas;
        session.renew(request, self.config.session_timeout_ms, now_ms);
        session.applied = session.applied.max(request.applied);
        session.log_ends.retain(|partition, _| is_awaited(image, *partition, broker_id));
        let offline: BTreeSet<TopicPartition> = request.offline_partitions.iter().copied().collect();
        // A replica that recovers while the broker assembles a heartbeat appears both as offline and with a log end.
        // The next heartbeat repeats that log end unchanged, so the recovery itself must trigger the election.
        let mut recovered = session.offline.take().unwrap_or_default();
        recovered.retain(|partition| !offline.contains(partition) && session.log_ends.contains_key(partition));
        session.offline = Some(offline);
        // Brokers repeat their log ends, so that a new controller learns them. Only a changed one triggers an election.
        let mut new_ends = BTreeSet::new();
        for (index, end) in request.log_ends.iter().enumerate() {
            let log = ReportedLog::new(*end, request.evidence.histories.get(index));
            if is_awaited(image, end.partition, broker_id) && session.log_ends.get(&end.partition) != Some(&log) {
                session.log_ends.insert(end.partition, log);
                new_ends.insert(end.partition);
            }
        }
        session.has_later_epochs = session.log_ends.values().any(|log| log.later.is_some());
        session.lost = request.evidence.lost.iter().copied().collect();
        // Unfence a broker only after it has applied its own fencing. Until then it may act on its former leaderships.
        session.fenced_at = broker.fenced.then(|| session.fenced_at.unwrap_or(image.offset));
        let is_caught_up = session.applied >= session.registered_at.max(session.fenced_at.unwrap_or_default());
        let has_failed = !broker.log_dirs.is_empty()
            && broker.log_dirs.iter().all(|directory| request.offline_log_dirs.contains(directory));

        if request.want_shutdown {
            return self.shut_down(image, request, is_caught_up);
        }
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        if request.want_fence || has_failed {
            set_fenced(&mut draft, broker_id);
        } else if broker.fenced && is_caught_up {
            set_unfenced(&mut draft, broker_id);
        }
        handle_failed_logs(&mut draft, request);
        handle_evidence(&mut draft, request);
        for &partition in new_ends.union(&recovered) {
            let update = draft.update(partition);
            draft.apply(update);
        }
        min_insync::follow_files(&mut draft);
        let is_fenced = !draft.image.is_unfenced(broker_id);
        let decided = draft.decided();
        draft.decide(Ok(HeartbeatReply { is_caught_up, is_fenced, should_shut_down: false, decided }))
    }

    /// Controlled shutdown. First the broker loses its leaderships and leaves all ISRs. Once it and every other active
    /// broker have applied that change, it is fenced and may exit.
    fn shut_down(
        &mut self,
        image: &ClusterImage,
        request: &Heartbeat,
        is_caught_up: bool,
    ) -> Decision<Result<HeartbeatReply, ControllerError>> {
        let broker_id = request.broker_id;
        let broker_epoch = request.broker_epoch;
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        handle_evidence(&mut draft, request);
        let broker = image.broker(broker_id).expect("the broker epoch was checked");
        if broker.fenced {
            let decided = draft.decided();
            return draft.decide(Ok(HeartbeatReply { is_caught_up, is_fenced: true, should_shut_down: true, decided }));
        }
        let is_new = !broker.in_controlled_shutdown;
        if is_new {
            draft.push(MetadataRecord::BrokerRegistrationChange {
                broker_id,
                broker_epoch,
                fenced: false,
                in_controlled_shutdown: true,
            });
            elect_successors(&mut draft, broker_id, &request.evidence.successors);
            remove_from_isrs(&mut draft, broker_id);
        }
        // A new controller does not know the offset of that change, only that its image contains it.
        let decided_at = MetadataOffset(if is_new { image.offset.0 + 1 } else { image.offset.0 });
        let known_shutdown_at = self.sessions.get(broker_id, broker_epoch).and_then(|session| session.shutdown_at);
        let shutdown_at = known_shutdown_at.filter(|_| !is_new).unwrap_or(decided_at);

        let leads_nothing = draft.image.partitions_led_by(broker_id).next().is_none();
        let should_shut_down = leads_nothing && self.all_have_applied(&draft.image, broker_id, shutdown_at);
        if should_shut_down {
            set_fenced(&mut draft, broker_id);
        }
        let is_fenced = !draft.image.is_unfenced(broker_id);
        let decided = draft.decided();
        let decision = draft.decide(Ok(HeartbeatReply { is_caught_up, is_fenced, should_shut_down, decided }));
        if let Some(session) = self.sessions.get_mut(broker_id, broker_epoch) {
            session.shutdown_at = Some(shutdown_at);
        }
        decision
    }

    /// Whether this broker and all other active brokers have applied `offset`. Without another active broker there is
    /// nothing to wait for, because no leadership can have moved.
    fn all_have_applied(&self, image: &ClusterImage, broker_id: BrokerId, offset: MetadataOffset) -> bool {
        let others = image.live_brokers().filter(|other| other.broker_id != broker_id && !other.in_controlled_shutdown);
        let mut others = others.peekable();
        let itself = image.broker(broker_id).filter(|_| others.peek().is_some());
        others
            .chain(itself)
            .map(|broker| self.sessions.get(broker.broker_id, broker.broker_epoch))
            .all(|session| session.is_some_and(|session| session.applied >= offset))
    }
}

/// Whether an election may depend on this broker's log end.
fn is_awaited(image: &ClusterImage, partition: TopicPartition, broker_id: BrokerId) -> bool {
    image
        .partition(partition.topic_id, partition.partition)
        .is_some_and(|image| image.awaits_log_ends() && image.replicas.contains(&broker_id))
}

/// Removes the broker's offline replicas from leaderships, ISRs and ELRs.
fn handle_failed_logs(draft: &mut Draft<'_>, request: &Heartbeat) {
    let failed: BTreeSet<_> = request.offline_partitions.iter().copied().collect();
    for partition in failed {
        let Some(image) = draft.image.partition(partition.topic_id, partition.partition) else { continue };
        if image.is_leader_candidate(request.broker_id) {
            let mut update = draft.update(partition);
            update.on_log_failure(request.broker_id);
            draft.apply(update);
        }
    }
}

/// Acts on the broker's sole copies, deletions, fork points, lost logs and refused truncations.
fn handle_evidence(draft: &mut Draft<'_>, request: &Heartbeat) {
    if !ElectionState::is_recorded(&draft.image) {
        return;
    }
    let broker_id = request.broker_id;
    let evidence = &request.evidence;
    let begin = |draft: &Draft<'_>, id: TopicPartition| {
        let partition = draft.image.partition(id.topic_id, id.partition)?;
        partition.replicas.contains(&broker_id).then(|| draft.update(id))
    };
    for &id in &evidence.sole_copies {
        if let Some(mut update) = begin(draft, id).filter(|update| update.target.is_sole_candidate(broker_id)) {
            update.state.sole_copy = Some(broker_id);
            draft.apply(update);
        }
    }
    for &(id, deletion) in &evidence.deletions {
        if let Some(mut update) = begin(draft, id).filter(|it| it.state.lacks_deletion(&it.target, deletion)) {
            update.state.deleted = Some(deletion);
            draft.apply(update);
        }
    }
    for &(id, (leader_epoch, position)) in &evidence.fork_points {
        if let Some(mut update) = begin(draft, id).filter(|update| update.target.leader_epoch == leader_epoch) {
            update.state.on_fork_reported(position);
            draft.apply(update);
        }
    }
    for &id in &evidence.lost {
        if let Some(mut update) = begin(draft, id).filter(|update| update.state.is_replaceable(&update.target)) {
            update.on_log_lost(broker_id);
            draft.apply(update);
        }
    }
    for &(id, leader_epoch) in &evidence.matches {
        if let Some(mut update) = begin(draft, id).filter(|update| update.target.leader_epoch == leader_epoch) {
            update.state.overruled.retain(|replica| *replica != broker_id);
            update.state.fork_points.retain(|(replica, _)| *replica != broker_id);
            draft.apply(update);
        }
    }
    for &(id, leader_epoch) in &evidence.refusals {
        if let Some(mut update) = begin(draft, id).filter(|update| update.target.leader_epoch == leader_epoch)
            && draft.may_lead(broker_id, id)
        {
            update.on_refusal(broker_id);
            draft.apply(update);
        }
    }
}
