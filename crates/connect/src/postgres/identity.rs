//! Tells a table from an earlier one of the same name, whose ids the offset counts.
//!
//! The identity is stored in the offset, so it also covers the time when the worker is down. An offset without one, as
//! earlier releases and operators write it, belongs to the table that is found first.

use serde_json::Value;
use tokio_postgres::Client;
use tokio_postgres::types::Type as Sql;

use super::select::Place;
use super::tables::Table;
use crate::{Kind, Setting};

pub(super) const REREAD: Setting = Setting::with_default(
    "vltava.recreated.table.reread",
    Kind::Boolean,
    "true",
    "With mode=incrementing: whether a table that was created again is read from its first row.",
);

/// Every refresh gives a materialized view a new file.
const SELECT: &str = "SELECT oid::int8, CASE relkind WHEN 'r' THEN relfilenode::int8 ELSE 0 END \
    FROM pg_class WHERE oid = $1::regclass";

const OID: &str = "table_oid";
const FILENODE: &str = "table_filenode";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) oid: i64,
    /// Changes with `TRUNCATE`, but also with `VACUUM FULL` and some kinds of `ALTER TABLE`.
    filenode: i64,
}

impl Identity {
    /// It stays true while the transaction holds its lock on the table.
    pub(super) async fn of(client: &Client, table: &Table) -> anyhow::Result<Self> {
        let row = client.query_typed_one(SELECT, &[(&table.relation, Sql::TEXT)]).await?;
        Ok(Self { oid: row.try_get(0)?, filenode: row.try_get(1)? })
    }

    pub(super) fn from_offset(offset: &Value) -> Option<Self> {
        Some(Self { oid: offset.get(OID)?.as_i64()?, filenode: offset.get(FILENODE)?.as_i64()? })
    }

    /// Whether a row with an id up to `last_id` was written when the table got its file, or later. `VACUUM FULL` keeps
    /// the transaction ids of the rows.
    pub(super) async fn has_new_rows(
        self,
        client: &Client,
        table: &Table,
        id: &str,
        last_id: i64,
    ) -> anyhow::Result<bool> {
        let select = format!(
            "SELECT 1 FROM {} s WHERE {id} <= {last_id} \
             AND age(s.xmin) <= (SELECT age(xmin) FROM pg_class WHERE oid = {}::int8::oid) LIMIT 1",
            table.relation, self.oid
        );
        Ok(client.query_typed_opt(&select, &[]).await?.is_some())
    }
}

pub(super) fn offset(place: Place, identity: Option<Identity>) -> Value {
    let mut offset = place.to_offset();
    if let Some(Identity { oid, filenode }) = identity {
        (offset[OID], offset[FILENODE]) = (oid.into(), filenode.into());
    }
    offset
}
