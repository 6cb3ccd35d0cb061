//! Share sessions: the partitions that a member fetches from this broker, and the order of its requests.
//!
//! A session ends when its member closes it or when the connection that opened it closes. Both release the member's records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce};
use vltava_protocol::share::{CLOSE_SESSION_EPOCH, OPEN_SESSION_EPOCH, next_session_epoch};
use vltava_types::{ErrorCode, TopicPartition};

use super::hosted::{Attachment, HostedPartition};
use super::job::UNLOADED;
use super::with_partition;
use crate::Broker;

/// The most partitions of one session.
const MAX_SESSION_PARTITIONS: usize = 20_000;

/// The most partitions of all sessions together.
const MAX_PARTITIONS: usize = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
}

/// Identifies a client connection. Requests that have none share the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(u64);

/// What share requests know of their connection.
#[derive(Default)]
pub(crate) struct ShareConnection {
    pub id: ConnectionId,
    /// Set if the client disconnects during a ShareFetch. The requests that it has sent are still served.
    pub closed: SetOnce<()>,
}

/// Closes the sessions of a connection when dropped.
pub(crate) struct ConnectionGuard<'a> {
    pub connection: ShareConnection,
    broker: &'a Broker,
}

/// How a request changes its session.
pub(crate) struct SessionRequest<'a> {
    pub member: Member,
    pub connection: ConnectionId,
    pub epoch: i32,
    pub added: &'a BTreeSet<TopicPartition>,
    pub forgotten: &'a [TopicPartition],
}

pub(crate) struct Sessions {
    max_sessions: usize,
    last_connection: AtomicU64,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// Each session with the epoch of its next request.
    by_member: BTreeMap<Member, (Arc<Session>, i32)>,
    by_connection: BTreeMap<ConnectionId, BTreeSet<Member>>,
    partition_count: usize,
}

pub(crate) struct Session {
    pub member: Member,
    /// Notified when a partition may have records, and when the session ends.
    pub changed: Arc<Notify>,
    connection: ConnectionId,
    is_open: AtomicBool,
    partitions: Mutex<BTreeMap<TopicPartition, Option<Attachment>>>,
    /// The partitions that have joined the session, and that no response has had.
    unreported: Mutex<BTreeSet<TopicPartition>>,
}

impl Sessions {
    pub(super) fn new(max_sessions: usize) -> Self {
        Self { max_sessions, last_connection: AtomicU64::new(0), table: Mutex::default() }
    }

    pub(super) fn count(&self) -> usize {
        self.table.lock().by_member.len()
    }

    pub fn partition_count(&self, member: &Member) -> usize {
        self.table.lock().by_member.get(member).map_or(0, |(session, _)| session.partitions.lock().len())
    }

    /// Opens or continues a session. An error changes nothing. After a closing request, call [`Session::close`].
    ///
    /// As in Kafka, a member that replaces its session keeps its records.
    pub fn begin(&self, request: SessionRequest<'_>) -> Result<Arc<Session>, ErrorCode> {
        let SessionRequest { member, connection, epoch, added, forgotten } = request;
        let mut table = self.table.lock();
        let session = match (table.by_member.get(&member), epoch) {
            (None, OPEN_SESSION_EPOCH) if table.by_member.len() >= self.max_sessions => {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            (_, OPEN_SESSION_EPOCH) => Arc::new(Session::new(member.clone(), connection)),
            (None, _) => return Err(ErrorCode::ShareSessionNotFound),
            (Some((session, _)), CLOSE_SESSION_EPOCH) => return Ok(Arc::clone(session)),
            (Some((session, expected)), _) if epoch == *expected => Arc::clone(session),
            (Some(_), _) => return Err(ErrorCode::InvalidShareSessionEpoch),
        };
        table.partition_count = session.change(added, forgotten, table.partition_count)?;
        if epoch == OPEN_SESSION_EPOCH {
            table.remove(&member);
            table.by_connection.entry(connection).or_default().insert(member.clone());
        }
        table.by_member.insert(member, (Arc::clone(&session), next_session_epoch(epoch)));
        Ok(session)
    }
}

impl Table {
    fn remove(&mut self, member: &Member) {
        let Some((session, _)) = self.by_member.remove(member) else { return };
        if let Some(members) = self.by_connection.get_mut(&session.connection) {
            members.remove(member);
        }
        session.is_open.store(false, Ordering::SeqCst);
        self.partition_count -= std::mem::take(&mut *session.partitions.lock()).len();
        session.changed.notify_one();
    }

