//! Keeps the offset's state for each table: turns surveys and signals into backfills and gaps.
//!
//! Invariant: every difference between a table's stored state and the catalog becomes a backfill or a recorded gap. It
//! is only a warning if routine maintenance explains it, and the table or the settings allow no erasure.

use std::collections::{BTreeMap, BTreeSet};

use vltava_connect_api::marker::Cut;

use super::backfill::{Backfill, Cause, Erasure, Reader};
use super::offset::{Offset, SharedTables};
use super::position::Lsn;
use super::sightings::{Sighting, Sightings};
use super::signal::{Action, Selector, Signal};
use super::survey::{CatalogSurvey, Deficiency, KeyConversion, Readability};
use super::tables::{Damage, Difference, TableDifference, Tables};

/// A message names at most this many tables.
pub(crate) const MAX_NAMED_TABLES: usize = 20;

/// The offset holds at most this many cuts. Further tables are read once more after their snapshot.
const MAX_STORED_CUTS: usize = 1000;

const SNAPSHOT_COMMAND: &str = "vltava connect snapshot";

/// What the connector does about the rows of a table that differs. It withholds a read that might do harm.
const BACKFILL: &str = "; an incremental snapshot reads it";
const UNWANTED: &str = "; the snapshot settings leave out its rows";
const WITHHELD: &str = "; its topic may lack the present rows, which vltava connect snapshot sends";

pub(crate) struct Ledger {
    pub(crate) offset: Offset,
    pub(crate) reader: Reader,
    pub(crate) notices: Vec<Notice>,
    /// Counts the changes of the offset other than its progress.
    pub(crate) revision: u64,
    pub(crate) now_ms: i64,
    /// Of the last survey's tables, those that are not [`Readability::Repeatable`].
    restricted: BTreeMap<u32, Readability>,
    /// What the stream says about tables before this position is known already.
    known_end: Lsn,
    /// Those of the start, or of the last survey that was applied.
    labels: BTreeSet<u32>,
    /// Only then may a backfill end with an erasure.
    pub(crate) removes_rows: Option<bool>,
}

/// For the operator.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Progress(String),
    Warning(String),
    /// The offset records it too.
    Gap(String),
    /// Backfills have repaired all gaps.
    Repaired,
    /// This table's keys have another type. Whether that is a gap depends on the converter and the topic.
    KeyConverted(String, KeyConversion),
}

/// A survey that waits for the stream to reach its position.
pub(crate) struct PendingSurvey {
    pub(crate) survey: CatalogSurvey,
    /// The tables that were streamed before it was taken. If it lacks one, that was dropped.
    newcomers: BTreeSet<u32>,
    /// Those from before it was taken.
    sightings: Sightings,
    /// How many signals had arrived before it was taken.
    signals: usize,
    /// The tables that the stream has truncated since. The survey may have their old files or their new ones.
    pub(crate) truncated: BTreeSet<u32>,
}

impl Ledger {
    pub(crate) fn new(offset: Offset, known_end: Lsn, removes_rows: Option<bool>, now_ms: i64) -> Self {
        let (reader, notices, restricted, labels) = Default::default();
        Self { offset, reader, notices, revision: 0, now_ms, restricted, known_end, labels, removes_rows }
    }

    /// `is_repairable` says that backfills of the `tables` end it.
    pub(crate) fn report_gap(&mut self, description: &str, tables: BTreeSet<String>, is_repairable: bool) {
        self.notices.push(Notice::Gap(self.offset.record_gap(description, tables, is_repairable, self.now_ms)));
        self.revision += 1;
    }

    /// The start has moved the position back, behind the slot of the right database if this one is a copy.
    pub(crate) fn record_loss(&mut self, description: String) {
        let progress = &mut self.offset.progress;
        if progress.partial.is_none() {
            progress.end = progress.end.max(self.known_end);
        }
        self.offset.loss = Some(description);
    }

