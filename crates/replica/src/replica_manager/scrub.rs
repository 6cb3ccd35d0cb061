//! The background scrub. It slowly rereads closed segments, one at a time, to find corruption while another replica
//! still has the records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use vltava_config::BrokerConfig;
use vltava_host::{random, task};
use vltava_storage::{PacedJob, SegmentScrub, StorageError};
use vltava_types::Offset;

use super::hosted_partitions::HostedPartitions;
use crate::partition::Partition;

/// Bytes read at a time.
const STEP_BYTES: u64 = 256 << 10;

pub(super) struct Scrubber {
    /// `vltava.scrub.interval.ms`; `None` if scrubbing is disabled.
    interval: Option<Duration>,
    bytes_per_second: u64,
    partitions: Arc<HostedPartitions>,
}

/// The totals of one round over all partitions.
#[derive(Default)]
struct Round {
    segments: u64,
    bytes: u64,
    corrupt: u64,
}

impl Scrubber {
    pub fn new(config: &BrokerConfig, partitions: &Arc<HostedPartitions>) -> Arc<Self> {
        Arc::new(Self {
            interval: config.storage.scrub_interval,
            bytes_per_second: config.storage.scrub_bytes_per_second,
            partitions: Arc::clone(partitions),
        })
    }

    /// Runs at most one round per interval, until the scrubber is dropped. The first round starts at once and at a
    /// random partition, so that frequent restarts do not always skip the same partitions.
    pub async fn run(scrubber: Weak<Self>) {
        let settings = scrubber.upgrade().and_then(|scrubber| Some((scrubber.interval?, scrubber.bytes_per_second)));
        let Some((interval, bytes_per_second)) = settings else { return };
        let mut rotation = random::u64();
        loop {
            let started = Instant::now();
            let Some(mut partitions) = scrubber.upgrade().map(|scrubber| scrubber.partitions.all()) else { return };
            if !partitions.is_empty() {
                let first = rotation % partitions.len() as u64;
                partitions.rotate_left(usize::try_from(first).expect("less than the number of partitions"));
            }
            rotation = 0;
            let mut round = Round::default();
            for partition in partitions {
                scrub(&partition, bytes_per_second, &mut round).await;
                if scrubber.strong_count() == 0 {
                    return;
                }
            }
            if round.segments > 0 {
                let Round { segments, bytes, corrupt } = round;
                let seconds = started.elapsed().as_secs();
                tracing::info!(segments, bytes, corrupt, seconds, "scrubbed closed segments");
            }
            sleep(interval.saturating_sub(started.elapsed())).await;
        }
    }
}

async fn scrub(partition: &Arc<Partition>, bytes_per_second: u64, round: &mut Round) {
    // The end is fixed now. Otherwise a log that grows faster than it is scrubbed would starve the others.
    let end_offset = partition.high_watermark();
    let mut next_offset = Offset(0);
    while let Some(mut segment) = next_closed_segment(partition, next_offset, end_offset) {
        next_offset = segment.end_offset();
        round.segments += 1;
        while !segment.is_done() {
            let started = Instant::now();
            let (stepped, outcome) = task::blocking(move || {
                let outcome = segment.advance(STEP_BYTES);
                (segment, outcome)
            })
            .await;
            segment = stepped;
            match outcome {
                Ok(bytes) => {
                    round.bytes += bytes;
                    let due = Instant::now() + pause(bytes, bytes_per_second, started.elapsed());
                    let yields_until = partition.disk().log_dir.pacer().charge(PacedJob::Scrub, bytes);
                    sleep_until(yields_until.map_or(due, |until| until.max(due))).await;
                }
                Err(error) => {
                    if report_error(partition, &segment, &error) {
                        round.corrupt += 1;
                    }
                    return;
                }
            }
            if !partition.is_online() {
                return;
            }
        }
    }
}

/// The first segment from `offset` on that can be scrubbed: closed, committed, flushed, and below `end_offset`.
fn next_closed_segment(partition: &Partition, offset: Offset, end_offset: Offset) -> Option<SegmentScrub> {
    partition.with_log(|log, high_watermark| {
        let mut closed = log.scrub_closed_segments(high_watermark.min(end_offset));
        closed.find(|segment| offset <= segment.base_offset())
    })?
}

/// Passes the error to the partition, unless the segment was deleted or replaced meanwhile. Returns whether it did.
fn report_error(partition: &Partition, segment: &SegmentScrub, error: &StorageError) -> bool {
    let is_in_log = partition.with_log(|log, _| log.holds(segment)).unwrap_or(false);
    if is_in_log {
        partition.on_read_error(error);
    }
    is_in_log
}

/// How long to wait after reading `bytes` in the time `spent`.
fn pause(bytes: u64, bytes_per_second: u64, spent: Duration) -> Duration {
    let due = Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64);
    due.saturating_sub(spent)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::pause;

    #[test]
    fn pauses_limit_the_read_rate() {
        let ms = Duration::from_millis;
        assert_eq!(pause(1000, 1000, ms(0)), ms(1000));
        assert_eq!(pause(1000, 4000, ms(50)), ms(200));
        assert_eq!(pause(1000, 4000, ms(300)), ms(0), "a slow disk is not slowed further");
    }
}
