//! Broker sessions: when each broker last sent a heartbeat, and what it reported.
//!
//! A session starts at registration, and each heartbeat renews it. The controller fences a broker whose session is
//! older than `broker.session.timeout.ms`, or whose process a probe has found dead. Fencing removes it from all ISRs
//! and moves its leaderships. A later heartbeat unfences it, once the broker has applied the record that fenced it.
//! A session lasts longer while its heartbeats keep arriving late ([`crate::delays`]).
//!
//! The broker tracks its session too, and stops serving as a leader when it expires. It extends the session only after
//! it has applied the metadata that was committed when the controller responded ([`super::HeartbeatReply::decided`]). A
//! replaced leader therefore cannot keep serving on stale metadata.
//!
//! Sessions are not replicated. A new controller starts a new one for every unfenced broker, and learns the offline
//! logs and log ends again from heartbeats. A change of controller can therefore delay a fencing, but does not hasten
//! one. (The exception is [`super::Controller::on_predecessor_silent`].)

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use vltava_types::{BrokerEpoch, BrokerId, DirectoryId, MetadataOffset, TopicPartition};

use super::Heartbeat;
use super::elections::log_evidence::ReportedLog;
use crate::balancer::{CORDONED_LOG_DIRS, DirectoryLoad, LoadReport, is_cordoned};
use crate::delays::DelayEstimator;
use crate::image::ClusterImage;
use crate::record::ConfigResource;

/// How long a report of full replicas is valid unless the broker repeats it.
const FULL_REPORT_EXPIRY_MS: i64 = 10_000;

/// How long a report of a broker's load is valid. A broker whose disk hangs sends none.
const LOAD_REPORT_EXPIRY_MS: i64 = 30_000;

/// What this controller has learned about one broker registration. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) last_heartbeat_ms: i64,
    pub(super) delays: DelayEstimator,
    /// The last metadata offset that the broker has applied.
    pub(super) applied: MetadataOffset,
    /// A broker that has applied this offset knows its own registration.
    pub(super) registered_at: MetadataOffset,
    /// A broker that has applied this offset knows that it is fenced and leads nothing. `None` while it is unfenced.
    pub(super) fenced_at: Option<MetadataOffset>,
    /// In a controlled shutdown: a broker that has applied this offset knows that this broker's leaderships have moved.
    pub(super) shutdown_at: Option<MetadataOffset>,
    /// The partitions whose log has failed on this broker. `None` until its first heartbeat to this controller.
    pub(super) offline: Option<BTreeSet<TopicPartition>>,
    /// The log ends that the broker has reported for leaderless partitions.
    pub(super) log_ends: BTreeMap<TopicPartition, ReportedLog>,
    /// Whether any of `log_ends` has a later epoch than its partition.
    pub(super) has_later_epochs: bool,
    /// The offline partitions that have no log on this broker.
    pub(super) lost: BTreeSet<TopicPartition>,
    /// The partitions whose log directory on this broker was full at `full_reported_ms`.
    pub(super) full: BTreeSet<TopicPartition>,
    pub(super) full_reported_ms: i64,
    /// The last report of its load, and when it arrived.
    pub(super) load: Option<(Arc<LoadReport>, i64)>,
    /// The sequence number of the last decided heartbeat.
    pub(super) sequence: i64,
    /// The value in the broker's properties file, as of its last heartbeat.
    pub(super) min_insync_replicas: Option<i32>,
}

