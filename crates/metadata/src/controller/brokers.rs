//! Broker registration, fencing, unfencing and unregistration.
//!
//! Registration also decides whether a restarted broker's logs are still eligible (KIP-966):
//! - After a clean shutdown, with all its log directories, it keeps its ELR memberships.
//! - After an unclean shutdown, or with a directory missing, it moves to the last known ELR. If it cannot show
//!   that its disks are those of its last run, its logs also count as damaged.
//! - If all its directories were replaced, its logs are lost and it leaves both sets, until they return.

use vltava_types::{BrokerEpoch, BrokerId, ErrorCode, MetadataOffset, TopicPartition};

use super::balancing::set_vacancy;
use super::draft::{Draft, error};
use super::{Controller, ControllerError, Decision, RegisterBroker};
use crate::balancer::Vacancy;
use crate::elections::ElectionState;
use crate::events::Start;
use crate::image::{BrokerImage, ClusterImage};
use crate::record::{BrokerRegistration, MetadataRecord};
use crate::recovery;

impl Controller {
    /// Registers a node. A new incarnation gets a broker epoch above all earlier ones and starts fenced. A repeated
    /// registration of the same incarnation keeps its epoch and state.
    pub(super) fn register_broker(
        &mut self,
        image: &ClusterImage,
        request: &RegisterBroker,
        now_ms: i64,
    ) -> Decision<Result<BrokerEpoch, ControllerError>> {
        if let Err(refused) = self.check_registration(image, request, now_ms) {
            return Decision { records: vec![], response: Err(refused) };
        }
        let existing = image.broker(request.broker_id);
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        if let Some(existing) = existing.filter(|existing| existing.incarnation_id == request.incarnation_id) {
            let broker_epoch = existing.broker_epoch;
            let again = BrokerRegistration {
                fenced: existing.fenced,
                in_controlled_shutdown: existing.in_controlled_shutdown,
                ..registration(request, broker_epoch)
            };
            if **existing != again {
                draft.push(MetadataRecord::RegisterBroker(again));
            }
            return draft.decide(Ok(broker_epoch));
        }

        // If the previous incarnation is still unfenced here, it is known to be dead or its session has expired.
        set_fenced(&mut draft, request.broker_id);
        if existing
            .is_some_and(|existing| recovery::lacks_recovery(image, existing.broker_epoch, request.last_broker_epoch))
        {
            for record in recovery::skip_unrecorded_recoveries(&draft.image, request.last_broker_epoch) {
                draft.push(record);
            }
        }
        let broker_epoch = BrokerEpoch(draft.image.last_broker_epoch.0.max(image.offset.0) + 1);
        draft.push(MetadataRecord::RegisterBroker(registration(request, broker_epoch)));
        let is_broker = |image: &ClusterImage| image.broker(request.broker_id).is_some_and(|it| it.is_broker);
        if is_broker(&draft.image) && !is_broker(image) && !image.topics.is_empty() {
            set_vacancy(&mut draft, request.broker_id, Some(Vacancy::Joining));
        }
        match existing.map_or(Start::First, |existing| start_of(existing, request)) {
            Start::NewDirectories => handle_lost_directories(&mut draft, request.broker_id),
            Start::Clean => {}
            Start::First | Start::Unclean | Start::MissingDirectory => {
                let is_damaged = existing.is_some_and(|existing| !has_disks_of_last_run(existing, request));
                handle_unclean_shutdown(&mut draft, request.broker_id, is_damaged);
            }
        }
        let decision = draft.decide(Ok(broker_epoch));
        // The records are committed in the next entry at the earliest.
        let registered_at = MetadataOffset(image.offset.0 + 1);
        self.sessions.begin(request.broker_id, broker_epoch, registered_at, now_ms);
        decision
    }

    fn check_registration(
        &mut self,
        image: &ClusterImage,
        request: &RegisterBroker,
        now_ms: i64,
    ) -> Result<(), ControllerError> {
        if !request.cluster_id.is_empty() && !image.cluster_id.is_empty() && request.cluster_id != image.cluster_id {
            let message =
                format!("Expected cluster ID {}, but got cluster ID {}", image.cluster_id, request.cluster_id);
            return Err(error(ErrorCode::InconsistentClusterId, message));
        }
        if request.broker_id < BrokerId(0) {
            return Err(error(ErrorCode::InvalidRegistration, "The broker id must not be negative."));
        }
        let Some(existing) = image.broker(request.broker_id) else { return Ok(()) };
        if recovery::lacks_recovery(image, existing.broker_epoch, request.last_broker_epoch)
            && !ElectionState::is_recorded(image)
        {
            let message = "This broker took part in a recovery that the metadata log lacks. Stop all nodes, and run \
                           `vltava quorum recover` again on the recovered node.";
            return Err(error(ErrorCode::InvalidRegistration, message));
        }
        // The controller's own process holds the lock on its data directory, so its previous incarnation is dead.
        let is_local = self.config.local_node == Some((request.broker_id, request.incarnation_id));
        if existing.incarnation_id == request.incarnation_id || existing.fenced || is_local {
            return Ok(());
        }
        // Wait for the old incarnation's session to expire. While it may be alive, it could act under the new
        // registration.
        if self.is_expired(image, existing, now_ms) {
            return Ok(());
        }
        Err(error(ErrorCode::DuplicateBrokerRegistration, "Another broker is registered with that broker id."))
    }

