//! The state machine of one run: which step is next, and what the database's answers mean for the offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_connect_api::marker::Cut;

use super::backfill::{Backfill, Cause, Erasure, Task};
use super::cursor::{Bound, Cursor, Key};
use super::ledger::{Ledger, Notice, PendingSurvey};
use super::offset::{Offset, SENDING};
use super::position::{Commit, LogicalMessage, Lsn, MessageKind, Progress};
use super::rereads::Rereads;
use super::schedule::Schedule;
use super::sightings::Sighting;
use super::signal::Signal;
use super::start::{Plan, Policy, SnapshotMode};
use super::stored;
use super::survey::CatalogSurvey;
use super::transactions::{Admission, StreamError, Transactions};
use super::unread::{ChangeFacts, MustRepeat, Omits, Omitted, Unread};

/// An offset that changes without records is reported this often, so that other databases' WAL costs few commits.
const IDLE_OFFSET_INTERVAL_MS: i64 = 1000;

/// A large offset is reported less often, by a millisecond for each of these.
const IDLE_OFFSET_BYTES_PER_MS: usize = 16;

pub(crate) struct Machine {
    policy: Policy,
    phase: Phase,
    ledger: Ledger,
    transactions: Transactions,
    rereads: Rereads,
    /// At most one waits for the stream. While the stream catches up, it is the snapshot's.
    survey: Option<PendingSurvey>,
    schedule: Schedule,
    /// Backfills wait for this run's first survey, so that a signal can stop one that fails the task.
    has_surveyed: bool,
    reported: Reported,
    /// See [`Plan::sent_end`].
    sent_end: Lsn,
}

enum Phase {
    /// The stream brings the rows that were read before up to the position of a new snapshot.
    CatchingUp {
        until: Lsn,
        unread: Unread,
    },
    /// `is_covered` says whether the cursor lies after the last row that was written.
    Snapshot {
        is_covered: bool,
    },
    Streaming,
    /// With `initial_only`, after the snapshot.
    Finished,
}

/// The last offset that the worker was given.
struct Reported {
    progress: Progress,
    revision: u64,
    gaps: Option<u64>,
    time_ms: i64,
    needs_commit: bool,
    /// Whether the topics have every record so far.
    is_committed: bool,
}

/// What the connector found when it opened the database as its [`Plan`] said.
pub(crate) struct Opened {
    /// Of the snapshot if there is one, and otherwise of the slot.
    pub(crate) position: Lsn,
    /// As the snapshot sees the catalog, if there is one. `None` without a slot.
    pub(crate) survey: Option<CatalogSurvey>,
    /// The tables that this start has added to the publication.
    pub(crate) added: Vec<u32>,
    /// The tables whose remaining rows the snapshot reads without leaving out any.
    pub(crate) unread: BTreeSet<u32>,
    /// If the snapshot has the cursor's table, the checksum of the order in which it can read that.
    pub(crate) order: Option<Option<u32>>,
}

/// What the database's side does next, and the method that takes the outcome.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// [`Machine::on_snapshot_rows`], and at last [`Machine::on_snapshot_complete`].
    ReadSnapshot,
    /// The methods for the stream's messages, for as long as [`Machine::wants_messages`].
    Stream,
    /// Reads the rows with these keys once `transaction` is visible: [`Machine::on_reread`].
    Reread {
        table: u32,
        keys: BTreeSet<Key>,
        transaction: u32,
    },
    /// [`Machine::complete_transaction`].
    CompleteTransaction,
    /// [`Machine::on_survey`].
    Survey,
    /// Lists the open transactions that have changed a table: [`Machine::on_writers`].
    ListWriters(u32),
    /// Reads the next rows once the transactions are visible: [`Machine::on_chunk`].
    ReadChunk(Backfill, Vec<u32>),
    /// Nothing but the commit that [`Machine::checkpoint`] asks for.
    Commit,
    /// Looks up the end of a table's topic: [`Machine::on_cut`].
    Cut(u32),
    /// Writes the marker that ends a table's backfill: [`Machine::on_erasure`].
    Erasure(u32, Cut, Cause),
    Idle,
}

