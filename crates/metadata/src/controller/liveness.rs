//! Keeps the sessions of healthy brokers alive while the controller or its quorum is slow (ADR 24).

use std::collections::BTreeSet;

use vltava_types::BrokerId;

use super::brokers::check_broker_epoch;
use super::{Controller, Heartbeat, HeartbeatReply, LogEvidence};
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

impl Controller {
    /// Answers a heartbeat that only renews a session, without waiting for the records that are being committed on top of
    /// `image`. `None` if it needs [`Self::handle`] after their commit.
    pub fn handle_routine_heartbeat(
        &mut self,
        image: &ClusterImage,
        uncommitted: &[MetadataRecord],
        heartbeat: &Heartbeat,
        now_ms: i64,
    ) -> Option<HeartbeatReply> {
        let broker = check_broker_epoch(image, heartbeat.broker_id, heartbeat.broker_epoch).ok()?;
        let session = self.sessions.get_mut(broker.broker_id, broker.broker_epoch)?;
        let is_routine = heartbeat.is_routine()
            && heartbeat.sequence >= session.sequence
            && session.offline.as_ref().is_none_or(BTreeSet::is_empty)
            && !broker.fenced
            // A response would extend the lease of a broker whose successors are being elected.
            && !uncommitted.iter().any(|record| changes_registration(record, broker.broker_id));
        if !is_routine {
            return None;
        }
        session.sequence = heartbeat.sequence;
        session.renew(heartbeat, self.config.session_timeout_ms, now_ms);
        session.applied = session.applied.max(heartbeat.applied);
        session.offline = Some(BTreeSet::new());
        let is_caught_up = session.applied >= session.registered_at;
        Some(HeartbeatReply { is_caught_up, is_fenced: false, should_shut_down: false, decided: image.offset })
    }

    /// Restarts all sessions. A controller without a majority may be the one that is cut off, so silence proves nothing.
    pub fn on_quorum_absent(&mut self, now_ms: i64) {
        self.sessions.extend(i64::MAX, now_ms);
    }

    /// The unfenced brokers whose last heartbeat is at least `silent_ms` old.
    #[must_use]
    pub fn silent_brokers(&self, image: &ClusterImage, silent_ms: i64, now_ms: i64) -> BTreeSet<BrokerId> {
        let silent = image.brokers.values().filter(|broker| {
            let session = self.sessions.get(broker.broker_id, broker.broker_epoch).filter(|_| !broker.fenced);
            session.is_some_and(|session| now_ms.saturating_sub(session.last_heartbeat_ms) >= silent_ms)
        });
        silent.map(|broker| broker.broker_id).collect()
    }

    /// Whether [`Self::tick`] would fence a broker.
    pub fn has_expired_session(&mut self, image: &ClusterImage, now_ms: i64) -> bool {
        image.brokers.values().any(|broker| !broker.fenced && self.is_expired(image, broker, now_ms))
    }

    /// `broker.session.timeout.ms`.
    #[must_use]
    pub const fn session_timeout_ms(&self) -> i64 {
        self.config.session_timeout_ms
    }
}

impl Heartbeat {
    /// Whether the broker asks for nothing and reports nothing.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        !self.want_fence
            && !self.want_shutdown
            && self.offline_log_dirs.is_empty()
            && self.offline_partitions.is_empty()
            && self.log_ends.is_empty()
            && self.evidence == LogEvidence::default()
    }
}

fn changes_registration(record: &MetadataRecord, id: BrokerId) -> bool {
    match record {
        MetadataRecord::RegisterBroker(registration) => registration.broker_id == id,
        MetadataRecord::BrokerRegistrationChange { broker_id, .. }
        | MetadataRecord::UnregisterBroker { broker_id, .. } => *broker_id == id,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::ControllerConfig;
    use crate::controller::tests::{heartbeat, small_cluster};

    fn elected() -> (Controller, ClusterImage) {
        let mut controller = Controller::new(ControllerConfig::default());
        let image = small_cluster(&mut controller);
        controller.on_elected(&image, 0);
        (controller, image)
    }

    fn first_expiry(controller: &mut Controller, image: &ClusterImage) -> Option<i64> {
        (0..100_000).step_by(100).find(|now_ms| controller.has_expired_session(image, *now_ms))
    }

    #[test]
    fn a_heartbeat_overtakes_an_entry_unless_it_reports_something_or_its_broker_is_being_fenced() {
        let (mut controller, image) = elected();
        let fencing = controller.fence(&image, BrokerId(1));
        let stopping = Heartbeat { want_shutdown: true, ..heartbeat(&image, 0) };
        let is_answered = [heartbeat(&image, 0), heartbeat(&image, 1), stopping]
            .map(|heartbeat| controller.handle_routine_heartbeat(&image, &fencing, &heartbeat, 0).is_some());
        assert_eq!(is_answered, [true, false, false]);
    }

    #[test]
    fn late_heartbeats_stretch_only_their_own_session() {
        let (mut controller, image) = elected();
        for now_ms in [1500, 3000, 4500] {
            controller.on_heartbeat_queued(&heartbeat(&image, 0), now_ms);
        }
        controller.on_heartbeat_queued(&heartbeat(&image, 1), 4500);
        assert_eq!(first_expiry(&mut controller, &image), Some(6500));
        controller.on_heartbeat_queued(&heartbeat(&image, 1), 6500);
        assert_eq!(first_expiry(&mut controller, &image), Some(7500));
    }

    #[test]
    fn brokers_have_a_whole_session_after_the_quorum_returns() {
        let (mut controller, image) = elected();
        controller.on_quorum_absent(60_000);
        assert_eq!(first_expiry(&mut controller, &image), Some(62_000));
    }
}