    /// Whether an unfenced broker has sent no heartbeat for the session timeout, as its recent delays have stretched it.
    pub(super) fn is_expired(&mut self, image: &ClusterImage, broker: &BrokerImage, now_ms: i64) -> bool {
        let session = self.sessions.get_or_begin(broker.broker_id, broker.broker_epoch, image.offset, now_ms);
        now_ms.saturating_sub(session.last_heartbeat_ms)
            >= session.delays.timeout_ms(self.config.session_timeout_ms, now_ms)
    }

    /// Fences a broker whose process a probe has found dead. Does nothing if the epoch is not current.
    pub fn on_broker_down(
        &mut self,
        image: &ClusterImage,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
    ) -> Vec<MetadataRecord> {
        if image.broker(broker_id).is_none_or(|broker| broker.broker_epoch != broker_epoch) {
            return vec![];
        }
        self.fence(image, broker_id)
    }

    /// Fences one broker and moves its leaderships away.
    pub(super) fn fence(&mut self, image: &ClusterImage, broker_id: BrokerId) -> Vec<MetadataRecord> {
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        set_fenced(&mut draft, broker_id);
        let records = draft.into_records();
        // Keep `fenced_at` if the broker was already fenced: it has no new record to apply.
        if let Some(broker) = image.broker(broker_id).filter(|_| !records.is_empty())
            && let Some(session) = self.sessions.get_mut(broker_id, broker.broker_epoch)
        {
            session.fenced_at = Some(MetadataOffset(image.offset.0 + 1));
        }
        records
    }

    /// Removes a registration. As in Kafka, this works on a live broker too: it is fenced first, and its later
    /// heartbeats are rejected.
    pub(super) fn unregister_broker(
        &mut self,
        image: &ClusterImage,
        broker_id: BrokerId,
    ) -> Decision<Result<(), ControllerError>> {
        let Some(broker) = image.broker(broker_id) else {
            let message = format!("Broker ID {broker_id} is not currently registered");
            return Decision { records: vec![], response: Err(error(ErrorCode::BrokerIdNotRegistered, message)) };
        };
        let broker_epoch = broker.broker_epoch;
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        set_fenced(&mut draft, broker_id);
        draft.push(MetadataRecord::UnregisterBroker { broker_id, broker_epoch });
        let decision = draft.decide(Ok(()));
        self.sessions.end(broker_id);
        decision
    }
}

/// Fails unless the broker is registered with this epoch.
pub(super) fn check_broker_epoch(
    image: &ClusterImage,
    broker_id: BrokerId,
    broker_epoch: BrokerEpoch,
) -> Result<&BrokerImage, ControllerError> {
    let Some(broker) = image.broker(broker_id) else {
        let message = format!("No broker is registered with id {broker_id}");
        return Err(error(ErrorCode::BrokerIdNotRegistered, message));
    };
    if broker.broker_epoch != broker_epoch {
        let current = broker.broker_epoch;
        let message = format!("Expected broker epoch {current}, but got broker epoch {broker_epoch}");
        return Err(error(ErrorCode::StaleBrokerEpoch, message));
    }
    Ok(broker)
}

/// Fences a broker that is registered and unfenced, and removes it from all ISRs and leaderships.
pub(super) fn set_fenced(draft: &mut Draft<'_>, broker_id: BrokerId) {
    let Some(broker) = draft.image.broker(broker_id).filter(|broker| !broker.fenced) else { return };
    let broker_epoch = broker.broker_epoch;
    let in_controlled_shutdown = broker.in_controlled_shutdown;
    draft.push(MetadataRecord::BrokerRegistrationChange {
        broker_id,
        broker_epoch,
        fenced: true,
        in_controlled_shutdown,
    });
    remove_from_isrs(draft, broker_id);
}

