//! The history of a long run: every client operation and its result.
//!
//! Guarantees that can be checked immediately are checked as operations are recorded. [`super::checker`] checks the
//! rest when the run is over.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use vltava_protocol::batch::{BatchBuilder, Record, RecordHeader};
use vltava_types::TimestampMs;

use super::availability::Probe;
use super::transaction_history::TransactionHistory;

/// The topic name and partition index. The topic exists for the whole run.
pub type PartitionKey = (String, i32);

/// Identifies a write. Writes are numbered in the order in which they begin.
pub type WriteId = u64;

/// A violated guarantee. Kinds use the names of Jepsen's Kafka tests where one exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub at: Duration,
    pub kind: &'static str,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.3?} {}: {}", self.at, self.kind, self.detail)
    }
}

/// One record that a producer sends.
#[derive(Clone, Debug)]
pub struct Write {
    pub producer: usize,
    pub key: PartitionKey,
    pub record_key: String,
    pub is_tombstone: bool,
    pub acks: i16,
    pub is_idempotent: bool,
    pub began: Duration,
    pub outcome: Outcome,
}

impl Write {
    /// The record's value, which is derived from its write id.
    #[must_use]
    pub fn value(&self, number: WriteId) -> Option<Bytes> {
        (!self.is_tombstone).then(|| value_of(number))
    }

    /// A tombstone has no value, so it carries its write id in a header. So does every seventh record.
    #[must_use]
    pub fn headers(&self, number: WriteId) -> Vec<RecordHeader> {
        let header =
            || RecordHeader { key: Bytes::from_static(b"number"), value: Some(Bytes::from(number.to_string())) };
        if self.is_tombstone || number.is_multiple_of(7) { vec![header()] } else { vec![] }
    }

    /// A batch of this one record.
    #[must_use]
    pub fn batch(&self, number: WriteId, mut builder: BatchBuilder) -> Bytes {
        let key = self.record_key.as_bytes();
        let value = self.value(number);
        let headers = self.headers(number);
        let headers: Vec<_> = headers.iter().map(|header| (&header.key[..], header.value.as_deref())).collect();
        builder.append(vltava_host::clock::now(), Some(key), value.as_deref(), &headers);
        builder.build()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Pending,
    /// The offset is `None` if the client did not report one.
    Acknowledged {
        offset: Option<i64>,
        at: Duration,
    },
    /// The record may or may not be in the log.
    Unknown,
    /// The record must not be in the log.
    Rejected,
}

/// What one reader has read from one partition.
#[derive(Clone, Debug, Default)]
pub struct Reads {
    /// In the order in which they were read.
    pub offsets: Vec<i64>,
    /// The consumer's reported position.
    pub position: i64,
}

/// The outcomes of one kind of operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Operations {
    pub succeeded: u64,
    pub failed: u64,
    /// Successful operations that began after all faults were healed.
    pub succeeded_after_healing: u64,
}

/// The stage of the run, which tells clients what to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Topics are being created.
    #[default]
    Setup,
    Running,
    /// Producers stop, and consumers catch up.
    Draining,
    /// Every partition is read a final time.
    Auditing,
    Over,
}

/// The final contents of a partition.
#[derive(Clone, Debug, Default)]
pub struct FinalRead {
    pub log_start_offset: i64,
    pub end_offset: i64,
    pub records: BTreeMap<i64, WriteId>,
}

