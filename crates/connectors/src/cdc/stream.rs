//! Turns the slot's messages into records, and advances the offset with them.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};
use vltava_host::clock;

use super::catalog::{self, Definition};
use super::connection::Connection;
use super::events::{Operation, Provenance};
use super::offset::{Lsn, MessageKind, Offset, Partial, Progress};
use super::pgoutput::{Cell, Change, Message, Relation};
use super::publication::identity_warning;
use super::replication::{Frame, Replication};
use super::settings::NO_SIGNALS;
use super::shared_keys::{Reread, SharedKeys};
use super::slot::Loss;
use super::snapshot::Snapshot;
use super::source::{Budget, POLL_TIMEOUT, Session};
use super::table::{Table, Uniqueness, key_columns};
use super::unread::Unread;
use crate::{Position, SourceBatch};

/// An offset that advances without records is reported this often, so that other databases' WAL costs few commits.
const IDLE_OFFSET_INTERVAL: Duration = Duration::from_secs(1);

/// The server sends each message by itself. Letting some gather saves wake-ups and small batches.
const LINGER: Duration = Duration::from_millis(1);

/// A commit is in the WAL before other sessions see it: briefly, or until a synchronous standby has answered.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(60);
const VISIBILITY_INTERVAL: Duration = Duration::from_millis(10);

/// Whether `synchronous_standby_names` matches this connector. `sync_state` would be hidden from most users, and is
/// `async` until the first confirmation.
pub(super) const MAY_BE_SYNCHRONOUS: &str = "current_setting('synchronous_standby_names') ~* '[*]|vltava-connect'";

pub(super) struct Stream {
    pub(super) replication: Replication,
    /// By OID. `None` for a table that is not captured.
    tables: HashMap<u32, Option<Table>>,
    /// The tables that the catalog did not show as they were described. They are read again in the next transaction.
    unseen: HashMap<u32, Relation>,
    /// The latest message of the open transaction.
    current: Option<Partial>,
    /// The server sends an interrupted transaction from its start. Its messages up to this one are skipped.
    handled: Option<Partial>,
    /// Debezium gives all records of a change the same offset, so some of the last change's may be missing.
    repeats_last_group: bool,
    catch_up: Option<CatchUp>,
    shared_keys: SharedKeys,
    /// For tables whose key has a new unique index, a position at which the index existed.
    constrained_at: HashMap<u32, Lsn>,
    /// While it runs, it has the session's connection.
    reread: Option<Reread>,
    /// A commit that waits for the shared keys of its transaction to be read.
    held: Option<Frame>,
    reported: (Progress, Instant),
}

/// Brings the rows that were read before up to the position of a new snapshot.
pub(super) struct CatchUp {
    pub(super) snapshot: Snapshot,
    pub(super) unread: Unread,
}

impl Stream {
    pub(super) async fn open(session: &mut Session, catch_up: Option<CatchUp>) -> anyhow::Result<Self> {
        let (progress, slot) = (session.offset.progress, &session.options.slot);
        slot.idle_state(&mut session.sql).await?;
        let replication = Replication::start(&session.options, session.server_version, progress.end).await?;
        // The server would silently start at a slot that is ahead. Only now can nobody else move it.
        if let Some(loss) = Loss::find(slot.state(&mut session.sql).await?.as_ref(), progress.end) {
            return Err(slot.refuse(&loss, progress.end));
        }
        session.events.provenance = Provenance { last_commit: session.last_commit.take(), ..Provenance::default() };
        Ok(Self {
            replication,
            tables: HashMap::new(),
            current: None,
            handled: progress.partial,
            repeats_last_group: session.is_taking_over,
            catch_up,
            shared_keys: SharedKeys::default(),
            constrained_at: HashMap::new(),
            reread: None,
            held: None,
            unseen: HashMap::new(),
            reported: (progress, Instant::now()),
        })
    }

