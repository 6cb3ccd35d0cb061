//! Asks the cluster where `--from`, `--until` and `--last` lie in each partition.

use std::collections::BTreeMap;

use vltava_client::admin::LATEST;
use vltava_client::{Admin, AdminError, Consumer, Start, TopicPartition};
use vltava_types::{Offset, TimestampMs};

use super::Consume;
use super::last::{self, Offsets, SEARCH_POLL_TIMEOUT};
use super::progress::ProgressTimer;
use super::range::Range;
use crate::console::Console;
use crate::failures::cannot;
use crate::lookup::all;
use crate::place::Place;

pub async fn look_up(
    arguments: &Consume,
    partitions: &[TopicPartition],
    admin: &mut Admin,
    timer: &mut ProgressTimer<'_>,
    console: &mut Console<'_>,
) -> anyhow::Result<BTreeMap<TopicPartition, Range>> {
    let (from, until) = (arguments.from, arguments.until);
    let range = |start, end| Range { start, start_time: time(from), end, end_time: until.and_then(time) };
    // This needs no lookup, so it starts even if some partitions have no leader.
    if arguments.follow && arguments.last.is_none() && [Place::EARLIEST, Place::LATEST].contains(&from) {
        let start = if from == Place::LATEST { Start::Latest } else { Start::Earliest };
        return Ok(partitions.iter().map(|partition| (partition.clone(), range(start, None))).collect());
    }

    let searcher = &mut searcher(arguments)?;
    let mut ends = positions(searcher, partitions, Start::Latest, timer).await?;
    // An `--until` beyond the end is normal, so it gets a warning only if it looks like a timestamp.
    for place in [from].into_iter().chain(until.filter(|until| until.resembles_unix_time())) {
        if let Some(warning) = place.warning(ends.values().map(|end| end.0)) {
            console.complain(warning)?;
        }
    }
    match until {
        Some(Place::Offset(until)) => ends.values_mut().for_each(|end| *end = Offset(until).min(*end)),
        Some(Place::EARLIEST) => ends.values_mut().for_each(|end| *end = Offset(0)),
        // Without `--last`, the records' own timestamps end the range.
        Some(Place::Time(until @ 0..)) if arguments.last.is_some() => {
            ends = lower(list_offsets(admin, partitions, until, timer).await?, ends);
        }
        _ => {}
    }
    let starts = match (arguments.last, from) {
        (Some(count), _) => {
            let log_starts = positions(searcher, partitions, Start::Earliest, timer).await?;
            last::search(searcher, &log_starts, &ends, count, timer).await?
        }
        (None, Place::EARLIEST) => Offsets::new(),
        (None, Place::LATEST) => ends.clone(),
        (None, Place::Time(from)) => lower(list_offsets(admin, partitions, from, timer).await?, ends.clone()),
        (None, Place::Offset(from)) => {
            let starts = partitions.iter().map(|partition| (partition.clone(), Offset(from))).collect();
            // A fetch beyond the high watermark would be reset to the earliest offset.
            if arguments.follow { lower(list_offsets(admin, partitions, LATEST, timer).await?, starts) } else { starts }
        }
    };
    let ranges = ends.into_iter().map(|(partition, end)| {
        let start = starts.get(&partition).map_or(Start::Earliest, |start| Start::Offset(*start));
        (partition, range(start, (!arguments.follow).then_some(end)))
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

/// A consumer with the user's isolation level that commits nothing and does not wait for new records.
fn searcher(arguments: &Consume) -> anyhow::Result<Consumer> {
    let mut settings = arguments.consumer_settings()?;
    settings.set("auto.offset.reset", "earliest");
    settings.set("fetch.max.wait.ms", "0");
    super::consumer(settings)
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