    pub(crate) fn hold(&mut self, survey: CatalogSurvey) -> PendingSurvey {
        let restricted = survey.captured.iter().filter(|(_, table)| table.readability != Readability::Repeatable);
        self.restricted = restricted.map(|(id, table)| (*id, table.readability)).collect();
        let newcomers = self.offset.newcomers.keys().copied().collect();
        let sightings = self.offset.sightings.clone();
        let signals = self.offset.signals.len();
        PendingSurvey { survey, newcomers, sightings, signals, truncated: BTreeSet::new() }
    }

    /// Takes the survey of a start. The tables in `added` have only now been published.
    pub(crate) fn on_start(&mut self, survey: &CatalogSurvey, added: &[u32]) {
        // An acknowledged gap must not hide a loss that goes on.
        let may_be_acknowledged = self.offset.tables().is_some() && self.offset.gaps.is_none();
        for (id, table) in survey.captured.iter().filter(|_| may_be_acknowledged) {
            if let Some(cause @ (Deficiency::OtherIdentity | Deficiency::UnloggedPartition)) = table.deficiency {
                let (text, _) = Difference::Deficient(cause).describe();
                self.notices.push(Notice::Warning(format!("table {} {text}", survey.names[id])));
            }
        }
        let mut tables = self.offset.tables().cloned().unwrap_or_else(|| {
            self.known_end = self.known_end.max(survey.position);
            let mut tables = Tables::adopt(survey);
            tables.by_id.retain(|id, _| !added.contains(id));
            tables
        });
        tables.restrict(survey, &self.offset.newcomers);
        self.labels.clone_from(&survey.labels);
        self.set_tables(tables);
    }

    /// A new snapshot goes to topics that have records. `ends` has their ends by table. If this connector has written them,
    /// markers follow the snapshot. The rows of another connector may be current, so they stay.
    pub(crate) fn on_earlier_records(&mut self, mut ends: BTreeMap<u32, Cut>, are_own: bool) {
        let is_partial = |table: &&u32| self.restricted.get(table).is_some_and(|it| *it != Readability::Once);
        let partial: BTreeSet<_> = ends.keys().filter(is_partial).map(|table| self.name(*table)).collect();
        if are_own && self.removes_rows == Some(true) && !partial.is_empty() {
            let cause = "the snapshot settings leave out rows";
            let gap =
                format!("targets may keep rows that {} lost before this snapshot, because {cause}", subject(&partial));
            self.report_gap(&gap, partial, true);
        }
        ends.retain(|table, _| self.may_erase(*table));
        if are_own {
            for (index, (table, end)) in ends.into_iter().enumerate() {
                let start = (index < MAX_STORED_CUTS).then_some(end);
                let erasure = Erasure { follows_snapshot: start.is_some(), start, cause: Cause::Loss };
                self.offset.backfills.queue.push_back(Backfill {
                    table,
                    erasure: Some(erasure),
                    ..Backfill::default()
                });
            }
        } else if !ends.is_empty() {
            let names = ends.into_keys().map(|table| self.name(table)).collect();
            let gap = format!(
                "the topic of {} has records of another connector, so targets may keep rows that were deleted since; if \
                 this connector replaces that one, run {SNAPSHOT_COMMAND} NAME TABLE; if both run, give each its \
                 own topic.prefix",
                subject(&names)
            );
            self.report_gap(&gap, names, true);
        }
    }

    /// `ids` has a checksum of the id of each table's topic, unless that does not exist.
    pub(crate) fn on_topics(&mut self, ids: &BTreeMap<u32, u32>) {
        let Some(mut tables) = self.offset.tables().cloned() else { return };
        let mut deleted = Vec::new();
        for (table, state) in &mut tables.by_id {
            let earlier = std::mem::replace(&mut state.topic_id, ids.get(table).copied());
            if earlier.is_some() && earlier != state.topic_id {
                deleted.push(TableDifference {
                    table: *table,
                    name: state.name.clone(),
                    difference: Difference::LostTopic,
                });
            }
        }
        deleted.retain(|finding| tables.is_streamed(finding.table));
        self.set_tables(tables);
        self.settle(deleted, |_| true);
    }

