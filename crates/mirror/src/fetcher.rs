//! Copies partitions from one broker of the source. [`Cursor`] makes the decisions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use vltava_admin_messages::mirrors::Failure;
use vltava_host::task;
use vltava_metadata::mirrors::{PartitionFlag, Phase};
use vltava_protocol::batch::{BatchHeader, batches};
use vltava_protocol::messages::fetch_response::PartitionData;
use vltava_replica::partition::{Acks, Appended, Isolation, MirrorPosition, ReadMode, ReadRequest};
use vltava_types::{LeaderEpoch, Offset, ProducerId};

use crate::batches::source_producer_id;
use crate::cursor::{Cursor, Divergence, Fetched, Local, Step};
use crate::link::Link;
use crate::lookahead::Lookahead;
use crate::partition::{BACKOFF, LedPartition};
use crate::schemas::{self, hidden};
use crate::source::Source;
use crate::source::partitions::{FetchLimits, Route};
use crate::topics::is_repartition;

/// The fetchers of a mirror divide this among their responses, each within the bounds below.
const TOTAL_FETCH_BYTES: usize = 8 << 20;
const MIN_FETCH_BYTES: usize = 1 << 20;
const MAX_FETCH_BYTES: usize = 4 << 20;

const MAX_WAIT_MS: i32 = 500;

/// Every fetch names all partitions, so a fetcher that has caught up spaces its requests by their number.
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(100);
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// How long a round waits for the replication of the round before it.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The least time between two log lines about failed fetches.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Partitions with the same leader on the source.
pub type Assignment = Vec<(Arc<LedPartition>, Route)>;

type Appends = Vec<(Arc<LedPartition>, Appended)>;

type Responses = Vec<(Wanted, Result<PartitionData, Failure>)>;

/// A partition as it was when its request was built.
struct Wanted {
    partition: Arc<LedPartition>,
    route: Route,
    position: MirrorPosition,
    cursor: Cursor,
    /// False if it is paused, stopped or being promoted. Only its lag is then measured.
    is_copied: bool,
}

pub async fn run(link: Arc<Link>, mut source: Source, assignments: watch::Receiver<Assignment>) {
    let mut replicating = Appends::new();
    let mut report_at = Instant::now();
    loop {
        let assignment = assignments.borrow().clone();
        let round = async {
            locate(&link, &mut source, &assignment).await?;
            decide_unmarked(&mut source, &assignment).await?;
            copy(&link, &mut source, &assignment).await
        };
        let appends = round.await.unwrap_or_else(|failure| {
            if report_at <= Instant::now() {
                report_at = Instant::now() + REPORT_INTERVAL;
                tracing::warn!(name: "every-5-minutes", error = %failure, "a mirror cannot fetch from its source; retrying");
            }
            assignments.borrow().iter().for_each(|(partition, _)| partition.fail(&failure));
            link.reroute.notify_one();
            vec![]
        });
        // This keeps the followers in sync. The outcome does not matter: a new leader fetches what is lost again.
        let deadline = Instant::now() + REPLICATION_TIMEOUT;
        for (partition, appended) in std::mem::replace(&mut replicating, appends) {
            let _ = timeout_at(deadline, partition.replica.wait_for_acks(Acks::All, &appended)).await;
        }
    }
}

/// The partitions that need no back-off, longest waiting first.
fn due(assignment: &Assignment, source: &Source) -> Vec<Wanted> {
    let now = Instant::now();
    let wanted = assignment.iter().cloned().filter_map(|(partition, route)| {
        let position = partition.position()?;
        let state = partition.state.lock();
        let is_copied =
            !source.settings.is_paused && position.phase == Phase::Mirroring && state.stop_reason().is_none();
        let cursor = state.cursor.clone();
        let served_at = state.served_at;
        let is_due = state.retry_at <= Some(now);
        drop(state);
        is_due.then_some((served_at, Wanted { partition, route, position, cursor, is_copied }))
    });
    let mut wanted: Vec<_> = wanted.collect();
    wanted.sort_by_key(|(served_at, _)| *served_at);
    wanted.into_iter().map(|(_, wanted)| wanted).collect()
}

