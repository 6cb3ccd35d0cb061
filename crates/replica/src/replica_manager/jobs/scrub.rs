//! The background scrub. It slowly rereads closed segments, one at a time, to find corruption while another replica
//! still has the records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::info;
use vltava_config::BrokerConfig;
use vltava_host::schedule::Scheduler;
use vltava_host::{clock, task};
use vltava_metadata::ClusterImage;
use vltava_storage::{PacedJob, SegmentScrub, StorageError};
use vltava_types::{Offset, TimestampMs};

use super::progress::{JobProgress, Scrubbed};
use crate::partition::Partition;
use crate::quota::Quota;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

/// Half of what a basic cloud volume allows.
const MAX_DEFAULT_BYTES_PER_SECOND: f64 = (64 << 20) as f64;

const RATE_CONFIG: &str = "vltava.scrub.bytes.per.second";

/// Bytes read at a time.
const STEP_BYTES: u64 = 256 << 10;

/// The longest pause between two searches for partitions that are due.
const MAX_PAUSE: Duration = Duration::from_hours(1);

pub(crate) struct Scrubber {
    broker: Arc<LocalBroker>,
    partitions: Arc<HostedPartitions>,
    progress: Arc<JobProgress>,
    applied: watch::Receiver<Arc<ClusterImage>>,
    quota: Quota,
}

/// The rate and the totals of one round over the partitions that are due.
#[derive(Default)]
struct Round {
    bytes_per_second: f64,
    segments: u64,
    bytes: u64,
    corrupt: u64,
}

impl Scrubber {
    pub fn new(
        broker: &Arc<LocalBroker>,
        partitions: &Arc<HostedPartitions>,
        progress: &Arc<JobProgress>,
        applied: &watch::Receiver<Arc<ClusterImage>>,
    ) -> Arc<Self> {
        let broker = Arc::clone(broker);
        let partitions = Arc::clone(partitions);
        let progress = Arc::clone(progress);
        Arc::new(Self { broker, partitions, progress, applied: applied.clone(), quota: Quota::default() })
    }

    /// Scrubs each partition once in `vltava.scrub.interval.ms`, beginning as soon as the broker hosts its partitions.
    pub async fn run(scrubber: Weak<Self>, scheduler: Scheduler) {
        let Some((broker, mut applied)) = scrubber.upgrade().map(|it| (Arc::clone(&it.broker), it.applied.clone()))
        else {
            return;
        };
        let Some(interval) = broker.config.storage.scrub_interval else { return };
        let mut job = scheduler.job("scrub").with_period(interval);
        let mut pause = Duration::ZERO;
        drop(applied.wait_for(|image| broker.is_registered_in(image)).await);
        loop {
            job.wait(std::mem::replace(&mut pause, interval.min(MAX_PAUSE))).await;
            let Some(scrubber) = scrubber.upgrade() else { return };
            let started = Instant::now();
            let mut round = Round::default();
            let mut is_complete = true;
            let due = scrubber.due_partitions(interval);
            if !due.is_empty() {
                let stored_bytes = scrubber.partitions.all().iter().map(|partition| partition.size_bytes()).sum();
                round.bytes_per_second = bytes_per_second(&broker.config, stored_bytes, interval);
            }
            for (late_by, partition) in due {
                if is_complete {
                    job.set_due_since(late_by);
                }
                is_complete &= scrubber.scrub(&partition, &mut round).await;
            }
            if let Round { segments: segments @ 1.., bytes, corrupt, .. } = round {
                let seconds = started.elapsed().as_secs();
                info!(segments, bytes, corrupt, seconds, "scrubbed closed segments");
                task::blocking(move || scrubber.progress.save()).await;
            }
            job.succeed_if(is_complete);
        }
    }

    /// With how long each has been due, longest first. A partition that has never been scrubbed becomes due now.
    fn due_partitions(&self, interval: Duration) -> Vec<(Duration, Arc<Partition>)> {
        let now = clock::now();
        let mut due = vec![];
        let interval_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
        let never = Scrubbed { time: TimestampMs(now.0.saturating_sub(interval_ms)), next_offset: Offset(0) };
        for partition in self.partitions.all() {
            self.progress.update(partition.id(), |entry| {
                // A round in the future was dated by a wrong clock.
                let last = *entry.scrubbed.insert(entry.scrubbed.filter(|it| it.time <= now).unwrap_or(never));
                let late_by = Duration::from_millis(now.0.abs_diff(last.time.0)).checked_sub(interval);
                due.extend(late_by.map(|late_by| (late_by, Arc::clone(&partition))));
            });
        }
        due.sort_by_key(|(late_by, _)| std::cmp::Reverse(*late_by));
        due
    }