/// Unfences a broker, and runs an election for each of its leaderless partitions.
pub(super) fn set_unfenced(draft: &mut Draft<'_>, broker_id: BrokerId) {
    let Some(broker) = draft.image.broker(broker_id).filter(|broker| broker.fenced) else { return };
    let broker_epoch = broker.broker_epoch;
    let in_controlled_shutdown = broker.in_controlled_shutdown;
    draft.push(MetadataRecord::BrokerRegistrationChange {
        broker_id,
        broker_epoch,
        fenced: false,
        in_controlled_shutdown,
    });
    for partition in hosted(draft, broker_id, |partition| partition.leader.is_none()) {
        let update = draft.update(partition);
        draft.apply(update);
    }
}

/// Removes an inactive broker from all ISRs and leaderships, and completes the reassignments that waited for that.
pub(super) fn remove_from_isrs(draft: &mut Draft<'_>, broker_id: BrokerId) {
    let leaves = |partition: &crate::PartitionImage| {
        partition.isr.contains(&broker_id)
            || partition.leader == Some(broker_id)
            || partition.removing_replicas.contains(&broker_id)
    };
    for partition in hosted(draft, broker_id, leaves) {
        let update = draft.update(partition);
        draft.apply(update);
    }
}

/// After an unclean shutdown, a broker may have lost records that it acknowledged from its page cache.
fn handle_unclean_shutdown(draft: &mut Draft<'_>, broker_id: BrokerId, is_damaged: bool) {
    for partition in partitions_relying_on(draft, broker_id) {
        let mut update = draft.update(partition);
        update.on_unclean_shutdown(broker_id);
        update.state.damaged.extend(is_damaged.then_some(broker_id));
        draft.apply(update);
    }
    // Its other logs may belong to a history that an unverified election has abandoned.
    for partition in hosted(draft, broker_id, |partition| is_damaged && !partition.is_leader_candidate(broker_id)) {
        let mut update = draft.update(partition);
        if update.state.unverified_epoch.value() > 0 {
            update.state.damaged.push(broker_id);
            draft.apply(update);
        }
    }
}

/// The broker has returned with different disks, so all its logs are lost.
fn handle_lost_directories(draft: &mut Draft<'_>, broker_id: BrokerId) {
    for partition in partitions_relying_on(draft, broker_id) {
        let mut update = draft.update(partition);
        update.on_log_lost(broker_id);
        draft.apply(update);
    }
}

fn partitions_relying_on(draft: &Draft<'_>, broker_id: BrokerId) -> Vec<TopicPartition> {
    hosted(draft, broker_id, |partition| {
        partition.is_leader_candidate(broker_id) || partition.last_known_leader == Some(broker_id)
    })
}

fn hosted(
    draft: &Draft<'_>,
    broker_id: BrokerId,
    condition: impl Fn(&crate::PartitionImage) -> bool,
) -> Vec<TopicPartition> {
    let hosted = draft.image.partitions_hosted_by(broker_id);
    hosted.filter(|(_, image)| condition(image)).map(|(partition, _)| partition).collect()
}

/// How a broker with an earlier registration has started.
pub(super) fn start_of(existing: &BrokerRegistration, request: &RegisterBroker) -> Start {
    if has_lost_all_directories(existing, request) {
        Start::NewDirectories
    } else if !has_all_directories(existing, request) {
        Start::MissingDirectory
    } else if request.previous_broker_epoch == existing.broker_epoch {
        Start::Clean
    } else {
        Start::Unclean
    }
}

fn has_lost_all_directories(existing: &BrokerRegistration, request: &RegisterBroker) -> bool {
    !existing.log_dirs.is_empty() && !existing.log_dirs.iter().any(|directory| request.log_dirs.contains(directory))
}

/// For a broker without a valid clean-shutdown marker. If it was seen to shut down, its disks are from before that.
fn has_disks_of_last_run(existing: &BrokerRegistration, request: &RegisterBroker) -> bool {
    request.last_broker_epoch == existing.broker_epoch && !existing.in_controlled_shutdown
}

/// A clean shutdown says nothing about the logs in a directory that is now missing.
fn has_all_directories(existing: &BrokerRegistration, request: &RegisterBroker) -> bool {
    existing.log_dirs.iter().all(|directory| request.log_dirs.contains(directory))
}

fn registration(request: &RegisterBroker, broker_epoch: BrokerEpoch) -> BrokerRegistration {
    BrokerRegistration {
        broker_id: request.broker_id,
        broker_epoch,
        incarnation_id: request.incarnation_id,
        listeners: request.listeners.clone(),
        peer: request.peer.clone(),
        rack: request.rack.clone(),
        log_dirs: request.log_dirs.clone(),
        is_broker: request.is_broker,
        fenced: true,
        in_controlled_shutdown: false,
    }
}
