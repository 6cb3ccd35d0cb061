//! Asks the cluster where `--from`, `--until` and `--last` lie in each partition.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::admin::LATEST;
use vltava_client::{Admin, AdminError, Consumer, Settings, Start, TopicPartition};
use vltava_types::{Offset, TimestampMs};

use super::Consume;
use super::last::{self, Offsets, SEARCH_POLL_TIMEOUT};
use super::progress::ProgressTimer;
use super::range::Range;
use crate::console::Console;
use crate::failures::cannot;
use crate::lookup::all;
use crate::place::Place;

const MARKER_WAIT: Duration = Duration::from_secs(1);

pub async fn look_up(
    arguments: &Consume,
    partitions: &[TopicPartition],
    admin: &mut Admin,
    timer: &mut ProgressTimer<'_>,
    console: &mut Console<'_>,
) -> anyhow::Result<BTreeMap<TopicPartition, Range>> {
    let from = arguments.from;
    let until = arguments.until;
    let endless =
        |start| Range { start, start_time: time(from), end: None, end_time: until.and_then(time), is_cut_short: false };
    // This needs no lookup, so it starts even if some partitions have no leader.
    if arguments.follow && arguments.last.is_none() && [Place::EARLIEST, Place::LATEST].contains(&from) {
        let start = if from == Place::LATEST { Start::Latest } else { Start::Earliest };
        return Ok(partitions.iter().map(|partition| (partition.clone(), endless(start))).collect());
    }

    // In this order, only an open transaction can put the last stable offset below the high watermark.
    let mut uncommitted = searcher_settings(arguments)?;
    uncommitted.set("isolation.level", "read_uncommitted");
    let high_watermarks = positions(&mut super::consumer(uncommitted)?, partitions, Start::Latest, timer).await?;
    let searcher = &mut super::consumer(searcher_settings(arguments)?)?;
    let mut ends = readable_ends(searcher, partitions, &high_watermarks, timer).await?;
    // An `--until` beyond the end is normal, so it gets a warning only if it looks like a timestamp.
    for place in [from].into_iter().chain(until.filter(|until| until.resembles_unix_time())) {
        if let Some(warning) = place.warning(high_watermarks.values().map(|end| end.0)) {
            console.complain(warning)?;
        }
    }
    let has_open_transaction = !is_stable(&ends, &high_watermarks);
    let everywhere =
        |offset| Offsets::from_iter(partitions.iter().map(|partition| (partition.clone(), Offset(offset))));
    let limits = match until {
        Some(Place::Offset(until)) => everywhere(until),
        Some(Place::EARLIEST) => everywhere(0),
        Some(Place::Time(until @ 0..)) if arguments.last.is_some() || has_open_transaction => {
            list_offsets(admin, partitions, until, timer).await?
        }
        _ => Offsets::new(),
    };
    let wanted_ends = lower(limits.clone(), high_watermarks);
    // Without `--last`, the records' own timestamps end the range.
    if arguments.last.is_some() || until.and_then(time).is_none() {
        ends = lower(limits, ends);
    }
    let mut wanted_starts = Offsets::new();
    let starts = match (arguments.last, from) {
        (Some(count), _) => {
            let log_starts = positions(searcher, partitions, Start::Earliest, timer).await?;
            last::search(searcher, &log_starts, &ends, count, timer).await?
        }
        (None, Place::EARLIEST) => Offsets::new(),
        (None, Place::LATEST) => {
            wanted_starts = wanted_ends.clone();
            ends.clone()
        }
        (None, Place::Time(from)) => {
            let found = list_offsets(admin, partitions, from, timer).await?;
            wanted_starts = lower(found.clone(), wanted_ends.clone());
            lower(found, ends.clone())
        }
        (None, Place::Offset(from)) => {
            wanted_starts = everywhere(from);
            // A fetch beyond the high watermark would be reset to the earliest offset.
            match arguments.follow {
                true => lower(list_offsets(admin, partitions, LATEST, timer).await?, everywhere(from)),
                false => everywhere(from),
            }
        }
    };
    let ranges = ends.into_iter().map(|(partition, end)| {
        let mut range = endless(starts.get(&partition).map_or(Start::Earliest, |start| Start::Offset(*start)));
        if !arguments.follow {
            let first_hidden = wanted_starts.get(&partition).map_or(end, |start| end.max(*start));
            range.end = Some(end);
            range.is_cut_short = first_hidden < wanted_ends[&partition];
        }
        (partition, range)
    });
    Ok(ranges.collect())
}

