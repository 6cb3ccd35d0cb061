//! Carries out the machine's steps on the model of a database, and plays the worker and the targets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use vltava_connect_api::marker::Cut;

use super::database::{Change, Database, Effect, KEYS, Table};
use crate::cdc::machine::backfill::Backfill;
use crate::cdc::machine::cursor::{Bound, Cursor, Key};
use crate::cdc::machine::offset::Offset;
use crate::cdc::machine::position::{Commit, Lsn, MessageKind};
use crate::cdc::machine::start::{Decision, Policy, Refusal, decide};
use crate::cdc::machine::transactions::{Admission, StreamError};
use crate::cdc::machine::unread::{ChangeFacts, Place};
use crate::cdc::machine::{Checkpoint, Chunk, Machine, Notice, Opened, ReadEnd, Step, stored};

const CHUNK_ROWS: usize = 2;

pub(super) struct Connector {
    pub(super) policy: Policy,
    pub(super) captured: BTreeSet<&'static str>,
    pub(super) stored: Option<Offset>,
    pub(super) run: Option<Run>,
    pub(super) refusal: Option<Refusal>,
    pub(super) gaps: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The table of each complete backfill that was not limited to a partition, and of the running one.
    pub(super) rereads: Vec<&'static str>,
    reread: Option<&'static str>,
    /// By topic and key. A large value is `None` if no record has had it.
    pub(super) targets: BTreeMap<&'static str, BTreeMap<u32, (u32, Option<u32>)>>,
    /// Counts the reads and the stream's records, on which the targets depend.
    pub(super) deliveries: u64,
    /// The stream's changes that the targets have applied, each with the large value that its old row had then. As the
    /// sink does, a target takes that value again when a change of a key is repeated.
    applied: BTreeMap<(i64, usize), Option<u32>>,
    /// The keys of each topic's records.
    logs: BTreeMap<&'static str, Vec<u32>>,
}

pub(super) struct Run {
    pub(super) machine: Machine,
    snapshot: BTreeMap<u32, Table>,
    stream: Option<Stream>,
    /// Not applied to the targets yet. Only exactly once can there be any between steps.
    records: Vec<Record>,
    /// The marker that follows `records`, with its topic and its cut.
    marker: Option<(&'static str, usize)>,
    /// The latest offset, unless it is committed or does not cover `records`.
    offset: Option<Offset>,
    /// Whether an offset has followed the last record.
    is_covered: bool,
}

struct Stream {
    next: Lsn,
    messages: VecDeque<Message>,
    described: BTreeMap<u32, u32>,
}

enum Message {
    Begin(Commit),
    /// With its place in the transaction.
    Change(usize, Change),
    Commit(Lsn),
}

struct Record {
    topic: &'static str,
    effect: Effect,
    /// Identifies a change of the stream.
    change: Option<(i64, usize)>,
}

impl Connector {
    pub(super) fn new(policy: Policy, captured: BTreeSet<&'static str>) -> Self {
        let (stored, run, refusal, gaps, warnings, rereads, reread, targets, applied) = Default::default();
        Self {
            policy,
            captured,
            stored,
            run,
            refusal,
            gaps,
            warnings,
            rereads,
            reread,
            targets,
            deliveries: 0,
            applied,
            logs: BTreeMap::new(),
        }
    }

