//! Reads, searches and tails a topic.
//!
//! The response is one JSON object per line: `start`, then `record`s and `progress`, then `end` or `error`. Each
//! `progress` has a cursor after the records sent so far, or null if none are left, and the page sends the last one back
//! to continue. Closing the connection cancels the read.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_client::consumer::{IsolationLevel, OffsetReset};
use vltava_client::{Consumer, ConsumerRecord, Start, TopicPartition};
use vltava_host::task;
use vltava_types::Offset;

use super::Long;
use crate::cluster::{Cluster, lookup};
use crate::sessions::User;
use crate::{Body, Error, MAX_READS, Shared};

/// One response ends after this long. The session is checked again when the page continues.
const READ_TIME: Duration = Duration::from_secs(20);

/// A read that makes no progress for this long has lost a leader.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const POLL_TIMEOUT: Duration = Duration::from_millis(50);

/// Records in one response; for a tail, in one progress interval.
const MAX_LIMIT: usize = 500;
const MAX_QUERY_BYTES: usize = 1024;
const FETCH_BYTES: i32 = 2 * 1024 * 1024;

/// A list shows this much of a key or value, and of all headers together.
const PREVIEW_BYTES: usize = 8 * 1024;

/// Offsets that are read to find the newest records, over all partitions.
const NEWEST_WINDOW: usize = 20_000;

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
    limit: usize,
    #[serde(default)]
    read_committed: bool,
    /// Do not truncate. Only for one record.
    #[serde(default)]
    whole: bool,
    /// `[partition, next offset, end offset]` from an earlier response.
    cursor: Option<Vec<(i32, Long, Long)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(tag = "from", content = "value", rename_all = "lowercase")]
enum Origin {
    Newest,
    Oldest,
    Offset(Long),
    Time(Long),
    Tail,
}

/// What is left to read of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    next: i64,
    end: i64,
}

/// The progress of a read, and the records that await sending. Performs no I/O.
struct Scan {
    ranges: BTreeMap<i32, Range>,
    pattern: Option<Regex>,
    limit: usize,
    /// Beyond the limit, newer records replace older ones. Otherwise the limit ends the read.
    keeps_newest: bool,
    preview_bytes: usize,
    /// By timestamp, partition and offset.
    found: BTreeMap<(i64, i32, i64), Value>,
    scanned: u64,
    matched: usize,
}

