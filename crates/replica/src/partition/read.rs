//! The client read path: fetches, offset queries and DeleteRecords.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use vltava_peer::positions::LagInfo;
use vltava_protocol::batch::{BatchHeader, batches, without_empty_batches};
use vltava_replication::{
    ActiveProducer, EpochEndOffset, FencingError, FetchPosition, LogOffsets, OffsetNotAvailable, check_leader_epoch,
    fetch_position,
};
use vltava_storage::{
    AbortedTransaction, FileRegion, Log, LogReader, ReadLimits, RecentRecords, StorageError, TimestampedOffset,
    WarmRead,
};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TimestampMs, mutation};

use super::role::current_epoch;
use super::{CorruptionResponse, Partition, Role, State, Tier};

/// Shorter runs of records are copied into the response: a system call of their own would cost more.
const MIN_REGION_BYTES: usize = 16 << 10;

/// A cold read has a copy already, and its region would hold another file open.
const MIN_COLD_REGION_BYTES: usize = 128 << 10;

/// Up to this many bytes are copied from the recent batches, which is cheaper than finding them in the file. So are
/// more, if the file does not have them yet.
const MAX_RECENT_BYTES: usize = 256 << 10;

/// The source of a read's records.
#[allow(clippy::large_enum_variant, reason = "a box would cost every fetch an allocation")]
enum Source {
    /// There is nothing to read.
    None,
    Local(Readable),
    Remote(Tier),
}

struct Readable {
    /// Above the requested offset if neither tier has the records between them.
    offset: Offset,
    reader: LogReader,
    limits: ReadLimits,
    /// The records, if all of them are in memory and within the request's limits.
    recent: Option<RecentRecords>,
}

/// The isolation level of a read, which sets the offset where it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The high watermark.
    ReadUncommitted,
    /// The last stable offset, which excludes open transactions.
    ReadCommitted,
}

/// Whether a read may wait for the disk, and how it returns its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadMode {
    /// Sets [`FetchResult::is_cold`] instead of waiting for the disk. Returns a long run of records as a file region.
    Warm,
    /// May wait for the disk. Returns a long run of records as a file region once it is verified.
    Cold,
    /// Like `Warm`, but into memory, for a caller that inspects the batches.
    WarmCopy,
    /// Like `Cold`, but into memory.
    ColdCopy,
}

/// One partition of a Fetch.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: Offset,
    pub max_bytes: usize,
    /// The limit for records that must be copied into memory.
    pub max_copied_bytes: usize,
    /// Return the first batch even if it exceeds these limits (KIP-74).
    pub at_least_one_batch: bool,
    pub isolation: Isolation,
    /// The current leader epoch in the reader's metadata (KIP-320).
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The epoch of the last record that the reader has, to detect truncation (KIP-320, KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Whether a follower may answer (KIP-392).
    pub allow_follower: bool,
}

/// The result of a Fetch for one partition.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// Whole batches; the first may begin below the requested offset. Empty if there is nothing to read, or if the
    /// reader's log diverges.
    pub records: Bytes,
    /// Whole batches as a file region, in which case `records` is empty.
    pub region: Option<FileRegion>,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
    /// The reader has records that this log lacks. It truncates to this offset and fetches again.
    pub diverging: Option<EpochEndOffset>,
    pub leader_epoch: LeaderEpoch,
}

impl ReadResult {
    /// The size of the records, in memory or in the file region.
    #[must_use]
    pub fn record_bytes(&self) -> usize {
        self.records.len() + self.region.as_ref().map_or(0, FileRegion::len)
    }

    /// Where the next read continues. `None` if no batch was read.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        match &self.region {
            Some(region) => Some(region.next_offset()),
            None => batches(&self.records).map_while(Result::ok).last().map(|batch| batch.header.next_offset()),
        }
    }
}

