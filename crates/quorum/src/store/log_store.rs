//! Raft's durable state: the log, the vote and the commit index.
//!
//! The log is an ordinary partition log, `__cluster_metadata-0`. Each entry is one record batch, with the Raft index as
//! its base offset and the term as its leader epoch. The vote, the commit index and the purge point are in
//! `quorum-state` ([`super::state_file`]), which is replaced atomically.
//!
//! All writes go through one queue to one writer, because OpenRaft requires that votes and entries are never reordered.
//! The writer appends all queued entries, flushes once, and only then reports them as flushed (group commit). It
//! flushes pending entries before a vote, a truncation or a purge.
//!
//! Raft's main loop sends no heartbeat while it waits for a call to this store. Only a vote and a truncation therefore
//! wait for the disk, and an append once the disk lags by [`MAX_UNWRITTEN_BYTES`].
//!
//! All unpurged entries are also kept in memory, within the limits of [`super::retained`].
//!
//! # Crash safety
//!
//! A crash leaves a complete state file and a prefix of the log's writes. Everything that was reported as durable
//! survives.
//! - **Append.** Recovery checks every batch and truncates a torn tail, which was never acknowledged.
//! - **Vote and truncation.** The call returns only after the change is on disk. A vote is on disk before any entry of
//!   its term, so recovery can check the last entry's term, which no CRC covers, against it.
//! - **Purge.** The state file records it before any segment is deleted, and the next start completes it. If a crash
//!   comes first, the log keeps entries that the snapshot covers, and Raft purges them again.
//! - **Commit index.** It is written up to a second late, and never beyond the end of the log. A log that ends before
//!   it has lost committed entries, and does not open ([`super::damage`]).
//! - **Creation.** The log is created before the state file. A directory without a state file is created again if it
//!   holds no entries, and is an error otherwise.
//!
//! After an I/O error, all later writes fail too. A full disk is not such an error: the writer releases the
//! [`Reserve`], and if that is not enough, waits for free space.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Duration, Instant, sleep, timeout};
use tracing::{error, info, warn};
use vltava_host::{clock, fs, task};
use vltava_protocol::batch::{self, BatchBuilder};
use vltava_storage::{Log, LogConfig, LogOptions, ReadLimits, StorageError};
use vltava_types::{LeaderEpoch, Offset, TopicId, Uuid, mutation};

use super::reserve::{ALLOCATE_INTERVAL, FULL_DISK_BACKOFF, Reserve, is_full};
use super::retained::LogSize;
use super::state_file::{STATE_FILE, StateFile};
use crate::membership::history::{EntryDigest, FormationId, LogSummary};
use crate::membership::voter_logs::VoterCommits;
use crate::raft::election_delay::VoteWrite;
use crate::raft::encoding::{decode_payload, encode_payload};
use crate::raft::types::{Entry, LogId, Payload, TypeConfig, Vote, log_id, term_of};

/// The directory of the metadata log within `metadata.log.dir`.
pub(crate) const LOG_DIRECTORY: &str = "__cluster_metadata-0";

/// Kafka's id of the metadata topic.
const METADATA_TOPIC_ID: TopicId = TopicId(Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]));

/// Small segments, because only whole ones can be removed after a snapshot.
const SEGMENT_BYTES: u32 = 256 * 1024;

/// The size of the appends in the writer's queue above which Raft waits. No other write needs a bound, because each follows
/// an append or has a caller that waits for it.
const MAX_UNWRITTEN_BYTES: u32 = 16 * 1024 * 1024;

/// What an append counts besides its entries: its own place in the queue, and that of the next commit index.
const APPEND_OVERHEAD_BYTES: usize = 2 * size_of::<Write>();

/// The approximate size limit of the entries in one AppendEntries request. A request that fails is resent in full.
pub(crate) const MAX_REQUEST_BYTES: usize = 1024 * 1024;

/// How long the commit index on disk may lag behind.
const COMMITTED_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The log as OpenRaft sees it. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Mutex<Shared>>,
    writes: mpsc::UnboundedSender<Write>,
    unwritten_bytes: Arc<Semaphore>,
    /// The last entry that no follower may keep from being purged.
    evicted: watch::Sender<Option<u64>>,
    reserve: Arc<Reserve>,
    durable_commit: Arc<Mutex<Option<LogId>>>,
    has_partition_data: bool,
}

/// The in-memory state. It is ahead of the disk by the queued writes.
pub(crate) struct Shared {
    pub entries: BTreeMap<u64, Entry>,
    /// The total size of the entries, by [`size_of_entry`].
    bytes: usize,
    pub state: StateFile,
    vote_write: Option<VoteWrite>,
}

impl Shared {
    fn new(entries: BTreeMap<u64, Entry>, state: StateFile) -> Self {
        let bytes = size_of_entries(&entries);
        Self { entries, bytes, state, vote_write: None }
    }

    /// The entry at this index, if it is committed.
    pub fn committed(&self, index: u64) -> Option<&Entry> {
        let last = self.state.committed.filter(|last| index <= last.index)?;
        // While a snapshot is being installed, the commit index is ahead of the entries that the snapshot replaces.
        self.entries.get(&last.index).filter(|entry| entry.log_id == last)?;
        self.entries.get(&index)
    }

    fn insert(&mut self, entry: Entry) {
        self.bytes += size_of_entry(&entry);
        if let Some(replaced) = self.entries.insert(entry.log_id.index, entry) {
            self.bytes -= size_of_entry(&replaced);
        }
    }

    fn truncate(&mut self, end: u64) {
        self.bytes -= size_of_entries(&self.entries.split_off(&end));
    }

