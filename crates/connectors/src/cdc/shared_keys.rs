//! Restores rows that have shared a key with another row.
//!
//! Two rows can share a deferrable key within a transaction. The delete of one then removes both from a target, and the WAL
//! need not mention the other. So such a key is read from the table afterwards. Whatever happens to that row after the
//! transaction is still to come in the stream, and therefore the last record of each key is right.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher as _;

use anyhow::Context as _;

use super::catalog::{self, Column, Listed, TableName};
use super::connection::{DATA_ROW, READY, ServerError};
use super::order::{INTEGER_OIDS, Order, UUID_OID};
use super::pgoutput::{Cell, data_row};
use super::snapshot::{self, relation};
use super::source::{Budget, Session};
use super::stream::MAY_BE_SYNCHRONOUS;
use super::table::Table;
use crate::{Position, SourceBatch};

/// With more new keys in a transaction, every key that a row leaves is read.
const MAX_TAKEN_KEYS: usize = 400_000;

const WAITS_FOR_CONNECTOR: &str =
    "a transaction waits for this connector; leave the connector out of synchronous_standby_names";
const HAS_ANOTHER_KEY: &str = "the table has another key by now";

type Key = Vec<String>;

/// The keys of the open transaction.
#[derive(Default)]
pub(super) struct SharedKeys {
    /// Hashes of the keys that it has given to rows.
    taken: HashSet<u64>,
    /// Whether `taken` lacks some.
    is_incomplete: bool,
    pending: BTreeMap<u32, PendingKeys>,
}

/// The keys of a table that a row has left, and that another row may still have.
pub(super) struct PendingKeys {
    pub(super) oid: u32,
    /// The table's name and the key's columns at the time of the change.
    name: TableName,
    columns: Vec<String>,
    keys: BTreeSet<Key>,
}

/// A running query for pending keys.
pub(super) struct Reread(Table);

impl SharedKeys {
    /// For a transaction of which an earlier run has handled a part.
    pub(super) fn resumed() -> Self {
        Self { is_incomplete: true, ..Self::default() }
    }

    /// From now on, every key that a row leaves is read.
    pub(super) const fn reread_all_keys(&mut self) {
        self.is_incomplete = true;
    }