/// The history of all clients.
#[derive(Default)]
pub struct History {
    pub stage: Stage,
    pub healed_at: Option<Duration>,
    pub writes: Vec<Write>,
    /// The write that clients observed at each offset, through an `acks=all` acknowledgement or a read.
    pub observed: BTreeMap<PartitionKey, BTreeMap<i64, WriteId>>,
    /// The offset of each idempotent write.
    idempotent_offsets: BTreeMap<WriteId, i64>,
    /// The timestamp that clients observed for a write at an offset.
    timestamps: BTreeMap<(WriteId, i64), TimestampMs>,
    pub reads: BTreeMap<(usize, PartitionKey), Reads>,
    /// How often the members of each group read each offset.
    pub group_reads: BTreeMap<(usize, PartitionKey), BTreeMap<i64, u32>>,
    pub committed: BTreeMap<(usize, PartitionKey), i64>,
    /// The member and its incarnation that each partition was assigned to, by group and generation.
    owners: BTreeMap<(usize, i32), BTreeMap<PartitionKey, (usize, u64)>>,
    pub latest: BTreeMap<PartitionKey, i64>,
    /// The log start offsets that DeleteRecords returned.
    pub earliest: BTreeMap<PartitionKey, i64>,
    /// When a broker was last cut off for so long that it reports its earliest offset unconfirmed.
    pub last_survivor_at: Option<Duration>,
    /// The highest offset in any DeleteRecords request.
    pub deleted_to: BTreeMap<PartitionKey, i64>,
    pub partitions: BTreeMap<String, i32>,
    pub operations: BTreeMap<&'static str, Operations>,
    /// When each probe last succeeded.
    pub probe_succeeded_at: BTreeMap<Probe, Duration>,
    pub final_reads: BTreeMap<PartitionKey, FinalRead>,
    pub transactions: TransactionHistory,
    /// The number of transactional writers that are still running.
    pub transactional_writers: usize,
    pub violations: Vec<Violation>,
    /// Faults, operations and errors, for the report of a failed run.
    pub notes: Vec<(Duration, String)>,
    /// A hash of everything that clients observed.
    pub digest: Digest,
}

/// Further violations add no information.
const MAX_VIOLATIONS: usize = 50;

