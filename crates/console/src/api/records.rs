//! Reads, searches and tails a topic.
//!
//! The response is one JSON object per line: `start`, then `record`s and `progress`, then `end` or `error`. Each
//! `progress` has a cursor after the records sent so far, or null if none are left, and the page sends the last one back
//! to continue. A `warning` says why records were not decoded. A tail sends the partitions that are `hidden` now.
//! Closing the connection cancels the read.

mod render;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_admin::records::backward::{self, Backward};
use vltava_admin::records::feeder::Feeder;
use vltava_admin::records::forward::Forward;
use vltava_admin::records::open_transactions::{MIN_WAIT, Waits};
use vltava_admin::records::scan::{Range, Ranges, Scan};
use vltava_admin::records::selection::{Render, Selection};
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_client::consumer::{IsolationLevel, OffsetReset};
use vltava_client::{Consumer, Start, TopicPartition};
use vltava_host::task;
use vltava_types::Offset;

use super::{Long, tiering};
use crate::cluster::{Cluster, lookup};
use crate::sessions::User;
use crate::{Body, Error, MAX_READS, Shared};

/// Records in one response; for a tail, in one progress interval.
const MAX_LIMIT: usize = 500;

/// One response ends after this long. The session is checked again when the page continues.
const READ_TIME: Duration = Duration::from_secs(20);

/// A read that makes no progress for this long has lost a leader or the object store.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// For finding out which of the two.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(2);

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const POLL_TIMEOUT: Duration = Duration::from_millis(50);

/// A backward read seeks all the time, and each seek waits for the poll and the fetch before it.
const BACKWARD_WAIT: Duration = Duration::from_millis(5);

const FETCH_BYTES: i32 = 2 * 1024 * 1024;

/// The end of a tail's range.
const UNBOUNDED: i64 = i64::MAX;

#[derive(Deserialize)]
pub struct Wanted {
    topic: String,
    /// All if absent.
    partition: Option<i32>,
    #[serde(flatten)]
    from: Origin,
    /// Text that the key, the value or a header must contain, in any case.
    #[serde(default)]
    query: String,
    /// See [`vltava_admin::records::filter`].
    #[serde(default)]
    filter: String,
    limit: usize,
    /// Also the records of open and aborted transactions.
    #[serde(default)]
    read_uncommitted: bool,
    /// Do not truncate. Only for one record.
    #[serde(default)]
    whole: bool,
    /// The ranges to read, as `[partition, start offset, end offset]`. `from` then gives only the direction.
    cursor: Option<Vec<(i32, Long, Long)>>,
}

/// Only `Newest` reads backwards.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(tag = "from", content = "value", rename_all = "lowercase")]
enum Origin {
    Newest,
    Oldest,
    Offset(Long),
    Time(Long),
    Tail,
}

/// What a read without a cursor found when it began. From this the page makes cursors for both directions.
#[derive(Default, Serialize)]
struct Logs {
    /// `[partition, log start offset, origin, end offset]`.
    offsets: Vec<(i32, Long, Long, Long)>,
    /// The partitions whose leader does not answer.
    unavailable: Vec<i32>,
    /// The partitions whose newest records an open transaction hides.
    hidden: Vec<i32>,
}

pub async fn read(
    State(shared): State<Arc<Shared>>,
    user: User,
    Json(wanted): Json<Wanted>,
) -> Result<Response, Error> {
    let (max_limit, render): (usize, Render) =
        if wanted.whole { (1, render::whole) } else { (MAX_LIMIT, render::preview) };
    if !(1..=max_limit).contains(&wanted.limit) {
        return Err(Error::invalid(format!("the limit must be between 1 and {max_limit}")));
    }
    let selection = Selection::new(&wanted.query, &wanted.filter, wanted.limit, render)?;
    let permit = Arc::clone(&shared.reads).try_acquire_owned();
    let permit = permit.map_err(|_| Error::busy(format!("the console is running {MAX_READS} searches and tails")))?;
    let (ranges, logs) = ranges(&user.cluster, &wanted).await?;
    let mut consumer = consumer(&user.cluster, &wanted, ranges.len());
    let mut scan: Box<dyn Scan> = match wanted.from {
        Origin::Newest => Box::new(Backward::new(selection, ranges)),
        from => Box::new(Forward::new(selection, ranges, from == Origin::Tail)),
    };
    let mut feeder = Feeder::new(user.schemas().ok());
    let (lines, mut receiver) = mpsc::channel(4);
    task::spawn(async move {
        let _permit = permit;
        let work = async {
            send(&lines, json!({ "start": logs })).await;
            flush(scan.as_mut(), &lines).await;
            let last = match run(&user.cluster, &mut consumer, &mut feeder, scan.as_mut(), &wanted, &lines).await {
                Ok(()) => json!({ "end": true }),
                Err(error) => json!({ "error": error.message }),
            };
            flush(scan.as_mut(), &lines).await;
            send(&lines, last).await;
        };
        tokio::select! {
            // The timeout frees the permit of a browser that stopped reading.
            _ = tokio::time::timeout(READ_TIME + READ_TIME / 4, work) => {}
            () = lines.closed() => {}
        }
    });
    let stream =
        futures::stream::poll_fn(move |context| receiver.poll_recv(context).map(|line| line.map(Ok::<_, Infallible>)));
    // The second header keeps nginx from holding back progress.
    let headers = [(CONTENT_TYPE.as_str(), "application/x-ndjson"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(stream)).into_response())
}

