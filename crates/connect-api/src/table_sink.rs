//! What the worker needs of a sink that writes tables, to store each record once and to keep a copy equal to its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;

use crate::{Record, SinkError};

pub const DELETE_SETTING: &str = "delete.enabled";
pub const TRUNCATE_SETTING: &str = "truncate.enabled";

/// A sink whose writes are transactions on tables.
pub trait TableSink: Send {
    /// `None` unless it keeps one row for each key.
    fn removals(&self) -> Option<Removals>;

    /// Whether its class is meant for captured rows.
    fn expects_changes(&self) -> bool;

    /// The offsets that the destination has stored for this connector. From now on, each put stores its own. The inner
    /// error says why they cannot be stored.
    fn open_offsets(&mut self) -> BoxFuture<'_, anyhow::Result<Result<Vec<StoredOffset>, String>>>;

    /// The offset after each record of the next put.
    fn set_offsets(&mut self, offsets: Vec<StoredOffset>);

    /// Adds the tables of these records to `copies`, unless they are there: whether each is a copy, from which the sink
    /// removes rows although its user has not chosen. A table is one if it is empty and the connector `is_new`.
    fn classify_tables<'a>(
        &'a mut self,
        records: &'a [Record],
        is_new: bool,
        copies: &'a mut BTreeMap<String, bool>,
    ) -> BoxFuture<'a, anyhow::Result<()>>;

    /// The name of a record's table.
    fn table<'a>(&'a mut self, record: &'a Record) -> BoxFuture<'a, anyhow::Result<Option<Arc<str>>>>;

    /// The row that a record writes or deletes. `None` if there is none, or the table stores the change event itself.
    fn identify<'a>(&'a mut self, record: &'a Record) -> BoxFuture<'a, anyhow::Result<Option<Row>>>;

    /// Deletes the rows that these records have written.
    fn erase<'a>(&'a mut self, records: &'a [Record]) -> BoxFuture<'a, Result<(), SinkError>>;

    /// Counts the rows in a record's table, up to `limit`. `None` if that table is no copy of rows.
    fn count<'a>(&'a mut self, record: &'a Record, limit: u64) -> BoxFuture<'a, anyhow::Result<Option<u64>>>;

    /// Deletes all rows in a record's table.
    fn clear<'a>(&'a mut self, record: &'a Record) -> BoxFuture<'a, anyhow::Result<()>>;
}

/// What the user has chosen.
#[derive(Clone, Copy)]
pub struct Removals {
    pub deletes: Option<bool>,
    pub truncates: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredOffset {
    pub topic_id: Arc<str>,
    pub partition: i32,
    /// Changes when anything but the sink moves the group's offset.
    pub epoch: i64,
    pub offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// A hash of the table and the key, which does not depend on the key's encoding.
    pub id: u128,
    /// A hash of the table and the names of the key's columns.
    pub key_form: u128,
    pub is_delete: bool,
    /// False if the record leaves out an unchanged large value.
    pub is_complete: bool,
}

/// The cause of a rejection that a later record with the same key can make harmless.
#[derive(Debug, thiserror::Error)]
#[error(
    "the record leaves out an unchanged large value of a row that the table lacks; run vltava connect snapshot CAPTURE \
     TABLE, after which the sink goes on"
)]
pub struct MissingValue;

/// For sets that hold a hash instead of each key. It is not stable across releases.
pub fn fingerprint(value: &impl std::hash::Hash) -> u128 {
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
    let half = |salt: u8| u128::from(BuildHasherDefault::<DefaultHasher>::default().hash_one((salt, value)));
    half(0) << 64 | half(1)
}
