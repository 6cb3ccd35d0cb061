//! Reads a share partition's next records from the log, and acquires them for a member.

use std::collections::BTreeMap;

use bytes::Bytes;
use vltava_coordinator::share::{Acquisition, Demand, LogBatch, ShareConfig};
use vltava_protocol::batch::{BatchView, batches};
use vltava_storage::AbortedTransaction;
use vltava_types::{ErrorCode, Offset, mutation};

use super::hosted::HostedPartition;
use super::read_size::ReadSize;
use super::sessions::Session;
use crate::partition::{Isolation, ReadRequest};
use crate::quotas::Meter;

/// The result of one attempt.
pub(crate) enum Delivery {
    /// The whole batches that have the acquired records.
    Records(Bytes, Acquisition),
    /// The read had only markers, aborted records or gaps. The next one starts after them.
    Skipped,
    /// The client is over its quota, so nothing was acquired.
    Throttled,
    Nothing,
}

impl HostedPartition {
    /// Unless the response has records already, the first batch may exceed `max_bytes`. Charges `meter` for all that it
    /// has read.
    pub async fn deliver(
        &self,
        session: &Session,
        demand: &Demand,
        max_bytes: usize,
        config: &ShareConfig,
        meter: &Meter<'_>,
    ) -> Result<Delivery, ErrorCode> {
        let mut size = self.reader.lock().await;
        let Some(offset) = self.next_offset(config) else { return Ok(Delivery::Nothing) };
        let max_bytes = size.estimate(demand.max_records.min(config.max_record_locks)).min(max_bytes);
        let request = ReadRequest {
            at_least_one_batch: !demand.has_records,
            ..read_request(self, offset, max_bytes, isolation(config))
        };
        let fetched = match self.log.fetch_copied(request).await {
            Err(ErrorCode::OffsetOutOfRange) if offset < self.log.log_start_offset() => return Ok(Delivery::Skipped),
            fetched => fetched?,
        };
        let views: Vec<_> = batches(&fetched.read.records).map_while(Result::ok).collect();
        if views.is_empty() {
            return Ok(Delivery::Nothing);
        }
        if !meter.admit_records(|| fetched.read.records.len()) {
            return Ok(Delivery::Throttled);
        }
        let batches = classify(&views, &fetched.aborted);
        let acquired = self.update_quietly(|machine, now_ms| {
            // Checked under the lock, so that no record is acquired after the session's records were released.
            let acquisition = session.is_open().then(|| machine.acquire(offset, &batches, demand, config, now_ms))?;
            Some((acquisition, machine.next_offset(config)))
        });
        Ok(match acquired.flatten() {
            Some((acquisition, _)) if acquisition.record_count > 0 => {
                *size = ReadSize::of(&views);
                Delivery::Records(acquired_batches(&fetched.read.records, &views, &acquisition), acquisition)
            }
            Some((_, Some(next_offset))) if next_offset != offset => {
                *size = ReadSize::default();
                Delivery::Skipped
            }
            _ => Delivery::Nothing,
        })
    }

    /// How many bytes a delivery could start with, counted up to `enough`. Acquires nothing.
    pub async fn available_bytes(&self, enough: usize, config: &ShareConfig) -> Result<usize, ErrorCode> {
        let Some(offset) = self.next_offset(config) else { return Ok(0) };
        let read = self.log.fetch_copied(read_request(self, offset, enough, isolation(config))).await?.read;
        let end = if config.is_read_committed { read.last_stable_offset } else { read.high_watermark };
        Ok(if read.next_offset().is_some_and(|next| next < end) { enough } else { read.record_bytes() })
    }

    fn next_offset(&self, config: &ShareConfig) -> Option<Offset> {
        let offset = self.read(|machine| machine.next_offset(config))??;
        let log_start_offset = self.log.log_start_offset();
        if log_start_offset <= offset {
            return Some(offset);
        }
        let (count, offset) =
            self.update(|machine, _| (machine.on_log_start(log_start_offset), machine.next_offset(config)))?;
        let group = &*self.group_id;
        let partition = self.log.name();
        tracing::warn!(group, %partition, count, %log_start_offset, "records were deleted before a share group finished them");
        offset
    }
}

pub(super) const fn isolation(config: &ShareConfig) -> Isolation {
    if config.is_read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// A read of at least one batch, in the share partition's leader epoch.
pub(super) const fn read_request(
    hosted: &HostedPartition,
    offset: Offset,
    max_bytes: usize,
    isolation: Isolation,
) -> ReadRequest {
    ReadRequest {
        offset,
        max_bytes,
        max_copied_bytes: max_bytes,
        at_least_one_batch: true,
        isolation,
        current_leader_epoch: Some(hosted.leader_epoch),
        last_fetched_epoch: None,
        allow_follower: false,
    }
}

fn classify(views: &[BatchView<'_>], aborted: &[AbortedTransaction]) -> Vec<LogBatch> {
    let markers: BTreeMap<_, _> =
        aborted.iter().map(|it| ((it.producer_id, it.first_offset), it.last_offset)).collect();
    let batches = views.iter().map(|BatchView { header, .. }| {
        let begun = markers.range(..=(header.producer_id, header.base_offset)).next_back();
        let is_aborted = header.is_transactional()
            && begun.is_some_and(|((producer_id, _), marker)| {
                *producer_id == header.producer_id && header.base_offset < *marker
            })
            && !mutation::is_off("share-aborted");
        let is_deliverable = header.record_count > 0 && !header.is_control() && !is_aborted;
        LogBatch { offsets: header.base_offset..header.next_offset(), is_deliverable }
    });
    batches.collect()
}

/// A copy if much of the read is left out, so that a response does not keep all of its partitions' reads in memory.
fn acquired_batches(read: &Bytes, views: &[BatchView<'_>], acquisition: &Acquisition) -> Bytes {
    let by_batch = acquisition.ranges.chunk_by(|left, right| left.batch == right.batch);
    let used: Vec<_> = by_batch.map(|ranges| &views[ranges[0].batch]).collect();
    let last = used[used.len() - 1];
    let size = used.iter().map(|view| view.bytes.len()).sum::<usize>();
    let span = used[0].position..last.position + last.bytes.len();
    if span.len() == size && size >= read.len() / 2 {
        return read.slice(span);
    }
    used.iter().map(|view| view.bytes).collect::<Vec<_>>().concat().into()
}