async fn locate(link: &Link, source: &mut Source, assignment: &Assignment) -> Result<(), Failure> {
    let mut all = due(assignment, source);
    all.retain(|wanted| !wanted.is_ready());
    let routes: Vec<&Route> = all.iter().map(|wanted| &wanted.route).collect();
    // Before the high watermarks, so that those are beyond the markers of the remote records.
    let remote_ends = match all.iter().any(|wanted| wanted.is_copied) {
        true => source.remote_ends(&routes).await?,
        false => vec![Ok(Offset(0)); routes.len()],
    };
    for ((wanted, remote_end), offsets) in all.iter().zip(remote_ends).zip(source.offsets(&routes).await?) {
        let partition = &wanted.partition;
        let local = &wanted.position;
        let locate = |(remote_end, offsets): (Offset, Range<Offset>)| {
            let cursor = &mut partition.state.lock().cursor;
            let is_stale = wanted.lookahead().is_none_or(|it| it.is_overtaken(offsets.start));
            if wanted.is_copied && (is_stale || local.offsets.log_end_offset < offsets.start) {
                // Once the source has deleted all of the copy's records, their outcomes do not matter.
                let open = local.open_transactions.iter().filter(|_| offsets.start < local.offsets.log_end_offset);
                let open = open.filter_map(|it| {
                    Some((ProducerId(source_producer_id(it.producer_id)), it.current_txn_first_offset?))
                });
                cursor.lookahead =
                    Some(Lookahead::new(remote_end, &offsets).continuing(wanted.route.leader_epoch, open));
            }
            match cursor.locate(local.log_start_offset..local.offsets.log_end_offset, offsets) {
                Err(Divergence::Overtaken(purged))
                    if source.settings.skips_deleted || is_repartition(&link.node, partition.replica.id().topic_id) =>
                {
                    cursor.skip(&purged);
                    Ok(())
                }
                located => located,
            }
        };
        match offsets.and_then(|offsets| Ok((remote_end?, offsets))).map(locate) {
            Err(failure) => {
                partition.fail(failure);
                link.reroute.notify_one();
            }
            // The markers of a forced promotion take offsets that the source does not have.
            Ok(Err(divergence)) if wanted.position.phase != Phase::Aborting => partition.diverge(&divergence),
            Ok(_) if wanted.is_copied => {}
            Ok(_) => {
                let mut state = partition.state.lock();
                state.cursor.interrupt();
                (state.error, state.retry_at) = (None, Some(Instant::now() + 2 * BACKOFF));
            }
        }
    }
    Ok(())
}

/// Asks how the transactions without a marker ended, as a `read_committed` consumer does.
async fn decide_unmarked(source: &mut Source, assignment: &Assignment) -> Result<(), Failure> {
    for (partition, route) in assignment {
        let undecided = {
            let cursor = &partition.state.lock().cursor;
            let undecided = cursor.lookahead.as_ref().and_then(Lookahead::undecided);
            undecided.zip(cursor.source.clone()).filter(|_| cursor.step != Step::Locate)
        };
        let Some(((producer, first), offsets)) = undecided else { continue };
        let limits = FetchLimits { isolation: Isolation::ReadCommitted, max_bytes: 1, max_wait_ms: MAX_WAIT_MS };
        match source.fetch(&[(route, first.max(offsets.start), LeaderEpoch::NONE)], limits).await?.pop() {
            Some(Err(failure)) => partition.fail(failure),
            // Only a response with the batch lists its transaction.
            Some(Ok(data)) if data.records.as_ref().is_some_and(|records| !records.is_empty()) => {
                let mut aborted = data.aborted_transactions.iter().flatten();
                let is_aborted = aborted.any(|it| it.producer_id == producer.0 && it.first_offset <= first.0);
                tracing::info!(partition = %partition.replica.name(), %first, is_aborted, "a transaction may lack its marker on the source");
                if let Some(lookahead) = &mut partition.state.lock().cursor.lookahead {
                    lookahead.decide((producer, first), is_aborted);
                }
            }
            _ => {}
        }
    }
    Ok(())
}

