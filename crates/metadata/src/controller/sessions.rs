//! When the controller last heard of each broker. Volatile: a new controller starts over and gives everyone time.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerEpoch, BrokerId, MetadataOffset, TopicPartition};

use super::{Heartbeat, LogEnd};

/// How long a report of full replicas holds unless it is repeated.
const FULL_REPORT_EXPIRY_MS: i64 = 10_000;

/// What is known of one registration since this controller took over. Times are monotonic milliseconds.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) last_heard_ms: i64,
    /// How far the broker has applied the metadata log.
    pub(super) applied: MetadataOffset,
    /// The broker knows its own registration once it has applied this.
    pub(super) registered_at: MetadataOffset,
    /// The broker knows that it was fenced, and leads nothing, once it has applied this. `None` while it is not fenced.
    pub(super) fenced_at: Option<MetadataOffset>,
    /// Once the other brokers have applied this, they know that a stopping broker leads nothing any more (trap 30).
    pub(super) left_at: Option<MetadataOffset>,
    /// Partitions whose log here has failed; `None` until the broker has told this controller.
    pub(super) offline: Option<BTreeSet<TopicPartition>>,
    /// How far logs here reach, of partitions that await it.
    pub(super) log_ends: BTreeMap<TopicPartition, LogEnd>,
    /// Partitions whose log directory here was full at `full_reported_ms`.
    pub(super) full: BTreeSet<TopicPartition>,
    pub(super) full_reported_ms: i64,
    /// Of the last heartbeat.
    pub(super) sequence: i64,
}

impl Session {
    /// A heartbeat has come. A broker that cannot serve counts as away: others lead in its place, after a while also those that
    /// would have waited.
    pub(super) fn hear(&mut self, heartbeat: &Heartbeat, now_ms: i64) {
        if !heartbeat.want_fence {
            self.last_heard_ms = now_ms;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<BrokerId, Session>,
    /// When they were begun to be kept.
    since_ms: i64,
    now_ms: i64,
}

impl Sessions {
    pub(super) fn clear(&mut self, now_ms: i64) {
        *self = Self { sessions: BTreeMap::new(), since_ms: now_ms, now_ms };
    }

    pub(super) fn set_now(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
    }

    /// For how long a broker has been silent, as far as this controller can know.
    pub(super) fn silent_ms(&self, session: Option<&Session>) -> i64 {
        let heard_ms = session.map_or(self.since_ms, |session| session.last_heard_ms.max(self.since_ms));
        self.now_ms.saturating_sub(heard_ms)
    }

    /// Begins a session, in place of any earlier one of the broker.
    pub(super) fn begin(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        registered_at: MetadataOffset,
        now_ms: i64,
    ) -> &mut Session {
        let session = Session {
            broker_epoch,
            last_heard_ms: now_ms,
            applied: MetadataOffset::default(),
            registered_at,
            fenced_at: None,
            left_at: None,
            offline: None,
            log_ends: BTreeMap::new(),
            full: BTreeSet::new(),
            full_reported_ms: now_ms,
            sequence: 0,
        };
        self.sessions.entry(broker_id).insert_entry(session).into_mut()
    }

    pub(super) fn end(&mut self, broker_id: BrokerId) {
        self.sessions.remove(&broker_id);
    }

    /// The session of this very registration.
    pub(super) fn get(&self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> Option<&Session> {
        self.sessions.get(&broker_id).filter(|session| session.broker_epoch == broker_epoch)
    }

    pub(super) fn get_mut(&mut self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> Option<&mut Session> {
        self.sessions.get_mut(&broker_id).filter(|session| session.broker_epoch == broker_epoch)
    }

    /// The session of this very registration; begun now if this controller did not know it yet.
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

    /// Gives every session more time, after the controller itself was away.
    pub(super) fn extend(&mut self, by_ms: i64, now_ms: i64) {
        for session in self.sessions.values_mut() {
            session.last_heard_ms = session.last_heard_ms.saturating_add(by_ms).min(now_ms);
        }
    }

    /// Takes time from a session: its broker was silent before the session began.
    pub(super) fn shorten(&mut self, broker_id: BrokerId, by_ms: i64) {
        if let Some(session) = self.sessions.get_mut(&broker_id) {
            session.last_heard_ms = session.last_heard_ms.saturating_sub(by_ms);
        }
    }

    pub(super) fn is_offline(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.offline(broker_id).is_some_and(|offline| offline.contains(&partition))
    }

    pub(super) fn is_full(&self, broker_id: BrokerId, partition: TopicPartition) -> bool {
        self.sessions.get(&broker_id).is_some_and(|session| {
            session.full.contains(&partition)
                && self.now_ms.saturating_sub(session.full_reported_ms) < FULL_REPORT_EXPIRY_MS
        })
    }

    /// Partitions whose log has failed on this broker, if it has told this controller.
    pub(super) fn offline(&self, broker_id: BrokerId) -> Option<&BTreeSet<TopicPartition>> {
        self.sessions.get(&broker_id)?.offline.as_ref()
    }
}