    pub(super) fn step(&mut self, database: &mut Database, now_ms: i64) {
        let Some(run) = &mut self.run else { return self.start(database, now_ms) };
        let count = run.records.len();
        match run.machine.next(now_ms) {
            Step::ReadSnapshot => run.read_snapshot(&self.captured),
            Step::Stream => match run.stream(database, &self.captured) {
                Ok(()) => {}
                Err(StreamError::Lost(_)) => {
                    self.stored = Some(run.machine.offset().clone());
                    self.run = None;
                    return;
                }
                Err(error) => panic!("{error}"),
            },
            Step::Reread { table, keys, .. } => {
                database.invisible = None;
                if let Some(found) = database.tables.get(&table) {
                    let rows = found.rows.iter().filter(|(id, _)| keys.contains(&key(**id)));
                    run.records.extend(rows.map(|row| Record::read(found.name, row)));
                    run.records.retain(|record| self.captured.contains(record.topic));
                }
                run.machine.on_reread(Some(ReadEnd { flushed: database.end, visible: database.end }));
                self.deliveries += 1;
            }
            Step::CompleteTransaction => _ = run.machine.complete_transaction(),
            Step::Survey => run.machine.on_survey(Some(database.survey(&self.captured)), now_ms),
            Step::ListWriters(_) => run.machine.on_writers(database.invisible.iter().map(|(id, _)| *id).collect()),
            Step::ReadChunk(backfill, streamed) => {
                run.read_chunk(&backfill, &streamed, database);
                self.reread = database.tables.get(&backfill.table).filter(|_| backfill.is_whole()).map(|it| it.name);
                self.deliveries += 1;
            }
            Step::Cut(table) => match database.tables.get(&table) {
                Some(table) => {
                    assert!(run.records.is_empty(), "a cut follows all earlier records");
                    let end = self.logs.get(table.name).map_or(0, Vec::len);
                    run.machine.on_cut(Cut { topic_id: table.name.to_owned(), offsets: vec![end as i64] });
                }
                None => run.machine.on_chunk(Chunk::Busy),
            },
            Step::Erasure(table, start, _) => {
                let known = &run.machine.offset().tables().unwrap().by_id[&table].name;
                match database.tables.get(&table).filter(|table| table.name == known) {
                    Some(table) => {
                        // As the worker does, it leaves out a marker whose cut is of another topic.
                        if table.name == start.topic_id {
                            run.marker = Some((table.name, start.offsets[0] as usize));
                        } else {
                            self.gaps.push(format!("topic {} was created again", table.name));
                        }
                        run.machine.on_erasure(true);
                    }
                    None => run.machine.on_chunk(Chunk::Busy),
                }
            }
            Step::Commit | Step::Idle => {}
        }
        let has_records = count < run.records.len() || run.marker.is_some();
        self.deliveries += u64::from(has_records);
        self.report(has_records, database);
    }

    pub(super) fn commit(&mut self, database: &mut Database) {
        let Some(offset) = self.run.as_mut().and_then(|run| run.offset.take()) else { return };
        self.apply_records();
        if self.run.as_ref().is_some_and(|run| run.machine.may_confirm()) {
            database.slot =
                database.slot.max(Some(offset.progress.end.max(offset.progress.partial.map_or(Lsn(0), |it| it.lsn))));
        }
        self.stored = Some(offset);
    }

    /// As the worker does unless it is killed.
    pub(super) fn stop(&mut self, database: &mut Database) {
        self.commit(database);
        if let Some(run) = self.run.take().filter(|run| run.is_covered) {
            self.stored = self.stored.clone().and_then(|latest| run.machine.last_offset(latest)).or(self.stored.take());
        }
    }

    fn start(&mut self, database: &mut Database, now_ms: i64) {
        let offset = self.stored.as_ref().map(|offset| stored::decode(&stored::encode(offset)).unwrap());
        let server = database.server(offset.as_ref().and_then(|offset| offset.history.as_ref()));
        let plan = match decide(offset, &server, self.policy) {
            Ok(Decision::Run(plan)) => plan,
            Ok(Decision::Record(offset)) => {
                self.stored = Some(offset);
                return;
            }
            Err(refusal) => {
                self.refusal = Some(refusal);
                return;
            }
        };
        assert!(self.refusal.is_none(), "a retry has cleared {:?}", self.refusal);
        let slot = *database.slot.get_or_insert(database.end);
        let mut opened = Opened { position: slot, survey: None, added: vec![], unread: BTreeSet::new(), order: None };
        if let Some(cursor) = &plan.offset.cursor {
            (database.invisible, database.end) = (None, Lsn(database.end.0 + 1));
            let unread = database.tables.range(cursor.table..).filter(|(_, table)| self.captured.contains(table.name));
            (opened.position, opened.unread) = (database.end, unread.map(|(id, _)| *id).collect());
            opened.order = opened.unread.contains(&cursor.table).then_some(Some(0));
            self.deliveries += 1;
        }
        if plan.moves_slot {
            database.slot = Some(if plan.continues { plan.offset.progress.end } else { opened.position });
        }
        opened.survey = Some(database.survey(&self.captured));
        let machine = Machine::new(self.policy, plan, opened, now_ms).unwrap();
        let snapshot = database.tables.clone();
        self.run = Some(Run {
            machine,
            snapshot,
            stream: None,
            records: vec![],
            marker: None,
            offset: None,
            is_covered: true,
        });
        self.report(false, database);
    }