    fn purge(&mut self, last: u64) {
        let retained = self.entries.split_off(&(last + 1));
        self.bytes -= size_of_entries(&std::mem::replace(&mut self.entries, retained));
    }
}

impl LogStore {
    /// Opens the log below `metadata.log.dir`, creating it if there is none, and starts its writer on the current
    /// runtime. The writer ends when the last clone is dropped.
    ///
    /// `reserve_bytes` are kept free for it on its disk (`vltava.metadata.reserve.bytes`).
    pub async fn open(metadata_log_dir: &Path, node_id: u64, reserve_bytes: u64) -> io::Result<Self> {
        let directory = metadata_log_dir.join(LOG_DIRECTORY);
        let (disk, entries) = task::blocking(move || Disk::open(directory, node_id, reserve_bytes)).await?;
        let reserve = Arc::clone(&disk.reserve);
        let durable_commit = Arc::clone(&disk.durable_commit);
        let shared = Arc::new(Mutex::new(Shared::new(entries, disk.state.clone())));
        #[cfg(vltava_sim)]
        super::observer::register(&shared);
        let (writes, queue) = mpsc::unbounded_channel();
        task::spawn(task::critical("metadata log", write_in_order(disk, queue)));
        let unwritten_bytes = Arc::new(Semaphore::new(MAX_UNWRITTEN_BYTES as usize));
        let evicted = watch::Sender::default();
        Ok(Self { shared, writes, unwritten_bytes, evicted, reserve, durable_commit, has_partition_data: false })
    }

    /// A node with partition logs has been in a cluster, so it is not pristine even if this log is empty.
    pub fn with_partition_data(self, has_partition_data: bool) -> Self {
        Self { has_partition_data, ..self }
    }

    /// The disk space set aside for this log and its snapshots.
    pub fn reserve(&self) -> &Arc<Reserve> {
        &self.reserve
    }

    /// The directory's identity, vote, commit index and purge point.
    pub fn state(&self) -> StateFile {
        self.shared.lock().state.clone()
    }

    pub fn last_vote_write(&self) -> Option<VoteWrite> {
        self.shared.lock().vote_write
    }

    /// Whether this node has never stored an entry, a vote, a formation id or partition data.
    pub fn is_pristine(&self) -> bool {
        let shared = self.shared.lock();
        !self.has_partition_data
            && shared.entries.is_empty()
            && shared.state.formation_id.is_none()
            && shared.state.vote.is_none()
            && shared.state.purged.is_none()
    }

    /// Empty until this node has become part of a cluster.
    pub fn cluster_id(&self) -> String {
        self.shared.lock().state.cluster_id.clone()
    }

    pub fn formation_id(&self) -> Option<FormationId> {
        self.shared.lock().state.formation_id
    }

    /// The entry at this index, if the leader of `term` must hold it too: the entry is committed, or that leader wrote
    /// the last entry of this log.
    pub fn required_entry(&self, index: u64, term: u64) -> Option<Entry> {
        let shared = self.shared.lock();
        let ends_in_term = shared.entries.last_key_value().is_some_and(|(_, last)| term_of(&last.log_id) == term);
        if ends_in_term { shared.entries.get(&index) } else { shared.committed(index) }.cloned()
    }

    pub fn summary(&self) -> LogSummary {
        let shared = self.shared.lock();
        let digest =
            |log_id: LogId| shared.committed(log_id.index).map_or(EntryDigest { log_id, crc: None }, EntryDigest::of);
        LogSummary {
            committed: shared.state.committed.max(shared.state.purged).map(digest),
            last: shared.entries.last_key_value().map(|(_, last)| EntryDigest::of(last)),
        }
    }

    /// Whether this log may contain another node's entry. A purged entry cannot be compared.
    pub fn contains(&self, digest: EntryDigest) -> bool {
        let shared = self.shared.lock();
        digest.is_contained(shared.entries.get(&digest.log_id.index), shared.state.purged)
    }

    /// Whether this log is known to contain another node's entry.
    pub fn matches(&self, digest: EntryDigest) -> bool {
        let shared = self.shared.lock();
        digest.matches(shared.entries.get(&digest.log_id.index), shared.state.purged)
    }

    /// If the entries in memory exceed the limit, the last index to purge.
    pub fn oversized(&self, limit: LogSize) -> Option<u64> {
        let shared = self.shared.lock();
        if !(LogSize { entries: shared.entries.len(), bytes: shared.bytes }).exceeds(limit) {
            return None;
        }
        let mut newer = LogSize::default();
        let too_old = |entry: &&Entry| {
            newer = LogSize { entries: newer.entries + 1, bytes: newer.bytes + size_of_entry(entry) };
            newer.exceeds(limit.kept())
        };
        shared.entries.values().rev().find(too_old).map(|entry| entry.log_id.index)
    }

    /// Ends the transfers of entries up to `last`, whose purge has been requested. It notifies the waiters even if `last`
    /// has not advanced, because a purge that is held back is requested again with the same index.
    pub fn evict(&self, last: u64) {
        self.evicted.send_modify(|evicted| *evicted = Some(last).max(*evicted));
    }

    /// Waits until the entry at `index` must no longer be sent. With `is_next`, it first waits for another eviction.
    pub fn evicted(&self, index: u64, is_next: bool) -> impl Future<Output = ()> + use<> {
        let mut evicted = self.evicted.subscribe();
        async move {
            if is_next {
                drop(evicted.changed().await);
            }
            drop(evicted.wait_for(|last| Some(index) <= *last).await);
        }
    }

