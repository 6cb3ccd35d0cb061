//! Reads a partition on both sides as a `read_committed` consumer would, one partition at a time.

mod comparison;
mod digest;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_admin_messages::mirrors::Failure;
use vltava_admin_messages::mirrors::status::Verification;
use vltava_host::task;
use vltava_replica::partition::{Isolation, ReadMode};
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use crate::cursor::{Divergence, Step};
use crate::link::Link;
use crate::partition::{BACKOFF, LedPartition, READ_BYTES};
use crate::source::partitions::{FetchLimits, Route, routes};
use crate::source::{Source, check};
use comparison::{Comparison, KeyShard, Side};
use digest::Digest;

/// How many reads in a row may fail or return nothing.
const MAX_ATTEMPTS: usize = 10;

/// How long a source may return nothing for records that it has. It may be downloading them from an object store.
const MAX_DOWNLOAD_TIME: Duration = Duration::from_mins(5);

/// An unverified partition is compared once it has caught up within this time.
const RECENTLY: Duration = Duration::from_secs(5);

/// Compares the partitions that an administrator has asked for, and the unverified ones.
pub async fn run(link: Arc<Link>, mut source: Source) {
    loop {
        for partition in link.partitions() {
            let (run, needed, unverified_end) = {
                let state = partition.state.lock();
                let is_caught_up = state.cursor.step == Step::Copy
                    && state.cursor.caught_up_at.is_some_and(|at| at.elapsed() < RECENTLY);
                let is_due = state.is_unverified() && is_caught_up && state.stop_reason().is_none();
                (state.requested_run, state.verifications_needed, is_due.then_some(state.unverified_end))
            };
            // A comparison ends at the last stable offset.
            let is_stable =
                |end| partition.replica.latest_offset(Isolation::ReadCommitted, None).is_ok_and(|it| end <= it.0);
            let is_covered = unverified_end.is_some_and(is_stable);
            if run.is_none() && !is_covered {
                continue;
            }
            let mut reader = Reader { link: &link, source: &mut source, partition: &partition, route: None };
            let failed = |failure: Failure| Verification { error: Some(failure.message), ..Verification::default() };
            let result = reader.verify().await.unwrap_or_else(failed);
            let mut state = partition.state.lock();
            if let Some(difference) = &result.difference {
                state.stop(difference.clone(), false);
            } else if is_covered && result.error.is_none() {
                state.verifications_passed = needed;
            }
            state.requested_run.take_if(|requested| Some(*requested) == run);
            state.verification = Some(Verification { run: run.unwrap_or_default(), ..result });
        }
        // The source would close idle connections before the next comparison.
        source.disconnect();
        sleep(BACKOFF / 2).await;
    }
}

struct Reader<'a> {
    link: &'a Link,
    source: &'a mut Source,
    partition: &'a Arc<LedPartition>,
    route: Option<Route>,
}

/// The records of one side that have been read and not yet compared.
struct Stream {
    side: Side,
    digests: VecDeque<Digest>,
    next_offset: Offset,
    last_stable_offset: Offset,
}

enum Read {
    Done,
    /// That side has records at the offset, but returned none yet.
    Pending,
}