fn time(place: Place) -> Option<TimestampMs> {
    if let Place::Time(time @ 0..) = place { Some(TimestampMs(time)) } else { None }
}

/// The limits, each lowered to the offset that was found in its partition.
fn lower(found: Offsets, mut limits: Offsets) -> Offsets {
    for (partition, offset) in found {
        limits.entry(partition).and_modify(|limit| *limit = offset.min(*limit));
    }
    limits
}

/// Of a consumer with the user's isolation level that does not wait for new records.
fn searcher_settings(arguments: &Consume) -> anyhow::Result<Settings> {
    let mut settings = arguments.consumer_settings()?;
    settings.set("auto.offset.reset", "earliest");
    settings.set("fetch.max.wait.ms", "0");
    Ok(settings)
}

/// The ends that the consumer may read up to. A commit is acknowledged before its markers are written, so this gives the
/// transactions below the high watermarks a moment to end.
async fn readable_ends(
    consumer: &mut Consumer,
    partitions: &[TopicPartition],
    high_watermarks: &Offsets,
    timer: &mut ProgressTimer<'_>,
) -> anyhow::Result<Offsets> {
    let deadline = Instant::now() + MARKER_WAIT;
    loop {
        let ends = positions(consumer, partitions, Start::Latest, timer).await?;
        if is_stable(&ends, high_watermarks) || deadline <= Instant::now() {
            return Ok(ends);
        }
        sleep(MARKER_WAIT / 20).await;
    }
}

fn is_stable(ends: &Offsets, high_watermarks: &Offsets) -> bool {
    ends.iter().all(|(partition, end)| high_watermarks[partition] <= *end)
}

/// The earliest or latest offsets. The consumer retries through leader changes, and asks about no other partition.
async fn positions(
    consumer: &mut Consumer,
    partitions: &[TopicPartition],
    start: Start,
    timer: &mut ProgressTimer<'_>,
) -> anyhow::Result<Offsets> {
    consumer.assign(partitions.iter().map(|partition| (partition.clone(), start)));
    for partition in partitions {
        consumer.pause(partition);
    }
    let mut poll_timeout = SEARCH_POLL_TIMEOUT;
    while partitions.iter().any(|partition| consumer.position(partition).is_none()) {
        timer.fail_if_late().await?;
        consumer.poll(poll_timeout).await?;
        poll_timeout = (poll_timeout * 2).min(super::POLL_TIMEOUT);
    }
    timer.restart();
    Ok(consumer.positions())
}

/// The offsets at a ListOffsets time, of those partitions that have one.
async fn list_offsets(
    admin: &mut Admin,
    partitions: &[TopicPartition],
    time: i64,
    timer: &mut ProgressTimer<'_>,
) -> anyhow::Result<Offsets> {
    let wanted = partitions.iter().map(|partition| ((partition.topic.clone(), partition.partition), time));
    admin.restart_time_limit();
    let listed = match admin.list_offsets(&wanted.collect()).await {
        Err(AdminError::Client(error)) if error.is_retriable() => return Err(timer.timed_out().await),
        listed => all(listed.map_err(cannot("look up offsets"))?)?,
    };
    timer.restart();
    let found = listed.into_iter().filter(|(_, offset)| *offset >= 0);
    Ok(found.map(|((topic, index), offset)| (TopicPartition::new(topic, index), Offset(offset))).collect())
}