    /// The stream has reached the survey's position. If the offset has a cursor, the survey is that snapshot's.
    pub(crate) fn apply(&mut self, pending: PendingSurvey) {
        let PendingSurvey { survey, newcomers, sightings, signals, truncated } = pending;
        let earlier = self.offset.tables.clone().expect("a start adopts the tables");
        let earlier = earlier.get();
        let cursor = self.offset.cursor.clone();
        let is_read = |id| {
            cursor.as_ref().is_some_and(|cursor| cursor.precedes(id))
                && survey.captured.get(&id).is_some_and(|table| table.readability != Readability::Excluded)
        };
        let (mut tables, mut findings) = earlier.compare(&survey, &self.offset.newcomers, &truncated, is_read);
        findings.extend(sightings.iter().filter_map(|&(table, sighting)| {
            let difference = sighting.contradiction(table, &survey)?;
            Some(TableDifference { table, name: survey.names[&table].clone(), difference })
        }));
        self.labels.clone_from(&survey.labels);
        truncated.into_iter().for_each(|id| tables.note_truncate(id));
        let is_settled = |id: &u32, _: &mut _| survey.names.contains_key(id) || newcomers.contains(id);
        for (id, newcomer) in self.offset.newcomers.extract_if(.., is_settled) {
            let name = newcomer.name.filter(|_| !survey.names.contains_key(&id));
            findings.extend(name.map(|name| TableDifference { table: id, name, difference: Difference::Dropped }));
            self.revision += 1;
        }
        if let Some((earlier, now)) = earlier.publication.zip(survey.publication)
            && earlier.id == now.id
            && earlier.version != now.version
        {
            let cause = "the publication was altered, and changes that it left out for a time are lost";
            self.offset.doubt.get_or_insert(format!("{cause}; if there were any, run {SNAPSHOT_COMMAND}"));
        }
        let streamed: BTreeSet<_> = tables.streamed().map(|(id, _)| id).collect();
        self.set_tables(tables);
        self.cancel(|backfill| !streamed.contains(&backfill.table));
        // Edited settings may leave rows out of the snapshot, which its marker would remove.
        let restricted: BTreeSet<_> = self.restricted.keys().copied().collect();
        self.cancel(|backfill| backfill.follows_snapshot() && restricted.contains(&backfill.table));
        let needs_rows = |id| streamed.contains(&id) && !is_read(id);
        let findings = self.with_successors(findings);
        self.settle(findings, needs_rows);
        self.settle_doubt(&streamed);
        self.offset.sightings.retain(|sighting| !sightings.contains(sighting));
        self.revision += sightings.len() as u64;
        for signal in self.offset.signals.drain(..signals).collect::<Vec<_>>() {
            self.carry_out(&signal);
        }
    }

    /// `shape` is `None` unless the table is captured. `commit` is the position of the describing transaction.
    pub(crate) fn on_description(&mut self, id: u32, name: &str, shape: Option<u32>, columns: &[u32], commit: Lsn) {
        let Some(tables) = self.offset.tables() else { return };
        if let Some(newcomer) = tables.newcomer(id, name, shape, &self.offset.newcomers) {
            self.offset.newcomers.insert(id, newcomer);
            self.revision += 1;
        } else if self.known_end <= commit
            && let Some(state) = tables.described(id, name, columns)
        {
            let mut tables = tables.clone();
            tables.by_id.insert(id, state);
            self.set_tables(tables);
        }
    }

    /// For a captured table. `commit` is the position of the transaction that has shown it.
    pub(crate) fn on_sighting(&mut self, table: u32, sighting: Sighting, commit: Lsn) {
        let Some(tables) = self.offset.tables().filter(|_| self.known_end <= commit) else { return };
        if !sighting.is_known(tables.by_id.get(&table), &self.labels) {
            self.revision += u64::from(self.offset.sightings.insert((table, sighting)));
        }
    }

