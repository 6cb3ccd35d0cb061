//! What the database's catalog says about the captured tables at one moment.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::position::Lsn;

#[derive(Clone, Debug, Default)]
pub(crate) struct CatalogSurvey {
    /// Every transaction that it saw has committed before this position.
    pub(crate) position: Lsn,
    pub(crate) publication: Option<PublicationVersion>,
    /// A checksum of the settings that select columns.
    pub(crate) selection: u32,
    /// The highest id of a table or an enum's label. Those that are created later have higher ones.
    pub(crate) newest: u32,
    /// The highest file of any table. Later rewrites give higher ones.
    pub(crate) newest_file: u32,
    /// The checksums of all enums' labels.
    pub(crate) labels: BTreeSet<u32>,
    /// The names of all tables, captured or not.
    pub(crate) names: BTreeMap<u32, String>,
    pub(crate) captured: BTreeMap<u32, ObservedTable>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublicationVersion {
    pub(crate) id: u32,
    /// Changes with its options.
    pub(crate) version: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedTable {
    /// The captured ones.
    pub(crate) columns: Vec<ObservedColumn>,
    /// The highest number that a column has had.
    pub(crate) last_column: i16,
    /// The highest number of a dropped column, or 0.
    pub(crate) last_dropped_column: i16,
    /// The numbers of the key's columns.
    pub(crate) key: Vec<i16>,
    /// As [`key_checksum`] gives it. 0 if the stream may show another key.
    pub(crate) key_checksum: u32,
    /// Changes with the settings that can give a key another form.
    pub(crate) key_form: u32,
    /// As [`shape`] gives it for the stream's description of the table.
    pub(crate) shape: u32,
    /// Changes with every rewrite that may have changed rows: it is the TOAST table, or else covers each `ALTER` of a column.
    pub(crate) version: u32,
    /// Changes with every `ALTER` of a column of the key, and is 0 before the first.
    pub(crate) key_version: u32,
    /// Whether its changes can be kept out of the log for a time without a break in its memberships.
    pub(crate) may_be_unlogged: bool,
    /// Whether `version` stays as it is only in a rewrite that keeps the rows.
    pub(crate) has_reliable_version: bool,
    /// The reasons for which the publication has the table. Each lasts as long as it has held without a break.
    pub(crate) memberships: Vec<u32>,
    pub(crate) is_published_since_creation: bool,
    /// The table itself, and its partitions.
    pub(crate) parts: Vec<ObservedPart>,
    pub(crate) readability: Readability,
    pub(crate) deficiency: Option<Deficiency>,
}

/// A lasting reason for which a table's topic does not get all its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Deficiency {
    Unpublished,
    /// Its changes go to the topic of its root, or to those of its partitions. Nothing is lost.
    PublishedAsRelative,
    OmittedOperations,
    UnloggedPartition,
    /// The stream does not show a change of its key.
    OtherIdentity,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedColumn {
    pub(crate) number: i16,
    pub(crate) name: String,
    /// Equal for types whose values have the same records.
    pub(crate) type_id: u32,
    /// The types from which a key column can have changed to this one, without a change to the text of its values.
    pub(crate) converts_from: &'static [(u32, KeyConversion)],
    /// Whether rows that are older than the column have a value in it.
    pub(crate) fills_old_rows: bool,
    /// Of an enum, with their ids.
    pub(crate) labels: Vec<(u32, String)>,
}

/// How the records' keys differ after a migration that lets a target find the same rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyConversion {
    /// Only their schema differs.
    Schema,
    NumberToString,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct ObservedPart {
    pub(crate) id: u32,
    /// Equals `id` until the part is rewritten or truncated.
    pub(crate) file: u32,
    /// Whether `TRUNCATE` has given it its file. It may be false all the same.
    pub(crate) was_truncated: bool,
    /// Whether its changes reach the log.
    pub(crate) is_logged: bool,
    /// False for a partitioned table, whose `file` stays.
    pub(crate) has_rows: bool,
    /// Changes when a partition is detached and attached again.
    pub(crate) link: u32,
    /// Whether it was a table of its own before it became a partition.
    pub(crate) was_attached: bool,
}

/// Whether the connector may read a table without being asked to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Readability {
    #[default]
    Repeatable,
    /// A second record of a row would not replace the first: the table has no key, or is an outbox.
    Once,
    /// Only its own snapshot query says which rows are wanted.
    OwnQuery,
    /// The settings exclude it from snapshots.
    Excluded,
}

/// A checksum of a table's name, the names and types of its published columns, and the names in its records' keys.
pub(crate) fn shape<'a>(
    name: &str,
    columns: impl IntoIterator<Item = (&'a str, u32)>,
    key: impl IntoIterator<Item = &'a String>,
) -> u32 {
    let key = BTreeSet::from_iter(key).into_iter().map(|column| (column.as_str(), 0));
    columns.into_iter().chain(key).fold(crc32c::crc32c(name.as_bytes()), append)
}

/// Identifies a key by the names and types of its columns. 0 if it has none.
pub(crate) fn key_checksum<'a>(columns: impl IntoIterator<Item = (&'a str, u32)>) -> u32 {
    BTreeSet::from_iter(columns).into_iter().fold(0, append)
}

pub(crate) fn label_checksum(type_id: u32, label: &str) -> u32 {
    append(0, (label, type_id))
}

/// Identifies a column by what the stream says about it.
pub(crate) fn column_checksum(name: &str, type_id: u32) -> u32 {
    append(0, (name, type_id))
}

impl ObservedTable {
    pub(crate) fn key_columns(&self) -> impl Iterator<Item = &ObservedColumn> {
        self.columns.iter().filter(|column| self.key.contains(&column.number))
    }
}

impl ObservedColumn {
    /// Short, because the offset has one for each column. A collision costs only a read of the table.
    pub(crate) fn name_checksum(&self) -> u16 {
        crc32c::crc32c(self.name.as_bytes()) as u16
    }

    /// Leaves out the labels with higher ids than `newest`, since a new label changes no row.
    pub(crate) fn checksum(&self, newest: u32) -> u32 {
        let labels = self.labels.iter().filter(|(id, _)| *id <= newest).map(|(id, label)| (label.as_str(), *id));
        labels.fold(column_checksum(&self.name, self.type_id), append)
    }
}

fn append(checksum: u32, (text, number): (&str, u32)) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(checksum, text.as_bytes()), &number.to_be_bytes())
}