    fn report(&mut self, has_records: bool, database: &mut Database) {
        let run = self.run.as_mut().unwrap();
        for notice in run.machine.take_notices() {
            match notice {
                Notice::Gap(text) => self.gaps.push(text),
                Notice::Warning(text) => self.warnings.push(text),
                Notice::Progress(text) => {
                    self.rereads.extend(self.reread.filter(|_| text.contains("incremental snapshot of")))
                }
                // The model's keys keep their bytes.
                Notice::KeyConverted(..) => {}
                Notice::Repaired => unreachable!("every table of the model can be read again"),
            }
        }
        let checkpoint = run.machine.checkpoint(has_records);
        run.is_covered = checkpoint.is_some() || (run.is_covered && !has_records);
        if checkpoint.is_some() {
            run.offset = Some(run.machine.offset().clone());
        } else if has_records && self.policy.is_exactly_once {
            run.offset = None;
        }
        if !self.policy.is_exactly_once {
            self.apply_records();
        }
        if checkpoint == Some(Checkpoint::Commit) {
            self.commit(database);
        }
    }

    fn apply_records(&mut self) {
        for Record { topic, effect, change } in self.run.as_mut().unwrap().records.drain(..) {
            let is_new = change.is_none_or(|change| !self.applied.contains_key(&change));
            assert!(is_new || !self.policy.is_exactly_once, "{effect:?} of {topic} was repeated");
            let target = self.targets.entry(topic).or_default();
            match effect {
                Effect::Row { old, new } => {
                    self.logs.entry(topic).or_default().extend(old.into_iter().chain(new.map(|new| new.0)));
                    let mut earlier = old.and_then(|old| target.remove(&old)?.1);
                    if let Some(saved) = change.map(|change| *self.applied.entry(change).or_insert(earlier))
                        && old != new.map(|new| new.0)
                    {
                        earlier = saved;
                    }
                    target.extend(new.map(|(id, small, large)| (id, (small, large.or(earlier)))));
                }
                Effect::Truncate => target.clear(),
                Effect::Signal(_) => unreachable!("a signal has no record"),
            }
        }
        if let Some((topic, cut)) = self.run.as_mut().unwrap().marker.take() {
            let mentioned = &self.logs.entry(topic).or_default()[cut..];
            self.targets.entry(topic).or_default().retain(|key, _| mentioned.contains(key));
        }
    }
}

impl Run {
    fn read_snapshot(&mut self, captured: &BTreeSet<&str>) {
        self.stream = None;
        let cursor = self.machine.offset().cursor.clone().unwrap();
        let tables = self.snapshot.range(cursor.table..).filter(|(_, table)| captured.contains(table.name));
        for (&id, table) in tables {
            let mut last = cursor.last.clone().filter(|_| id == cursor.table);
            let is_unread = |row: &(&u32, _)| {
                last.as_ref().is_none_or(|it| it.key < key(*row.0) || it.moved.contains(&key(*row.0)))
            };
            let Some(row) = table.rows.iter().find(is_unread) else { continue };
            if !last.as_mut().is_some_and(|last| last.moved.remove(&key(*row.0))) {
                last = Some(bound(*row.0));
            }
            self.records.push(Record::read(table.name, row));
            return self.machine.on_snapshot_rows(Some(Cursor { table: id, last, ..cursor }), 0);
        }
        self.machine.on_snapshot_complete();
    }

    fn read_chunk(&mut self, backfill: &Backfill, streamed: &[u32], database: &Database) {
        let known = &self.machine.offset().tables().unwrap().by_id[&backfill.table].name;
        let is_visible = database.invisible.as_ref().is_none_or(|(id, _)| !streamed.contains(id));
        let table = database.visible().get(&backfill.table).filter(|table| table.name == known);
        let Some(table) = table.filter(|_| is_visible && database.publication.is_some()) else {
            return self.machine.on_chunk(Chunk::Busy);
        };
        let is_unread = |row: &(&u32, _)| backfill.last.as_ref().is_none_or(|last| last.key < key(*row.0));
        let rows = table.rows.iter().filter(|row| backfill.partition.is_none_or(|id| *row.0 == KEYS + id));
        let rows: Vec<_> = rows.filter(is_unread).take(CHUNK_ROWS).collect();
        self.records.extend(rows.iter().map(|row| Record::read(table.name, *row)));
        let last = rows.last().map(|row| bound(*row.0));
        let end = ReadEnd { flushed: database.end, visible: database.end };
        self.machine.on_chunk(Chunk::Read { last, is_last: rows.len() < CHUNK_ROWS, end });
    }