    /// A row leaves the key of `old`, and takes that of `new`.
    pub(super) fn note(&mut self, oid: u32, table: &Table, [old, new]: [Option<&[Cell<'_>]>; 2]) {
        let definition = &table.definition;
        let positions: Vec<_> = table.key_names().filter_map(|name| definition.position(name)).collect();
        let key =
            |row: &[Cell<'_>]| positions.iter().map(|at| row[*at].text().map(str::to_owned)).collect::<Option<Key>>();
        let (hasher, is_spelt_once) =
            (self.taken.hasher().clone(), |at: &usize| has_one_spelling(&definition.columns[*at]));
        let hash = |key: &Key| {
            let texts: Vec<_> =
                key.iter().zip(&positions).filter(|(_, at)| is_spelt_once(at)).map(|(text, _)| text).collect();
            hasher.hash_one((oid, texts))
        };
        let pending = self.pending.entry(oid).or_insert_with(|| PendingKeys {
            oid,
            name: definition.name.clone(),
            columns: table.key_names().cloned().collect(),
            keys: BTreeSet::new(),
        });
        pending.keys.extend(old.and_then(key).filter(|key| self.is_incomplete || self.taken.contains(&hash(key))));
        let Some((new, key)) = new.and_then(|new| Some((new, key(new)?))) else { return };
        self.is_incomplete |= self.taken.len() >= MAX_TAKEN_KEYS;
        if !self.is_incomplete {
            self.taken.insert(hash(&key));
        }
        // A target takes the unchanged values from the old key, where another row may have replaced them.
        if table.is_incomplete(new) {
            pending.keys.insert(key);
        } else {
            pending.keys.remove(&key);
        }
    }

    /// No offset may pass a change whose key has yet to be read.
    pub(super) fn has_pending(&self) -> bool {
        self.pending.values().any(|pending| !pending.keys.is_empty())
    }

    /// The pending keys of one table.
    pub(super) fn take_pending(&mut self) -> Option<PendingKeys> {
        std::iter::from_fn(|| Some(self.pending.pop_first()?.1)).find(|pending| !pending.keys.is_empty())
    }
}

impl PendingKeys {
    /// Starts the query, or reports a gap. `is_visible` says whether queries see the transaction.
    pub(super) async fn read(
        self,
        is_visible: bool,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Reread>> {
        let cause = match catalog::table(&mut session.sql, self.oid).await? {
            _ if !is_visible => WAITS_FOR_CONNECTOR,
            None => "the table was dropped",
            Some(listed) => match self.start(&listed, session, batch).await {
                Ok(Ok(reread)) => return Ok(Some(reread)),
                Ok(Err(cause)) => cause,
                Err(error) => explain(error, &listed.name)?,
            },
        };
        batch.report_gap(format!("targets may lack rows that shared a key of {}: {cause}", self.name));
        session.sql.execute("ROLLBACK").await.map(|()| None)
    }

    /// The table may have been altered since the transaction, so the records have its current columns. The inner error
    /// is the cause of a gap.
    async fn start(
        &self,
        listed: &Listed,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Result<Reread, &'static str>> {
        let (options, from) = (&session.options, relation(&listed.name, listed.is_partitioned));
        let timeout = format!("CASE WHEN {MAY_BE_SYNCHRONOUS} THEN '10s' ELSE '0' END");
        let lock = format!("BEGIN; SELECT set_config('lock_timeout', {timeout}, true); SELECT FROM {from} LIMIT 0");
        session.sql.execute(&lock).await?;
        let Some(published) = options.publication.published(&mut session.sql, Some(self.oid)).await?.pop() else {
            return Ok(Err("the table has left the publication"));
        };
        // The settings and the topic go by the name that the table had.
        let named = Listed { name: self.name.clone(), ..listed.clone() };
        let definition = snapshot::definition(&mut session.sql, &named, Some(&published), options).await?;
        let table = Table::new(definition, options, batch)?;
        let (definition, renamed): (_, Vec<_>) = (&table.definition, table.key_names().cloned().collect());
        let order = Order::of(definition, &self.columns).or_else(|| Order::of(definition, &renamed));
        let Some(order) = order.filter(|_| renamed.len() == self.columns.len()) else {
            return Ok(Err(HAS_ANOTHER_KEY));
        };
        let query = snapshot::select(definition, &from, Some(&published), &order.among(&self.keys), Some(&order));
        // Fails here if the keys do not fit the columns any more.
        session.sql.execute(&format!("SELECT count(*) FROM ({query}) result")).await?;
        session.sql.start(&format!("{query}; ROLLBACK")).await?;
        Ok(Ok(Reread(table)))
    }
}

impl Reread {
    /// Returns whether the query has ended.
    pub(super) async fn poll(&self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<bool> {
        let (Self(table), mut budget) = (self, Budget::default());
        let name = &table.definition.name;
        while !budget.is_spent(batch) {
            match session.sql.reader.next().await.with_context(|| format!("cannot read table {name}"))? {
                (DATA_ROW, row) => {
                    budget.spend(row.len(), table.definition.columns.len());
                    if let Err(error) = session.events.reread(table, &data_row(&row)?, batch) {
                        session.reject(
                            Position::new(format!("a row that shared a key of {name}"), None),
                            &error,
                            batch,
                        );
                    }
                }
                (READY, _) => return Ok(true),
                _ => {}
            }
        }
        Ok(false)
    }
}

/// The cause of a gap, if a restart would fail in the same way and no privilege helps.
fn explain(error: anyhow::Error, name: &TableName) -> anyhow::Result<&'static str> {
    let failure = format!("cannot read rows that shared a key of {name}");
    match error.downcast_ref::<ServerError>().map_or("", |error| &error.code) {
        "55P03" => Ok(WAITS_FOR_CONNECTOR),
        code if code.starts_with("22") || code.starts_with("23") => Ok(HAS_ANOTHER_KEY),
        "42501" => Err(error.context(format!("{failure}, which needs: GRANT SELECT ON {} TO ...", name.quoted()))),
        _ => Err(error.context(failure)),
    }
}

/// Whether equal values always have the same text, unlike `1` and `1.0` in `numeric`.
fn has_one_spelling(column: &Column) -> bool {
    const TEXT_AND_VARCHAR: [u32; 2] = [25, 1043];
    INTEGER_OIDS.contains(&column.type_oid)
        || column.type_oid == UUID_OID
        || (TEXT_AND_VARCHAR.contains(&column.type_oid) && column.cast.ends_with("pg_catalog.\"default\""))
}
