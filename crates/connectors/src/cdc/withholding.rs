//! Decides which tables and columns stay out of the topics. Nothing here knows SQL.
//!
//! The `rules` match names, and migrations change names. So the offset has a `memory` of the names that each withheld
//! table and column has had, and a rule applies if it matches any of them. Only an edit of the rules releases one.
//! The stream has the columns' names of an earlier time, which `alignment` finds in the catalog.
//!
//! Invariant: a table is judged only after the memory has observed it in the catalog that the caller reads.

mod alignment;
mod facts;
mod known;
mod memory;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
pub(crate) mod treatment;
mod unmatched;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::machine::position::Lsn;
use super::machine::stored::{self, OffsetError};
use super::records::definition::TableName;
pub(crate) use facts::{CatalogTable, Past, Remembered};
pub(crate) use memory::MAX_DROPPED_TABLES;
use memory::Memory;
use rules::Rules;
use treatment::Treatment;
use unmatched::UnmatchedRule;

/// The rules, and their memory. All steps of a run share it.
pub(crate) struct Withholding {
    pub(crate) rules: Rules,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    memory: Memory,
    /// `None` after a change of the memory.
    encoded: Option<Arc<str>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Offset(#[from] OffsetError),
    #[error(transparent)]
    Unmatched(#[from] UnmatchedRule),
}

/// Either choice could be wrong: to publish a withheld column, or to leave out the replacement of a captured one.
#[derive(Debug, thiserror::Error)]
#[error(
    "column {0} is in column.include.list, which left it out under an earlier name; to capture it, add the pattern \
     ({0}) to the list, with the parentheses; to withhold it, remove it from the list"
)]
pub(crate) struct RenamedIntoList(String);

impl Withholding {
    pub(crate) fn new(rules: Rules) -> Self {
        Self { rules, state: Mutex::default() }
    }

    /// Takes the whole catalog, with partitions after their parents.
    pub(crate) fn start(&self, past: &Past, schemas: &[String], tables: &[CatalogTable]) -> Result<(), StartError> {
        let mut memory = Memory::default();
        if let Past::Recorded { encoded, is_same_database } = past {
            memory = stored::decode_compressed("vltava_withheld", encoded)?;
            if !is_same_database {
                memory.forget_oids();
            }
        }
        unmatched::check(&self.rules, &memory, past, schemas, tables)?;
        memory.observe(&self.rules, tables);
        memory.adopt(&self.rules);
        *self.state() = State { memory, encoded: None };
        Ok(())
    }

    /// Takes the whole catalog. Returns a warning for each table and column that only the memory withholds.
    pub(crate) fn survey(&self, tables: &[CatalogTable]) -> Result<Vec<String>, RenamedIntoList> {
        let mut state = self.state();
        state.observe(&self.rules, tables);
        if let Some(column) = tables.iter().find_map(|table| state.memory.renamed_into_list(&self.rules, table)) {
            return Err(RenamedIntoList(column));
        }
        Ok(tables.iter().flat_map(|table| state.memory.explain(&self.rules, table)).collect())
    }

    /// `existing` are the tables of a survey at `position`. The stream never returns to a change before `committed`.
    pub(crate) fn forget_dropped(&self, existing: &BTreeMap<u32, String>, position: Lsn, committed: Lsn) {
        let mut state = self.state();
        if state.memory.forget_dropped(&self.rules, existing, position, committed) {
            state.encoded = None;
        }
    }

    /// Remembers that the stream has shown a table under a name that the rules exclude.
    pub(crate) fn note_name(&self, oid: u32, name: &TableName) {
        if self.rules.exclude(name) {
            let table = CatalogTable {
                oid,
                name: name.clone(),
                parent: None,
                bases: vec![],
                is_partitioned: false,
                columns: vec![],
            };
            self.state().observe(&self.rules, &[table]);
        }
    }

    /// The treatments of the columns that a table had when it was called `name`, or `None` if the table is withheld.
    /// `lineage` has its ancestors and then itself, and is empty if the catalog lacks it.
    pub(crate) fn judge(
        &self,
        oid: u32,
        name: &TableName,
        columns: &[&str],
        lineage: &[CatalogTable],
    ) -> Option<Vec<Treatment>> {
        let mut state = self.state();
        let Some((table, ancestors)) = lineage.split_last() else {
            let oid = state.memory.stand_in(oid, columns);
            return state.memory.judge(&self.rules, oid, name, columns, None);
        };
        state.observe(&self.rules, lineage);
        // A rule may match a name that came and went between two surveys.
        let earlier = alignment::rewind(table, state.memory.table(oid), name, columns);
        if earlier != *table {
            state.observe(&self.rules, &[ancestors, &[earlier]].concat());
            state.observe(&self.rules, lineage);
        }
        state.memory.judge(&self.rules, oid, name, columns, Some(table))
    }

    pub(crate) fn captures(&self, oid: u32, name: &TableName) -> bool {
        self.state().memory.captures(&self.rules, oid, name)
    }

    /// For a column as the last survey has shown it.
    pub(crate) fn captures_column(&self, oid: u32, table: &TableName, number: i16, name: &str) -> bool {
        self.state().memory.table(oid).treatment(&self.rules, table, Some(number), name).is_captured()
    }

    /// Whether one pattern withholds or masks every column of a table, whatever its name.
    pub(crate) fn covers_all_columns(&self, oid: u32, table: &TableName) -> bool {
        // No column can have this name.
        let covers = |table| self.rules.treatment(table, "\0") != Treatment::Published;
        let state = self.state();
        let known = state.memory.table(oid);
        known.names.iter().chain(&known.related_names).chain([table]).any(covers)
    }

    /// The memory, as the offset has it.
    pub(crate) fn encoded(&self) -> Arc<str> {
        let State { memory, encoded } = &mut *self.state();
        Arc::clone(encoded.get_or_insert_with(|| crate::compressed::encode(memory).into()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn observe(&mut self, rules: &Rules, tables: &[CatalogTable]) {
        if self.memory.observe(rules, tables) {
            self.encoded = None;
        }
    }
}