async fn ranges(cluster: &Cluster, wanted: &Wanted) -> Result<(Ranges, Option<Logs>), Error> {
    let mut layout = cluster.layout_of(&wanted.topic).await?;
    let topic = layout.topics.get_mut(&wanted.topic).expect("the layout is of this topic");
    topic.partitions.retain(|partition| wanted.partition.is_none_or(|only| only == partition.partition_index));
    let partitions: Vec<i32> = topic.partitions.iter().map(|partition| partition.partition_index).collect();
    if partitions.is_empty() {
        return Err(Error::invalid("the topic has no such partition"));
    }
    if let Some(cursor) = &wanted.cursor {
        let known = cursor.iter().filter(|(partition, ..)| partitions.binary_search(partition).is_ok());
        let ranges = known.map(|(partition, start, end)| (*partition, Range { start: start.0.max(0), end: end.0 }));
        let ranges: Ranges = ranges.collect();
        if wanted.from != Origin::Tail {
            // The read would wait for offsets that are gone.
            let ends = cluster.offsets(&layout, LATEST, false).await;
            let is_gone =
                |partition, range: &Range| lookup(&ends, &wanted.topic, partition).is_some_and(|end| end < range.end);
            if let Some((partition, _)) = ranges.iter().find(|(partition, range)| is_gone(**partition, range)) {
                let message =
                    format!("partition {partition} was truncated or created again since the first page: press Read");
                return Err(Error::new(StatusCode::CONFLICT, message));
            }
        }
        return Ok((ranges, None));
    }
    // They come first, so that only an open transaction can put an end below them.
    let high_watermarks = cluster.offsets(&layout, LATEST, false).await;
    let high_watermark = |partition| lookup(&high_watermarks, &wanted.topic, partition);
    // A leader that does not answer is not waited for again.
    for topic in layout.topics.values_mut() {
        topic.partitions.retain(|partition| high_watermark(partition.partition_index).is_some());
    }
    let offsets = |timestamp| cluster.offsets(&layout, timestamp, !wanted.read_uncommitted);
    let (starts, ends) = tokio::join!(offsets(EARLIEST), offsets(LATEST));
    let by_time = if let Origin::Time(Long(time)) = wanted.from { &offsets(time.max(0)).await } else { &starts };
    let mut ranges = BTreeMap::new();
    let mut logs = Logs::default();
    for partition in partitions {
        let found = [&starts, by_time, &ends].map(|offsets| lookup(offsets, &wanted.topic, partition));
        let [Some(start), Some(by_time), Some(end)] = found else {
            logs.unavailable.push(partition);
            continue;
        };
        // A tail reports only a transaction that stays open.
        if Some(end) < high_watermark(partition) && wanted.from != Origin::Tail {
            logs.hidden.push(partition);
        }
        let origin = wanted.from.offset(start, by_time, end);
        let range = match wanted.from {
            Origin::Newest => Range { start, end },
            Origin::Tail => Range { start: origin, end: UNBOUNDED },
            Origin::Oldest | Origin::Offset(_) | Origin::Time(_) => Range { start: origin, end },
        };
        ranges.insert(partition, range);
        logs.offsets.push((partition, Long(start), Long(origin), Long(end)));
    }
    Ok((ranges, Some(logs)))
}

fn consumer(cluster: &Cluster, wanted: &Wanted, partitions: usize) -> Consumer {
    cluster.consumer(|config| {
        config.auto_offset_reset = OffsetReset::Earliest;
        config.fetch_max_bytes = FETCH_BYTES;
        config.max_poll_records = 2_000;
        if wanted.read_uncommitted {
            config.isolation_level = IsolationLevel::ReadUncommitted;
        }
        if wanted.from == Origin::Newest {
            config.fetch_max_wait = BACKWARD_WAIT;
            // What a fetch returns beyond a window's end is discarded.
            config.max_partition_fetch_bytes = FETCH_BYTES / partitions.clamp(2, backward::MAX_WINDOWS) as i32;
        }
    })
}

