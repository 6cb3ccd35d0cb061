//! Passes the slot's messages to the machine, and writes the records of those that it admits.

use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};
use vltava_connect_api::{Position, SourceBatch};
use vltava_host::clock;

use super::change::{Changes, Context};
use super::descriptions::Descriptions;
use super::endpoint::Protocol;
use super::monitor::Watchdog;
use super::pgoutput::{Change, Message};
use super::replication::{Frame, Replication};
use super::session::{Budget, Database, POLL_TIMEOUT, Session, to_offsets};
use super::snapshot::Snapshot;
use super::topics;
use crate::cdc::machine::offset::Offset;
use crate::cdc::machine::position::{Commit, LogicalMessage, Lsn, MessageKind, Progress};
use crate::cdc::machine::signal::Signal;
use crate::cdc::machine::transactions::Admission;
use crate::cdc::records::events::Provenance;
use crate::cdc::records::row::Cell;

/// The server sends each message by itself. Letting some gather saves wake-ups and small batches.
const LINGER: Duration = Duration::from_millis(1);

const UNCHOSEN: &str = "and its topic may feed an archive, because the connector had offsets or its topics had records \
    before; set skipped.operations=none to publish truncations, or skipped.operations=t to leave them out";

pub(crate) struct Stream {
    pub(crate) replication: Replication,
    pub(crate) changes: Changes,
    descriptions: Descriptions,
}

/// A message's position, and the progress before it if a restart could continue there.
#[derive(Clone, Copy)]
struct Mark {
    lsn: Lsn,
    before: Option<Progress>,
}

impl Stream {
    pub(crate) async fn open(session: &mut Session, last_commit: Option<Lsn>, alive: Watchdog) -> anyhow::Result<Self> {
        let Database { endpoint, slot, publication } = &session.database;
        let start = session.machine.stream_start();
        slot.idle_position(&mut session.sql).await?;
        let connection = endpoint.connect(Protocol::Replication).await?;
        let names = [&*slot.name, &*publication.name];
        let replication = Replication::start(connection, names, session.server_version, start, alive).await?;
        // The server would silently start at a slot that is ahead. Only now can nobody else move it.
        let position = slot.position(&mut session.sql).await?;
        position.check(start).map_err(|loss| slot.refuse(&loss, position))?;
        let lsn = session.machine.offset().progress.end;
        session.events.provenance = Provenance { lsn, last_commit, ..Provenance::default() };
        Ok(Self { replication, changes: Changes::default(), descriptions: Descriptions::default() })
    }

