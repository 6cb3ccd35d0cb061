//! A database as change capture sees it: tables, a log that omits migrations, a publication and a slot.

use std::collections::{BTreeMap, BTreeSet};

use crate::cdc::machine::position::{Commit, History, Lsn};
use crate::cdc::machine::signal::Signal;
use crate::cdc::machine::start::{Server, SlotPosition};
use crate::cdc::machine::survey::{
    CatalogSurvey, ObservedColumn, ObservedPart, ObservedTable, PublicationVersion, shape,
};

pub(super) const KEYS: u32 = 8;

/// By key, a small value and a large one, which the log has only when it changes.
pub(super) type Rows = BTreeMap<u32, (u32, u32)>;

#[derive(Clone, Default)]
pub(super) struct Database {
    pub(super) tables: BTreeMap<u32, Table>,
    pub(super) log: Vec<Transaction>,
    pub(super) end: Lsn,
    pub(super) publication: Option<u32>,
    pub(super) slot: Option<Lsn>,
    /// Where each earlier timeline ended.
    pub(super) forks: Vec<Lsn>,
    /// A transaction that is in the log, and the tables as queries still see them.
    pub(super) invisible: Option<(u32, BTreeMap<u32, Table>)>,
    pub(super) start_us: i64,
    /// Whether the publication is for all tables, which lets them become unlogged.
    pub(super) publishes_all: bool,
    pub(super) has_toast_tables: bool,
    last_id: u32,
}

#[derive(Clone, Default)]
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) column: u32,
    pub(super) key_type: u32,
    pub(super) file: u32,
    pub(super) version: u32,
    pub(super) was_truncated: bool,
    pub(super) partitions: Vec<ObservedPart>,
    pub(super) rows: Rows,
}

#[derive(Clone)]
pub(super) struct Transaction {
    pub(super) commit: Commit,
    pub(super) end: Lsn,
    pub(super) changes: Vec<Change>,
}

#[derive(Clone)]
pub(super) struct Change {
    pub(super) lsn: Lsn,
    pub(super) table: u32,
    pub(super) name: &'static str,
    pub(super) shape: u32,
    pub(super) effect: Effect,
}

#[derive(Clone, Debug)]
pub(super) enum Effect {
    /// The key that a row leaves or keeps, and the row's new key and values.
    Row {
        old: Option<u32>,
        new: Option<(u32, u32, Option<u32>)>,
    },
    Truncate,
    Signal(Signal),
}

impl Database {
    pub(super) fn new_id(&mut self) -> u32 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn create(&mut self, name: &'static str) -> u32 {
        let id = self.new_id();
        self.tables.insert(id, Table { name, file: id, ..Table::default() });
        id
    }

    pub(super) fn find(&self, name: &str) -> Option<u32> {
        self.tables.iter().find(|(_, table)| table.name == name).map(|(id, _)| *id)
    }

    /// Logs effects that the caller has applied to the table. Returns the transaction.
    pub(super) fn commit(&mut self, table: u32, effects: Vec<Effect>, time_us: i64) -> u32 {
        let (name, shape) = self.tables.get(&table).map_or(("signals", 0), |table| (table.name, table.shape()));
        let start = self.end.0;
        let transaction = self.new_id();
        // Neighbours share a position, as the rows of a `COPY` do.
        let change = |(index, effect): (u64, _)| Change { lsn: Lsn(start + index / 2), table, name, shape, effect };
        let changes: Vec<_> = (0..).zip(effects).map(change).filter(|_| self.publication.is_some()).collect();
        self.end = Lsn(start + 10);
        if !changes.is_empty() {
            let commit = Commit { lsn: Lsn(start + 9), transaction, time_us };
            self.log.push(Transaction { commit, end: self.end, changes });
        }
        transaction
    }

    pub(super) fn visible(&self) -> &BTreeMap<u32, Table> {
        self.invisible.as_ref().map_or(&self.tables, |(_, tables)| tables)
    }

    pub(super) fn server(&self, stored: Option<&History>) -> Server {
        let history = History { database: "shop".to_owned(), timeline: self.forks.len() as u32 };
        let shared_end = match stored.map(|stored| stored.timeline).filter(|timeline| *timeline != history.timeline) {
            Some(timeline) => self.forks.get(timeline as usize).copied().unwrap_or_default(),
            None => self.end,
        };
        Server {
            history,
            shared_end,
            start_us: self.start_us,
            is_standby: false,
            slot: self.slot.map_or(SlotPosition::Missing, SlotPosition::At),
        }
    }

    pub(super) fn survey(&self, captured: &BTreeSet<&str>) -> CatalogSurvey {
        let observe = |(&id, table): (&u32, &Table)| {
            let own = ObservedPart { file: table.file, was_truncated: table.was_truncated, ..part(id) };
            let key = ObservedColumn { type_id: table.key_type, ..ObservedColumn::default() };
            let column = ObservedColumn { number: 1, name: table.column.to_string(), ..ObservedColumn::default() };
            let observed = ObservedTable {
                columns: vec![key, column],
                last_column: 1,
                key: vec![0],
                shape: table.shape(),
                version: table.version,
                key_version: table.key_type,
                may_be_unlogged: self.publishes_all,
                has_reliable_version: self.has_toast_tables,
                memberships: Vec::from_iter(self.publication),
                is_published_since_creation: self.publication.is_some_and(|publication| publication < id),
                parts: [&[own], &table.partitions[..]].concat(),
                ..ObservedTable::default()
            };
            (id, observed)
        };
        CatalogSurvey {
            position: self.end,
            publication: self.publication.map(|id| PublicationVersion { id, version: 0 }),
            newest: self.tables.keys().copied().max().unwrap_or(0),
            newest_file: self.tables.values().map(|table| table.file).max().unwrap_or(0),
            names: self.tables.iter().map(|(id, table)| (*id, table.name.to_owned())).collect(),
            captured: self.tables.iter().filter(|(_, table)| captured.contains(table.name)).map(observe).collect(),
            ..CatalogSurvey::default()
        }
    }
}

impl Table {
    pub(super) fn replace_files(&mut self, file: u32, is_truncate: bool) {
        (self.file, self.was_truncated) = (file, is_truncate);
        self.partitions.iter_mut().for_each(|part| (part.file, part.was_truncated) = (file, is_truncate));
    }

    fn shape(&self) -> u32 {
        shape(self.name, [("", self.column)], [])
    }
}

pub(super) fn part(id: u32) -> ObservedPart {
    ObservedPart { id, file: id, is_logged: true, has_rows: true, ..ObservedPart::default() }
}