    /// Stores each of the two ids unless this directory has one already. An empty cluster id stores none. The write is
    /// queued as the ids become visible, so they are durable before any vote or entry that is accepted under them.
    pub async fn bind(&self, cluster_id: &str, formation_id: Option<FormationId>) -> io::Result<()> {
        let gains_cluster_id = |state: &StateFile| state.cluster_id.is_empty() && !cluster_id.is_empty();
        let is_bound =
            |state: &StateFile| !gains_cluster_id(state) && (state.formation_id.is_some() || formation_id.is_none());
        if is_bound(&self.shared.lock().state) {
            return Ok(());
        }
        let (done, durable) = oneshot::channel();
        {
            let state = &mut self.shared.lock().state;
            if gains_cluster_id(state) {
                cluster_id.clone_into(&mut state.cluster_id);
            }
            state.formation_id = state.formation_id.or(formation_id);
            self.queue(Write::Cluster {
                cluster_id: state.cluster_id.clone(),
                formation_id: state.formation_id,
                done,
            })?;
        }
        durable.await.map_err(|_| writer_closed())?
    }

    /// The last entry that is both committed and on this node's disk.
    pub fn durable_commit(&self) -> Option<LogId> {
        *self.durable_commit.lock()
    }

    /// Stores what the other voters are known to hold, within a second.
    pub fn save_voter_commits(&self, voter_commits: VoterCommits) -> io::Result<()> {
        self.shared.lock().state.voter_commits.clone_from(&voter_commits);
        self.queue(Write::VoterCommits { voter_commits })
    }

    /// Waits for the queued writes, and makes the lazily written parts of the state file durable.
    pub async fn save_state(&self) -> io::Result<()> {
        self.write(|done| Write::State { done }).await
    }

    /// Queues a write and waits until it is durable.
    async fn write(&self, write: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Write) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        self.queue(write(done))?;
        durable.await.map_err(|_| writer_closed())?
    }

    fn queue(&self, write: Write) -> io::Result<()> {
        self.writes.send(write).map_err(|_| writer_closed())
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        if is_empty(&range) {
            return Ok(vec![]);
        }
        Ok(self.shared.lock().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.lock().state.vote)
    }

    /// Returns at least one entry, however large.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += size_of_entry(entry);
            is_first || bytes <= MAX_REQUEST_BYTES
        };
        Ok(self.shared.lock().entries.range(start..end).map(|(_, entry)| entry).take_while(fits).cloned().collect())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let shared = self.shared.lock();
        let last_purged_log_id = shared.state.purged;
        let last_log_id = shared.entries.values().next_back().map(|entry| entry.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        let started_at = Instant::now();
        self.write(|done| Write::Vote { vote, done }).await?;
        let mut shared = self.shared.lock();
        shared.state.vote = Some(vote);
        shared.vote_write = Some(VoteWrite { ended_at: Instant::now(), duration: started_at.elapsed() });
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.shared.lock().state.committed = committed;
        self.queue(Write::Committed { committed })
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.lock().state.committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut batches = Vec::new();
        let mut first_index = None;
        {
            let mut shared = self.shared.lock();
            for entry in entries {
                first_index.get_or_insert(entry.log_id.index);
                batches.extend_from_slice(&encode_entry(&entry));
                shared.insert(entry);
            }
        }
        let Some(first_index) = first_index else {
            flushed.io_completed(Ok(()));
            return Ok(());
        };
        let bytes = u32::try_from(batches.len() + APPEND_OVERHEAD_BYTES).unwrap_or(u32::MAX).min(MAX_UNWRITTEN_BYTES);
        let _place = Arc::clone(&self.unwritten_bytes).acquire_many_owned(bytes).await.map_err(|_| writer_closed())?;
        self.queue(Write::Append { first_index, batches, flushed, _place })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let end = last_log_id.map_or(0, |last| last.index + 1);
        self.shared.lock().truncate(end);
        self.write(|done| Write::Truncate { end, done }).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        {
            let mut shared = self.shared.lock();
            shared.purge(log_id.index);
            shared.state.purged = Some(log_id);
        }
        self.queue(Write::Purge { log_id })
    }
}

/// A queued write. `done` or `flushed` is notified once it is durable.
enum Write {
    Append { first_index: u64, batches: Vec<u8>, flushed: IOFlushed<TypeConfig>, _place: OwnedSemaphorePermit },
    Truncate { end: u64, done: oneshot::Sender<io::Result<()>> },
    Purge { log_id: LogId },
    Vote { vote: Vote, done: oneshot::Sender<io::Result<()>> },
    Committed { committed: Option<LogId> },
    VoterCommits { voter_commits: VoterCommits },
    State { done: oneshot::Sender<io::Result<()>> },
    Cluster { cluster_id: String, formation_id: Option<FormationId>, done: oneshot::Sender<io::Result<()>> },
}

impl Write {
    fn end(self, result: io::Result<()>) {
        match self {
            Self::Append { flushed, .. } => flushed.io_completed(result),
            // The receiver is gone if Raft has stopped.
            Self::Truncate { done, .. }
            | Self::Vote { done, .. }
            | Self::State { done }
            | Self::Cluster { done, .. } => drop(done.send(result)),
            // The next write reports a failure.
            Self::Purge { .. } | Self::Committed { .. } | Self::VoterCommits { .. } => {}
        }
    }
}

/// The writer task. It performs the queued writes in order, with as few flushes as that order allows. On a full disk it
/// waits for free space.
async fn write_in_order(mut disk: Disk, mut queue: mpsc::UnboundedReceiver<Write>) {
    let mut received = Vec::new();
    let mut writes = VecDeque::new();
    loop {
        if disk.waits_for_space {
            if queue.is_closed() {
                return;
            }
            sleep(FULL_DISK_BACKOFF).await;
        } else if let Some(wait) = disk.idle_timeout() {
            if let Ok(0) = timeout(wait, queue.recv_many(&mut received, usize::MAX)).await {
                return;
            }
        } else if queue.recv_many(&mut received, usize::MAX).await == 0 {
            return;
        }
        writes.extend(received.drain(..));
        (disk, writes) = task::blocking(move || {
            disk.perform(&mut writes);
            (disk, writes)
        })
        .await;
    }
}