    /// `snapshot` is the one with which the stream catches up.
    pub(crate) async fn poll(
        &mut self,
        session: &mut Session,
        mut snapshot: Option<&mut Snapshot>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let first = session.machine.offset().clone();
        let revision = session.machine.revision();
        let mut budget = Budget::after(&first);
        let mut marks = Vec::new();
        let mut has_lingered = false;
        let started = Instant::now();
        while session.machine.wants_messages() && session.machine.revision() == revision && !budget.is_spent(batch) {
            let frame = match self.replication.next().now_or_never() {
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
                    session.machine.on_keepalive(end)?;
                    continue;
                }
            };
            let message = Message::parse(&data).with_context(|| format!("cannot parse the message at {lsn}"))?;
            budget.spend(data.len(), cell_count(&message));
            let mark = Mark { lsn, before: session.machine.resume_point() };
            self.on_message(message, mark, session, snapshot.as_deref_mut(), batch).await?;
            if marks.len() < batch.records.len() {
                // Records that are sent again lie before the offset, which must not be rewritten ahead of them.
                marks.push(Mark { lsn, before: mark.before.filter(|it| *it != session.machine.offset().progress) });
                marks.resize(batch.records.len(), Mark { lsn, before: None });
            }
        }
        if first.progress != session.machine.offset().progress {
            session.machine.on_counts(|| session.events.counts.clone().map(Vec::from_iter));
        }
        let prefix = session.options.naming.prefix.clone();
        batch.set_positions(move |index| match marks.get(index) {
            Some(mark) => mark.position(&first, &prefix),
            None => Position::new("a heartbeat", None),
        });
        Ok(())
    }

    async fn on_message(
        &mut self,
        message: Message<'_>,
        mark: Mark,
        session: &mut Session,
        snapshot: Option<&mut Snapshot>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let Session { machine, options, events, .. } = &mut *session;
        let lsn = mark.lsn;
        let admission = match &message {
            Message::Type => return Ok(()),
            Message::Relation(relation) => return self.descriptions.on_relation(relation, session, batch).await,
            Message::Origin { lsn, name } => {
                events.provenance.origin = Some((name.to_string(), *lsn));
                return Ok(());
            }
            Message::Commit { end } => {
                if machine.on_commit(*end)? {
                    complete_transaction(session, batch);
                }
                return Ok(());
            }
            Message::Logical { is_transactional: false, prefix, content } => {
                let time_us = clock::now().0 * 1000;
                let message = LogicalMessage { end: lsn, checksum: crc32c::crc32c(content) };
                if machine.on_message(message, time_us, options.messages.allows(prefix))? == Admission::Write {
                    events.provenance = Provenance { time_us, lsn, last_commit: Some(lsn), ..Provenance::default() };
                    events.message(prefix, content, batch);
                }
                return Ok(());
            }
            &Message::Begin { commit_lsn, time_us, id } => {
                let admission = machine.on_begin(lsn, Commit { lsn: commit_lsn, transaction: id, time_us })?;
                let last_commit = events.provenance.last_commit;
                events.provenance =
                    Provenance { time_us, transaction: Some(id.into()), last_commit, ..Provenance::default() };
                self.changes.keyed.clear();
                self.descriptions.on_begin(session, batch).await?;
                admission
            }
            Message::Change(change) => {
                let kind = match change {
                    Change { is_update: true, .. } => MessageKind::Update,
                    Change { new: Some(_), .. } => MessageKind::Insert,
                    _ => MessageKind::Delete,
                };
                self.descriptions.on_change(Some(change.table), machine);
                let described = self.descriptions.get(change.table)?;
                let is_signal = described.has_signals && kind == MessageKind::Insert;
                let admission =
                    machine.on_change(lsn, kind, Some(change.table), is_signal || described.table.is_some())?;
                if let Some(row) = change.new.as_deref().filter(|_| is_signal && admission == Admission::Write) {
                    on_signal(row, session, batch);
                }
                admission
            }
            Message::Truncate { tables } => {
                self.descriptions.on_change(None, machine);
                let is_captured =
                    tables.iter().any(|oid| self.descriptions.get(*oid).is_ok_and(|it| it.table.is_some()));
                machine.on_change(lsn, MessageKind::Truncate, None, is_captured)?
            }
            Message::Logical { prefix, .. } => {
                machine.on_change(lsn, MessageKind::Message, None, options.messages.allows(prefix))?
            }
        };
        session.events.provenance.lsn = lsn;
        match admission {
            Admission::Write => {
                self.write(message, mark, Context { lsn, is_replay: false, snapshot }, session, batch).await
            }
            Admission::Replay { may_be_incomplete }
                if may_be_incomplete || session.options.has_transaction_metadata =>
            {
                let context = Context { lsn, is_replay: true, snapshot };
                let mut discarded = SourceBatch::default();
                self.write(message, mark, context, session, &mut discarded).await?;
                if let Some((counts, stored)) =
                    session.events.counts.as_mut().zip(session.machine.offset().counts.clone())
                {
                    *counts = stored.into_iter().collect();
                }
                if may_be_incomplete && discarded.records.len() > 1 {
                    batch.records.append(&mut discarded.records);
                }
                Ok(())
            }
            Admission::Replay { .. } | Admission::Skip => Ok(()),
        }
    }

    async fn write(
        &mut self,
        message: Message<'_>,
        mark: Mark,
        context: Context<'_>,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        match message {
            Message::Begin { .. } => session.events.begin(batch),
            Message::Logical { prefix, content, .. } => session.events.message(&prefix, content, batch),
            Message::Change(change) => {
                let described = self.descriptions.get(change.table)?;
                if let Err(error) = self.changes.write(change, described, context, session, batch).await? {
                    let position = mark.position(session.machine.offset(), &session.options.naming.prefix);
                    session.reject(position, &error, batch);
                }
            }
            Message::Truncate { tables } => {
                let count = batch.records.len();
                for &oid in &tables {
                    let unread = session.machine.unread();
                    if unread.is_some_and(|(unread, cursor)| unread.omits_truncate(cursor, oid)) {
                        continue;
                    }
                    let Some(table) = &self.descriptions.get(oid)?.table else { continue };
                    let name = &table.definition.name;
                    let is_outbox = session.options.is_outbox(table.definition.columns.iter().map(|it| &it.name));
                    if session.machine.removes_rows().is_none() && !is_outbox {
                        let position = mark.position(session.machine.offset(), &session.options.naming.prefix);
                        batch.stop_at(position, format!("table {name} was truncated, {UNCHOSEN}"));
                        continue;
                    }
                    let marker = topics::marker(oid, name, None, session);
                    session.events.truncate(table, &marker, batch);
                }
                if !context.is_replay {
                    session.machine.on_truncate(&tables, count < batch.records.len());
                }
            }
            Message::Commit { .. } | Message::Origin { .. } | Message::Relation(_) | Message::Type => {}
        }
        Ok(())
    }
}

/// Ends the transaction whose commit has arrived.
pub(crate) fn complete_transaction(session: &mut Session, batch: &mut SourceBatch) {
    let end = session.machine.complete_transaction();
    session.events.provenance.lsn = end;
    session.events.commit(batch);
    session.events.provenance.last_commit = Some(end);
}

/// As in Debezium, the first three columns are the id, the type and the data.
fn on_signal(row: &[Cell<'_>], session: &mut Session, batch: &mut SourceBatch) {
    let [id, kind, data] = [0, 1, 2].map(|column| row.get(column).and_then(Cell::text).unwrap_or_default());
    match Signal::parse(kind, data) {
        Ok(signal) => signal.into_iter().for_each(|signal| session.machine.on_signal(signal)),
        Err(error) => batch.warn(format!("signal {id} was ignored, because {error}")),
    }
}

impl Mark {
    fn position(self, base: &Offset, prefix: &str) -> Position {
        let resume = self.before.map(|progress| to_offsets(&Offset { progress, ..base.clone() }, prefix));
        Position::new(format!("the change at WAL position {}", self.lsn), resume)
    }
}

fn cell_count(message: &Message<'_>) -> usize {
    let Message::Change(Change { old, new, .. }) = message else { return 0 };
    [old, new].into_iter().flatten().map(Vec::len).sum()
}
