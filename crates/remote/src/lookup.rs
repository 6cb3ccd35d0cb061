//! Finds records by time in both tiers. The caller sets the timeout.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::timeout;
use vltava_host::task;
use vltava_metadata::remote::RemoteSegment;
use vltava_protocol::batch::{batches, records};
use vltava_replica::partition::{Isolation, Partition, TierPosition};
use vltava_storage::TimestampedOffset;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use crate::RemoteStorage;
use crate::cache::Need;
use crate::reader::{Cached, Segment};

/// Nothing wakes a lookup that waits for space in the cache.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const MAX_UNCOMPRESSED_BYTES: usize = 64 << 20;

type Lookup = Result<Option<TimestampedOffset>, ErrorCode>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    First,
    Newest,
}

impl RemoteStorage {
    /// The first readable record at or after a time.
    pub async fn offset_for_timestamp(
        &self,
        partition: &Arc<Partition>,
        timestamp: TimestampMs,
        isolation: Isolation,
        epoch: Option<LeaderEpoch>,
    ) -> Lookup {
        let local = Arc::clone(partition);
        let local =
            partition.disk().cold_reads.run(move || local.offset_for_timestamp(timestamp, isolation, epoch)).await?;
        // Taken afterwards, so that it covers whatever has left the local log meanwhile.
        let Some(position) = partition.tier_position(epoch)? else { return Ok(local) };
        for segment in only_remote(&position, timestamp) {
            if let Some(found) = self.search(partition, &position, segment, timestamp, Wanted::First).await? {
                return Ok(Some(found));
            }
        }
        Ok(local)
    }

    /// The first record with the largest timestamp (KIP-734).
    pub async fn max_timestamp(&self, partition: &Arc<Partition>, epoch: Option<LeaderEpoch>) -> Lookup {
        let local = Arc::clone(partition);
        let mut newest = partition.disk().cold_reads.run(move || local.max_timestamp(epoch)).await?;
        let Some(position) = partition.tier_position(epoch)? else { return Ok(newest) };
        let since = |newest: Option<TimestampedOffset>| newest.map_or(TimestampMs(0), |found| found.timestamp);
        let mut segments = only_remote(&position, since(newest));
        segments.sort_by_key(|segment| rank(segment.max_timestamp, segment.id.base_offset));
        // The best segment's newest record may be below the log start offset.
        while let Some(segment) = segments.pop()
            && newest.map(rank_of) < Some(rank(segment.max_timestamp, segment.id.base_offset))
        {
            let found = self.search(partition, &position, segment, since(newest), Wanted::Newest).await?;
            newest = newest.into_iter().chain(found).max_by_key(|found| rank_of(*found));
        }
        Ok(newest)
    }

    async fn search(
        &self,
        partition: &Arc<Partition>,
        position: &TierPosition,
        segment: RemoteSegment,
        since: TimestampMs,
        wanted: Wanted,
    ) -> Lookup {
        let reader = &self.running.as_ref().map_err(|_| ErrorCode::KafkaStorageError)?.reader;
        let offsets = position.log_start_offset()..position.reader.log_start_offset();
        let segment =
            Segment { partition: Arc::clone(partition), generation: position.tier.generation, id: segment.id };
        let manifest = wait(partition, || reader.manifest(&segment, Need::Urgent)).await?;
        let mut blocks = manifest.blocks_from(offsets.start).to_vec();
        blocks.retain(|block| since.value() <= block.max_timestamp);
        if wanted == Wanted::Newest {
            blocks.sort_by_key(|block| std::cmp::Reverse(block.max_timestamp));
        }
        let mut best: Option<TimestampedOffset> = None;
        for block in blocks {
            if best.is_some_and(|best| wanted == Wanted::First || block.max_timestamp <= best.timestamp.value()) {
                break;
            }
            let bytes = wait(partition, || reader.block(&segment, block, Need::Urgent)).await?;
            let offsets = offsets.clone();
            reader.on_read(&segment, Some(block), true);
            let found = task::blocking(move || search_block(&bytes, &offsets, since, wanted)).await;
            best = best.into_iter().chain(found).max_by_key(|found| rank_of(*found));
        }
        Ok(best)
    }
}

/// The segments that begin below the local log and have a record since this time.
fn only_remote(position: &TierPosition, since: TimestampMs) -> Vec<RemoteSegment> {
    let segments = position.tier.log.iter().flat_map(|log| log.segments());
    let start = position.log_start_offset();
    let below = segments.take_while(|segment| segment.id.base_offset.max(start) < position.reader.log_start_offset());
    below.filter(|segment| since <= segment.max_timestamp).copied().collect()
}

/// Newer records rank higher, and of equally new ones the first.
fn rank(timestamp: TimestampMs, offset: Offset) -> (TimestampMs, i64) {
    (timestamp, -offset.value())
}

fn rank_of(found: TimestampedOffset) -> (TimestampMs, i64) {
    rank(found.timestamp, found.offset)
}

async fn wait<T>(partition: &Arc<Partition>, find: impl Fn() -> Cached<T>) -> Result<T, ErrorCode> {
    let woken = Arc::new(Notify::new());
    let _subscription = partition.subscribe(&woken);
    loop {
        partition.check_not_removed()?;
        if let Some(found) = find()? {
            return Ok(found);
        }
        let _ = timeout(RETRY_PAUSE, woken.notified()).await;
    }
}

fn search_block(
    block: &Bytes,
    offsets: &Range<Offset>,
    since: TimestampMs,
    wanted: Wanted,
) -> Option<TimestampedOffset> {
    let mut best: Option<TimestampedOffset> = None;
    for batch in batches(block).map_while(Result::ok) {
        let header = batch.header;
        if header.max_timestamp < since || header.next_offset() <= offsets.start {
            continue;
        }
        // A batch that cannot be decompressed counts as its first offset. A consumer that starts there misses nothing.
        let whole = (header.base_offset.max(offsets.start), header.max_timestamp);
        let times = records(&block.slice_ref(batch.bytes), MAX_UNCOMPRESSED_BYTES)
            .and_then(|records| records.map(|record| record.map(|record| (record.offset, record.timestamp))).collect());
        for (offset, timestamp) in times.unwrap_or_else(|_| vec![whole]) {
            if offsets.contains(&offset) && since <= timestamp && best.is_none_or(|best| best.timestamp < timestamp) {
                best = Some(TimestampedOffset { offset, timestamp, leader_epoch: header.partition_leader_epoch });
                if wanted == Wanted::First {
                    return best;
                }
            }
        }
    }
    best
}