pub(crate) enum Chunk {
    /// `last` is `None` if it has no row to continue after.
    Read { last: Option<Bound>, is_last: bool, end: ReadEnd },
    /// The table is locked, or a transaction is not visible yet.
    Busy,
    /// Another attempt would fail for the same cause.
    Unreadable(String),
}

/// Where the log was after a read.
#[derive(Clone, Copy)]
pub(crate) struct ReadEnd {
    /// No crash makes the log shorter.
    pub(crate) flushed: Lsn,
    /// The read saw no transaction that commits later. It matters only for a backfill's last chunk and its rereads.
    pub(crate) visible: Lsn,
}

/// What the worker does with the offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checkpoint {
    /// Commits it when it sees fit.
    Cover,
    /// Commits it before the next step.
    Commit,
}

impl Machine {
    pub(crate) fn new(policy: Policy, plan: Plan, opened: Opened, now_ms: i64) -> Result<Self, MustRepeat> {
        let Plan { mut offset, continues, is_taking_over, unverified, seen_end, sent_end, gap, .. } = plan;
        if !continues {
            offset.progress = Progress::at(opened.position);
        }
        // Another publication need not have the last delivered transaction. The survey reports a gap for it.
        let publication = opened.survey.as_ref().and_then(|survey| survey.publication).map(|it| it.id);
        let has_publication = offset.tables().is_none_or(|tables| tables.publication.map(|it| it.id) == publication);
        let transactions = Transactions::new(&offset.progress, unverified.filter(|_| has_publication), is_taking_over);
        let phase = match &offset.cursor {
            Some(cursor) if opened.survey.is_some() && offset.progress.end < opened.position => {
                let omits = match policy.snapshot_mode {
                    _ if cursor.is_exact => Omits::All,
                    SnapshotMode::Always => Omits::Nothing,
                    _ => Omits::Incomplete,
                };
                let unread = Unread::new(opened.unread, opened.order, cursor, omits)?;
                Phase::CatchingUp { until: opened.position, unread }
            }
            Some(_) => Phase::Snapshot { is_covered: true },
            None if opened.survey.is_some() => Phase::Streaming,
            None => Phase::Finished,
        };
        // Before the first record, so that a restart knows from where the records' changes must be replayed.
        let reported = Reported {
            progress: offset.progress,
            revision: 0,
            gaps: None,
            time_ms: now_ms,
            needs_commit: true,
            is_committed: false,
        };
        let removes_rows = policy.removes_rows.or(offset.began_empty.then_some(true));
        let mut ledger = Ledger::new(offset, seen_end, removes_rows, now_ms);
        gap.into_iter().for_each(|gap| ledger.report_gap(&gap, BTreeSet::new(), false));
        if let Some(survey) = &opened.survey {
            ledger.on_start(survey, if continues { &opened.added } else { &[] });
        }
        let survey = opened.survey.map(|survey| ledger.hold(survey));
        let mut machine = Self {
            policy,
            phase,
            ledger,
            transactions,
            rereads: Rereads::default(),
            survey,
            schedule: Schedule::new(now_ms),
            has_surveyed: false,
            reported,
            sent_end,
        };
        if matches!(machine.phase, Phase::Snapshot { .. }) {
            machine.apply_survey();
        }
        Ok(machine)
    }

    pub(crate) const fn offset(&self) -> &Offset {
        &self.ledger.offset
    }

    /// What to commit at a stop instead of `latest`, which covers every record that this run has sent.
    pub(crate) fn last_offset(&self, latest: Offset) -> Option<Offset> {
        (latest.sent_end == SENDING && latest.server_start_us == self.offset().server_start_us)
            .then(|| Offset { sent_end: self.sent_end, ..latest })
    }

    /// Changes with the offset's fields other than its progress. The positions within a batch share those fields, so
    /// such a change is a batch's last.
    pub(crate) const fn revision(&self) -> u64 {
        self.ledger.revision
    }