    /// Returns whether the stream has caught up with the snapshot.
    pub(super) async fn poll(&mut self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<bool> {
        if !self.is_settled() {
            return self.read_shared_keys(session, batch).await.map(|()| false);
        }
        let (mut budget, mut has_caught_up, started) = (Budget::default(), false, Instant::now());
        let (mut has_lingered, first) = (false, session.offset.clone());
        // For each record, its message's position, and the progress before it if it is the message's first.
        let mut marks: Vec<(Lsn, Option<Progress>)> = Vec::new();
        // The positions of a batch share one cursor, so a change of it is the batch's last.
        while !has_caught_up && !budget.is_spent(batch) && first.cursor == session.offset.cursor {
            let frame = match self.held.take().map(Ok).or_else(|| self.replication.next().now_or_never()) {
                Some(frame) => frame?,
                None if started.elapsed() >= POLL_TIMEOUT => break,
                None if !batch.records.is_empty() => {
                    if std::mem::replace(&mut has_lingered, true) {
                        break;
                    }
                    sleep(LINGER).await;
                    continue;
                }
                None => match timeout(POLL_TIMEOUT, self.replication.next()).await {
                    Ok(frame) => frame?,
                    Err(_) => break,
                },
            };
            let (lsn, data) = match frame {
                Frame::Data(lsn, data) => (lsn, data),
                Frame::Keepalive(end) => {
                    has_caught_up = self.on_keepalive(end, &mut session.offset.progress);
                    continue;
                }
            };
            let message = Message::parse(&data).with_context(|| format!("cannot parse the message at {lsn}"))?;
            let before = self.resume_point(session);
            if self.shared_keys.has_pending() && matches!(message, Message::Commit { .. }) {
                self.held = Some(Frame::Data(lsn, data.clone()));
                break;
            }
            has_caught_up = self.is_beyond_snapshot(lsn, &message);
            if !has_caught_up {
                budget.spend(data.len(), cell_count(&message));
                self.on_message(lsn, message, session, batch).await?;
            }
            if marks.len() < batch.records.len() {
                // Records that are sent again lie before the offset, which must not be rewritten ahead of them.
                marks.push((lsn, before.filter(|before| *before != session.offset.progress)));
                marks.resize(batch.records.len(), (lsn, None));
            }
        }
        if first.progress != session.offset.progress {
            let counts = session.events.counts.clone().filter(|_| self.catch_up.is_some());
            session.offset.counts = counts.map(Vec::from_iter);
        }
        let (base, prefix) = (session.offset.clone(), session.options.naming.prefix.clone());
        batch.set_positions(move |index| match marks.get(index) {
            Some((lsn, before)) => position(*lsn, *before, &first, &prefix),
            None => Position::new("a heartbeat", Some(base.to_offsets(&prefix))),
        });
        if let Some(catch_up) = self.catch_up.as_ref().filter(|_| has_caught_up) {
            session.offset.progress = Progress { end: catch_up.snapshot.lsn, partial: None, ..session.offset.progress };
            session.commit(batch);
        }
        let (reported, reported_at) = self.reported;
        let is_due = reported != session.offset.progress && reported_at.elapsed() >= IDLE_OFFSET_INTERVAL;
        if (is_due || !batch.records.is_empty()) && self.is_settled() {
            session.cover(batch);
            self.reported = (session.offset.progress, Instant::now());
        }
        Ok(has_caught_up)
    }

    /// The snapshot with which the stream has caught up.
    pub(super) fn into_snapshot(self) -> Option<Snapshot> {
        self.catch_up.map(|catch_up| catch_up.snapshot)
    }

    /// Whether Debezium's last change may still have to be repeated, which only its own offset says.
    pub(super) fn is_resuming(&self) -> bool {
        self.repeats_last_group && self.handled.is_some()
    }

    /// Whether the offset covers all messages so far, and the session's connection is free.
    pub(super) fn is_settled(&self) -> bool {
        self.reread.is_none() && !self.shared_keys.has_pending()
    }

    /// The progress so far, if a position within a batch may have it. Which changes a catch-up leaves out depends on
    /// its snapshot, so the counts of a transaction need the offset at the end of a batch.
    fn resume_point(&self, session: &Session) -> Option<Progress> {
        let needs_counts = self.catch_up.is_some() && session.events.counts.is_some();
        Some(session.offset.progress).filter(|_| !needs_counts && !self.shared_keys.has_pending())
    }

    /// Must precede the next transaction, which queries may not see yet.
    async fn read_shared_keys(&mut self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<()> {
        if let Some(reread) = &self.reread {
            if reread.poll(session, batch).await? {
                self.reread = None;
            }
        } else if let Some(pending) = self.shared_keys.take_pending() {
            // It may find a row that the snapshot has not read.
            if let Some(cursor) = &mut session.offset.cursor {
                cursor.streamed.insert(pending.oid);
            }
            let is_visible = wait_until_visible(&mut session.sql, self.current).await?;
            self.reread = pending.read(is_visible, session, batch).await?;
        }
        if self.is_settled() {
            session.cover(batch);
        }
        Ok(())
    }

    /// Returns whether the stream has caught up with the snapshot.
    fn on_keepalive(&self, end: Lsn, progress: &mut Progress) -> bool {
        let has_caught_up =
            self.current.is_none() && self.catch_up.as_ref().is_some_and(|catch_up| catch_up.snapshot.lsn <= end);
        if self.current.is_none() && progress.partial.is_none() && !has_caught_up {
            progress.end = progress.end.max(end);
        }
        has_caught_up
    }

    fn is_beyond_snapshot(&self, lsn: Lsn, message: &Message<'_>) -> bool {
        self.catch_up.as_ref().is_some_and(|catch_up| match message {
            Message::Begin { commit_lsn, .. } => catch_up.snapshot.lsn <= *commit_lsn,
            // The position of a logical message is the end of its record.
            Message::Logical { is_transactional: false, .. } => catch_up.snapshot.lsn < lsn,
            _ => false,
        })
    }

    async fn on_message(
        &mut self,
        lsn: Lsn,
        message: Message<'_>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let provenance = &mut session.events.provenance;
        let kind = match &message {
            Message::Type => return Ok(()),
            Message::Relation(relation) => return self.on_relation(relation, session, batch).await,
            Message::Origin { lsn, name } => {
                provenance.origin = Some(((*name).to_owned(), *lsn));
                return Ok(());
            }
            Message::Commit { end } => {
                provenance.lsn = *end;
                session.events.commit(batch);
                self.complete(*end, session);
                return Ok(());
            }
            Message::Logical { is_transactional: false, prefix, content } => {
                let time_us = clock::now().0 * 1000;
                *provenance = Provenance { time_us, lsn, last_commit: Some(lsn), ..Provenance::default() };
                session.events.message(prefix, content, batch);
                self.complete(lsn, session);
                return Ok(());
            }
            Message::Begin { time_us, id, .. } => {
                (provenance.time_us, provenance.transaction, provenance.origin) = (*time_us, Some((*id).into()), None);
                self.current = Some(Partial { transaction: *id, lsn, count: 0, kind: MessageKind::Begin });
                if self.handled.is_some_and(|handled| handled.transaction == *id) {
                    self.shared_keys = SharedKeys::resumed();
                }
                MessageKind::Begin
            }
            Message::Change(Change { is_update: true, .. }) => MessageKind::Update,
            Message::Change(Change { new: Some(_), .. }) => MessageKind::Insert,
            Message::Change(_) => MessageKind::Delete,
            Message::Truncate { .. } => MessageKind::Truncate,
            Message::Logical { .. } => MessageKind::Message,
        };
        provenance.lsn = lsn;
        if kind == MessageKind::Begin {
            for relation in std::mem::take(&mut self.unseen).values() {
                self.on_relation(relation, session, batch).await?;
            }
        }
        let current = self.current.as_mut().context("a change arrived outside a transaction")?;
        let count = if current.lsn == lsn { current.count } else { 0 } + u64::from(kind != MessageKind::Begin);
        *current = Partial { lsn, count, kind, ..*current };
        let current = *current;
        match self.handled.filter(|handled| handled.includes(current)) {
            Some(handled) => self.replay(handled, current, message, session, batch).await,
            None => {
                self.write(lsn, message, session, batch).await?;
                // Without metadata, a BEGIN has no record. One with an origin has no position.
                if kind != MessageKind::Begin || session.options.has_transaction_metadata {
                    let progress = &mut session.offset.progress;
                    let lsn = if lsn == Lsn(0) { progress.end } else { lsn };
                    (progress.partial, progress.time_us) =
                        (Some(Partial { lsn, ..current }), session.events.provenance.time_us);
                }
                Ok(())
            }
        }
    }

    /// A message that an earlier run has handled. It still counts in the transaction's metadata.
    async fn replay(
        &mut self,
        handled: Partial,
        current: Partial,
        message: Message<'_>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let may_be_incomplete = self.repeats_last_group && handled.lsn == current.lsn;
        if may_be_incomplete || session.options.has_transaction_metadata {
            let (mut discarded, cursor) = (SourceBatch::default(), session.offset.cursor.clone());
            self.write(current.lsn, message, session, &mut discarded).await?;
            (session.offset.cursor, self.shared_keys) = (cursor, SharedKeys::resumed());
            if let Some((counts, stored)) = session.events.counts.as_mut().zip(session.offset.counts.clone()) {
                *counts = stored.into_iter().collect();
            }
            if may_be_incomplete && discarded.records.len() > 1 {
                batch.records.append(&mut discarded.records);
            }
        }
        Ok(())
    }

    fn complete(&mut self, end: Lsn, session: &mut Session) {
        let Provenance { time_us, last_commit, .. } = &mut session.events.provenance;
        *last_commit = Some(end);
        session.offset.progress =
            Progress { end: end.max(session.offset.progress.end), time_us: *time_us, partial: None };
        self.current = None;
        self.shared_keys = SharedKeys::default();
        self.repeats_last_group = false;
    }

    async fn write(
        &mut self,
        lsn: Lsn,
        message: Message<'_>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        match message {
            Message::Begin { .. } => session.events.begin(batch),
            Message::Logical { prefix, content, .. } => session.events.message(prefix, content, batch),
            Message::Change(change) => self.on_change(lsn, change, session, batch).await?,
            Message::Truncate { tables } => {
                let unread =
                    self.catch_up.as_ref().map(|catch_up| &catch_up.unread).zip(session.offset.cursor.as_ref());
                let is_omitted = |oid: u32| unread.is_some_and(|(unread, cursor)| unread.omits_truncate(cursor, oid));
                for oid in tables.into_iter().filter(|oid| !is_omitted(*oid)) {
                    if let Some(table) = self.tables.get(&oid).context("a truncated table was not described")? {
                        session.events.truncate(table, batch);
                    }
                }
            }
            Message::Commit { .. } | Message::Origin { .. } | Message::Relation(_) | Message::Type => {}
        }
        Ok(())
    }

    /// `ALTER TABLE` itself sends nothing. The table is described again before its next change.
    async fn on_relation(
        &mut self,
        relation: &Relation,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let options = &session.options;
        let needs_identity =
            [Operation::Update, Operation::Delete].iter().any(|operation| !options.skipped.contains(operation));
        if needs_identity && relation.identity != 'f' && !relation.columns.iter().any(|column| column.is_identity) {
            batch.warn(identity_warning(std::slice::from_ref(&relation.name)));
        }
        if options.signal_table.as_ref().is_some_and(|table| *table == relation.name.to_string()) {
            batch.warn(format!("a signal in {} was ignored: {NO_SIGNALS}", relation.name));
        }
        let entry = self.tables.entry(relation.oid).or_default();
        if !options.captures(&relation.name) {
            *entry = None;
            return Ok(());
        }
        let is_visible = wait_until_visible(&mut session.sql, self.current).await?;
        let previous = entry.as_ref().map(|table| &table.definition);
        let (definition, has_columns) = Definition::of_relation(&mut session.sql, relation, previous).await?;
        self.unseen.remove(&relation.oid);
        if !is_visible && !has_columns {
            self.unseen.insert(relation.oid, relation.clone());
            if relation.identity == 'f' && definition.key.is_empty() {
                batch.report_gap(format!(
                    "records of {} may lack their key, because the transaction that defines it waits for this connector; \
                     leave the connector out of synchronous_standby_names",
                    relation.name
                ));
            }
        }
        let lacks_key = relation.identity == 'f' && key_columns(&definition, options).is_empty();
        if is_visible
            && !has_columns
            && lacks_key
            && previous.is_none()
            && catalog::table(&mut session.sql, relation.oid).await?.is_none()
        {
            batch.report_gap(format!("records of {} may lack their key, because the table was dropped", relation.name));
        }
        if previous == Some(&definition) {
            return Ok(());
        }
        let table = entry.insert(Table::new(definition, options, batch)?);
        if let Uniqueness::After(transaction) = table.uniqueness
            && let Some(end) = options.slot.position_after(&mut session.sql, transaction).await?
        {
            self.constrained_at.insert(relation.oid, end);
        }
        let identity = &table.definition.row_identity;
        if needs_identity && !identity.is_empty() && table.key_names().any(|name| !identity.contains(name)) {
            let (name, statement) = (&relation.name, table.identity_statement());
            batch.warn(format!(
                "a delete from {name} would lack its key, and stop the task, and a change of the key would leave the \
                 old one in the targets; run {statement}"
            ));
        }
        Ok(())
    }

    async fn on_change(
        &mut self,
        lsn: Lsn,
        mut change: Change<'_>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let (oid, resume) = (change.table, self.resume_point(session));
        let Some(table) = self.tables.get_mut(&oid).context("a changed table was not described")? else {
            return Ok(());
        };
        for row in [&change.old, &change.new].into_iter().flatten() {
            ensure!(
                row.len() == table.definition.columns.len(),
                "a row of {} has other columns",
                table.definition.name
            );
            if !table.admits(row) {
                let mut definition = table.definition.clone();
                definition.admit(&mut session.sql, row).await?;
                *table = Table::new(definition, &session.options, batch)?;
            }
        }
        let (table, has_old_row, has_new_row) = (&*table, change.old.is_some(), change.new.is_some());
        if let (Some(old), Some(new)) = (&change.old, &mut change.new) {
            let unchanged =
                new.iter_mut().zip(old).filter(|(new, old)| **new == Cell::Unchanged && old.text().is_some());
            unchanged.for_each(|(new, old)| *new = *old);
        }
        if let Some(CatchUp { snapshot, unread }) = &mut self.catch_up {
            unread.filter(snapshot, session, table, &mut change).await?;
        }
        let Change { old, new, is_update, .. } = change;
        let moves = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| table.changes_key(old, new));
        // An update that lost its old row above has moved a row into the part that was read.
        let creates = moves || !is_update || (has_old_row && old.is_none());
        let precedes_index = self.constrained_at.get(&oid).is_some_and(|end| lsn < *end);
        if precedes_index || table.uniqueness == Uniqueness::Deferrable {
            if precedes_index || (has_new_row && new.is_none()) {
                self.shared_keys.reread_all_keys();
            }
            if creates || new.is_none() {
                self.shared_keys.note(oid, table, [old.as_deref(), new.as_deref()]);
            }
        }
        let events = &mut session.events;
        let written = match (old.as_deref(), new.as_deref()) {
            (Some(old), Some(new)) if moves => events.change_key(table, old, new, batch),
            (_, Some(new)) if creates => events.create(table, Operation::Create, new, batch),
            (old, Some(new)) => events.update(table, old, new, batch),
            (Some(old), None) => events.delete(table, old, batch),
            (None, None) => Ok(()),
        };
        if let Err(error) = written {
            let position = position(lsn, resume, &session.offset, &session.options.naming.prefix);
            session.reject(position, &error.context(format!("table {}", table.definition.name)), batch);
        }
        Ok(())
    }
}