async fn run(
    cluster: &Cluster,
    consumer: &mut Consumer,
    feeder: &mut Feeder,
    scan: &mut dyn Scan,
    wanted: &Wanted,
    lines: &mpsc::Sender<String>,
) -> Result<(), Error> {
    let is_backward = wanted.from == Origin::Newest;
    let started = Instant::now();
    let mut reported = started;
    let mut advanced = started;
    let mut awaited = None;
    let mut has_warned = false;
    let mut waits = Waits::default();
    while !scan.is_done() {
        if started.elapsed() >= READ_TIME {
            scan.on_timeout();
            break;
        }
        if let Some(assignment) = scan.next_assignment() {
            let start = |(index, offset)| (TopicPartition::new(&wanted.topic, index), Start::Offset(Offset(offset)));
            consumer.assign(assignment.into_iter().map(start));
        }
        let records = consumer.poll(if is_backward { BACKWARD_WAIT } else { POLL_TIMEOUT }).await?;
        if !feeder.feed(scan, &records, started + READ_TIME).await {
            // The consumer's positions are past records that the scan has not seen.
            continue;
        }
        if feeder.warning.is_some() && !std::mem::replace(&mut has_warned, true) {
            send(lines, json!({ "warning": feeder.warning })).await;
        }
        let is_due = reported.elapsed() >= PROGRESS_INTERVAL;
        // A forward read may have thousands of partitions assigned.
        if is_due || records.is_empty() || is_backward {
            for (partition, position) in consumer.positions() {
                if scan.advance(partition.partition, position.value()) {
                    consumer.pause(&partition);
                }
            }
        }
        if is_due && wanted.from == Origin::Tail {
            let hidden = Vec::from_iter(waits.observe(consumer).iter().map(|it| it.partition));
            // A response that continues a tail does not know at first that a wait goes on.
            if !hidden.is_empty() || started.elapsed() >= MIN_WAIT * 2 {
                send(lines, json!({ "hidden": hidden })).await;
            }
        }
        if is_due {
            reported = Instant::now();
            flush(scan, lines).await;
        }
        if std::mem::replace(&mut awaited, scan.awaited()) != awaited || !records.is_empty() {
            advanced = Instant::now();
        } else if let Some((partition, _)) = awaited.filter(|_| advanced.elapsed() >= STALL_TIMEOUT) {
            let cause =
                tokio::time::timeout(CAUSE_TIMEOUT, tiering::read_problem(cluster, &wanted.topic, partition)).await;
            let silence = || format!("the leader of partition {partition} does not answer");
            return Err(Error::unavailable(cause.ok().flatten().unwrap_or_else(silence)));
        }
        // Other pages share this thread.
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn flush(scan: &mut dyn Scan, lines: &mpsc::Sender<String>) {
    let (records, progress) = scan.report();
    for record in records {
        send(lines, json!({ "record": record })).await;
    }
    let cursor: Vec<_> =
        progress.open_ranges().map(|(index, range)| (*index, Long(range.start), Long(range.end))).collect();
    let progress = json!({
        "scanned": progress.scanned,
        "matched": progress.matched,
        "remaining": Long(progress.remaining()),
        "cursor": (!cursor.is_empty()).then_some(cursor),
        "filter_warnings": progress.filter_warnings,
        "full": progress.is_full,
    });
    send(lines, json!({ "progress": progress })).await;
}

async fn send(lines: &mpsc::Sender<String>, line: Value) {
    // The task ends as soon as it sees that the receiver is gone.
    let _ = lines.send(format!("{line}\n")).await;
}

impl Origin {
    /// Where a read begins in a log. `by_time` is the offset for its time, or -1 if no record is that late.
    fn offset(self, start: i64, by_time: i64, end: i64) -> i64 {
        let offset = match self {
            Self::Oldest => start,
            Self::Offset(Long(offset)) => offset,
            Self::Time(_) if by_time >= 0 => by_time,
            Self::Time(_) | Self::Newest | Self::Tail => end,
        };
        offset.max(start).min(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_begins_within_the_log() {
        let offset = |from: Origin, by_time| from.offset(10, by_time, 100);
        assert_eq!([offset(Origin::Oldest, 10), offset(Origin::Newest, 10)], [10, 100]);
        assert_eq!([offset(Origin::Offset(Long(-5)), 10), offset(Origin::Offset(Long(i64::MAX)), 10)], [10, 100]);
        assert_eq!([offset(Origin::Time(Long(1)), 20), offset(Origin::Time(Long(1)), -1)], [20, 100]);
    }
}