impl Session {
    /// Renews the session, unless the broker asks to be fenced. Such a broker cannot serve, so it counts as absent, and
    /// elections stop waiting for it after a while.
    pub(super) fn renew(&mut self, heartbeat: &Heartbeat, timeout_ms: i64, now_ms: i64) {
        if !heartbeat.want_fence {
            self.delays.observe(now_ms.saturating_sub(self.last_heartbeat_ms), timeout_ms, now_ms);
            self.last_heartbeat_ms = now_ms;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<BrokerId, Session>,
    /// When this controller was elected.
    since_ms: i64,
    now_ms: i64,
    /// How many leader epochs or blocks of producer ids to skip. 0 unless a voter is missing.
    pub(super) skip_count: i32,
    /// The quorum was down and has returned without a voter, so even an ISR may be out of date.
    pub(super) may_be_rolled_back: bool,
}

impl Sessions {
    pub(super) fn clear(&mut self, now_ms: i64) {
        *self = Self { since_ms: now_ms, now_ms, ..Self::default() };
    }

    pub(super) fn set_now(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
    }

    /// How long a broker has been silent, counted from this controller's election at the earliest.
    pub(super) fn silent_ms(&self, session: Option<&Session>) -> i64 {
        let contact_ms = session.map_or(self.since_ms, |session| session.last_heartbeat_ms.max(self.since_ms));
        self.now_ms.saturating_sub(contact_ms)
    }

    /// Starts a session, replacing any earlier session of the broker.
    pub(super) fn begin(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        registered_at: MetadataOffset,
        now_ms: i64,
    ) -> &mut Session {
        let session = Session {
            broker_epoch,
            last_heartbeat_ms: now_ms,
            registered_at,
            full_reported_ms: now_ms,
            ..Session::default()
        };
        self.sessions.entry(broker_id).insert_entry(session).into_mut()
    }

    pub(super) fn end(&mut self, broker_id: BrokerId) {
        self.sessions.remove(&broker_id);
    }

    /// The session of the registration with this epoch.
    pub(super) fn get(&self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> Option<&Session> {
        self.sessions.get(&broker_id).filter(|session| session.broker_epoch == broker_epoch)
    }

    pub(super) fn get_mut(&mut self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> Option<&mut Session> {
        self.sessions.get_mut(&broker_id).filter(|session| session.broker_epoch == broker_epoch)
    }

    /// The session of the registration with this epoch. Starts one if there is none.
    pub(super) fn get_or_begin(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        registered_at: MetadataOffset,
        now_ms: i64,
    ) -> &mut Session {
        if self.get(broker_id, broker_epoch).is_none() {
            return self.begin(broker_id, broker_epoch, registered_at, now_ms);
        }
        self.sessions.get_mut(&broker_id).expect("the session was just found")
    }

    /// Extends every session after a pause of the controller itself.
    pub(super) fn extend(&mut self, by_ms: i64, now_ms: i64) {
        for session in self.sessions.values_mut() {
            session.last_heartbeat_ms = session.last_heartbeat_ms.saturating_add(by_ms).min(now_ms);
        }
    }

    /// Shortens the session of a broker that was already silent before the session started.
    pub(super) fn shorten(&mut self, broker_id: BrokerId, by_ms: i64) {
        if let Some(session) = self.sessions.get_mut(&broker_id) {
            session.last_heartbeat_ms = session.last_heartbeat_ms.saturating_sub(by_ms);
        }
    }

    pub(super) fn is_offline(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.offline(broker_id).is_some_and(|offline| offline.contains(&partition))
    }

    pub(super) fn is_lost(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.is_offline(broker_id, partition) && self.sessions[&broker_id].lost.contains(&partition)
    }

    pub(super) fn brokers_with_later_epochs(&self) -> impl Iterator<Item = BrokerId> {
        self.sessions.iter().filter(|(_, session)| session.has_later_epochs).map(|(id, _)| *id)
    }

    pub(super) fn is_full(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.sessions.get(&broker_id).is_some_and(|session| {
            session.full.contains(&partition)
                && self.now_ms.saturating_sub(session.full_reported_ms) < FULL_REPORT_EXPIRY_MS
        })
    }

    /// The broker's last report, unless that has expired.
    pub(super) fn load(&self, image: &ClusterImage, broker_id: BrokerId) -> Option<&Arc<LoadReport>> {
        let (report, at_ms) = self.get(broker_id, image.broker(broker_id)?.broker_epoch)?.load.as_ref()?;
        (self.now_ms.saturating_sub(*at_ms) < LOAD_REPORT_EXPIRY_MS).then_some(report)
    }

    /// A broker's reported log directories, each with whether it is cordoned (KIP-1066).
    pub(super) fn directories<'a>(
        &'a self,
        image: &'a ClusterImage,
        broker_id: BrokerId,
    ) -> impl Iterator<Item = (&'a DirectoryLoad, bool)> {
        self.load(image, broker_id).into_iter().flat_map(move |report| {
            let cordoned =
                image.config(&ConfigResource::Broker(broker_id), CORDONED_LOG_DIRS).unwrap_or(&report.cordoned);
            report.directories.iter().map(|directory| (directory, is_cordoned(cordoned, Path::new(&directory.path))))
        })
    }

    /// Whether all of a broker's log directories are cordoned. Without a report, only a dynamic `*` shows that.
    pub(super) fn is_cordoned(&self, image: &ClusterImage, broker_id: BrokerId) -> bool {
        let dynamic = image.config(&ConfigResource::Broker(broker_id), CORDONED_LOG_DIRS);
        let of_all = self.directories(image, broker_id).map(|(_, it)| it).reduce(|one, other| one && other);
        of_all.unwrap_or_else(|| dynamic.is_some_and(|cordoned| is_cordoned(cordoned, Path::new(""))))
    }

    pub(super) fn cordoned_directories(&self, image: &ClusterImage) -> BTreeSet<DirectoryId> {
        let directories = image.brokers.keys().flat_map(|broker_id| self.directories(image, *broker_id));
        directories.filter(|(_, is_cordoned)| *is_cordoned).map(|(directory, _)| directory.directory_id).collect()
    }

    /// The partitions whose log has failed on this broker. `None` if it has not reported to this controller yet.
    pub(super) fn offline(&self, broker_id: BrokerId) -> Option<&BTreeSet<TopicPartition>> {
        self.sessions.get(&broker_id)?.offline.as_ref()
    }
}