/// A read, and what a `read_committed` consumer needs to filter it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FetchResult {
    pub read: ReadResult,
    /// The aborted transactions that overlap the records. Empty for [`Isolation::ReadUncommitted`].
    pub aborted: Vec<AbortedTransaction>,
    /// The records are being downloaded. The partition's subscribers are woken when that ends.
    pub is_pending: bool,
    /// A warm read left out the records. Read again in a cold mode, on a thread that may block.
    pub is_cold: bool,
}

impl FetchResult {
    const fn new(read: ReadResult) -> Self {
        Self { read, aborted: vec![], is_pending: false, is_cold: false }
    }

    fn cold(read: ReadResult) -> Self {
        Self { is_cold: true, ..Self::new(ReadResult { records: Bytes::new(), ..read }) }
    }
}

impl Partition {
    /// Call this before a client's request takes the partition lock, so that a crowd does not get a thread each.
    pub async fn wait_for_short_queue(&self) {
        self.state.wait_for_short_queue().await;
    }

    /// Whether a read from this offset can reach the end of the log.
    #[must_use]
    pub fn is_in_active_segment(&self, offset: Offset) -> bool {
        self.with_log(|log, _| log.active_base_offset() <= offset).unwrap_or(false)
    }

    /// Reads records for a client.
    pub fn read_records(&self, request: &ReadRequest, mode: ReadMode) -> Result<FetchResult, ErrorCode> {
        let fetched = loop {
            match self.prepare_read(request)? {
                (read, Source::None) => break FetchResult::new(read),
                (read, Source::Remote(tier)) => break self.fetch_remote(&tier, request, read)?,
                (read, Source::Local(readable)) => match self.read_local(request, mode, readable, read) {
                    Ok(fetched) => break fetched,
                    Err(StorageError::Truncated) => {}
                    Err(error) => return Err(self.on_read_error(&error)),
                },
            }
        };
        if matches!(mode, ReadMode::WarmCopy | ReadMode::ColdCopy) {
            self.on_fetched(fetched.read.record_bytes());
        }
        Ok(fetched)
    }

    /// Reads in [`ReadMode::WarmCopy`], and if the records are cold, again on a thread that may wait for the disk.
    pub async fn fetch_copied(self: &Arc<Self>, request: ReadRequest) -> Result<FetchResult, ErrorCode> {
        let fetched = self.read_records(&request, ReadMode::WarmCopy)?;
        if !fetched.is_cold {
            return Ok(fetched);
        }
        let partition = Arc::clone(self);
        self.disk().cold_reads.run(move || partition.read_records(&request, ReadMode::ColdCopy)).await
    }