/// The writer's state. After the first I/O error it writes nothing more, because a retried flush can succeed although
/// the data was lost.
struct Disk {
    directory: PathBuf,
    log: Log,
    reserve: Arc<Reserve>,
    state: StateFile,
    /// The callbacks of appends that are not flushed yet.
    unflushed: Vec<IOFlushed<TypeConfig>>,
    committed: Option<LogId>,
    committed_written_at: Instant,
    durable_commit: Arc<Mutex<Option<LogId>>>,
    has_unwritten_voter_commits: bool,
    /// The oldest pending write, or the flush before it, is waiting for free space.
    waits_for_space: bool,
    failure: Option<(io::ErrorKind, String)>,
}

impl Disk {
    fn open(directory: PathBuf, node_id: u64, reserve_bytes: u64) -> io::Result<(Self, BTreeMap<u64, Entry>)> {
        let reserve = Arc::new(Reserve::new(&directory, reserve_bytes));
        let config = Arc::new(LogConfig {
            segment_bytes: SEGMENT_BYTES,
            segment_ms: i64::MAX,
            retention_ms: -1,
            delete_by_retention: false,
            file_delete_delay_ms: 0,
            ..LogConfig::default()
        });
        let mut log = if fs::metadata(directory.join(STATE_FILE)).is_ok() {
            Self::open_log(&directory, config)?
        } else {
            remove_unused(&directory)?;
            Log::create(&directory, METADATA_TOPIC_ID, config, LogOptions::default()).map_err(io_error)?
        };
        let state = StateFile::open_or_create(&directory, node_id)?;
        if let Some(vote) = &state.vote {
            // A vote is on disk before any entry of its term. No CRC covers the terms of entries.
            let term = i32::try_from(vote.leader_id.term).map_err(|_| invalid_data("a vote for an impossible term"))?;
            log.repair_last_epoch(LeaderEpoch(term)).map_err(io_error)?;
        }
        let mut disk = Self {
            directory,
            log,
            reserve,
            committed: state.committed,
            durable_commit: Arc::new(Mutex::new(state.committed)),
            has_unwritten_voter_commits: false,
            state,
            unflushed: Vec::new(),
            committed_written_at: Instant::now(),
            waits_for_space: false,
            failure: None,
        };
        disk.finish_purge()?;
        let entries = disk.read_entries()?;
        disk.check_complete(&entries)?;
        let state = &mut disk.state;
        if entries.is_empty() && state.vote.is_none() && state.purged.is_none() && state.formation_id.take().is_some() {
            // The node crashed before it took part in that formation, which may never complete.
            state.cluster_id.clear();
        }
        disk.reserve.allocate();
        Ok((disk, entries))
    }

    fn open_log(directory: &Path, config: Arc<LogConfig>) -> io::Result<Log> {
        let start = StateFile::open_or_create(directory, 0)?.purged.map_or(0, |purged| purged.index + 1);
        // No recovery point: the log is short, so every batch is checked at each start.
        let options = LogOptions { log_start_offset: offset(start), ..LogOptions::default() };
        let (log, _report) = Log::open(directory, config, options).map_err(io_error)?;
        Ok(log)
    }

    /// All entries after the last purge, in order and without gaps.
    fn read_entries(&self) -> io::Result<BTreeMap<u64, Entry>> {
        let first = self.state.purged.map_or(0, |purged| purged.index + 1);
        let reader = self.log.reader();
        let end_offset = self.log.log_end_offset();
        let mut entries = BTreeMap::new();
        let mut next = offset(first);
        while next < end_offset {
            let limits = ReadLimits { max_bytes: 4 * 1024 * 1024, end_offset, at_least_one_batch: true };
            let bytes = reader.read(next, limits).map_err(io::Error::other)?;
            let read_from = next;
            for view in batch::batches(&bytes) {
                let view = view.map_err(io::Error::other)?;
                let batch_bytes = bytes.slice(view.position..view.position + view.bytes.len());
                let entry = decode_entry(&batch_bytes, view.header.partition_leader_epoch)?;
                next = offset(entry.log_id.index + 1);
                if entry.log_id.index >= first {
                    entries.insert(entry.log_id.index, entry);
                }
            }
            if next <= read_from {
                return Err(invalid_data("the metadata log has a gap"));
            }
        }
        match entries.last_key_value() {
            Some((last, _)) if *last + 1 - first != entries.len() as u64 => {
                Err(invalid_data("the metadata log has a gap"))
            }
            _ => Ok(entries),
        }
    }

    /// Fails if the log ends before the stored commit index, or after the term of the stored vote. A node that lost
    /// entries or votes must not act as if it still had them.
    fn check_complete(&self, entries: &BTreeMap<u64, Entry>) -> io::Result<()> {
        let last = entries.values().next_back().map(|entry| entry.log_id).or(self.state.purged);
        if self.state.committed > last {
            return Err(invalid_data("the metadata log lacks entries that were committed"));
        }
        if self.state.vote.zip(last).is_some_and(|(vote, last)| vote.leader_id.term < term_of(&last)) {
            return Err(invalid_data("quorum-state is older than the metadata log"));
        }
        Ok(())
    }