    /// Runs under the table's lock, so that it cannot release what the member's next session acquires.
    fn close(&mut self, broker: &Broker, member: &Member) {
        self.remove(member);
        let config = broker.groups.share_config(&member.group_id);
        // The member may hold records of partitions that its session has forgotten.
        for hosted in broker.shares.of_group(&member.group_id) {
            if hosted.read(|machine| machine.in_flight() > 0) == Some(true) {
                hosted.update(|machine, now_ms| machine.release_member(&member.member_id, &config, now_ms));
            }
        }
    }
}

impl Session {
    fn new(member: Member, connection: ConnectionId) -> Self {
        Self {
            member,
            changed: Arc::default(),
            connection,
            is_open: AtomicBool::new(true),
            partitions: Mutex::default(),
            unreported: Mutex::default(),
        }
    }

    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::SeqCst)
    }

    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.partitions.lock().keys().copied().collect()
    }

    /// Returns the partitions that a response has in addition to `fetched`. As in Kafka while it loads them, only one without
    /// records lists the new partitions, and those of the opening request get no second chance.
    pub fn on_response(
        &self,
        fetched: &[TopicPartition],
        has_records: bool,
        is_first: bool,
    ) -> BTreeSet<TopicPartition> {
        let mut unreported = self.unreported.lock();
        fetched.iter().for_each(|id| _ = unreported.remove(id));
        let taken = if is_first || !has_records { std::mem::take(&mut *unreported) } else { BTreeSet::new() };
        if has_records { BTreeSet::new() } else { taken }
    }

    /// The share partition, once the session may acquire its records. The caller has authorized the topic.
    pub fn ready_partition(
        &self,
        broker: &Arc<Broker>,
        id: TopicPartition,
    ) -> Result<Option<Arc<HostedPartition>>, ErrorCode> {
        let key = (Arc::clone(&self.member.group_id), id);
        if let Some(slot) = self.partitions.lock().get_mut(&id)
            && let Some(attachment) = slot.take()
        {
            match attachment.is_ready() {
                Ok(_) if !attachment.hosted.log.is_serving() => return Err(ErrorCode::NotLeaderOrFollower),
                Ok(is_ready) => return Ok(Some(Arc::clone(&slot.insert(attachment).hosted)).filter(|_| is_ready)),
                Err(UNLOADED | ErrorCode::FencedStateEpoch) => {}
                Err(error) => return Err(error),
            }
        }
        // This may wait for the log's lock, so the session's lock is not held.
        let attachment = with_partition(broker, key, |hosted| hosted.attach(&self.changed))?;
        if let Some(slot) = self.partitions.lock().get_mut(&id) {
            *slot = Some(attachment);
        }
        Ok(None)
    }

    /// Ends the session and releases its member's records, unless another session has replaced it.
    pub fn close(&self, broker: &Broker) {
        let mut table = broker.shares.sessions.table.lock();
        if self.is_open() {
            table.close(broker, &self.member);
        }
    }

    /// Takes and returns the number of partitions of all sessions.
    fn change(
        &self,
        added: &BTreeSet<TopicPartition>,
        forgotten: &[TopicPartition],
        total: usize,
    ) -> Result<usize, ErrorCode> {
        let mut partitions = self.partitions.lock();
        let before = partitions.len();
        let new = added.iter().filter(|id| !partitions.contains_key(id)).count();
        if before + new > MAX_SESSION_PARTITIONS || total + new > MAX_PARTITIONS {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let mut unreported = self.unreported.lock();
        unreported.extend(added.iter().filter(|id| !partitions.contains_key(id)));
        for id in added {
            partitions.entry(*id).or_default();
        }
        for id in forgotten {
            partitions.remove(id);
            unreported.remove(id);
        }
        Ok(total - before + partitions.len())
    }
}

impl<'a> ConnectionGuard<'a> {
    pub fn new(broker: &'a Broker) -> Self {
        let id = ConnectionId(broker.shares.sessions.last_connection.fetch_add(1, Ordering::Relaxed) + 1);
        Self { connection: ShareConnection { id, closed: SetOnce::new() }, broker }
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let mut table = self.broker.shares.sessions.table.lock();
        for member in table.by_connection.remove(&self.connection.id).unwrap_or_default() {
            table.close(self.broker, &member);
        }
    }
}