    /// Counts bytes that a client gets. [`ReadMode::Warm`] and [`ReadMode::Cold`] leave that to the caller, because a
    /// waiting request may read records twice.
    pub fn on_fetched(&self, bytes: usize) {
        self.traffic.fetched_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The bytes that were read from the local log for clients, whether or not they were sent.
    #[doc(hidden)]
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Adds the records to `read`, without the partition lock.
    fn read_local(
        &self,
        request: &ReadRequest,
        mode: ReadMode,
        readable: Readable,
        mut read: ReadResult,
    ) -> Result<FetchResult, StorageError> {
        let Readable { offset, reader, limits, recent } = readable;
        let min_region_bytes = match mode {
            ReadMode::Warm => MIN_REGION_BYTES,
            ReadMode::Cold => MIN_COLD_REGION_BYTES,
            ReadMode::WarmCopy | ReadMode::ColdCopy => usize::MAX,
        };
        match mode {
            ReadMode::Warm | ReadMode::WarmCopy => {
                let found = match recent {
                    Some(recent) => WarmRead::Bytes(recent.into_bytes()),
                    None => reader.read_warm(offset, limits, min_region_bytes, request.max_copied_bytes)?,
                };
                match found {
                    WarmRead::Bytes(records) => read.records = without_empty_batches(records),
                    WarmRead::Region(region) => read.region = Some(region),
                    WarmRead::Cold => return Ok(FetchResult::cold(read)),
                }
                if end_of_empty_batch(&read.records).is_some() {
                    // The search for the next record may cross many segments.
                    return Ok(FetchResult::cold(read));
                }
            }
            ReadMode::Cold | ReadMode::ColdCopy => {
                let limits = ReadLimits { max_bytes: limits.max_bytes.min(request.max_copied_bytes), ..limits };
                match reader.read_with_region(offset, limits)? {
                    (_, Some(region)) if region.len() >= min_region_bytes => read.region = Some(region),
                    (records, _) => read.records = read_past_empty_batches(&reader, records, limits)?,
                }
            }
        }
        // The aborted transactions come from the same snapshot as the records: compaction may have changed both since.
        let is_filtered = request.isolation == Isolation::ReadCommitted && !mutation::is_off("txn-aborted-list");
        let aborted = match is_filtered.then(|| read.next_offset()).flatten() {
            Some(end_offset) => reader.aborted_transactions(request.offset..end_offset)?,
            None => vec![],
        };
        self.read_bytes.fetch_add(read.record_bytes() as u64, Ordering::Relaxed);
        Ok(FetchResult { aborted, ..FetchResult::new(read) })
    }

    /// The followers that can serve a consumer at `offset`, with their log end offsets (KIP-392). Empty on a follower.
    pub fn followers_with(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        match &self.state.lock().role {
            Role::Leader(leader) => leader.followers_with(offset).collect(),
            Role::Follower(_) => vec![],
        }
    }

    /// Whether the last applied image has this replica outside the ISR. Its high watermark may then lag without limit.
    #[must_use]
    pub fn is_out_of_sync(&self) -> bool {
        self.is_out_of_sync.load(Ordering::Acquire)
    }

    /// A change wakes the waiting fetches.
    pub(crate) fn set_out_of_sync(&self, is_out_of_sync: bool) {
        if self.is_out_of_sync.swap(is_out_of_sync, Ordering::AcqRel) != is_out_of_sync {
            self.watchers.notify(self.id);
        }
    }

    /// Returns the result without its records, and the source of the records if there are any to read.
    fn prepare_read(&self, request: &ReadRequest) -> Result<(ReadResult, Source), ErrorCode> {
        let state = self.state.lock();
        let is_serving = self.is_serving();
        let may_read = is_serving || self.serves_committed_records();
        let log = self.readable_if(may_read, &state, request.current_leader_epoch, request.allow_follower)?;
        let offsets = LogOffsets { log_start_offset: state.log_start_offset(), ..state.role.offsets() };
        let last_stable_offset = last_stable_offset(log, offsets.high_watermark);
        let result = ReadResult {
            records: Bytes::new(),
            region: None,
            high_watermark: offsets.high_watermark,
            last_stable_offset,
            log_start_offset: offsets.log_start_offset,
            diverging: None,
            leader_epoch: current_epoch(&state),
        };
        let last_fetched_epoch = request.last_fetched_epoch.unwrap_or(LeaderEpoch::NONE);
        let end_offset = match request.isolation {
            _ if mutation::is_off("high-watermark") => offsets.log_end_offset,
            Isolation::ReadUncommitted => offsets.high_watermark,
            Isolation::ReadCommitted if mutation::is_off("txn-stable-offset") => offsets.high_watermark,
            Isolation::ReadCommitted => last_stable_offset,
        };
        let epochs = state.epochs_since(log, last_fetched_epoch);
        let position = fetch_position(&epochs, offsets, request.offset, last_fetched_epoch);
        // A successor may have more records, so the reader must neither reset its position nor wait here for them.
        let is_at_stale_end = || end_offset <= request.offset && !self.context.is_quorum_down();
        if !is_serving && (position != FetchPosition::Matches || is_at_stale_end()) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        match position {
            FetchPosition::Diverging(end) => return Ok((ReadResult { diverging: Some(end), ..result }, Source::None)),
            // The leader may have this offset. Return a retriable error, so that the consumer does not reset its
            // position (KIP-392).
            FetchPosition::OutOfRange { log_end_offset, .. }
                if is_follower(&state) && log_end_offset < request.offset =>
            {
                return Err(ErrorCode::OffsetNotAvailable);
            }
            FetchPosition::OutOfRange { .. } => return Err(ErrorCode::OffsetOutOfRange),
            FetchPosition::Matches | FetchPosition::OtherBatch => {}
        }
        if is_follower(&state) && offsets.high_watermark < request.offset {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        let max_bytes = request.max_bytes;
        let at_least_one_batch = request.at_least_one_batch;
        let has_space = max_bytes > 0 || at_least_one_batch;
        let offset = request.offset.max(log.log_start_offset());
        if request.offset < offset && has_space {
            if let Some(tier) = state.tier.as_ref().filter(|tier| request.offset < tier.end_offset()) {
                return Ok((result, Source::Remote(tier.clone())));
            }
            // A follower may have deleted records whose upload is not in its image yet. A leader knows of every upload.
            if is_follower(&state) {
                return Err(ErrorCode::OffsetNotAvailable);
            }
        }
        if end_offset <= offset || !has_space {
            return Ok((result, Source::None));
        }
        let limits = ReadLimits { max_bytes, end_offset, at_least_one_batch };
        let max_bytes = max_bytes.min(request.max_copied_bytes);
        let recent = log.read_recent(offset, end_offset, max_bytes).filter(|recent| {
            let is_complete = recent.next_offset() == end_offset && recent.size() <= max_bytes;
            is_complete && (recent.size() <= MAX_RECENT_BYTES || !recent.is_written())
        });
        Ok((result, Source::Local(Readable { offset, reader: log.reader(), limits, recent })))
    }

    /// The first offset that may be read (ListOffsets with timestamp -2).
    pub fn earliest_offset(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        let state = self.state.lock();
        // New consumers need this offset to reach the committed records.
        let may_be_alone = || self.context.is_quorum_down() || self.context.may_be_last_survivor();
        let may_read = self.is_serving() || may_be_alone() && self.serves_committed_records();
        let log = self.readable_if(may_read, &state, current_leader_epoch, false)?;
        Ok(state.with_epoch(log, state.log_start_offset()))
    }

    /// The end of the readable records (ListOffsets with timestamp -1). Fails with OFFSET_NOT_AVAILABLE while a new
    /// leader's high watermark may be lower than the previous leader's (KIP-207).
    pub fn latest_offset(
        &self,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        let state = self.state.lock();
        let log = self.readable(&state, current_leader_epoch, false)?;
        let high_watermark = visible_high_watermark(&state)?;
        let offset = match isolation {
            Isolation::ReadUncommitted => high_watermark,
            Isolation::ReadCommitted => last_stable_offset(log, high_watermark),
        };
        Ok((offset, current_epoch(&state)))
    }

    /// The first readable local record at or after a time (ListOffsets).
    pub fn offset_for_timestamp(
        &self,
        timestamp: TimestampMs,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        self.look_up(isolation, current_leader_epoch, |reader, end| reader.offset_for_timestamp(timestamp, end))
    }

    /// The local record with the largest timestamp (ListOffsets with timestamp -3, KIP-734).
    pub fn max_timestamp(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        self.look_up(Isolation::ReadUncommitted, current_leader_epoch, |reader, _| reader.max_timestamp())
    }

    /// The largest epoch not above `requested` and its end (OffsetsForLeaderEpoch). `None` is "undefined".
    pub fn end_offset_for_epoch(
        &self,
        requested: LeaderEpoch,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<EpochEndOffset>, ErrorCode> {
        let state = self.state.lock();
        // A reader that names this replica's epoch has no record of a successor.
        let may_read = self.is_serving() || current_leader_epoch.is_some() && self.serves_committed_records();
        let log = self.readable_if(may_read, &state, current_leader_epoch, false)?;
        Ok(state.epochs_since(log, requested).end_offset_for(requested, log.log_end_offset()))
    }

    /// DeleteRecords: raises the log start offset to `offset`, or to the high watermark if `None`, and returns the new
    /// value. The deletion survives crashes and elections once [`Partition::low_watermark`] has reached that value.
    pub fn delete_records_before(&self, offset: Option<Offset>) -> Result<Offset, ErrorCode> {
        let mut state = self.state.lock();
        self.readable(&state, None, false)?;
        self.raise_log_start(&mut state, offset)
    }

    /// The caller has checked that this replica leads, and has a log.
    pub(super) fn raise_log_start(
        &self,
        state: &mut parking_lot::MutexGuard<'_, State>,
        offset: Option<Offset>,
    ) -> Result<Offset, ErrorCode> {
        let offsets = state.role.offsets();
        let offset = offset.unwrap_or(offsets.high_watermark);
        if offset < Offset(0) || offsets.high_watermark < offset {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let log = state.log.as_mut().expect("the caller has checked the log");
        let last_epoch = log.epochs().epoch_of(offset.plus(-1)).filter(|_| offsets.log_start_offset < offset);
        if let Err(error) = log.advance_log_start_offset(offset) {
            return Err(self.on_read_error(&error));
        }
        let log_start_offset = log.log_start_offset();
        if offset == log_start_offset {
            self.accept_log_start(state);
        }
        self.on_log_start_moved(state, log_start_offset);
        self.checkpoint_log_start_if_moved(state);
        if let Some(last_epoch) = last_epoch {
            self.report_deletion(state, last_epoch, offset);
        }
        Ok(log_start_offset)
    }

    /// The lowest checkpointed log start offset among the replicas that may become leader (see
    /// `LeaderState::low_watermark`). DeleteRecords waits for it and returns it. `None` until all of them have reported
    /// theirs.
    pub fn low_watermark(&self) -> Result<Option<Offset>, ErrorCode> {
        let state = self.state.lock();
        self.readable(&state, None, false)?;
        Ok(match &state.role {
            Role::Leader(leader) => leader.low_watermark(state.durable_log_start()),
            Role::Follower(_) => unreachable!("the role was checked above"),
        })
    }

    /// For DescribeProducers.
    pub fn active_producers(&self) -> Result<Vec<ActiveProducer>, ErrorCode> {
        let state = self.state.lock();
        let log = self.readable(&state, None, true)?;
        Ok(log.producers().active_producers().collect())
    }

    /// The next readable offset after the corruption at `offset`, for skipping it when there is no other copy. May wait
    /// for the disk.
    pub(crate) fn end_of_corruption(&self, offset: Offset) -> Result<Offset, ErrorCode> {
        let reader = self.readable(&self.state.lock(), None, false)?.reader();
        reader.end_of_corruption(offset).map_err(|error| self.on_read_error(&error))
    }

    /// Handles a failed read and returns the error code for the reader. Corrupt records are never served.
    pub fn on_read_error(&self, error: &StorageError) -> ErrorCode {
        // A read that ran out of descriptors must not stop appends, whose files may already be open.
        if !matches!(error, StorageError::TooManyFiles { .. }) {
            self.disk.read().on_error(error);
        }
        if let Err(removed) = self.check_not_removed() {
            return removed;
        }
        match error {
            StorageError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            StorageError::Corrupt { .. } => match self.on_corrupt(error) {
                // Retriable: another replica is about to lead.
                CorruptionResponse::GiveUp => ErrorCode::KafkaStorageError,
                // Permanent: no other copy exists, so the reader must be told.
                CorruptionResponse::Refuse => ErrorCode::CorruptMessage,
            },
            // A truncation may overtake any read, so this is no finding of the doctor.
            StorageError::Truncated => ErrorCode::KafkaStorageError,
            StorageError::Io { .. }
            | StorageError::Full { .. }
            | StorageError::TooManyFiles { .. }
            | StorageError::InvalidAppend { .. }
            | StorageError::Locked { .. }
            | StorageError::Foreign { .. }
            | StorageError::Exists { .. } => {
                let is_disk_full = matches!(error, StorageError::Full { .. });
                tracing::error!(partition = %self.name, %error, is_disk_full, "read failed");
                ErrorCode::KafkaStorageError
            }
        }
    }

    /// The end of the leader's committed data, for computing a consumer's lag, and optionally the timestamp of the
    /// first record from `offset` on. May wait for the disk.
    ///
    /// Trailing transaction markers do not count: many consumers commit the offset after their last record.
    pub fn lag_info(&self, offset: Offset, with_timestamp: bool) -> Result<LagInfo, ErrorCode> {
        loop {
            let (reader, high_watermark, epoch) = {
                let state = self.state.lock();
                (self.readable(&state, None, false)?.reader(), visible_high_watermark(&state)?, current_epoch(&state))
            };
            if high_watermark <= offset {
                return Ok(LagInfo { high_watermark, timestamp: None });
            }
            let lag_info = self.end_of_data(&reader, epoch, high_watermark).and_then(|end| {
                let timestamp = if !with_timestamp || end <= offset {
                    None
                } else if offset < reader.log_start_offset()
                    && let Some(timestamp) = self.remote_timestamp(offset)
                {
                    Some(timestamp)
                } else {
                    reader.timestamp_at(offset, end)?
                };
                Ok(LagInfo { high_watermark: end, timestamp })
            });
            match lag_info {
                Err(StorageError::Truncated) => {}
                lag_info => return lag_info.map_err(|error| self.on_read_error(&error)),
            }
        }
    }

    /// On a leader: the offset after the last record that a consumer gets at any isolation level. It is too low if many
    /// aborted transactions end the log. May read the disk.
    pub fn readable_end(&self) -> Option<Offset> {
        const MAX_SKIPPED_ABORTS: usize = 4;
        let (reader, mut end) = self.stable_reader()?;
        for _ in 0..=MAX_SKIPPED_ABORTS {
            if end <= reader.log_start_offset() {
                return Some(end);
            }
            end = reader.end_of_data(end).ok()?;
            let aborted = reader.aborted_transactions(end.plus(-1)..end).ok()?;
            match aborted.iter().map(|aborted| aborted.first_offset).min() {
                Some(first_offset) => end = first_offset,
                None => return Some(end),
            }
        }
        Some(self.log_start_offset())
    }

    /// On a leader: skips the transaction markers and the removed batches at a local offset. May read the disk.
    pub fn data_offset_at(&self, offset: Offset) -> Option<Offset> {
        let (reader, end) = self.stable_reader()?;
        if offset < reader.log_start_offset() || end <= offset {
            return None;
        }
        reader.data_offset_at(offset, end).ok()?
    }

    /// A leader's log, and its last stable offset.
    fn stable_reader(&self) -> Option<(LogReader, Offset)> {
        let state = self.state.lock();
        let log = self.readable(&state, None, false).ok()?;
        Some((log.reader(), last_stable_offset(log, visible_high_watermark(&state).ok()?)))
    }

    fn end_of_data(
        &self,
        reader: &LogReader,
        epoch: LeaderEpoch,
        high_watermark: Offset,
    ) -> Result<Offset, StorageError> {
        let key = (epoch, high_watermark);
        if let Some((_, end)) = self.state.lock().end_of_data.filter(|(cached, _)| *cached == key) {
            return Ok(end);
        }
        reader.end_of_data(high_watermark).inspect(|end| self.state.lock().end_of_data = Some((key, *end)))
    }

    fn look_up(
        &self,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
        find: impl Fn(&LogReader, Offset) -> Result<Option<TimestampedOffset>, StorageError>,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        loop {
            let (reader, visible_end) = {
                let mut state = self.state.lock();
                // A new leader's log may still hold records that its predecessor deleted from both tiers.
                self.follow_remote_start(&mut state);
                let log = self.readable(&state, current_leader_epoch, false)?;
                let high_watermark = visible_high_watermark(&state)?;
                let visible_end = match isolation {
                    Isolation::ReadUncommitted => high_watermark,
                    Isolation::ReadCommitted => last_stable_offset(log, high_watermark),
                };
                (log.reader(), visible_end)
            };
            match find(&reader, visible_end) {
                Ok(found) => return Ok(found.filter(|found| found.offset < visible_end)),
                Err(StorageError::Truncated) => {}
                Err(error) => return Err(self.on_read_error(&error)),
            }
        }
    }

    /// Returns the log if this replica may serve the read: checks its health, leader epoch, authority and role.
    pub(super) fn readable<'a>(
        &self,
        state: &'a State,
        current_leader_epoch: Option<LeaderEpoch>,
        allow_follower: bool,
    ) -> Result<&'a Log, ErrorCode> {
        // A replica that may have been replaced as leader could return stale offsets.
        self.readable_if(self.is_serving(), state, current_leader_epoch, allow_follower)
    }

    fn readable_if<'a>(
        &self,
        has_authority: bool,
        state: &'a State,
        current_leader_epoch: Option<LeaderEpoch>,
        allow_follower: bool,
    ) -> Result<&'a Log, ErrorCode> {
        self.check_not_removed()?;
        if self.is_unusable() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let log = state.log.as_ref().ok_or(ErrorCode::KafkaStorageError)?;
        check_leader_epoch(current_leader_epoch, current_epoch(state)).map_err(FencingError::code)?;
        if !has_authority || (is_follower(state) && !allow_follower) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if self.awaits_first_records(state, log) || state.is_restoring() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(log)
    }
}

