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
    "With mode=incrementing: whether a table that was truncated or created again is read from its first row.",
);

/// Every refresh gives a materialized view a new file.
const SELECT: &str = "SELECT oid::int8, CASE relkind WHEN 'r' THEN relfilenode::int8 ELSE 0 END, \
    txid_snapshot_xmin(txid_current_snapshot()) FROM pg_class WHERE oid = $1::regclass";

const MAY_READ_XMIN: &str = "SELECT has_column_privilege($1::regclass, 'xmin', 'SELECT')";

const OID: &str = "table_oid";
const FILENODE: &str = "table_filenode";
const XMIN: &str = "table_xmin";

/// A row's transaction id has 32 bits, so it can only be compared with one that is less than 2^31 away.
const MAX_TRANSACTION_AGE: i64 = 2_000_000_000;

#[derive(Clone, Copy)]
pub(super) struct Identity {
    pub(super) oid: i64,
    /// Changes with `TRUNCATE`, but also with `VACUUM FULL` and some kinds of `ALTER TABLE`.
    filenode: i64,
    /// All earlier transactions had ended while the table had this file, so none of them can have filled a later one.
    xmin: i64,
}

/// What a table with a new file has up to the offset.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlierRows {
    None,
    /// At least one is from the old file, so the table was not truncated.
    Survived,
    /// They are new, or `ALTER TABLE` rewrote them.
    Unknown,
}

impl Identity {
    /// It stays true while the transaction holds its lock on the table.
    pub(super) async fn of(client: &Client, table: &Table) -> anyhow::Result<Self> {
        let row = client.query_typed_one(SELECT, &[(&table.relation, Sql::TEXT)]).await?;
        Ok(Self { oid: row.try_get(0)?, filenode: row.try_get(1)?, xmin: row.try_get(2)? })
    }

    pub(super) fn from_offset(offset: &Value) -> Option<Self> {
        let number = |name: &str| offset.get(name)?.as_i64();
        Some(Self { oid: number(OID)?, filenode: number(FILENODE)?, xmin: number(XMIN)? })
    }

    pub(super) const fn has_file_of(self, other: Self) -> bool {
        self.oid == other.oid && self.filenode == other.filenode
    }

    /// Judges the rows with ids up to `last_id`. `VACUUM FULL` and `CLUSTER` keep their transaction ids.
    pub(super) async fn earlier_rows(
        self,
        known: Self,
        client: &Client,
        table: &Table,
        id: &str,
        last_id: i64,
    ) -> anyhow::Result<EarlierRows> {
        let rows = format!("SELECT 1 FROM {} s WHERE {id} <= {last_id}", table.relation);
        let xid = known.xmin.rem_euclid(1 << 32);
        // Grants on single columns do not cover `xmin`.
        let may_read = client.query_typed_one(MAY_READ_XMIN, &[(&table.relation, Sql::TEXT)]).await?.try_get(0)?;
        let is_older = if may_read { format!("age(s.xmin) > age('{xid}'::xid)") } else { "false".to_owned() };
        let select = format!("SELECT EXISTS ({rows}), EXISTS ({rows} AND {is_older})");
        let row = client.query_typed_one(&select, &[]).await?;
        let is_comparable = (0..MAX_TRANSACTION_AGE).contains(&self.xmin.saturating_sub(known.xmin));
        Ok(match (row.try_get::<_, bool>(0)?, row.try_get::<_, bool>(1)?) {
            (false, _) => EarlierRows::None,
            (true, true) if is_comparable => EarlierRows::Survived,
            (true, _) => EarlierRows::Unknown,
        })
    }
}

pub(super) fn offset(place: Place, identity: Option<Identity>) -> Value {
    let mut offset = place.to_offset();
    if let Some(Identity { oid, filenode, xmin }) = identity {
        (offset[OID], offset[FILENODE], offset[XMIN]) = (oid.into(), filenode.into(), xmin.into());
    }
    offset
}