impl Reader<'_> {
    /// Compaction during a comparison, or a former leader on the source, can fake a difference. It cannot do so twice.
    async fn verify(&mut self) -> Result<Verification, Failure> {
        let mut previous = None;
        for _ in 0..MAX_ATTEMPTS {
            let start = self.partition.replica.log_start_offset();
            let result = match self.compare_all_keys().await {
                // Retention has passed the comparison.
                Err(failure) if start < self.partition.replica.log_start_offset() => {
                    previous = Some(failure.message);
                    continue;
                }
                result => result?,
            };
            if result.difference.is_none() || result.difference == previous {
                return Ok(result);
            }
            previous = result.difference;
            self.forget_route().await;
        }
        Err(Failure::retriable(format!("the differences keep changing; the last: {}", previous.unwrap_or_default())))
    }

    /// Takes several passes if the two sides differ in more keys than fit into memory.
    async fn compare_all_keys(&mut self) -> Result<Verification, Failure> {
        let mut shards = vec![KeyShard::ALL];
        loop {
            let shard = shards.pop().expect("the last shard ends the loop");
            match self.compare(shard).await? {
                None => shards.extend(shard.split()),
                Some(result) if result.difference.is_some() || shards.is_empty() => return Ok(result),
                Some(_) => {}
            }
        }
    }

    /// `None` if the shard has too many keys.
    async fn compare(&mut self, shard: KeyShard) -> Result<Option<Verification>, Failure> {
        let position = self.partition.position().ok_or_else(|| unreadable(ErrorCode::NotLeaderOrFollower))?;
        let (end, _) = self.partition.replica.latest_offset(Isolation::ReadCommitted, None).map_err(unreadable)?;
        let route = self.route().await?;
        let source = self.source.offsets(&[&route]).await?.remove(0)?;
        let start = source.start.max(position.log_start_offset).min(end);
        let range = Verification {
            start_offset: start.value(),
            end_offset: end.value(),
            unstable_offsets: (position.offsets.high_watermark.0 - end.0).max(0),
            ..Verification::default()
        };
        if source.end < end {
            return Err(Failure::retriable(Divergence::Truncated { to: source.end, copied: end }.to_string()));
        }
        let mut comparison = Comparison::new(position.delete_retention_ms.is_some(), shard);
        let [mut theirs, mut ours] = [Side::Source, Side::Copy].map(|side| Stream {
            side,
            digests: VecDeque::new(),
            next_offset: start,
            last_stable_offset: end,
        });
        while !comparison.has_failed() {
            self.fill(&mut theirs, end).await?;
            self.fill(&mut ours, end).await?;
            let first =
                theirs.digests.front().into_iter().chain(ours.digests.front()).map(|digest| digest.offset).min();
            let Some(offset) = first.filter(|offset| *offset < end) else { break };
            let take = |stream: &mut Stream| stream.digests.pop_front_if(|digest| digest.offset == offset);
            comparison.compare(take(&mut theirs), take(&mut ours));
            if comparison.is_full() {
                return Ok(None);
            }
        }
        for mut stream in [theirs, ours] {
            let end = stream.last_stable_offset;
            while comparison.has_unexplained_records() && !comparison.has_failed() {
                self.fill(&mut stream, end).await?;
                let Some(later) = stream.digests.pop_front() else { break };
                comparison.supersede(&later);
            }
        }
        Ok(Some(comparison.finish(range)))
    }

    /// Reads until the stream has a record or has reached `end`.
    async fn fill(&mut self, stream: &mut Stream, end: Offset) -> Result<(), Failure> {
        let mut attempts = 0;
        let mut advanced_at = Instant::now();
        while stream.digests.is_empty() && stream.next_offset < end {
            attempts += 1;
            match self.read(stream, advanced_at.elapsed() < MAX_DOWNLOAD_TIME).await {
                Ok(Read::Done) => (attempts, advanced_at) = (0, Instant::now()),
                Ok(Read::Pending) => {
                    attempts = 0;
                    sleep(BACKOFF / 5).await;
                }
                Err(failure) if failure.is_retriable && attempts < MAX_ATTEMPTS => self.forget_route().await,
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    async fn read(&mut self, stream: &mut Stream, may_wait: bool) -> Result<Read, Failure> {
        let offset = stream.next_offset;
        let isolation = Isolation::ReadCommitted;
        let (records, aborted, last_stable_offset) = if stream.side == Side::Source {
            let route = self.route().await?;
            let started = Instant::now();
            let limits = FetchLimits { isolation, max_bytes: READ_BYTES, max_wait_ms: 0 };
            let data = self.source.fetch(&[(&route, offset, LeaderEpoch::NONE)], limits).await?.pop();
            let Some(data) = data.transpose()? else { return Ok(Read::Done) };
            let records = data.records.unwrap_or_default();
            if may_wait && records.is_empty() && offset < Offset(data.last_stable_offset) {
                return Ok(Read::Pending);
            }
            self.link.throttle(self.source.settings.throttle, records.len(), started).await;
            let aborted =
                data.aborted_transactions.iter().flatten().map(|it| (Offset(it.first_offset), it.producer_id));
            (records, aborted.collect(), Offset(data.last_stable_offset))
        } else {
            let request = self.partition.read_request(offset, isolation);
            let replica = Arc::clone(&self.partition.replica);
            let fetched = task::blocking(move || replica.read_records(&request, ReadMode::ColdCopy)).await;
            let fetched = fetched.map_err(unreadable)?;
            if may_wait && fetched.is_pending {
                return Ok(Read::Pending);
            }
            let aborted = fetched.aborted.iter().map(|it| (it.first_offset, it.producer_id.value()));
            (fetched.read.records, aborted.collect(), fetched.read.last_stable_offset)
        };
        let read = task::blocking(move || digest::committed(records, aborted, offset)).await;
        let unreadable = |cause| Failure::retriable(format!("cannot read offset {offset} of {}: {cause}", stream.side));
        (stream.digests, stream.next_offset) = read.map_err(unreadable)?;
        stream.last_stable_offset = last_stable_offset;
        self.partition.state.lock().verified_offsets += stream.digests.len() as i64 + 1;
        Ok(Read::Done)
    }

    async fn route(&mut self) -> Result<Route, Failure> {
        if self.route.is_none() {
            let name = self.partition.topic_name();
            let topic = self.source.metadata(Some(vec![name])).await?.remove(name).unwrap_or_default();
            check(topic.error_code, "Describe on the topic")?;
            let route = routes(&topic).remove(&self.partition.index());
            self.route = route.filter(|route| self.partition.topic.is_copy_of(route.topic_id));
        }
        self.route.clone().ok_or_else(|| Failure::new(Divergence::Recreated.to_string()))
    }

    async fn forget_route(&mut self) {
        self.route = None;
        self.source.ask_another();
        sleep(BACKOFF).await;
    }
}

fn unreadable(code: ErrorCode) -> Failure {
    Failure::new(format!("cannot read the partition here: {code}"))
}