/// Compaction leaves batches without records, which replicas need. Some consumers stall on a response that has nothing
/// else, or misread two in a row (kafka-go does both). So a response has at most one, at its end, and has it alone only
/// if no later record can be read.
fn read_past_empty_batches(reader: &LogReader, first: Bytes, limits: ReadLimits) -> Result<Bytes, StorageError> {
    let mut records = without_empty_batches(first);
    while let Some(next_offset) = end_of_empty_batch(&records) {
        match reader.read(next_offset, limits) {
            Ok(next) if !next.is_empty() => records = without_empty_batches(next),
            // The next fetch starts at the corrupt batch and reports it.
            Ok(_) | Err(StorageError::Corrupt { .. }) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(records)
}

/// The offset after the first batch, if that batch has no records.
fn end_of_empty_batch(records: &Bytes) -> Option<Offset> {
    BatchHeader::parse(records).ok().filter(|header| header.record_count == 0).map(|header| header.next_offset())
}

fn is_follower(state: &State) -> bool {
    matches!(state.role, Role::Follower(_))
}

pub(super) fn last_stable_offset(log: &Log, high_watermark: Offset) -> Offset {
    // Retention may have deleted the beginning of an open transaction.
    let first_unstable = log.producers().first_unstable_offset().map(|offset| offset.max(log.log_start_offset()));
    first_unstable.map_or(high_watermark, |unstable| unstable.min(high_watermark))
}

fn visible_high_watermark(state: &State) -> Result<Offset, ErrorCode> {
    match &state.role {
        Role::Leader(leader) => leader.latest_offset().map_err(|OffsetNotAvailable| ErrorCode::OffsetNotAvailable),
        Role::Follower(follower) => Ok(follower.high_watermark()),
    }
}