    /// Whether deletes and truncations are both published. `None` if the user must choose at the first truncation.
    pub(crate) const fn removes_rows(&self) -> Option<bool> {
        self.ledger.removes_rows
    }

    pub(crate) fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.ledger.notices)
    }

    /// For a gap that the database's side has found, and is about to report.
    pub(crate) fn record_gap(&mut self, description: &mut String) {
        *description = self.ledger.offset.record_gap(description, BTreeSet::new(), false, self.ledger.now_ms);
        self.ledger.revision += 1;
    }

    /// Takes the memory of withheld tables and columns, at the end of a batch. A restart may not see the same names.
    pub(crate) fn on_withheld(&mut self, withheld: Arc<str>) {
        if self.ledger.offset.withheld.as_ref() != Some(&withheld) {
            self.ledger.offset.withheld = Some(withheld);
            self.ledger.revision += 1;
            self.reported.needs_commit = true;
        }
    }

    /// See [`Ledger::on_earlier_records`]. It precedes the first step.
    pub(crate) fn on_earlier_records(&mut self, ends: BTreeMap<u32, Cut>, are_own: bool) {
        self.ledger.on_earlier_records(ends, are_own);
    }

    /// See [`Ledger::on_topics`]. It comes at the end of a batch, while no step is under way.
    pub(crate) fn on_topics(&mut self, ids: &BTreeMap<u32, u32>) {
        let revision = self.ledger.revision;
        self.ledger.on_topics(ids);
        self.reported.needs_commit |= self.ledger.revision != revision;
    }

    /// `now_ms` counts from 1970, and never decreases.
    pub(crate) fn next(&mut self, now_ms: i64) -> Step {
        self.ledger.now_ms = now_ms;
        match self.phase {
            Phase::Snapshot { .. } => return Step::ReadSnapshot,
            Phase::Finished => return Step::Idle,
            Phase::CatchingUp { .. } | Phase::Streaming => {}
        }
        // Must precede the next transaction, which queries may not see yet.
        if let Some((table, keys)) = self.rereads.first() {
            let transaction = self.transactions.current().expect("keys belong to a transaction").transaction;
            return Step::Reread { table, keys: keys.clone(), transaction };
        }
        if self.transactions.is_committing() {
            return Step::CompleteTransaction;
        }
        if self.has_reached_survey() {
            self.apply_survey();
        }
        if self.is_survey_due() {
            return Step::Survey;
        }
        match (self.backfill_task(), self.ledger.offset.backfills.queue.front()) {
            (Some(Task::ListWriters), Some(backfill)) => Step::ListWriters(backfill.table),
            (Some(Task::ReadChunk), Some(Backfill { table, erasure: Some(Erasure { start: None, .. }), .. })) => {
                if self.reported.is_committed {
                    return Step::Cut(*table);
                }
                self.reported.needs_commit = true;
                Step::Commit
            }
            (
                Some(Task::Finish),
                Some(Backfill { table, erasure: Some(Erasure { start: Some(start), cause, .. }), .. }),
            ) => Step::Erasure(*table, start.clone(), *cause),
            (Some(Task::ReadChunk), Some(backfill)) => Step::ReadChunk(backfill.clone(), self.ledger.reader.streamed()),
            (Some(Task::Finish), _) => {
                self.ledger.end_backfill(None);
                self.reported.needs_commit = true;
                self.next(now_ms)
            }
            _ => Step::Stream,
        }
    }

    /// Whether to report the offset with a batch, after each step.
    pub(crate) fn checkpoint(&mut self, has_records: bool) -> Option<Checkpoint> {
        self.reported.is_committed &= !has_records;
        let offset = &self.ledger.offset;
        let reported = &self.reported;
        let is_covered = !matches!(self.phase, Phase::Snapshot { is_covered: false }) && self.rereads.first().is_none();
        let has_advanced = reported.progress != offset.progress;
        // Only Debezium's own offset says that its last change may have to be repeated.
        if !is_covered || (self.transactions.is_resuming() && !has_advanced && !has_records) {
            return None;
        }
        let has_changed = has_advanced || reported.revision != self.ledger.revision;
        let overdue_ms = self.ledger.now_ms - reported.time_ms - IDLE_OFFSET_INTERVAL_MS;
        let is_due =
            || overdue_ms >= 0 && overdue_ms >= (stored::tables_bytes(offset) / IDLE_OFFSET_BYTES_PER_MS) as i64;
        // The status shows a gap at once. A restart that replayed its cause would report it a second time.
        let gaps = offset.gaps.as_ref().map(|gaps| gaps.count);
        let checkpoint = match reported.needs_commit {
            true => Checkpoint::Commit,
            false if has_records || gaps != reported.gaps || (has_changed && is_due()) => Checkpoint::Cover,
            false => return None,
        };
        let progress = offset.progress;
        let revision = self.ledger.revision;
        let time_ms = self.ledger.now_ms;
        let is_committed = reported.is_committed || checkpoint == Checkpoint::Commit;
        self.reported = Reported { progress, revision, gaps, time_ms, needs_commit: false, is_committed };
        Some(checkpoint)
    }

    /// Whether a record that no change causes, such as a heartbeat, may be written now.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(self.phase, Phase::CatchingUp { .. } | Phase::Streaming)
            && !self.transactions.is_verifying()
            && !self.transactions.is_resuming()
            && self.rereads.first().is_none()
    }
}