    /// Continues the partition's round. Returns false if that has failed.
    ///
    /// A corrupt or offline partition stays due, because a restart before its repair forgets the corruption.
    async fn scrub(&self, partition: &Arc<Partition>, round: &mut Round) -> bool {
        let Some(mut scrubbed) = self.progress.get(partition.id()).scrubbed else { return true };
        // The end is fixed now. Otherwise a log that grows faster than it is scrubbed would starve the others.
        let end_offset = partition.high_watermark();
        while let Some(segment) = next_closed_segment(partition, scrubbed.next_offset, end_offset) {
            scrubbed.next_offset = segment.end_offset();
            round.segments += 1;
            match self.scrub_segment(partition, segment, round).await {
                Ok(()) if !partition.is_online() => return true,
                Ok(()) => self.progress.update(partition.id(), |entry| entry.scrubbed = Some(scrubbed)),
                Err(error) if error.is_full() => return false,
                Err(_) => {
                    round.corrupt += 1;
                    return true;
                }
            }
        }
        if partition.is_online() {
            let ended = Scrubbed { time: clock::now(), next_offset: Offset(0) };
            self.progress.update(partition.id(), |entry| entry.scrubbed = Some(ended));
        }
        true
    }

    /// Passes an error to the partition too, unless the segment was deleted or replaced meanwhile.
    async fn scrub_segment(
        &self,
        partition: &Partition,
        mut segment: SegmentScrub,
        round: &mut Round,
    ) -> Result<(), StorageError> {
        while !segment.is_done() && partition.is_online() {
            let began = Instant::now();
            let outcome;
            (outcome, segment) = task::blocking(move || (segment.advance(STEP_BYTES), segment)).await;
            let bytes = match outcome {
                Ok(bytes) => bytes,
                Err(_) if partition.with_log(|log, _| log.holds(&segment)) != Some(true) => break,
                Err(error) => {
                    partition.on_read_error(&error);
                    return Err(error);
                }
            };
            round.bytes += bytes;
            let due = Instant::now() + self.quota.pause_after(bytes, round.bytes_per_second, began);
            let yields_until = partition.disk().log_dir.pacer().charge(PacedJob::Scrub, bytes);
            sleep_until(yields_until.map_or(due, |until| until.max(due))).await;
        }
        Ok(())
    }
}

/// The configured rate. The default one is raised so that a round takes half of the interval, which leaves time for
/// growth and for yielding to commits.
fn bytes_per_second(config: &BrokerConfig, stored_bytes: u64, interval: Duration) -> f64 {
    let rate = config.storage.scrub_bytes_per_second as f64;
    if config.properties.contains_key(RATE_CONFIG) {
        rate
    } else {
        rate.max((2.0 * stored_bytes as f64 / interval.as_secs_f64()).min(MAX_DEFAULT_BYTES_PER_SECOND))
    }
}

/// The first segment with offsets from `offset` on that can be scrubbed: closed, committed, flushed, and below `end_offset`.
fn next_closed_segment(partition: &Partition, offset: Offset, end_offset: Offset) -> Option<SegmentScrub> {
    partition.with_log(|log, high_watermark| {
        let mut closed = log.scrub_closed_segments(high_watermark.min(end_offset));
        closed.find(|segment| offset < segment.end_offset())
    })?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_rate_follows_the_stored_bytes() {
        for (configured, stored_bytes, expected) in [
            (None, 1 << 20, 4 << 20),
            (None, 1 << 34, 32 << 20),
            (None, 1 << 40, 64 << 20),
            (Some("1000"), 1 << 35, 1000),
        ] {
            let properties = [("node.id", "1")].into_iter().chain(configured.map(|rate| (RATE_CONFIG, rate)));
            let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let config = BrokerConfig::from_properties(&properties, "localhost").unwrap().config;
            assert_eq!(bytes_per_second(&config, stored_bytes, Duration::from_secs(1024)) as u64, expected);
        }
    }
}