    /// Performs the writes in order. Any that remain in `writes` are waiting for free space.
    fn perform(&mut self, writes: &mut VecDeque<Write>) {
        let mut waits = false;
        while let Some(write) = writes.front() {
            let result = self.change(write);
            waits = result.as_ref().is_err_and(is_full);
            if waits {
                self.skip_written_entries(writes.front_mut().expect("the queue is not empty"));
                break;
            }
            match (writes.pop_front().expect("the queue is not empty"), result) {
                (Write::Append { flushed, .. }, Ok(())) => self.unflushed.push(flushed),
                (write, result) => write.end(result),
            }
        }
        waits |= self.flush().is_err_and(|error| is_full(&error));
        if waits != std::mem::replace(&mut self.waits_for_space, waits) {
            let directory = self.directory.display();
            if waits {
                warn!(%directory, "the metadata log waits for free disk space");
            } else {
                info!(%directory, "the metadata log can be written again");
            }
        }
        if !waits && self.failure.is_none() && self.holds_committed() {
            *self.durable_commit.lock() = self.committed;
        }
        if self.is_state_behind() && self.committed_written_at.elapsed() >= COMMITTED_WRITE_INTERVAL {
            // A failure is stored, and the next write reports it.
            let _ = self.attempt(Self::write_state);
        }
        self.reserve.allocate();
    }

    /// How long the writer may sleep without a new write before it has periodic work to do.
    fn idle_timeout(&self) -> Option<Duration> {
        // Space for the reserve may have become free.
        let reserve = self.reserve.is_wanted().then_some(ALLOCATE_INTERVAL);
        let committed = self
            .is_state_behind()
            .then(|| COMMITTED_WRITE_INTERVAL.saturating_sub(self.committed_written_at.elapsed()));
        reserve.into_iter().chain(committed).min()
    }

    /// Whether the state file is out of date. The loss of entries beyond its commit index would go undetected.
    fn is_state_behind(&self) -> bool {
        self.failure.is_none()
            && (self.has_unwritten_voter_commits || (self.committed > self.state.committed && self.holds_committed()))
    }

    fn holds_committed(&self) -> bool {
        self.committed.is_none_or(|committed| offset(committed.index) < self.log.log_end_offset())
    }

    fn change(&mut self, write: &Write) -> io::Result<()> {
        if !matches!(write, Write::Append { .. } | Write::Committed { .. } | Write::VoterCommits { .. }) {
            self.flush()?;
        }
        match write {
            Write::Append { first_index, batches, .. } => self.attempt(|disk| disk.append(*first_index, batches)),
            Write::Truncate { end, .. } => self.attempt(|disk| {
                disk.log.truncate_to(offset(*end)).map_err(io_error)?;
                disk.log.flush().map_err(io_error)
            }),
            Write::Purge { log_id, .. } => self.attempt(|disk| {
                disk.state.purged = Some(*log_id);
                disk.write_state()?;
                disk.finish_purge()
            }),
            Write::Vote { vote, .. } => self.attempt(|disk| {
                disk.state.vote = Some(*vote);
                disk.write_state()
            }),
            Write::Committed { committed } => {
                self.committed = *committed;
                Ok(())
            }
            Write::VoterCommits { voter_commits } => {
                self.state.voter_commits.clone_from(voter_commits);
                self.has_unwritten_voter_commits = true;
                Ok(())
            }
            Write::State { .. } => {
                self.attempt(|disk| if disk.is_state_behind() { disk.write_state() } else { Ok(()) })
            }
            Write::Cluster { cluster_id, formation_id, .. } => self.attempt(|disk| {
                disk.state.cluster_id.clone_from(cluster_id);
                disk.state.formation_id = *formation_id;
                disk.write_state()
            }),
        }
    }

    /// Removes from a pending append the entries that were written before the disk became full.
    fn skip_written_entries(&self, write: &mut Write) {
        let end = self.log.log_end_offset();
        if let Write::Append { first_index, batches, .. } = write
            && offset(*first_index) < end
        {
            *batches = batches_from(batches, end).to_vec();
            *first_index = end.value().unsigned_abs();
        }
    }

    /// Flushes the log and reports the result for all pending appends. If only a checkpoint file lacked space, the
    /// appends stay pending.
    fn flush(&mut self) -> io::Result<()> {
        if self.unflushed.is_empty() {
            return Ok(());
        }
        let result = self.attempt(|disk| match mutation::is_off("raft-flush") {
            true => Ok(()),
            false => disk.log.flush().map_err(io_error),
        });
        if result.as_ref().is_err_and(is_full) {
            return result;
        }
        for flushed in std::mem::take(&mut self.unflushed) {
            flushed.io_completed(match &result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            });
        }
        result
    }

    fn append(&mut self, first_index: u64, batches: &[u8]) -> io::Result<()> {
        let start = offset(first_index);
        if self.log.log_end_offset() != start && self.log.log_start_offset() == self.log.log_end_offset() {
            // An empty log may start at any offset, as it does after a snapshot is installed.
            self.log.truncate_fully_and_start_at(start).map_err(io_error)?;
        }
        match self.log.append_as_leader(batches) {
            Err(StorageError::Full { .. }) if self.reserve.release() => {
                // The batches that fit are already in the log.
                let rest = batches_from(batches, self.log.log_end_offset());
                self.log.append_as_leader(rest).map(|_| ()).map_err(io_error)
            }
            outcome => outcome.map(|_| ()).map_err(io_error),
        }
    }

    /// Deletes the entries that the state file records as purged.
    fn finish_purge(&mut self) -> io::Result<()> {
        let Some(purged) = self.state.purged else {
            return Ok(());
        };
        let start = offset(purged.index + 1);
        if self.log.log_end_offset() < start {
            self.log.truncate_fully_and_start_at(start).map_err(io_error)?;
            return Ok(());
        }
        self.log.advance_log_start_offset(start).map_err(io_error)?;
        self.log.delete_old_segments(clock::now(), start).map_err(io_error)?;
        self.log.remove_deleted_files(clock::now()).map_err(io_error)
    }

    fn write_state(&mut self) -> io::Result<()> {
        // Never store a commit index beyond the end of the log. After a crash, it would look like lost entries.
        let written = self.state.committed;
        if self.holds_committed() {
            self.state.committed = self.committed;
        }
        self.committed_written_at = Instant::now();
        self.state.write(&self.directory).inspect_err(|_| self.state.committed = written)?;
        self.has_unwritten_voter_commits = false;
        Ok(())
    }

    /// Performs a change, unless an earlier one failed. A change that only lacks space has no effect: it is retried
    /// after releasing the reserve, and again later. Any other error is permanent.
    fn attempt(&mut self, mut change: impl FnMut(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if let Some((kind, message)) = &self.failure {
            return Err(io::Error::new(*kind, message.clone()));
        }
        let reserve = Arc::clone(&self.reserve);
        reserve.with_fallback(|| change(self)).inspect_err(|error| {
            if is_full(error) {
                return;
            }
            error!(
                directory = %self.directory.display(),
                %error,
                "the metadata log failed"
            );
            self.failure = Some((error.kind(), error.to_string()));
        })
    }
}