/// The snapshot.
impl Machine {
    /// `cursor` lies after the rows that were written so far, if a restart could continue there.
    pub(crate) fn on_snapshot_rows(&mut self, cursor: Option<Cursor>, time_us: i64) {
        self.phase = Phase::Snapshot { is_covered: cursor.is_some() };
        self.ledger.offset.progress.time_us = time_us;
        if cursor.is_some() {
            self.ledger.offset.cursor = cursor;
            self.ledger.revision += 1;
        }
    }

    pub(crate) fn on_snapshot_complete(&mut self) {
        let has_stream = self.policy.snapshot_mode != SnapshotMode::InitialOnly;
        self.phase = if has_stream { Phase::Streaming } else { Phase::Finished };
        (self.ledger.offset.cursor, self.reported.needs_commit) = (None, true);
        self.ledger.notices.push(Notice::Progress("the snapshot is complete".to_owned()));
    }

    /// The rows that are left to the snapshot, while the stream catches up with it.
    pub(crate) fn unread(&self) -> Option<(&Unread, &Cursor)> {
        let Phase::CatchingUp { unread, .. } = &self.phase else { return None };
        Some((unread, self.ledger.offset.cursor.as_ref().expect("a snapshot has a cursor")))
    }

    /// For a change that [`Unread::concerns`]. The cursor has the effects of a replayed one already.
    pub(crate) fn omit_unread(&mut self, change: &ChangeFacts, is_replay: bool) -> Result<Omitted, MustRepeat> {
        let (Phase::CatchingUp { unread, .. }, Some(cursor)) = (&self.phase, &mut self.ledger.offset.cursor) else {
            return Ok(Omitted::default());
        };
        let mut next = cursor.clone();
        let omitted = unread.decide(&mut next, change)?;
        if !is_replay && next != *cursor {
            *cursor = next;
            self.ledger.revision += 1;
        }
        Ok(omitted)
    }

    /// Ends the catch-up if the log has no further message before `lsn`. Returns whether it did.
    fn catch_up(&mut self, lsn: Lsn) -> bool {
        let Phase::CatchingUp { until, .. } = self.phase else { return false };
        let has_caught_up = until <= lsn && self.transactions.is_between();
        if has_caught_up {
            self.transactions.skip_to(until, &mut self.ledger.offset.progress);
            self.ledger.offset.read_end = self.ledger.offset.read_end.max(until);
            (self.phase, self.reported.needs_commit) = (Phase::Snapshot { is_covered: true }, true);
            self.ledger.revision += 1;
            self.apply_survey();
        }
        has_caught_up
    }
}