async fn copy(link: &Link, source: &mut Source, assignment: &Assignment) -> Result<Appends, Failure> {
    let mut all = due(assignment, source);
    all.retain(Wanted::is_ready);
    if all.is_empty() {
        sleep(BACKOFF / 4).await;
        return Ok(vec![]);
    }
    let request = all.iter().map(|Wanted { route, cursor, position, .. }| {
        let end = position.offsets.log_end_offset;
        (route, cursor.fetch_offset(end), cursor.last_fetched_epoch(end))
    });
    let request: Vec<_> = request.collect();
    let max_bytes = (TOTAL_FETCH_BYTES / source.brokers.len().max(1)).clamp(MIN_FETCH_BYTES, MAX_FETCH_BYTES);
    let limits = FetchLimits { isolation: Isolation::ReadUncommitted, max_bytes, max_wait_ms: MAX_WAIT_MS };
    let requested_at = Instant::now();
    let results = source.fetch(&request, limits).await?;
    if results.iter().any(Result::is_err) {
        link.reroute.notify_one();
    }
    let bytes: usize = results.iter().flatten().flat_map(|data| &data.records).map(|records| records.len()).sum();
    let interval = (INTERVAL_PER_PARTITION * all.len() as u32).clamp(MIN_INTERVAL, BACKOFF);
    let safe = check_schemas(link, source, all.into_iter().zip(results).collect()).await?;
    let appends = task::blocking(move || {
        let appends = safe.into_iter().filter_map(|(wanted, data)| {
            let appended = data.and_then(|data| wanted.append(fetched(data, requested_at)));
            let appended = appended.inspect_err(|failure| wanted.partition.fail(failure)).ok()??;
            Some((wanted.partition, appended))
        });
        appends.collect()
    });
    let appends = appends.await;
    link.throttle(source.settings.throttle, bytes, requested_at).await;
    if bytes < MIN_FETCH_BYTES / 4 {
        sleep_until(requested_at + interval).await;
    }
    Ok(appends)
}

/// Holds back the partitions whose new records may use a schema id that is not safe here. A schema is registered before it
/// is used, so a check after a fetch covers everything below that fetch's high watermark.
async fn check_schemas(link: &Link, source: &mut Source, responses: Responses) -> Result<Responses, Failure> {
    let mut topics = BTreeSet::new();
    for (wanted, data) in &responses {
        if data.as_ref().is_ok_and(|data| wanted.has_unchecked_records(data)) {
            topics.insert(wanted.partition.topic_name());
        }
    }
    let conflicts = schemas::conflicts(&link.node, &link.name, source, Vec::from_iter(topics)).await?;
    let mut safe = vec![];
    for (wanted, result) in responses {
        if let Some(data) = result.as_ref().ok().filter(|data| wanted.has_unchecked_records(data)) {
            let conflict = match &conflicts {
                Some(conflicts) => conflicts.get(wanted.partition.topic_name()).map(String::as_str),
                None => {
                    let records = data.records.clone().unwrap_or_default();
                    hidden::has_schema_id(records, hidden::Presence::Present).await.then_some(hidden::REASON)
                }
            };
            if let Some(reason) = conflict {
                wanted.partition.hold(format!("{reason}; {}", schemas::ADVICE));
                continue;
            }
            if conflicts.is_some() {
                wanted.partition.state.lock().schemas_checked_end = Offset(data.high_watermark);
            }
        }
        safe.push((wanted, result));
    }
    Ok(safe)
}

fn fetched(data: PartitionData, requested_at: Instant) -> Fetched {
    Fetched {
        requested_at,
        received_at: Instant::now(),
        offsets: Offset(data.log_start_offset.max(0))..Offset(data.high_watermark),
        last_stable_offset: Offset(data.last_stable_offset),
        diverging_offset: Some(Offset(data.diverging_epoch.end_offset)).filter(|offset| Offset(0) <= *offset),
        records: data.records.unwrap_or_default(),
    }
}

impl Wanted {
    /// `None` unless it began under the source's current leader.
    fn lookahead(&self) -> Option<&Lookahead> {
        self.cursor.lookahead.as_ref().filter(|it| it.leader_epoch == self.route.leader_epoch)
    }

    fn is_ready(&self) -> bool {
        self.is_copied && self.cursor.step != Step::Locate && self.lookahead().is_some()
    }

    fn has_unchecked_records(&self, data: &PartitionData) -> bool {
        let Some(records) = data.records.as_ref().filter(|records| !records.is_empty()) else { return false };
        let last = batches(records).map_while(Result::ok).last();
        let end = last.map_or(Offset(data.high_watermark), |last| last.header.next_offset());
        self.position.offsets.log_end_offset.max(self.partition.state.lock().schemas_checked_end) < end
    }