impl History {
    pub fn violate(&mut self, at: Duration, kind: &'static str, detail: String) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(Violation { at, kind, detail });
        }
    }

    pub fn note(&mut self, at: Duration, what: String) {
        self.digest.add(&what);
        self.notes.push((at, what));
    }

    pub fn operation(&mut self, kind: &'static str, began: Duration, succeeded: bool) {
        let healed_at = self.healed_at;
        let operations = self.operations.entry(kind).or_default();
        if !succeeded {
            operations.failed += 1;
            return;
        }
        operations.succeeded += 1;
        if healed_at.is_some_and(|healed_at| healed_at <= began) {
            operations.succeeded_after_healing += 1;
        }
    }

    /// Records the start of a write and returns its id.
    pub fn begin_write(&mut self, write: Write) -> WriteId {
        self.writes.push(write);
        self.writes.len() as u64 - 1
    }

    pub fn end_write(&mut self, number: WriteId, outcome: Outcome, now: Duration) {
        self.digest.add(&format!("{number} {outcome:?}"));
        let write = &mut self.writes[number as usize];
        write.outcome = outcome;
        let acks = write.acks;
        let began = write.began;
        let Outcome::Acknowledged { offset, .. } = outcome else { return };
        self.operation("Produce", began, true);
        if let Some(offset) = offset
            && acks == -1
        {
            let key = self.writes[number as usize].key.clone();
            self.observe(&key, offset, number, now, "acknowledged");
        }
    }

    /// Records that a client observed a write at an offset. An offset holds only one write, and an idempotent write has
    /// only one offset.
    fn observe(&mut self, key: &PartitionKey, offset: i64, number: WriteId, now: Duration, how: &str) {
        let (topic, partition) = key;
        let known = *self.observed.entry(key.clone()).or_default().entry(offset).or_insert(number);
        if known != number {
            let detail = format!("{topic}-{partition} offset {offset} held {known}, but {number} was {how} there");
            self.violate(now, "inconsistent-offsets", detail);
        }
        if self.writes[number as usize].is_idempotent {
            let known_offset = *self.idempotent_offsets.entry(number).or_insert(offset);
            if known_offset != offset {
                let detail = format!("{topic}-{partition} holds {number} at {known_offset} and at {offset}");
                self.violate(now, "duplicate", detail);
            }
        }
    }

    /// Records the timestamp that a client observed for a committed record. It must never change.
    pub fn observe_timestamp(&mut self, number: WriteId, offset: i64, timestamp: TimestampMs, now: Duration) {
        let known = *self.timestamps.entry((number, offset)).or_insert(timestamp);
        if known != timestamp {
            self.violate(now, "changed-record", format!("{number} at {offset} had {known:?}, now {timestamp:?}"));
        }
    }

    /// Records a read. Returns the record's write id, or `None` if no producer wrote it.
    pub fn read(&mut self, who: &str, key: &PartitionKey, record: &ObservedRecord, now: Duration) -> Option<WriteId> {
        let (topic, partition) = key;
        let offset = record.offset;
        let number = record.number().filter(|number| (*number as usize) < self.writes.len());
        let Some(number) = number else {
            let value = record.value.as_ref().map(|value| String::from_utf8_lossy(value).into_owned());
            let detail =
                format!("{who} read {value:?} at {topic}-{partition} offset {offset}, which was never written");
            self.violate(now, "unknown-record", detail);
            return None;
        };
        let write = &self.writes[number as usize];
        let as_written = write.key == *key
            && record.value == write.value(number)
            && record.key.as_deref() == Some(write.record_key.as_bytes())
            && record.headers == write.headers(number);
        if !as_written {
            let detail = format!("{who} read {number} at {topic}-{partition} offset {offset}, not as it was written");
            self.violate(now, "changed-record", detail);
        }
        self.digest.add(&format!("{who} {partition} {offset} {number}"));
        self.observe(key, offset, number, now, "read");
        self.observe_timestamp(number, offset, record.timestamp, now);
        Some(number)
    }

    /// Records a read by a consumer without a group. Its offsets must increase (Jepsen's external poll order).
    pub fn read_in_order(&mut self, reader: usize, key: &PartitionKey, record: &ObservedRecord, now: Duration) {
        if self.read(&format!("reader {reader}"), key, record, now).is_none() {
            return;
        }
        let reads = self.reads.entry((reader, key.clone())).or_default();
        let last = reads.offsets.last().copied();
        reads.offsets.push(record.offset);
        if last.is_some_and(|last| record.offset <= last) {
            let detail = format!("reader {reader} of {}-{} read {} after {last:?}", key.0, key.1, record.offset);
            self.violate(now, "nonmonotonic-poll", detail);
        }
    }

    pub fn read_in_group(&mut self, group: usize, key: &PartitionKey, record: &ObservedRecord, now: Duration) {
        if self.read(&format!("group {group}"), key, record, now).is_some() {
            *self.group_reads.entry((group, key.clone())).or_default().entry(record.offset).or_default() += 1;
        }
    }

    /// Records an accepted offset commit. `floor` is the group's committed offset before the commit began.
    pub fn commit(&mut self, group: usize, key: &PartitionKey, offset: i64, floor: Option<i64>, now: Duration) {
        self.digest.add(&format!("commit {group} {} {offset}", key.1));
        if let Some(floor) = floor.filter(|floor| offset < *floor) {
            let detail = format!("group {group} committed {offset} of {}-{} after {floor}", key.0, key.1);
            self.violate(now, "commit-went-back", detail);
        }
        let committed = self.committed.entry((group, key.clone())).or_default();
        *committed = (*committed).max(offset);
    }

    /// Records a member's assignment. Within a generation, a partition has at most one owner.
    pub fn assign(
        &mut self,
        group: usize,
        generation: i32,
        member: (usize, u64),
        owned: impl Iterator<Item = PartitionKey>,
        now: Duration,
    ) {
        for key in owned {
            let owners = self.owners.entry((group, generation)).or_default();
            let owner = *owners.entry(key.clone()).or_insert(member);
            if owner != member {
                let detail = format!(
                    "{}-{} belongs to {owner:?} and {member:?} in generation {generation} of group {group}",
                    key.0, key.1
                );
                self.violate(now, "two-owners", detail);
            }
        }
    }

    /// The newest generation in which any member received an assignment.
    #[must_use]
    pub fn newest_generation(&self, group: usize) -> Option<i32> {
        self.owners.range((group, i32::MIN)..=(group, i32::MAX)).next_back().map(|((_, generation), _)| *generation)
    }

    /// Checks that an accepted commit did not come from a generation older than `newest`, which existed before it
    /// began.
    pub fn committed_in(&mut self, group: usize, generation: Option<i32>, newest: Option<i32>, now: Duration) {
        if generation.is_some() && generation < newest {
            let detail = format!("group {group} accepted a commit of generation {generation:?} in {newest:?}");
            self.violate(now, "zombie-commit", detail);
        }
    }

    /// Checks an OffsetFetch result. `floor` was committed before the request was sent.
    pub fn fetched_commit(&mut self, group: usize, key: &PartitionKey, offset: Option<i64>, floor: i64, now: Duration) {
        if offset.is_none_or(|offset| offset < floor) {
            let detail = format!("group {group} committed {floor} of {}-{}, but fetched {offset:?}", key.0, key.1);
            self.violate(now, "lost-commit", detail);
        }
    }

    /// The lowest latest offset that a ListOffsets request sent now may return.
    #[must_use]
    pub fn latest_floor(&self, key: &PartitionKey) -> i64 {
        let observed =
            self.observed.get(key).and_then(|observed| observed.last_key_value()).map_or(0, |(offset, _)| offset + 1);
        self.latest.get(key).copied().unwrap_or(0).max(observed)
    }

    pub fn listed_latest(&mut self, key: &PartitionKey, offset: i64, floor: i64, now: Duration) {
        if offset < floor {
            let detail = format!("{}-{}: the latest offset went back from {floor} to {offset}", key.0, key.1);
            self.violate(now, "watermark-went-back", detail);
        }
        let latest = self.latest.entry(key.clone()).or_default();
        *latest = (*latest).max(offset);
    }

    /// Checks a listed log start offset. `floor` comes only from acknowledged DeleteRecords requests, because a new
    /// leader may not have applied retention or an unacknowledged deletion.
    pub fn listed_earliest(&mut self, key: &PartitionKey, offset: i64, floor: i64, now: Duration) {
        let may_be_stale = self.last_survivor_at.is_some_and(|at| now < at + Duration::from_secs(1));
        if offset < floor && !may_be_stale {
            let detail = format!("{}-{}: the earliest offset went back from {floor} to {offset}", key.0, key.1);
            self.violate(now, "log-start-went-back", detail);
        }
    }

    /// Whether a write of this producer that began after healing was acknowledged.
    #[must_use]
    pub fn has_produced_after_healing(&self, producer: usize) -> bool {
        let Some(healed_at) = self.healed_at else { return false };
        self.writes
            .iter()
            .rev()
            .take_while(|write| write.began >= healed_at)
            .any(|write| write.producer == producer && matches!(write.outcome, Outcome::Acknowledged { .. }))
    }
}

/// A record as a client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedRecord {
    pub offset: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
    pub timestamp: TimestampMs,
}

impl ObservedRecord {
    fn number(&self) -> Option<WriteId> {
        let bytes = self.value.as_ref().or_else(|| self.headers.first()?.value.as_ref())?;
        std::str::from_utf8(bytes.split(|byte| *byte == b':').next()?).ok()?.parse().ok()
    }
}

impl From<Record> for ObservedRecord {
    fn from(record: Record) -> Self {
        let Record { offset, key, value, headers, timestamp, .. } = record;
        Self { offset: offset.value(), key, value, headers, timestamp }
    }
}

/// Derives a record value from its write id. Most values are short.
fn value_of(number: WriteId) -> Bytes {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let padding = match mixed >> 60 {
        0 => 3_000 + (mixed >> 20) % 3_000,
        1..4 => 200,
        _ => mixed % 20,
    };
    Bytes::from(format!("{number}:{}", "x".repeat(padding as usize)))
}

/// An FNV-1a hash, which is stable across platforms and Rust versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(pub u64);

impl Default for Digest {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Digest {
    pub fn add(&mut self, text: &str) {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}