/// The stream.
impl Machine {
    /// A new stream sends the transactions that commit at or after this position.
    pub(crate) fn stream_start(&self) -> Lsn {
        self.transactions.start(&self.ledger.offset.progress)
    }

    /// Whether the slot may be confirmed up to the committed offset. It would otherwise vouch for an unverified log.
    pub(crate) const fn may_confirm(&self) -> bool {
        !self.transactions.is_verifying()
    }

    /// Whether [`Step::Stream`] goes on.
    pub(crate) fn wants_messages(&self) -> bool {
        matches!(self.phase, Phase::CatchingUp { .. } | Phase::Streaming)
            && !self.transactions.is_committing()
            && !self.has_reached_survey()
            && !self.is_survey_due()
            && self.backfill_task().is_none()
    }

    pub(crate) const fn transaction(&self) -> Option<Commit> {
        self.transactions.current()
    }

    /// The progress so far, if a position within a batch may have it. Which changes a catch-up leaves out depends on
    /// its snapshot, so the counts of a transaction need the offset at the end of a batch.
    pub(crate) fn resume_point(&self) -> Option<Progress> {
        let needs_counts = self.unread().is_some() && self.policy.reports_transactions && self.transaction().is_some();
        Some(self.ledger.offset.progress).filter(|_| !needs_counts && self.rereads.first().is_none())
    }

    /// The events of the open transaction for each table, at the end of a batch.
    pub(crate) fn on_counts(&mut self, counts: impl FnOnce() -> Option<Vec<(String, i64)>>) {
        self.ledger.offset.counts = self.unread().and_then(|_| counts());
    }

    pub(crate) fn on_begin(&mut self, lsn: Lsn, commit: Commit) -> Result<Admission, StreamError> {
        self.record_loss(self.transactions.pass(commit.lsn))?;
        if self.catch_up(commit.lsn) {
            return Ok(Admission::Skip);
        }
        let has_record = self.policy.reports_transactions;
        let progress = &mut self.ledger.offset.progress;
        let admission = self.transactions.on_begin(lsn, commit, has_record, progress);
        self.rereads = Rereads::new(matches!(admission, Ok(Admission::Replay { .. })));
        self.record_loss(admission)
    }

    /// The stream has described a table, before a change of it. `shape` is `None` unless the table is captured.
    /// `columns` are the checksums of the captured ones.
    pub(crate) fn on_description(&mut self, table: u32, name: &str, shape: Option<u32>, columns: &[u32]) {
        let commit = self.transaction().map_or(self.ledger.offset.progress.end, |commit| commit.lsn);
        let revision = self.ledger.revision;
        self.ledger.on_description(table, name, shape, columns, commit);
        if shape.is_some() {
            // This snapshot lacks the table, but the next may have it, as after a restore that undoes its drop.
            let is_streamed = self.unread().is_some_and(|(it, at)| at.table <= table && !it.concerns(table, true));
            if let Some(cursor) = self.ledger.offset.cursor.as_mut().filter(|it| it.is_exact && is_streamed) {
                self.ledger.revision += u64::from(cursor.streamed.insert(table));
            }
            // The next run must know which topics have records, whatever its settings are.
            self.reported.needs_commit |= self.ledger.revision != revision;
            self.schedule.due_ms = self.schedule.earliest_ms;
        }
    }

    /// Precedes the records that depend on it.
    pub(crate) fn on_sighting(&mut self, table: u32, sighting: Sighting) {
        let commit = self.transaction().map_or(self.ledger.offset.progress.end, |commit| commit.lsn);
        let revision = self.ledger.revision;
        self.ledger.on_sighting(table, sighting, commit);
        if self.ledger.revision != revision {
            (self.reported.needs_commit, self.schedule.due_ms) = (true, self.schedule.earliest_ms);
        }
    }