    /// Appends what the cursor accepts, and follows the source's log start offset. Waits for the disk.
    fn append(&self, fetched: Fetched) -> Result<Option<Appended>, Failure> {
        let Self { partition, position: MirrorPosition { offsets, .. }, .. } = self;
        let source_start = fetched.offsets.start;
        let received_at = fetched.received_at;
        let Some(local) = self.local()? else {
            partition.state.lock().retry_at = Some(received_at + BACKOFF);
            return Ok(None);
        };
        let accepted = self.cursor.accept(&local, fetched);
        let Ok(accepted) = accepted.inspect_err(|divergence| partition.diverge(divergence)) else { return Ok(None) };
        {
            let mut state = partition.state.lock();
            // The partition has failed, stopped or moved to another fetcher since the request.
            if state.cursor != self.cursor || state.stop_reason().is_some() {
                return Ok(None);
            }
            state.verifications_needed += u64::from(accepted.needs_verification);
            if accepted.needs_verification
                && !matches!(state.flag, Some(PartitionFlag::Unverified | PartitionFlag::Suspect))
            {
                state.retry_at = Some(received_at + BACKOFF);
                return Ok(None);
            }
        }
        // First, so that nobody reads across skipped offsets.
        let is_continued = accepted.cursor.step == Step::Copy;
        let start = source_start.min(offsets.high_watermark);
        if is_continued && self.position.log_start_offset < start {
            if self.position.is_tiered {
                let mut state = partition.state.lock();
                state.trim_to = start;
                if offsets.log_end_offset < source_start {
                    state.retry_at = Some(received_at + BACKOFF);
                    return Ok(None);
                }
            } else {
                let deleted = partition.replica.delete_records_before(Some(start));
                deleted.map_err(|code| Failure::retriable(format!("cannot delete old records here: {code}")))?;
            }
        }
        let mut appended = None;
        if !accepted.append.is_empty() {
            let outcome =
                partition.replica.append_mirrored(partition.leader_epoch, offsets.log_end_offset, &accepted.append);
            appended = outcome.map_err(|error| Failure::retriable(format!("cannot append here: {error}")))?;
            if appended.is_none() {
                return Ok(None);
            }
        }
        let mut state = partition.state.lock();
        if appended.is_some() || self.cursor.search_offset().is_some() {
            state.served_at = Some(received_at);
        }
        // Again, because a comparison that began before the append does not cover it.
        let needs_verification = accepted.needs_verification || state.is_suspect;
        state.verifications_needed += u64::from(needs_verification);
        // A new leader does not know where its predecessor's reason for the flag was.
        if needs_verification || self.cursor.caught_up_at.is_none() {
            state.unverified_end = appended.map_or(offsets.log_end_offset, |appended| appended.last_offset.plus(1));
        }
        if state.cursor == self.cursor {
            state.cursor = accepted.cursor;
            if is_continued {
                (state.error, state.diverged_since, state.is_suspect) = (None, None, false);
            }
        }
        Ok(appended)
    }

    /// `None` while the last batch is being downloaded from the object store.
    fn local(&self) -> Result<Option<Local>, Failure> {
        let Self { partition, position, .. } = self;
        let leader_epoch = partition.leader_epoch;
        let log_end_offset = position.offsets.log_end_offset;
        let offset = log_end_offset.plus(-1);
        let last = if self.cursor.step != Step::Compare {
            Ok(Some(Bytes::new()))
        } else if position.offsets.log_start_offset <= offset {
            partition.replica.read_batch(leader_epoch, offset).map(Some)
        } else {
            let request = ReadRequest { max_bytes: 1, ..partition.read_request(offset, Isolation::ReadUncommitted) };
            let fetched = partition.replica.read_records(&request, ReadMode::ColdCopy);
            fetched.map(|fetched| (!fetched.is_pending).then_some(fetched.read.records))
        };
        let last = last.map_err(|code| Failure::retriable(format!("cannot read the last batch here: {code}")))?;
        Ok(last.map(|last| Local {
            leader_epoch,
            log_end_offset,
            last_batch: BatchHeader::parse(&last).ok(),
            open_transactions: position.open_transactions.clone(),
            delete_retention: position.delete_retention_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
        }))
    }
}