fn position(lsn: Lsn, before: Option<Progress>, base: &Offset, prefix: &str) -> Position {
    let resume = before.map(|progress| Offset { progress, ..base.clone() }.to_offsets(prefix));
    Position::new(format!("the change at WAL position {lsn}"), resume)
}

fn cell_count(message: &Message<'_>) -> usize {
    let Message::Change(Change { old, new, .. }) = message else { return 0 };
    [old, new].into_iter().flatten().map(Vec::len).sum()
}

/// Waits until queries see the effects of the transaction that is being streamed. Its lock is released after that.
/// Returns false instead if the transaction may be waiting for this connector.
async fn wait_until_visible(connection: &mut Connection, current: Option<Partial>) -> anyhow::Result<bool> {
    let Some(Partial { transaction, .. }) = current else { return Ok(true) };
    let query = format!("SELECT 1 FROM pg_locks WHERE transactionid = '{transaction}' AND mode = 'ExclusiveLock'");
    let deadline = Instant::now() + VISIBILITY_TIMEOUT;
    while connection.row(&query).await?.is_some() {
        if connection.row(&format!("SELECT 1 WHERE {MAY_BE_SYNCHRONOUS}")).await?.is_some() {
            return Ok(false);
        }
        ensure!(Instant::now() < deadline, "transaction {transaction} still waits for synchronous_standby_names");
        sleep(VISIBILITY_INTERVAL).await;
    }
    Ok(true)
}