    /// A change of a row in `table`, a truncate or a logical message. A signal counts as captured.
    pub(crate) fn on_change(
        &mut self,
        lsn: Lsn,
        kind: MessageKind,
        table: Option<u32>,
        is_captured: bool,
    ) -> Result<Admission, StreamError> {
        if let Some((backfill, commit)) = self.ledger.offset.backfills.queue.front().zip(self.transaction())
            && table.is_none_or(|table| table == backfill.table)
        {
            self.ledger.reader.on_change(commit.transaction);
        }
        self.transactions.on_change(lsn, kind, is_captured, &mut self.ledger.offset.progress)
    }

    /// Follows a truncate that was admitted for writing. `has_records` says whether it has become records.
    pub(crate) fn on_truncate(&mut self, tables: &[u32], has_records: bool) {
        self.ledger.on_truncate(tables, has_records && self.policy.merges_topics);
        self.survey.iter_mut().for_each(|survey| survey.truncated.extend(tables));
    }

    /// Follows the insert of a signal that was admitted for writing.
    pub(crate) fn on_signal(&mut self, signal: Signal) {
        self.ledger.offset.signals.push(signal);
        self.ledger.revision += 1;
    }

    /// The keys that the open transaction has to read again.
    pub(crate) const fn rereads(&mut self) -> &mut Rereads {
        &mut self.rereads
    }

    /// Whether a target may lack the large values of a row that moves to another key.
    pub(crate) fn is_backfilling(&self, table: u32) -> bool {
        self.ledger
            .offset
            .backfills
            .queue
            .iter()
            .any(|backfill| backfill.table == table && !backfill.follows_snapshot())
    }

    /// Returns whether [`Machine::complete_transaction`] can follow at once.
    pub(crate) fn on_commit(&mut self, end: Lsn) -> Result<bool, StreamError> {
        self.transactions.on_commit(end)?;
        Ok(self.transactions.is_committing() && self.rereads.first().is_none())
    }

    /// Returns the end of the transaction's commit.
    pub(crate) fn complete_transaction(&mut self) -> Lsn {
        assert!(self.rereads.first().is_none(), "a transaction's keys are read before it completes");
        self.transactions.complete(&mut self.ledger.offset.progress)
    }

    /// A logical message outside transactions.
    pub(crate) fn on_message(
        &mut self,
        message: LogicalMessage,
        time_us: i64,
        is_captured: bool,
    ) -> Result<Admission, StreamError> {
        let before = Lsn(message.end.0.saturating_sub(1));
        self.record_loss(self.transactions.pass(before))?;
        if self.catch_up(before) {
            return Ok(Admission::Skip);
        }
        let admission = self.transactions.on_message(message, time_us, is_captured, &mut self.ledger.offset.progress);
        self.record_loss(admission)
    }

    /// The server has sent all transactions that committed before `end`.
    pub(crate) fn on_keepalive(&mut self, end: Lsn) -> Result<(), StreamError> {
        self.record_loss(self.transactions.pass(end))?;
        if !self.catch_up(end) {
            self.transactions.on_keepalive(end, &mut self.ledger.offset.progress);
        }
        Ok(())
    }

    /// After [`StreamError::Lost`], the offset must be committed, and the run ends.
    fn record_loss<T>(&mut self, outcome: Result<T, StreamError>) -> Result<T, StreamError> {
        if let Err(StreamError::Lost(loss)) = &outcome {
            self.ledger.record_loss(loss.to_string());
        }
        outcome
    }
}

/// Surveys, and reads between the stream's messages.
impl Machine {
    /// `None` if the catalog could not be read this time.
    pub(crate) fn on_survey(&mut self, survey: Option<CatalogSurvey>, now_ms: i64) {
        self.schedule.on_survey(self.ledger.now_ms, now_ms);
        self.survey = survey.map(|survey| self.ledger.hold(survey));
    }

