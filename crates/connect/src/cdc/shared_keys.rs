//! Restores rows that have shared a deferrable key with another row.
//!
//! Within a transaction, two rows can have the same key. The delete of one then removes both from a target, and the WAL
//! need not mention the other. So such a key is read from the table afterwards. Whatever happens to that row after the
//! transaction is still to come in the stream, and therefore the last record of each key is right.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher as _;

use anyhow::Context as _;

use super::catalog::{self, Definition, Listed};
use super::connection::ServerError;
use super::order::Order;
use super::pgoutput::{Cell, data_row};
use super::snapshot::{self, relation};
use super::source::Session;
use super::stream::MAY_BE_SYNCHRONOUS;
use super::table::Table;
use crate::{Position, SourceBatch};

/// With more new keys in a transaction, every key that a row leaves is read.
const MAX_TAKEN_KEYS: usize = 400_000;

const LOCK_NOT_AVAILABLE: &str = "55P03";

pub(super) const WAITS_FOR_CONNECTOR: &str =
    "a transaction waits for this connector; leave the connector out of synchronous_standby_names";

type Key = Vec<String>;

/// The keys of the open transaction.
#[derive(Default)]
pub(super) struct SharedKeys {
    /// Hashes of the keys that it has given to rows.
    taken: HashSet<u64>,
    /// Whether `taken` lacks some.
    is_incomplete: bool,
    doubtful: BTreeMap<u32, Doubtful>,
}

/// The keys of a table that a row has left, and that another row may still have.
pub(super) struct Doubtful {
    definition: Definition,
    keys: BTreeSet<Key>,
}

impl SharedKeys {
    /// For a transaction of which an earlier run has handled a part.
    pub(super) fn resumed() -> Self {
        Self { is_incomplete: true, ..Self::default() }
    }

    /// A row leaves the key of `old`, and takes that of `new`.
    pub(super) fn note(&mut self, oid: u32, definition: &Definition, [old, new]: [Option<&[Cell<'_>]>; 2]) {
        let key = |row: &[Cell<'_>]| -> Option<Key> {
            definition.key.iter().map(|name| row[definition.position(name)?].text().map(str::to_owned)).collect()
        };
        if let Some(key) = old.and_then(key)
            && (self.is_incomplete || self.taken.contains(&self.taken.hasher().hash_one((oid, &key))))
        {
            let empty = || Doubtful { definition: definition.clone(), keys: BTreeSet::new() };
            self.doubtful.entry(oid).or_insert_with(empty).keys.insert(key);
        }
        if let Some(key) = new.and_then(key) {
            self.is_incomplete |= self.taken.len() >= MAX_TAKEN_KEYS;
            if !self.is_incomplete {
                self.taken.insert(self.taken.hasher().hash_one((oid, &key)));
            }
            if let Some(doubtful) = self.doubtful.get_mut(&oid) {
                doubtful.keys.remove(&key);
            }
        }
    }

    /// No offset may pass a change whose key has yet to be read.
    pub(super) fn has_doubts(&self) -> bool {
        self.doubtful.values().any(|doubtful| !doubtful.keys.is_empty())
    }

    pub(super) fn take_doubts(&mut self) -> impl Iterator<Item = (u32, Doubtful)> + use<> {
        std::mem::take(&mut self.doubtful).into_iter().filter(|(_, doubtful)| !doubtful.keys.is_empty())
    }
}

impl Doubtful {
    /// Adds a record for each row that has one of the keys. Call it once queries see the transaction.
    pub(super) async fn restore(&self, oid: u32, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let Some(listed) = catalog::table(&mut session.sql, oid).await? else {
            self.report_gap("the table was dropped", batch);
            return Ok(());
        };
        let outcome = self.read(&listed, session, batch).await;
        let ended = session.sql.execute("ROLLBACK").await;
        match outcome {
            Err(error) if error.downcast_ref::<ServerError>().is_some_and(|error| error.code == LOCK_NOT_AVAILABLE) => {
                self.report_gap(WAITS_FOR_CONNECTOR, batch);
            }
            outcome => outcome.with_context(|| {
                let name = &listed.name;
                format!(
                    "cannot read rows that shared a key of {name}; that needs GRANT SELECT ON {} TO ...",
                    name.quoted()
                )
            })?,
        }
        ended
    }

    pub(super) fn report_gap(&self, cause: &str, batch: &mut SourceBatch) {
        batch.report_gap(format!("targets may lack rows that shared a key of {}: {cause}", self.definition.name));
    }

    /// The table may have been altered since the transaction, so the records have its current columns.
    async fn read(&self, listed: &Listed, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let (options, from) = (&session.options, relation(&listed.name, listed.is_partitioned));
        let timeout = format!("CASE WHEN {MAY_BE_SYNCHRONOUS} THEN '10s' ELSE '0' END");
        let lock = format!("BEGIN; SELECT set_config('lock_timeout', {timeout}, true); SELECT FROM {from} LIMIT 0");
        session.sql.execute(&lock).await?;
        let published = options.publication.published(&mut session.sql).await?;
        let published = published.iter().find(|published| published.oid == listed.oid);
        // The settings and the topic go by the name that the table had.
        let named = Listed { name: self.definition.name.clone(), ..listed.clone() };
        let definition = snapshot::definition(&mut session.sql, &named, published, options).await?;
        let renamed =
            || Order::of(&definition, &definition.key).filter(|_| definition.key.len() == self.definition.key.len());
        let Some(order) = Order::of(&definition, &self.definition.key).or_else(renamed) else {
            self.report_gap("the table has another key by now", batch);
            return Ok(());
        };
        let query = snapshot::select(&definition, &from, published, &order.among(&self.keys), Some(&order));
        let table = Table::new(definition, options, batch)?;
        for row in session.sql.rows(&query).await? {
            if let Err(error) = session.events.reread(&table, &data_row(&row)?, batch) {
                let position = Position::new(format!("a row that shared a key of {}", self.definition.name), None);
                session.reject(position, &error, batch);
            }
        }
        Ok(())
    }
}