    /// `empties_others` says that a target may take its records for a `TRUNCATE` of other tables too.
    pub(crate) fn on_truncate(&mut self, truncated: &[u32], empties_others: bool) {
        let Some(tables) = self.offset.tables() else { return };
        let others = if empties_others { tables.lookalikes(truncated) } else { Vec::new() };
        if truncated.iter().any(|id| tables.is_unnoted_truncate(*id)) {
            let mut tables = tables.clone();
            truncated.iter().for_each(|id| tables.note_truncate(*id));
            self.set_tables(tables);
        }
        self.settle(others, |_| true);
        // An erasure's cut must not precede a truncation, which a target that replays from there would have to repeat.
        let has_cut = |backfill: &&Backfill| backfill.erasure.as_ref().is_some_and(|erasure| erasure.start.is_some());
        let cut = self.offset.backfills.queue.iter().filter(has_cut).map(|backfill| backfill.table);
        for table in Vec::from_iter(cut.filter(|table| truncated.contains(table))) {
            self.request(Backfill { table, ..Backfill::default() });
        }
    }

    pub(crate) fn name(&self, id: u32) -> String {
        let state = self.offset.tables().and_then(|tables| tables.by_id.get(&id));
        state.map_or_else(|| format!("with the OID {id}"), |state| state.name.clone())
    }

    /// Removes the first backfill. With a `failure`, it has not read all its rows.
    pub(crate) fn end_backfill(&mut self, failure: Option<String>) {
        let backfill = self.offset.backfills.queue.pop_front().expect("a backfill is running");
        (self.reader, self.revision) = (Reader::default(), self.revision + 1);
        let name = self.name(backfill.table);
        if let Some(cause) = failure {
            let gap =
                format!("the incremental snapshot of {name} is incomplete: {cause}; {SNAPSHOT_COMMAND} starts another");
            return self.report_gap(&gap, [name].into(), true);
        }
        self.notices.push(Notice::Progress(format!("the incremental snapshot of {name} is complete")));
        let repaired = self
            .offset
            .gaps
            .take_if(|gaps| backfill.is_whole() && gaps.unread_tables.remove(&name) && gaps.unread_tables.is_empty());
        self.notices.extend(repaired.map(|_| Notice::Repaired));
    }

    /// For a backfill that ends without its marker.
    pub(crate) fn abandon_erasure(&mut self, backfill: &Backfill, cause: &str) {
        let name = self.name(backfill.table);
        let text = format!("targets may keep rows that table {name} no longer has, because {cause}");
        match backfill.erasure {
            Some(Erasure { cause: Cause::Loss, .. }) => self.report_gap(&text, [name].into(), false),
            Some(_) => self.notices.push(Notice::Warning(text)),
            None => {}
        }
    }

    /// Whether the connector may read a table unasked, and then have targets remove its other rows.
    fn may_erase(&self, table: u32) -> bool {
        let is_streamed = self.offset.tables().is_some_and(|tables| tables.is_streamed(table));
        is_streamed && self.removes_rows == Some(true) && !self.restricted.contains_key(&table)
    }

    fn request_erasure(&mut self, table: u32, cause: Cause) {
        self.request(Backfill { table, erasure: Some(Erasure { cause, ..Erasure::default() }), ..Backfill::default() });
    }

    /// Reads all tables again. The doubt is a gap for those that cannot be.
    fn settle_doubt(&mut self, streamed: &BTreeSet<u32>) {
        let Some(doubt) = self.offset.doubt.take() else { return };
        self.revision += 1;
        let (reread, others): (Vec<u32>, Vec<u32>) = streamed.iter().partition(|table| self.may_erase(**table));
        if reread.is_empty() || !others.is_empty() {
            let names = others.into_iter().map(|table| self.name(table)).collect();
            self.report_gap(&doubt, names, false);
        } else {
            let cause = doubt.split(';').next().unwrap_or_default();
            self.notices.push(Notice::Progress(format!("{cause}; all tables are read again")));
        }
        reread.into_iter().for_each(|table| self.request_erasure(table, Cause::Loss));
    }