    pub(crate) fn on_writers(&mut self, writers: BTreeSet<u32>) {
        if self.ledger.reader.on_writers(writers, self.ledger.now_ms) {
            self.warn_of_wait();
        }
    }

    pub(crate) fn on_chunk(&mut self, chunk: Chunk) {
        let ledger = &mut self.ledger;
        match chunk {
            Chunk::Read { last, is_last, end } => {
                let backfill = ledger.offset.backfills.queue.front_mut().expect("a backfill is running");
                backfill.last = last.or(backfill.last.take());
                ledger.offset.read_end = ledger.offset.read_end.max(end.flushed);
                ledger.reader.on_chunk(if is_last { end.visible } else { end.flushed }, is_last);
                ledger.revision += 1;
            }
            Chunk::Busy => {
                if ledger.reader.on_busy(ledger.now_ms) {
                    self.warn_of_wait();
                }
            }
            Chunk::Unreadable(cause) => ledger.end_backfill(Some(cause)),
        }
    }

    pub(crate) fn on_cut(&mut self, start: Cut) {
        let backfill = self.ledger.offset.backfills.queue.front_mut().expect("a backfill is running");
        backfill.erasure.as_mut().expect("it has an erasure").start = Some(start);
        self.ledger.revision += 1;
    }

    pub(crate) fn on_erasure(&mut self, has_marker: bool) {
        if !has_marker {
            let backfill = self.ledger.offset.backfills.queue[0].clone();
            self.ledger.abandon_erasure(&backfill, "no marker can have a key of its type");
        }
        self.ledger.end_backfill(None);
        self.reported.needs_commit = true;
    }

    /// `end` is `None` if the keys cannot be read, which is a gap.
    pub(crate) fn on_reread(&mut self, end: Option<ReadEnd>) {
        let table = self.rereads.remove_first().expect("keys were pending");
        let offset = &mut self.ledger.offset;
        // It may have found a row that the snapshot has not read.
        if let Some(cursor) = &mut offset.cursor {
            cursor.streamed.insert(table);
        }
        if let Some(end) = end {
            offset.read_end = offset.read_end.max(end.flushed);
            if offset.backfills.queue.front().is_some_and(|backfill| backfill.table == table) {
                self.ledger.reader.on_reread(end.visible);
            }
        }
        self.ledger.revision += 1;
    }

    fn is_between_transactions(&self) -> bool {
        matches!(self.phase, Phase::Streaming)
            && self.transactions.is_between()
            && self.ledger.offset.progress.partial.is_none()
    }

    fn has_reached_survey(&self) -> bool {
        let end = self.ledger.offset.progress.end;
        self.is_between_transactions() && self.survey.as_ref().is_some_and(|pending| pending.survey.position <= end)
    }

    fn is_survey_due(&self) -> bool {
        let Schedule { earliest_ms, due_ms, .. } = self.schedule;
        let due_ms = if self.ledger.offset.signals.is_empty() { due_ms } else { earliest_ms };
        self.is_between_transactions() && self.survey.is_none() && due_ms <= self.ledger.now_ms
    }

    fn apply_survey(&mut self) {
        let Some(survey) = self.survey.take() else { return };
        let revision = self.ledger.revision;
        self.ledger.apply(survey);
        self.has_surveyed = true;
        self.reported.needs_commit |= self.ledger.revision != revision;
    }

    fn backfill_task(&self) -> Option<Task> {
        let Offset { backfills, signals, progress, .. } = &self.ledger.offset;
        let is_active = !backfills.queue.is_empty() && !backfills.is_paused && signals.is_empty();
        if !is_active || !self.has_surveyed || !self.is_between_transactions() {
            return None;
        }
        self.ledger.reader.task(&backfills.queue[0], progress.end, self.ledger.now_ms)
    }

    fn warn_of_wait(&mut self) {
        let name = self.ledger.name(self.ledger.offset.backfills.queue[0].table);
        let warning = format!("the incremental snapshot of {name} has had to wait for a transaction on that table");
        self.ledger.notices.push(Notice::Warning(warning));
    }
}