pub async fn read(
    State(shared): State<Arc<Shared>>,
    user: User,
    Json(wanted): Json<Wanted>,
) -> Result<Response, Error> {
    let mut scan = Scan::new(&wanted)?;
    let permit = Arc::clone(&shared.reads).try_acquire_owned();
    let permit = permit.map_err(|_| Error::busy(format!("the console is running {MAX_READS} searches and tails")))?;
    let unavailable;
    (scan.ranges, unavailable) = ranges(&user.cluster, &wanted).await?;
    let mut consumer = user.cluster.consumer(|config| {
        config.auto_offset_reset = OffsetReset::Earliest;
        config.fetch_max_bytes = FETCH_BYTES;
        config.max_poll_records = 2_000;
        if wanted.read_committed {
            config.isolation_level = IsolationLevel::ReadCommitted;
        }
    });
    let start = |(partition, range): (i32, Range)| {
        (TopicPartition::new(&wanted.topic, partition), Start::Offset(Offset(range.next)))
    };
    consumer.assign(scan.open_ranges().map(start));
    let (lines, mut receiver) = mpsc::channel(4);
    task::spawn(async move {
        let _permit = permit;
        let work = async {
            send(&lines, json!({ "start": { "remaining": scan.remaining(), "unavailable": unavailable } })).await;
            flush(&mut scan, &lines).await;
            let last = match run(&mut consumer, &mut scan, wanted.from == Origin::Tail, &lines).await {
                Ok(()) => json!({ "end": true }),
                Err(error) => json!({ "error": error.message }),
            };
            flush(&mut scan, &lines).await;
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

/// The range of each partition, and the partitions whose leader does not answer.
async fn ranges(cluster: &Cluster, wanted: &Wanted) -> Result<(BTreeMap<i32, Range>, Vec<i32>), Error> {
    let mut layout = cluster.layout_of(&wanted.topic).await?;
    let topic = layout.topics.get_mut(&wanted.topic).expect("the layout is of this topic");
    topic.partitions.retain(|partition| wanted.partition.is_none_or(|only| only == partition.partition_index));
    let partitions: Vec<i32> = topic.partitions.iter().map(|partition| partition.partition_index).collect();
    if partitions.is_empty() {
        return Err(Error::invalid("the topic has no such partition"));
    }
    if let Some(cursor) = &wanted.cursor {
        let known = cursor.iter().filter(|(partition, ..)| partitions.binary_search(partition).is_ok());
        let ranges = known.map(|(partition, next, end)| (*partition, Range { next: next.0.max(0), end: end.0 }));
        return Ok((ranges.collect(), Vec::new()));
    }
    let first = if let Origin::Time(Long(time)) = wanted.from { time.max(0) } else { EARLIEST };
    let (firsts, ends) = tokio::join!(
        cluster.offsets(&layout, first, wanted.read_committed),
        cluster.offsets(&layout, LATEST, wanted.read_committed)
    );
    let window = wanted.limit.min(NEWEST_WINDOW.div_ceil(partitions.len())) as i64;
    let (mut ranges, mut unavailable) = (BTreeMap::new(), Vec::new());
    for partition in partitions {
        match lookup(&firsts, &wanted.topic, partition).zip(lookup(&ends, &wanted.topic, partition)) {
            Some((first, end)) => _ = ranges.insert(partition, wanted.from.range(first, end, window)),
            None => unavailable.push(partition),
        }
    }
    Ok((ranges, unavailable))
}

async fn run(
    consumer: &mut Consumer,
    scan: &mut Scan,
    is_tail: bool,
    lines: &mpsc::Sender<String>,
) -> Result<(), Error> {
    let started = Instant::now();
    let (mut reported, mut advanced, mut remaining) = (started, started, scan.remaining());
    while !scan.is_full() && scan.open_ranges().next().is_some() && started.elapsed() < READ_TIME {
        let records = consumer.poll(POLL_TIMEOUT).await?;
        scan.take(&records);
        let is_due = reported.elapsed() >= PROGRESS_INTERVAL;
        if (is_due || records.is_empty()) && !scan.is_full() {
            // Positions also pass markers, aborted records and what compaction removed.
            for (partition, position) in consumer.positions() {
                if scan.advance(partition.partition, position.value()) {
                    consumer.pause(&partition);
                }
            }
        }
        if is_due {
            reported = Instant::now();
            // The newest records are known only at the end.
            if is_tail || !scan.keeps_newest {
                flush(scan, lines).await;
            }
            if is_tail || std::mem::replace(&mut remaining, scan.remaining()) != remaining {
                advanced = reported;
            } else if advanced.elapsed() >= STALL_TIMEOUT {
                let (partition, _) = scan.open_ranges().next().unwrap_or((0, Range { next: 0, end: 0 }));
                return Err(Error::unavailable(format!("the leader of partition {partition} does not answer")));
            }
        }
        // Other pages share this thread.
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn flush(scan: &mut Scan, lines: &mpsc::Sender<String>) {
    for record in std::mem::take(&mut scan.found).into_values() {
        send(lines, json!({ "record": record })).await;
    }
    let progress = json!({
        "scanned": scan.scanned,
        "matched": scan.matched,
        "remaining": scan.remaining(),
        "cursor": scan.cursor(),
        "full": scan.is_full(),
    });
    send(lines, json!({ "progress": progress })).await;
}

async fn send(lines: &mpsc::Sender<String>, line: Value) {
    // The task ends as soon as it sees that the receiver is gone.
    let _ = lines.send(format!("{line}\n")).await;
}

impl Origin {
    /// `first` is the log start offset, or for a time that time's offset, which is -1 if no record is that late.
    fn range(self, first: i64, end: i64, window: i64) -> Range {
        let next = match self {
            Self::Tail => return Range { next: end, end: UNBOUNDED },
            Self::Time(_) if first < 0 => end,
            Self::Oldest | Self::Time(_) => first,
            Self::Newest => first.max(end - window),
            Self::Offset(Long(offset)) => first.max(offset),
        };
        Range { next: next.min(end), end }
    }
}

impl Scan {
    fn new(wanted: &Wanted) -> Result<Self, Error> {
        let max_limit = if wanted.whole { 1 } else { MAX_LIMIT };
        if !(1..=max_limit).contains(&wanted.limit) {
            return Err(Error::invalid(format!("the limit must be between 1 and {max_limit}")));
        }
        if wanted.query.len() > MAX_QUERY_BYTES {
            return Err(Error::invalid(format!("the search text is longer than {MAX_QUERY_BYTES} bytes")));
        }
        let pattern = || RegexBuilder::new(&regex::escape(&wanted.query)).case_insensitive(true).build();
        let pattern = (!wanted.query.is_empty()).then(pattern).transpose();
        Ok(Self {
            ranges: BTreeMap::new(),
            pattern: pattern.map_err(|error| Error::invalid(error.to_string()))?,
            limit: wanted.limit,
            keeps_newest: matches!(wanted.from, Origin::Newest | Origin::Tail),
            preview_bytes: if wanted.whole { usize::MAX } else { PREVIEW_BYTES },
            found: BTreeMap::new(),
            scanned: 0,
            matched: 0,
        })
    }

    fn take(&mut self, records: &[ConsumerRecord]) {
        let mut matches = Vec::new();
        for record in records {
            if self.is_full() {
                break;
            }
            let offset = record.offset.value();
            let is_wanted = self.ranges.get(&record.partition).is_some_and(|r| (r.next..r.end).contains(&offset));
            self.advance(record.partition, offset.saturating_add(1));
            self.scanned += u64::from(is_wanted);
            if is_wanted && self.matches(record) {
                self.matched += 1;
                matches.push(record);
            }
        }
        // Newest first, so that few records are encoded only to be replaced.
        for record in matches.into_iter().rev() {
            let key = (record.timestamp.value(), record.partition, record.offset.value());
            if self.found.len() < self.limit || self.found.first_key_value().is_some_and(|(oldest, _)| *oldest < key) {
                self.found.insert(key, encode(record, self.preview_bytes));
            }
            if self.found.len() > self.limit {
                self.found.pop_first();
            }
        }
    }

    /// Returns whether the partition is finished.
    fn advance(&mut self, partition: i32, position: i64) -> bool {
        self.ranges.get_mut(&partition).is_none_or(|range| {
            range.next = range.next.max(position).min(range.end);
            range.next == range.end
        })
    }

    fn matches(&self, record: &ConsumerRecord) -> bool {
        let Some(pattern) = &self.pattern else { return true };
        let headers = record.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
        [record.key.as_ref(), record.value.as_ref()]
            .into_iter()
            .chain(headers)
            .flatten()
            .any(|part| pattern.is_match(part))
    }

    fn is_full(&self) -> bool {
        !self.keeps_newest && self.matched >= self.limit
    }

    fn open_ranges(&self) -> impl Iterator<Item = (i32, Range)> {
        self.ranges.iter().map(|(partition, range)| (*partition, *range)).filter(|(_, range)| range.next < range.end)
    }

    /// In offsets.
    fn remaining(&self) -> Long {
        Long(self.open_ranges().fold(0, |sum: i64, (_, range)| sum.saturating_add(range.end - range.next)))
    }

    fn cursor(&self) -> Option<Vec<(i32, Long, Long)>> {
        let open = self.open_ranges().map(|(partition, range)| (partition, Long(range.next), Long(range.end)));
        Some(open.collect::<Vec<_>>()).filter(|open| !open.is_empty())
    }
}

/// Keys, values and headers are `{base64, size}` or null. The server never interprets them.
fn encode(record: &ConsumerRecord, max_bytes: usize) -> Value {
    let part =
        |bytes: &Bytes| json!({ "base64": STANDARD.encode(&bytes[..bytes.len().min(max_bytes)]), "size": bytes.len() });
    let mut header_bytes = 0;
    let headers = record.headers.iter().take_while(|header| {
        // The constant bounds the number of empty headers.
        header_bytes += 32 + header.key.len() + header.value.as_ref().map_or(0, Bytes::len);
        header_bytes <= max_bytes
    });
    let headers: Vec<_> = headers.map(|header| (part(&header.key), header.value.as_ref().map(part))).collect();
    let is_cut = |bytes: &Option<Bytes>| bytes.as_ref().is_some_and(|bytes| bytes.len() > max_bytes);
    json!({
        "partition": record.partition,
        "offset": Long(record.offset.value()),
        "timestamp": Long(record.timestamp.value()),
        "key": record.key.as_ref().map(part),
        "value": record.value.as_ref().map(part),
        "truncated": is_cut(&record.key) || is_cut(&record.value) || headers.len() < record.headers.len(),
        "headers": headers,
    })
}

#[cfg(test)]
mod tests {
    use vltava_protocol::batch::TimestampType;
    use vltava_types::{LeaderEpoch, TimestampMs};

    use super::*;

    /// Scans offsets 0 to 5 of a partition that ended at 5 when the read began. Odd offsets hold "Ódd.".
    fn scan(from: &str, query: &str, limit: usize) -> (Vec<i64>, Option<i64>) {
        let wanted = json!({ "topic": "t", "from": from, "query": query, "limit": limit });
        let mut scan = Scan::new(&serde_json::from_value(wanted).unwrap()).unwrap();
        scan.ranges.insert(0, Range { next: 0, end: 5 });
        let record = |offset: i64| ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
            timestamp: TimestampMs(offset),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(if offset % 2 == 1 { "Ódd." } else { "even" }.into()),
            headers: Vec::new(),
        };
        for records in (0..6).map(record).collect::<Vec<_>>().chunks(4) {
            scan.take(records);
        }
        (scan.found.keys().map(|(_, _, offset)| *offset).collect(), scan.cursor().map(|cursor| cursor[0].1.0))
    }

    #[test]
    fn a_full_page_continues_after_its_last_record() {
        assert_eq!(scan("oldest", "", 3), (vec![0, 1, 2], Some(3)));
        assert_eq!(scan("oldest", "ódd", 1), (vec![1], Some(2)));
    }

    #[test]
    fn a_search_is_literal_and_stops_at_the_end_that_it_began_with() {
        assert_eq!(scan("oldest", ".", 50), (vec![1, 3], None));
    }

    #[test]
    fn newer_records_replace_older_ones() {
        assert_eq!(scan("newest", "", 2), (vec![3, 4], None));
    }

    #[test]
    fn a_range_lies_within_the_log() {
        let next = |from: Origin, first| from.range(first, 100, 50).next;
        assert_eq!([next(Origin::Newest, 10), next(Origin::Newest, 70)], [50, 70]);
        assert_eq!([next(Origin::Offset(Long(-5)), 10), next(Origin::Offset(Long(i64::MAX)), 10)], [10, 100]);
        assert_eq!([next(Origin::Time(Long(1)), 20), next(Origin::Time(Long(1)), -1)], [20, 100]);
    }
}