    /// The topic of a dropped or renamed table is repaired by an erasure of the table that now has its name.
    fn with_successors(&self, findings: Vec<TableDifference>) -> Vec<TableDifference> {
        let streamed = self.offset.tables().into_iter().flat_map(Tables::streamed);
        let by_name: BTreeMap<_, _> = streamed.map(|(id, state)| (state.name.as_str(), id)).collect();
        let mut resolved = Vec::new();
        for finding in findings {
            let has_left = matches!(finding.difference, Difference::Dropped | Difference::Renamed);
            match by_name.get(finding.name.as_str()) {
                Some(&table) if has_left && table != finding.table && self.may_erase(table) => {
                    let name = self.name(finding.table);
                    resolved.push(TableDifference { table: finding.table, name, difference: Difference::Added });
                    resolved.push(TableDifference { table, name: finding.name, difference: Difference::Replaced });
                }
                _ => resolved.push(finding),
            }
        }
        resolved
    }

    fn set_tables(&mut self, tables: Tables) {
        if self.offset.tables() != Some(&tables) {
            self.offset.tables = Some(SharedTables::new(tables));
            self.revision += 1;
        }
    }

    /// Each finding becomes a backfill, a gap or a warning. `needs_rows` is false for a table that a backfill would not help.
    fn settle(&mut self, findings: Vec<TableDifference>, needs_rows: impl Fn(u32) -> bool) {
        let mut groups = BTreeMap::<_, BTreeSet<String>>::new();
        for TableDifference { table, name, difference } in findings {
            if difference.needs_erasure() && self.may_erase(table) {
                let (description, damage) = difference.describe();
                let cause = if matches!(damage, Damage::Suspected(_)) { Cause::Maintenance } else { Cause::Loss };
                self.request_erasure(table, cause);
                self.notices.push(Notice::Progress(format!("table {name} {description}{BACKFILL}")));
                continue;
            }
            let partition = if let Difference::PartitionAttached(id) = difference { Some(id) } else { None };
            let is_new = difference == Difference::Added || partition.is_some();
            let is_streamed =
                |(_, it): &(u32, Sighting)| matches!(it, Sighting::Partition { id, .. } if partition == Some(*id));
            let remedy = match self.restricted.get(&table) {
                _ if !difference.needs_backfill() || !needs_rows(table) => "",
                None => BACKFILL,
                Some(_) if matches!(difference, Difference::PossiblyUnlogged | Difference::KeyWidened) => "",
                Some(Readability::Once) if is_new && !self.offset.sightings.iter().any(is_streamed) => BACKFILL,
                Some(Readability::Excluded) if is_new => UNWANTED,
                Some(_) => WITHHELD,
            };
            if remedy == BACKFILL {
                self.request(Backfill { table, partition, ..Backfill::default() });
            }
            let conversion = match difference {
                Difference::KeyWidened => Some(KeyConversion::Schema),
                Difference::KeyBecameText => Some(KeyConversion::NumberToString),
                _ => None,
            };
            if let Some(conversion) = conversion {
                self.notices.push(Notice::KeyConverted(name.clone(), conversion));
            }
            // A running backfill may have passed the rows that differ.
            let is_repairable = (remedy == WITHHELD || difference == Difference::Deficient(Deficiency::Unpublished))
                && self.offset.backfills.queue.iter().all(|backfill| backfill.table != table);
            groups.entry((difference, remedy, is_repairable)).or_default().insert(name);
        }
        for ((difference, remedy, is_repairable), names) in groups {
            let (description, damage) = difference.describe();
            let (damage, is_damaged) = match damage {
                Damage::None if remedy.is_empty() => continue,
                Damage::None => (String::new(), false),
                Damage::Suspected(damage) => (format!(": {damage}"), false),
                Damage::Known(damage) => (format!(": {damage}"), true),
            };
            let text = format!("{} {description}{damage}{remedy}", subject(&names));
            if is_damaged || remedy == WITHHELD {
                self.report_gap(&text, names, is_repairable && !(is_damaged && remedy == WITHHELD));
            } else if damage.is_empty() && remedy == BACKFILL {
                self.notices.push(Notice::Progress(text));
            } else {
                self.notices.push(Notice::Warning(text));
            }
        }
    }

