//! Carries a row's large values over a change of its key.
//!
//! The change arrives as a delete and a create, and the create has placeholders for the large values. So the delete
//! saves the row in a table of the sink's own, in the same transaction, and the create takes the values from there.
//!
//! Updating the key in place would be simpler, but it is not idempotent: a second delivery of two swapped keys would
//! swap the values back. It would also revive a deleted row if the new key's partition is read first. A saved row
//! belongs to one change and is never replaced, so each delivery gives the same result.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type as Sql;
use tracing::warn;
use vltava_connect_api::change_event::Envelope;
use vltava_connect_api::{Kind, Record, Setting, Value};

use super::parameters::Parameter;
use crate::postgres::connection::{Connection, untyped};
use crate::postgres::values::literal;
use crate::postgres::values::names::MOVED_ROWS_TABLE as TABLE;

pub(crate) const RETENTION: Setting = Setting::with_default(
    "vltava.moved.rows.retention.ms",
    Kind::Long,
    "604800000",
    "How long the table vltava_moved_rows keeps a row whose key has changed. With 0, no row is saved.",
);

const COLUMNS: &str = "(target text, old_key text, origin text, place bigint, time_ms bigint, \
    expires timestamptz NOT NULL, content jsonb NOT NULL, PRIMARY KEY (target, old_key, origin, place, time_ms))";

/// The origin of the changes whose place is in the source's log.
const LOG: &str = "lsn";

/// A tombstone and transaction markers can lie between the delete and the create.
const MAX_OFFSET_DISTANCE: i64 = 16;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

pub(crate) struct MovedRows {
    retention: Duration,
    /// `None` until the table is known to exist.
    storage: Option<Storage>,
    expired_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Storage {
    Durable,
    /// The user may not create a table, so the rows last only as long as the connection.
    Temporary,
    /// Behind a pooler, not even a temporary table can be used.
    Unavailable,
}

/// A row under its old key.
pub(crate) struct OldRow<'a> {
    pub(crate) table: &'a str,
    /// The SQL that selects it by the parameters in `key`.
    pub(crate) condition: String,
    pub(crate) key: Vec<Parameter>,
    /// The quoted columns to carry over.
    pub(crate) columns: Vec<&'a str>,
}

pub(crate) struct Found {
    /// One for each column.
    pub(crate) values: Vec<Option<String>>,
    /// Otherwise they may be older or newer than the change.
    pub(crate) is_certain: bool,
}

/// What tells one change from another.
struct Origin {
    name: String,
    place: i64,
    max_distance: i64,
    time_ms: i64,
}

impl MovedRows {
    pub(crate) const fn new(retention: Duration) -> Self {
        Self { retention, storage: None, expired_at: None }
    }

    pub(crate) const fn is_enabled(&self) -> bool {
        !self.retention.is_zero()
    }

    /// The statement that saves the row which `record` deletes. Creates the table for it. `None` if there can be none.
    pub(crate) async fn save(
        &mut self,
        connection: &Connection,
        row: OldRow<'_>,
        record: &Record,
    ) -> anyhow::Result<Option<(String, Vec<Parameter>)>> {
        if !self.exists(connection).await? && self.storage.is_none() {
            self.storage = Some(create(connection).await.with_context(|| format!("cannot create the table {TABLE}"))?);
        }
        if self.storage == Some(Storage::Unavailable) {
            return Ok(None);
        }
        let Origin { name, place, time_ms, .. } = Origin::of(record);
        let retention = format!("{} milliseconds", self.retention.as_millis());
        let texts = [row.table.to_owned(), row.key_text(), name, place.to_string(), time_ms.to_string(), retention];
        let [target, key, origin, place, time, retention, names] = std::array::from_fn(|at| row.key.len() + 1 + at);
        let sql = format!(
            "INSERT INTO {TABLE} SELECT ${target}::text, ${key}::text, ${origin}::text, ${place}::int8, \
             ${time}::int8, now() + ${retention}::interval, jsonb_object(${names}::text[], {}) {} ON CONFLICT DO NOTHING",
            row.values_sql(),
            row.source_sql(),
        );
        let added = texts.into_iter().chain([array(&row.columns)]).map(Parameter::from);
        Ok(Some((sql, row.key.into_iter().chain(added).collect())))
    }