    /// Handles one message.
    fn stream(&mut self, database: &Database, captured: &BTreeSet<&str>) -> Result<(), StreamError> {
        assert!(self.machine.wants_messages());
        let next = self.machine.stream_start();
        let stream = self.stream.get_or_insert_with(|| {
            assert!(database.slot <= Some(next), "the slot has discarded what the stream needs");
            Stream { next, messages: VecDeque::new(), described: BTreeMap::new() }
        });
        if stream.messages.is_empty()
            && let Some(transaction) = database.log.iter().find(|transaction| stream.next <= transaction.commit.lsn)
        {
            let changes = transaction.changes.iter().cloned().enumerate();
            stream.messages.push_back(Message::Begin(transaction.commit));
            stream.messages.extend(changes.map(|(index, change)| Message::Change(index, change)));
            stream.messages.push_back(Message::Commit(transaction.end));
            stream.next = transaction.end;
        }
        match stream.messages.pop_front() {
            None => self.machine.on_keepalive(database.end),
            Some(Message::Begin(commit)) => self.machine.on_begin(Lsn(commit.lsn.0 - 9), commit).map(drop),
            Some(Message::Commit(end)) => self.machine.on_commit(end).map(drop),
            Some(Message::Change(index, change)) => {
                let is_captured = captured.contains(change.name);
                if stream.described.insert(change.table, change.shape) != Some(change.shape) {
                    self.machine.on_description(change.table, change.name, is_captured.then_some(change.shape), &[]);
                    // The description is a message of its own.
                    stream.messages.push_front(Message::Change(index, change));
                    return Ok(());
                }
                self.on_change(index, change, is_captured)
            }
        }
    }

    fn on_change(&mut self, index: usize, change: Change, is_captured: bool) -> Result<(), StreamError> {
        let Change { lsn, table, name, effect, .. } = change;
        let is_signal = matches!(effect, Effect::Signal(_));
        if self.machine.on_change(lsn, MessageKind::Update, Some(table), is_captured || is_signal)? != Admission::Write
        {
            return Ok(());
        }
        let effect = match effect {
            Effect::Signal(signal) => {
                self.machine.on_signal(signal);
                None
            }
            Effect::Truncate => {
                let is_omitted = self.machine.unread().is_some_and(|(unread, at)| unread.omits_truncate(at, table));
                self.machine.on_truncate(&[table], is_captured && !is_omitted);
                Some(Effect::Truncate).filter(|_| is_captured && !is_omitted)
            }
            Effect::Row { old, new } => is_captured.then(|| self.on_row(table, old, new)),
        };
        let change = self.machine.transaction().map(|commit| (commit.time_us, index));
        self.records.extend(effect.map(|effect| Record { topic: name, effect, change }));
        Ok(())
    }

    fn on_row(&mut self, table: u32, mut old: Option<u32>, mut new: Option<(u32, u32, Option<u32>)>) -> Effect {
        let is_incomplete = new.is_some_and(|(_, _, large)| large.is_none());
        let moves = old.zip(new).is_some_and(|(old, new)| old != new.0);
        if let Some((_, cursor)) = self.machine.unread().filter(|(unread, _)| unread.concerns(table, is_incomplete)) {
            let place = |id| Place {
                key: Some(key(id)),
                follows_cursor: cursor.last.as_ref().is_some_and(|it| it.key < key(id)),
            };
            let facts = ChangeFacts {
                table,
                // As with the default replica identity, an update has an old row only if its key changes.
                old: old.filter(|_| moves || new.is_none()).map(place),
                new: new.map(|new| place(new.0)),
                is_update: old.is_some() && new.is_some(),
                is_incomplete,
                changes_key: moves,
                old_lacks_key: false,
                is_outbox: false,
                is_empty: self.snapshot[&table].rows.is_empty(),
            };
            let omitted = self.machine.omit_unread(&facts, false).unwrap();
            old.take_if(|_| if facts.old.is_some() { omitted.old } else { omitted.new });
            new.take_if(|_| omitted.new);
        }
        if let Some((id, ..)) = new.filter(|_| moves && is_incomplete && self.machine.is_backfilling(table)) {
            self.machine.rereads().add(table, key(id));
        }
        Effect::Row { old, new }
    }
}

impl Record {
    fn read(topic: &'static str, (id, (small, large)): (&u32, &(u32, u32))) -> Self {
        Self { topic, effect: Effect::Row { old: None, new: Some((*id, *small, Some(*large))) }, change: None }
    }
}

fn key(id: u32) -> Key {
    vec![format!("{id:04}")]
}

fn bound(id: u32) -> Bound {
    Bound { order: 0, key: key(id), moved: BTreeSet::new(), is_withheld: false }
}