    fn carry_out(&mut self, signal: &Signal) {
        self.revision += 1;
        let texts = &signal.data.data_collections;
        match signal.action {
            Action::Execute => {
                for (id, name) in self.select(texts) {
                    let filter = signal.filter(&name);
                    let has_keys = self.restricted.get(&id) != Some(&Readability::Once);
                    let erases = filter.is_none() && has_keys && self.removes_rows == Some(true);
                    let erasure = erases.then(|| Erasure { cause: Cause::Request, ..Erasure::default() });
                    self.request(Backfill { table: id, filter, erasure, ..Backfill::default() });
                }
            }
            Action::Stop => {
                let selected = self.select(texts);
                let is_stopped = |backfill: &Backfill| texts.is_empty() || selected.contains_key(&backfill.table);
                for backfill in self.offset.backfills.queue.clone().iter().filter(|backfill| is_stopped(backfill)) {
                    self.abandon_erasure(backfill, "a signal has stopped its incremental snapshot");
                }
                self.cancel(is_stopped);
            }
            Action::Pause | Action::Resume => {
                let backfills = &mut self.offset.backfills;
                backfills.is_paused = signal.action == Action::Pause && !backfills.queue.is_empty();
                self.reader = Reader::default();
            }
        }
    }

    /// The streamed tables that a signal names.
    fn select(&mut self, texts: &[String]) -> BTreeMap<u32, String> {
        let mut selected = BTreeMap::new();
        for text in texts {
            let selector = Selector::new(text);
            let streamed = self.offset.tables().into_iter().flat_map(Tables::streamed);
            let matches: Vec<_> = streamed.filter(|(_, state)| selector.matches(&state.name)).collect();
            if matches.is_empty() {
                let warning = format!("a signal names {text}, which matches no captured and published schema.table");
                self.notices.push(Notice::Warning(warning));
            }
            selected.extend(matches.into_iter().map(|(id, state)| (id, state.name.clone())));
        }
        selected
    }

    /// Replaces the backfills that the new one includes, and takes over their erasures.
    fn request(&mut self, mut new: Backfill) {
        if new.is_whole() {
            let replaced = self.offset.backfills.queue.iter().filter(|other| other.table == new.table);
            for erasure in replaced.filter_map(|other| other.erasure.as_ref()) {
                let merged = new.erasure.get_or_insert_default();
                merged.cause = merged.cause.max(erasure.cause);
            }
        }
        let is_paused = self.offset.backfills.is_paused;
        let has_same_rows = |other: &Backfill| (&other.filter, other.partition) == (&new.filter, new.partition);
        self.cancel(|other| other.table == new.table && (new.is_whole() || has_same_rows(other)));
        self.offset.backfills.queue.push_back(new);
        (self.offset.backfills.is_paused, self.revision) = (is_paused, self.revision + 1);
    }

    fn cancel(&mut self, is_cancelled: impl Fn(&Backfill) -> bool) {
        let backfills = &mut self.offset.backfills;
        if backfills.queue.front().is_some_and(&is_cancelled) {
            self.reader = Reader::default();
        }
        self.revision += u64::from(backfills.queue.iter().any(&is_cancelled));
        backfills.queue.retain(|backfill| !is_cancelled(backfill));
        backfills.is_paused &= !backfills.queue.is_empty();
    }
}

fn subject(names: &BTreeSet<String>) -> String {
    let named = Vec::from_iter(names.iter().take(MAX_NAMED_TABLES).map(String::as_str)).join(", ");
    match names.len() {
        1 => format!("table {named}"),
        ..=MAX_NAMED_TABLES => format!("each of the tables {named}"),
        count => format!("each of the tables {named} and {} more", count - MAX_NAMED_TABLES),
    }
}
