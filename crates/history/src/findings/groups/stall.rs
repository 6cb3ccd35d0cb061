//! What a consumer fetches while its offset stands still.

use super::{Reader, Reads};

/// Many applications commit the offset of their last record, and not the next one. They always lag by one.
const MIN_PENDING: i64 = 2;

/// A member has passed over a record once it has committed one that was written this much later.
const OVERTAKEN_MS: i64 = 40_000;

#[derive(Debug, Default)]
pub(super) struct Stall {
    pub since_ms: i64,
    /// Since when the partition has had a consumer without a break.
    pub attended_ms: i64,
    /// Since when records have certainly waited for the present consumer.
    pub pending_ms: Option<i64>,
    /// Since when that consumer has served newer records of its other partitions.
    pub overtaken_ms: Option<i64>,
    /// Where the consumer began, if the group has no offset.
    pub first_offset: Option<i64>,
    pub refetches: Option<Refetches>,
    pub reading: Option<Reading>,
    /// An offset that was looked up, and the offset of its record.
    record: Option<(i64, i64)>,
    /// The consumer may have left, so a connection with its client id may be another application's.
    has_seen_disconnect: bool,
}

/// The runs of fetches that have begun at one offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refetches {
    pub offset: i64,
    pub count: i64,
    pub first_ms: i64,
    pub last_ms: i64,
    /// How many of the latest runs have ended at `run_end`, before the end of the log.
    pub short_runs: i64,
    run_end: i64,
    run_started_ms: i64,
}

/// The consumer has received records beyond the committed offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub since_ms: i64,
    pub end: i64,
    /// When `end` last grew.
    pub advanced_ms: i64,
    /// Whether it began at the committed offset, and that is still the start of the log.
    pub has_never_committed: bool,
}

impl Stall {
    pub fn new(now_ms: i64) -> Self {
        Self { since_ms: now_ms, attended_ms: now_ms, ..Self::default() }
    }

    /// The offset of the record at which the consumer stands.
    pub fn record_offset(&self, committed: Option<i64>) -> Option<i64> {
        let offset = self.offset(committed)?;
        Some(self.record.filter(|(asked, _)| *asked == offset).map_or(offset, |(_, found)| found))
    }

    pub fn offset_to_look_up(&self, committed: Option<i64>) -> Option<i64> {
        self.offset(committed).filter(|offset| self.record.is_none_or(|(asked, _)| asked != *offset))
    }

    /// Refetches outlast a consumer, because one that crashes comes back as another member.
    pub const fn forget_pending(&mut self) {
        self.pending_ms = None;
        self.overtaken_ms = None;
        self.reading = None;
    }

    pub fn on_others_served(&mut self, served_ms: i64, now_ms: i64) {
        if self.pending_ms.is_some_and(|pending_ms| pending_ms + OVERTAKEN_MS <= served_ms) {
            self.overtaken_ms.get_or_insert(now_ms);
        }
    }

    pub fn learn(
        &mut self,
        committed: Option<i64>,
        asked: Option<i64>,
        reads: &Reads,
        has_restarted: bool,
        now_ms: i64,
    ) {
        if let Some(asked) = asked {
            self.record = Some((asked, reads.record_offset.unwrap_or(asked)));
        }
        if committed.is_none() {
            // Of several connections with one client id, the one that began furthest has the least to answer for.
            let connected = reads.readers.iter().filter(|reader| reader.is_connected);
            let first_offset = connected.map(|reader| reader.first_offset).max();
            self.first_offset = self.first_offset.filter(|_| self.pending_ms.is_some()).or(first_offset);
        }
        self.count_refetches(committed, reads, has_restarted, now_ms);
        let start = committed.or(self.first_offset).map(|offset| offset.max(reads.log_start_offset));
        let pending = start.map_or(0, |start| reads.readable_end - start);
        if pending < MIN_PENDING {
            self.forget_pending();
            if pending <= 0 && self.refetches.is_none() {
                self.attended_ms = now_ms;
            }
            return;
        }
        self.pending_ms.get_or_insert(now_ms);
        if let Some(committed) = committed {
            self.follow_reading(committed, reads, now_ms);
        }
    }

    fn offset(&self, committed: Option<i64>) -> Option<i64> {
        let refetched = self.refetches.filter(|refetches| refetches.count > 1).map(|refetches| refetches.offset);
        refetched.or(committed).or(self.first_offset)
    }

    /// A new connection counts only if the group's client has restarted. Otherwise it may be any tool on the same host.
    fn count_refetches(&mut self, committed: Option<i64>, reads: &Reads, has_restarted: bool, now_ms: i64) {
        let has_fetched_pending = |reader: &&Reader| {
            committed <= Some(reader.run_start)
                && reader.run_start < reader.run_end
                && reads.readable_end - reader.run_start >= MIN_PENDING
        };
        let latest = reads.readers.iter().filter(has_fetched_pending).max_by_key(|reader| reader.run_started_ms);
        let Some(&Reader { run_start: offset, run_end, run_started_ms, is_rewind, .. }) = latest else { return };
        let first =
            Refetches { offset, count: 1, first_ms: now_ms, last_ms: now_ms, short_runs: 0, run_end, run_started_ms };
        let refetches = self.refetches.insert(self.refetches.filter(|known| known.offset == offset).unwrap_or(first));
        if refetches.run_started_ms < run_started_ms {
            refetches.run_started_ms = run_started_ms;
            if is_rewind || has_restarted {
                refetches.count += 1;
                refetches.short_runs += 1;
                refetches.last_ms = now_ms;
            }
        }
        if refetches.run_end != run_end || reads.readable_end <= run_end {
            refetches.run_end = run_end;
            refetches.short_runs = 0;
        }
    }

    fn follow_reading(&mut self, committed: i64, reads: &Reads, now_ms: i64) {
        let readers = &reads.readers;
        let began_there = |reader: &&Reader| reader.is_connected && reader.run_start == committed;
        let mut candidates = Vec::from_iter(readers.iter().filter(began_there));
        let has_never_committed = !candidates.is_empty() && committed <= reads.log_start_offset;
        if candidates.is_empty() {
            // A new connection continues a closed one if it begins where that one ended.
            let is_continued = |closed: &Reader| {
                let starts = closed.run_start.max(committed) + 1..=closed.run_end;
                readers.iter().any(|reader| reader.is_connected && starts.contains(&reader.first_offset))
            };
            let is_candidate = |it: &&Reader| committed <= it.run_end && (it.is_connected || !is_continued(it));
            candidates.extend(readers.iter().filter(is_candidate));
            self.has_seen_disconnect |= candidates.iter().any(|reader| !reader.is_connected);
            if self.has_seen_disconnect {
                candidates.clear();
            }
        }
        let end = candidates.iter().map(|reader| reader.run_end).min().filter(|end| committed < *end);
        self.reading = end.map(|end| match self.reading {
            Some(reading) if reading.end < end => Reading { end, advanced_ms: now_ms, ..reading },
            Some(reading) => reading,
            None => Reading { since_ms: now_ms, end, advanced_ms: now_ms, has_never_committed },
        });
    }
}