    /// The values for the row that `record` creates. All earlier records must be committed.
    pub(crate) async fn find(
        &mut self,
        connection: &Connection,
        row: &OldRow<'_>,
        record: &Record,
    ) -> anyhow::Result<Option<Found>> {
        let client = &connection.client;
        let mut saved = None;
        if self.exists(connection).await? {
            let Origin { name, place, max_distance, .. } = Origin::of(record);
            let key = row.key_text();
            let first = place.saturating_sub(max_distance);
            let parameters = [
                (&row.table as _, Sql::TEXT),
                (&key as _, Sql::TEXT),
                (&name as _, Sql::TEXT),
                (&first as _, Sql::INT8),
                (&place as _, Sql::INT8),
                (&row.columns as _, Sql::TEXT_ARRAY),
            ];
            if let Some(found) = connection.alone(client.query_typed_opt(&find_sql(), &parameters)).await? {
                let values = found.try_get(1)?;
                if found.try_get(0)? {
                    // A source that repeats a change gives it new offsets, and the key may have another row by then.
                    let may_be_repeated = name != LOG && found.try_get(2)?;
                    let is_certain = self.storage == Some(Storage::Durable) && !may_be_repeated;
                    return Ok(Some(Found { values, is_certain }));
                }
                saved = Some(values);
            }
        }
        // The delete is in another partition, or it was filtered out.
        let sql = format!("SELECT {} {} LIMIT 1", row.values_sql(), row.source_sql());
        let present = connection.alone(client.query_typed_opt(&sql, &untyped(&row.key))).await?;
        let present = present.map(|found| found.try_get(0)).transpose()?;
        Ok(present.or(saved).map(|values| Found { values, is_certain: false }))
    }

    /// Deletes the expired rows, if that is due. It can wait, so a failure is only logged.
    pub(crate) async fn expire(&mut self, connection: &Connection) {
        if !self.is_enabled() || self.expired_at.is_some_and(|at| at.elapsed() < EXPIRY_INTERVAL) {
            return;
        }
        self.expired_at = Some(Instant::now());
        if self.exists(connection).await.unwrap_or(false)
            && let Err(error) = run(connection, &format!("DELETE FROM {TABLE} WHERE expires < now()")).await
        {
            warn!("cannot delete expired rows from {TABLE}: {:#}", anyhow::Error::from(error));
        }
    }

    async fn exists(&mut self, connection: &Connection) -> anyhow::Result<bool> {
        if self.storage.is_none() {
            let select = format!("SELECT to_regclass('{TABLE}') IS NOT NULL");
            let found = connection.alone(connection.client.query_typed_one(&select, &[])).await?;
            self.storage = found.try_get::<_, bool>(0)?.then_some(Storage::Durable);
        }
        Ok(matches!(self.storage, Some(Storage::Durable | Storage::Temporary)))
    }
}

/// Finds the delete of this change if it was saved, and else the latest delete of the same key. The last column tells
/// whether that key had other values at an earlier delete.
fn find_sql() -> String {
    format!(
        "SELECT origin = $3 AND place BETWEEN $4 AND $5 AS is_same_change, \
            ARRAY(SELECT content ->> name FROM unnest($6::text[]) WITH ORDINALITY u(name, n) ORDER BY n), \
            EXISTS (SELECT FROM {TABLE} earlier WHERE target = $1 AND old_key = $2 AND origin = $3 \
                AND earlier.place < saved.place AND earlier.content <> saved.content) \
        FROM {TABLE} saved WHERE target = $1 AND old_key = $2 AND content ?& $6::text[] \
        ORDER BY is_same_change DESC, time_ms DESC, place DESC LIMIT 1"
    )
}

async fn create(connection: &Connection) -> Result<Storage, tokio_postgres::Error> {
    match connection.define(&format!("CREATE TABLE IF NOT EXISTS {TABLE} {COLUMNS}")).await {
        Err(error)
            if matches!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE | &SqlState::INVALID_SCHEMA_NAME)) =>
        {
            warn!("the user may not create a table for rows whose key changes; run CREATE TABLE {TABLE} {COLUMNS}");
            if connection.is_pooled {
                return Ok(Storage::Unavailable);
            }
            run(connection, &format!("CREATE TEMPORARY TABLE {TABLE} {COLUMNS}")).await.map(|()| Storage::Temporary)
        }
        created => created.map(|()| Storage::Durable),
    }
}

async fn run(connection: &Connection, sql: &str) -> Result<(), tokio_postgres::Error> {
    connection.alone(connection.client.batch_execute(sql)).await
}

impl OldRow<'_> {
    fn key_text(&self) -> String {
        array(&self.key.iter().filter_map(Parameter::text).collect::<Vec<_>>())
    }

    fn values_sql(&self) -> String {
        format!("ARRAY[{}::text]", self.columns.join("::text, "))
    }

    fn source_sql(&self) -> String {
        format!("FROM {} WHERE {}", self.table, self.condition)
    }
}

impl Origin {
    /// The delete and the create have one position in the source's log, which stays if the source repeats them.
    /// Without their envelopes, only their offsets relate them.
    fn of(record: &Record) -> Self {
        let envelope = Envelope::of(&record.value);
        let number = |name| if let Value::Int(number) = envelope?.source(name)? { Some(*number) } else { None };
        match number("lsn") {
            Some(place) => Self { name: LOG.to_owned(), place, max_distance: 0, time_ms: number("ts_ms").unwrap_or(0) },
            None => Self {
                name: format!("{}/{}", record.topic, record.partition.unwrap_or(-1)),
                place: record.offset.map_or(-1, |offset| offset.0),
                max_distance: MAX_OFFSET_DISTANCE,
                time_ms: record.timestamp.map_or(0, |timestamp| timestamp.0),
            },
        }
    }
}

fn array(items: &[&str]) -> String {
    format!("{{{}}}", items.iter().map(|item| literal::quote_element(item)).collect::<Vec<_>>().join(","))
}
