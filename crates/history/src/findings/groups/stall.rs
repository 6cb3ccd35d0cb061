//! What a consumer fetches while its offset stands still.

use super::{Reader, Reads};

/// Many applications commit the offset of their last record, and not the next one. They always lag by one.
const MIN_PENDING: i64 = 2;

/// A member has passed over a record once it has committed one that was written this much later.
const OVERTAKEN_MS: i64 = 40_000;

/// A restart or a rebalance fetches a record once more. This many fetches are a loop.
pub(super) const MIN_FETCHES: i64 = 4;

/// A loop lasts at least this long, and may pause for as long.
const MIN_LOOP_MS: i64 = 60_000;

/// How long a consumer may take to find a partition's new leader.
const RECONNECT_MS: i64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Stall {
    pub since_ms: i64,
    /// Since when the partition has had a consumer without a break.
    pub attended_ms: i64,
    /// Since when records have certainly waited for the present consumer.
    pub pending_ms: Option<i64>,
    /// Since when that consumer has served newer records of its other partitions.
    pub overtaken_ms: Option<i64>,
    pub refetches: Option<Refetches>,
    pub reading: Option<Reading>,
    /// The records that wait for the consumer, if the group has no offset.
    pub lag_without_offset: Option<i64>,
    /// Where the consumer began, if the group has no offset.
    first_offset: Option<i64>,
    /// The end of the log when the consumer was first asked about. It stands in if the leader has not seen it begin.
    first_end: Option<i64>,
    /// When the leader last knew the consumer, or could not be asked.
    known_ms: i64,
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
    last_ms: i64,
    /// The last refetch, or a later time at which the leader could not be asked.
    alive_ms: i64,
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
    pub fn new(since_ms: i64, now_ms: i64) -> Self {
        Self { since_ms, attended_ms: now_ms, ..Self::default() }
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
    pub const fn on_other_consumer(&mut self) {
        self.first_end = None;
        self.forget_pending();
    }

    /// Silence of the leader ends nothing. Nor does a member pass over a partition that it may be unable to fetch.
    pub fn on_no_answer(&mut self, now_ms: i64) {
        self.known_ms = now_ms;
        if self.pending_ms.is_some() && self.overtaken_ms.is_none() {
            self.pending_ms = Some(now_ms);
        }
        if let Some(refetches) = self.refetches.as_mut().filter(|refetches| refetches.go_on(now_ms)) {
            refetches.alive_ms = now_ms;
        }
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
        if !reads.readers.is_empty() {
            self.known_ms = now_ms;
        }
        self.count_refetches(committed, reads, has_restarted, now_ms);
        let start = committed.unwrap_or_else(|| self.follow_without_offset(reads));
        let pending = reads.readable_end - start.max(reads.log_start_offset);
        if pending < MIN_PENDING {
            self.forget_pending();
            if pending <= 0 && self.refetches.is_none() {
                self.attended_ms = now_ms;
            }
            return;
        }
        self.pending_ms.get_or_insert(now_ms);
        let may_reconnect = reads.readers.is_empty() && now_ms - self.known_ms < RECONNECT_MS;
        if let Some(committed) = committed.filter(|_| !may_reconnect) {
            self.follow_reading(committed, reads, now_ms);
        }
    }

    const fn forget_pending(&mut self) {
        self.pending_ms = None;
        self.overtaken_ms = None;
        self.reading = None;
    }

    /// Returns an offset from which on the consumer has to process all records.
    fn follow_without_offset(&mut self, reads: &Reads) -> i64 {
        // Of several connections with one client id, the furthest has the least to answer for.
        let connected = reads.readers.iter().filter(|reader| reader.is_connected);
        let first_offset = connected.clone().map(|reader| reader.first_offset).max();
        self.first_offset = self.first_offset.filter(|_| self.pending_ms.is_some()).or(first_offset);
        let first_end = *self.first_end.get_or_insert(reads.readable_end);
        let start = self.first_offset.unwrap_or(first_end);
        // Many healthy consumers never commit, so what they have fetched counts as consumed.
        let position = match self.refetched_offset() {
            Some(offset) => offset,
            None if self.overtaken_ms.is_some() => start,
            None => connected.map(|reader| reader.run_end).max().unwrap_or(start),
        };
        self.lag_without_offset = Some((reads.readable_end - position.max(reads.log_start_offset)).max(0));
        start
    }

    fn offset(&self, committed: Option<i64>) -> Option<i64> {
        self.refetched_offset().or(committed).or(self.first_offset)
    }

    fn refetched_offset(&self) -> Option<i64> {
        self.refetches.filter(|refetches| refetches.count > 1).map(|refetches| refetches.offset)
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
        // At a new leader, a consumer first continues where it has prefetched to. That does not end its loop.
        if self.refetches.is_some_and(|known| known.offset != offset && known.go_on(now_ms)) {
            return;
        }
        let first = Refetches {
            offset,
            count: 1,
            first_ms: now_ms,
            last_ms: now_ms,
            alive_ms: now_ms,
            short_runs: 0,
            run_end,
            run_started_ms,
        };
        let refetches = self.refetches.insert(self.refetches.filter(|known| known.offset == offset).unwrap_or(first));
        if refetches.run_started_ms < run_started_ms {
            refetches.run_started_ms = run_started_ms;
            if is_rewind || has_restarted {
                refetches.count += 1;
                refetches.short_runs += 1;
                refetches.last_ms = now_ms;
                refetches.alive_ms = now_ms;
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

impl Refetches {
    pub fn are_loop(self, now_ms: i64) -> bool {
        self.count >= MIN_FETCHES && self.last_ms - self.first_ms >= MIN_LOOP_MS && self.go_on(now_ms)
    }

    /// The mean time between two of them. It is at least the time between two questions to the leader.
    pub fn interval_ms(self) -> i64 {
        (self.last_ms - self.first_ms) / (self.count - 1).max(1)
    }

    fn go_on(self, now_ms: i64) -> bool {
        self.count > 1 && now_ms - self.alive_ms <= MIN_LOOP_MS.max(3 * self.interval_ms())
    }
}