/// Removes a directory that a crash during creation left without a state file. Such a directory was never used. One
/// that holds entries or foreign files points to an operator's mistake, and is an error.
fn remove_unused(directory: &Path) -> io::Result<()> {
    let files = match fs::read_dir(directory) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for file in files {
        let file = file?;
        if file.path().extension().is_some_and(|extension| extension == "log") && file.metadata()?.len() > 0 {
            return Err(invalid_data("the metadata log has entries, but its quorum-state file is missing"));
        }
        let name = file.file_name().to_string_lossy().into_owned();
        if !vltava_storage::is_log_file(&name) && name.strip_suffix(".tmp") != Some(STATE_FILE) {
            let message = format!("{} holds {name}, but no quorum-state file", directory.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    fs::remove_dir_all(directory)
}

/// Creates the files of an empty log, without a state file.
pub(crate) fn create_log(directory: &Path) -> io::Result<()> {
    Log::create(directory, METADATA_TOPIC_ID, Arc::default(), LogOptions::default()).map(drop).map_err(io_error)
}

/// The approximate size of an entry in memory.
fn size_of_entry(entry: &Entry) -> usize {
    let records = match &entry.payload {
        Payload::Normal(set) => set.records.len(),
        Payload::Membership(_) | Payload::Blank => 0,
    };
    size_of::<Entry>() + records
}

fn size_of_entries(entries: &BTreeMap<u64, Entry>) -> usize {
    entries.values().map(size_of_entry).sum()
}

fn encode_entry(entry: &Entry) -> Bytes {
    let term = i32::try_from(term_of(&entry.log_id)).expect("terms stay far below 2^31");
    let mut builder = BatchBuilder::new().base_offset(offset(entry.log_id.index)).leader_epoch(LeaderEpoch(term));
    builder.append(clock::now(), None, Some(&encode_payload(&entry.payload)), &[]);
    builder.build()
}

pub(crate) fn decode_entry(batch: &Bytes, leader_epoch: LeaderEpoch) -> io::Result<Entry> {
    let record = batch::records(batch, usize::MAX)
        .map_err(io::Error::other)?
        .next()
        .ok_or_else(|| invalid_data("an empty batch in the metadata log"))?
        .map_err(io::Error::other)?;
    let payload = decode_payload(record.value.ok_or_else(|| invalid_data("an empty entry in the metadata log"))?)?;
    let term = u64::try_from(leader_epoch.value()).map_err(|_| invalid_data("an entry without a term"))?;
    let index = u64::try_from(record.offset.value()).map_err(|_| invalid_data("an entry without an index"))?;
    Ok(Entry { log_id: log_id(term, index), payload })
}

fn offset(index: u64) -> Offset {
    Offset(i64::try_from(index).expect("an index stays below 2^63"))
}

/// Maps a full disk to `StorageFull`. There is no error kind for too many open files, so [`is_full`] inspects the
/// wrapped error.
fn io_error(error: StorageError) -> io::Error {
    let is_disk_full = matches!(error, StorageError::Full { .. });
    let kind = if is_disk_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
    io::Error::new(kind, error)
}

/// The batches that start at `offset` or later.
fn batches_from(bytes: &[u8], offset: Offset) -> &[u8] {
    let mut views = batch::batches(bytes).map_while(Result::ok);
    views.find(|view| view.header.base_offset >= offset).map_or(&[], |view| &bytes[view.position..])
}

/// Whether the range is empty. `BTreeMap::range` panics on some empty ranges.
fn is_empty(range: &impl RangeBounds<u64>) -> bool {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    match range.end_bound() {
        Bound::Included(end) => *end < start,
        Bound::Excluded(end) => *end <= start,
        Bound::Unbounded => false,
    }
}

pub(crate) fn invalid_data(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn writer_closed() -> io::Error {
    io::Error::other("the metadata log has been closed")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use openraft::async_runtime::oneshot::Oneshot as _;
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::{RaftTypeConfig, StorageError};
    use tempfile::TempDir;
    use vltava_metadata::ClusterImage;

    use super::*;
    use crate::raft::types::{Payload, RecordSet};
    use crate::store::state_machine::StateMachine;
    use crate::testing::{hang_disk, with_one_disk_thread};

    /// OpenRaft's own tests of the storage contract, each in a directory of its own.
    struct InTemporaryDirectory;

    impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for InTemporaryDirectory {
        async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let log_store = LogStore::open(directory.path(), 1, 0).await.expect("a new log");
            let (images, _) = watch::channel(Arc::new(ClusterImage::default()));
            let state_machine =
                StateMachine::open(directory.path(), images, log_store.clone()).await.expect("no snapshot");
            Ok((directory, log_store, state_machine))
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn passes_the_openraft_storage_suite() {
        Suite::test_all(InTemporaryDirectory).await.expect("the storage suite passes");
    }

    fn entry(term: u64, index: u64) -> Entry {
        let records = Bytes::from(format!("records of {term}-{index}"));
        Entry { log_id: log_id(term, index), payload: Payload::Normal(RecordSet { term, records }) }
    }

    async fn open(directory: &Path) -> LogStore {
        LogStore::open(directory, 1, 0).await.expect("the log opens")
    }

    async fn close(store: LogStore) {
        store.save_state().await.expect("all queued writes are done");
    }

    /// Appends and waits until it is durable.
    async fn append(store: &mut LogStore, entries: impl IntoIterator<Item = Entry> + Send) -> io::Result<()> {
        type Oneshot = <<TypeConfig as RaftTypeConfig>::AsyncRuntime as openraft::AsyncRuntime>::Oneshot;
        let entries: Vec<_> = entries.into_iter().collect();
        let (done, durable) = Oneshot::channel();
        store.append(entries, IOFlushed::signal(done)).await?;
        durable.await.expect("the writer answers")
    }

    async fn indexes(store: &mut LogStore) -> Vec<(u64, u64)> {
        let entries = store.try_get_log_entries(0..1000).await.expect("readable");
        entries.iter().map(|entry| (term_of(&entry.log_id), entry.log_id.index)).collect()
    }

    fn segment(directory: &Path) -> PathBuf {
        directory.join(LOG_DIRECTORY).join("00000000000000000000.log")
    }

    #[tokio::test]
    async fn a_repeated_eviction_ends_the_wait_for_the_next_one() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let store = open(directory.path()).await;
        store.evict(5);
        assert_eq!(store.evicted(5, false).now_or_never(), Some(()));

        let mut next = store.evicted(5, true).boxed();
        let later_entry = store.evicted(6, true);
        assert_eq!((&mut next).now_or_never(), None);
        store.evict(5);
        assert_eq!(next.now_or_never(), Some(()));
        assert_eq!(later_entry.now_or_never(), None);
    }

    #[tokio::test]
    async fn acknowledged_writes_survive_reopening() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        assert!(store.is_pristine());
        let identity = store.state().directory_id;
        store.save_vote(&Vote::new_committed(2, 1)).await.expect("saved");
        append(&mut store, (0..5).map(|index| entry(1, index))).await.expect("appended");
        append(&mut store, [entry(2, 5)]).await.expect("appended");
        store.truncate_after(Some(log_id(1, 3))).await.expect("truncated");
        append(&mut store, [entry(2, 4), entry(2, 5)]).await.expect("appended");
        store.bind("a-cluster", None).await.expect("saved");
        drop(store);

        let mut store = open(directory.path()).await;
        assert_eq!(indexes(&mut store).await, [(1, 0), (1, 1), (1, 2), (1, 3), (2, 4), (2, 5)]);
        assert_eq!(store.read_vote().await.expect("readable"), Some(Vote::new_committed(2, 1)));
        assert_eq!(store.state().directory_id, identity);
        assert_eq!(store.state().cluster_id, "a-cluster");
        assert!(!store.is_pristine());
        let entries = store.try_get_log_entries(4..=4).await.expect("readable");
        assert_eq!(entries, [entry(2, 4)]);
    }

    fn sized(index: u64, length: usize) -> Entry {
        let records = Bytes::from(vec![0; length]);
        Entry { log_id: log_id(1, index), payload: Payload::Normal(RecordSet { term: 1, records }) }
    }

    #[tokio::test]
    async fn a_lagging_follower_gets_entries_in_bounded_requests() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        let lengths = [400_000, 400_000, 400_000, 3_000_000, 10, 10];
        append(&mut store, (0..).zip(lengths).map(|(index, length)| sized(index, length))).await.expect("appended");
        let mut parts = vec![];
        let mut start = 0;
        while start < 6 {
            let entries = store.limited_get_log_entries(start, 6).await.expect("readable");
            parts.push(entries.len());
            start = entries.last().expect("one at least").log_id.index + 1;
        }
        assert_eq!(parts, [2, 1, 1, 2]);
    }

    #[tokio::test]
    async fn the_size_of_entries_in_memory_is_tracked() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, (0..10).map(|index| sized(index, 10_000))).await.expect("appended");
        let oversized = |store: &LogStore, entries, bytes| store.oversized(LogSize { entries, bytes });
        assert_eq!(oversized(&store, 10, 110_000), None);
        assert_eq!(oversized(&store, 9, 1_000_000), Some(7));
        assert_eq!(oversized(&store, 100, 100_000), Some(7));
        assert_eq!(oversized(&store, 100, 10_000), Some(9));
        store.truncate_after(Some(log_id(1, 8))).await.expect("truncated");
        assert_eq!(oversized(&store, 100, 100_000), None);
        assert_eq!(oversized(&store, 100, 90_000), Some(6));
        store.purge(log_id(1, 6)).await.expect("purged");
        assert_eq!(oversized(&store, 100, 21_000), None);
        assert_eq!(oversized(&store, 100, 20_000), Some(8));
        close(store).await;
        assert_eq!(oversized(&open(directory.path()).await, 100, 20_000), Some(8));
    }

    #[test]
    fn a_hung_disk_stops_raft_only_at_the_limit_on_unwritten_entries() {
        with_one_disk_thread(async |directory| {
            let mut store = open(directory).await;
            append(&mut store, (0..10).map(|index| entry(1, index))).await.expect("appended");
            let hung = hang_disk();
            // Tokio would make the task yield after many acquisitions, which is no wait for the disk.
            let queue = |store: &mut LogStore, entry| {
                tokio::task::unconstrained(store.append([entry], IOFlushed::noop())).now_or_never().is_some()
            };
            for index in 10..5000 {
                assert!(queue(&mut store, entry(1, index)));
                assert!(store.save_committed(Some(log_id(1, index))).now_or_never().is_some());
            }
            assert!(store.purge(log_id(1, 4990)).now_or_never().is_some());
            let queued = (5000..5100).take_while(|index| queue(&mut store, sized(*index, 1024 * 1024))).count();
            assert!((12..16).contains(&queued), "{queued} MiB");
            drop(hung);
            close(store).await;
            assert_eq!(open(directory).await.state().purged, Some(log_id(1, 4990)));
        });
    }

    #[tokio::test]
    async fn a_torn_write_loses_only_unacknowledged_entries() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, (0..3).map(|index| entry(1, index))).await.expect("appended");
        drop(store);
        let original = fs::read(segment(directory.path())).expect("the segment");
        let batch = encode_entry(&entry(1, 3));
        // The batch's last byte is a zero, so the zeroes after it would complete a write that is one byte short.
        for length in [0, 1, 11, 12, 60, 61, batch.len() - 2] {
            let mut torn = original.clone();
            torn.extend_from_slice(&batch[..length]);
            // Space that the file system had allocated and not written.
            torn.extend_from_slice(&[0; 100]);
            fs::write(segment(directory.path()), torn).expect("written");
            let mut store = open(directory.path()).await;
            assert_eq!(indexes(&mut store).await, [(1, 0), (1, 1), (1, 2)], "torn at {length}");
            append(&mut store, [entry(2, 3)]).await.expect("appends work after recovery");
            assert_eq!(indexes(&mut store).await.last(), Some(&(2, 3)));
        }
    }

    /// No CRC covers a batch's leader epoch.
    #[tokio::test]
    async fn a_flipped_bit_in_the_last_term_is_repaired() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, [entry(1, 0), entry(1, 1)]).await.expect("appended");
        store.save_vote(&Vote::new_committed(2, 1)).await.expect("saved");
        append(&mut store, [entry(2, 2)]).await.expect("appended");
        drop(store);
        let original = fs::read(segment(directory.path())).expect("the segment");
        let last_term = original.len() - encode_entry(&entry(2, 2)).len() + 12;
        for bit in 0..32 {
            let mut corrupt = original.clone();
            corrupt[last_term + bit / 8] ^= 1 << (bit % 8);
            fs::write(segment(directory.path()), corrupt).expect("written");
            let mut store = open(directory.path()).await;
            assert_eq!(indexes(&mut store).await, [(1, 0), (1, 1), (2, 2)], "bit {bit}");
        }
    }

    #[tokio::test]
    async fn the_last_commit_point_reaches_the_disk_without_another_write() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, (0..3).map(|index| entry(1, index))).await.expect("appended");
        store.save_committed(Some(log_id(1, 2))).await.expect("queued");
        let log_directory = directory.path().join(LOG_DIRECTORY);
        let written = async {
            while StateFile::open_or_create(&log_directory, 1).expect("readable").committed != Some(log_id(1, 2)) {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(Duration::from_secs(60), written).await.expect("written");
    }

    #[tokio::test]
    async fn a_purge_survives_and_is_completed_after_a_crash() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, (0..10).map(|index| entry(1, index))).await.expect("appended");
        store.purge(log_id(1, 6)).await.expect("purged");
        close(store).await;
        let mut store = open(directory.path()).await;
        assert_eq!(indexes(&mut store).await, [(1, 7), (1, 8), (1, 9)]);
        drop(store);

        // The state file records a purge for a snapshot far ahead of the log, and then the power fails.
        let log_directory = directory.path().join(LOG_DIRECTORY);
        let mut state = StateFile::open_or_create(&log_directory, 1).expect("readable");
        state.purged = Some(log_id(3, 50));
        state.write(&log_directory).expect("written");
        let mut store = open(directory.path()).await;
        let log_state = store.get_log_state().await.expect("readable");
        assert_eq!((log_state.last_purged_log_id, log_state.last_log_id), (Some(log_id(3, 50)), Some(log_id(3, 50))));
        append(&mut store, [entry(3, 51)]).await.expect("appends continue after the snapshot");
        drop(store);
        assert_eq!(indexes(&mut open(directory.path()).await).await, [(3, 51)]);
    }

    #[tokio::test]
    async fn a_log_that_lost_committed_entries_does_not_open() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, (0..3).map(|index| entry(1, index))).await.expect("appended");
        drop(store);
        let log_directory = directory.path().join(LOG_DIRECTORY);
        let mut state = StateFile::open_or_create(&log_directory, 1).expect("readable");
        state.committed = Some(log_id(1, 7));
        state.write(&log_directory).expect("written");
        let refused = LogStore::open(directory.path(), 1, 0).await.err().expect("refused");
        assert!(refused.to_string().contains("lacks entries that were committed"), "{refused}");
    }

    #[tokio::test]
    async fn a_log_without_its_state_file_does_not_open() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = open(directory.path()).await;
        append(&mut store, [entry(1, 0)]).await.expect("appended");
        drop(store);
        fs::remove_file(directory.path().join(LOG_DIRECTORY).join(STATE_FILE)).expect("removed");
        assert!(LogStore::open(directory.path(), 1, 0).await.is_err());
    }
}
