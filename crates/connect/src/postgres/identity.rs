//! Decides whether an offset still counts the ids of the rows that a table, a view or a query has now.
//!
//! The offset lists the files that held the rows, so it also covers the time when the worker is down. When another file
//! holds rows, the offset is kept only on proof that the rows up to it were read. The proof comes from the new files, or
//! else from a checksum of the rows. An offset without an identity, as earlier releases and operators write it, belongs
//! to the rows that are found first.

use serde_json::Value;
use tokio_postgres::Client;

use super::select::Place;
use super::storage::{File, Storage};
use super::tables::Table;
use crate::{Kind, Setting};

pub(super) const REREAD: Setting = Setting::with_default(
    "vltava.recreated.table.reread",
    Kind::Boolean,
    "true",
    "With mode=incrementing: whether a table that may have unread rows below its offset is read from its first row.",
);

/// The checksum of the row `s`, as SQL.
pub(super) const ROW_CHECKSUM: &str = "hashtext(ROW(s.*)::text)";

const FILES: &str = "table_files";
const XMIN: &str = "table_xmin";
const CHECKSUM: &str = "table_checksum";

/// A row's transaction id has 32 bits, so it can only be compared with one that is less than 2^31 away.
const MAX_TRANSACTION_AGE: i64 = 2_000_000_000;

#[derive(Clone)]
pub(super) struct Identity {
    files: Vec<File>,
    /// All earlier transactions had ended while the rows were in these files, so none of them has filled a later one.
    xmin: i64,
    /// The wrapping sum of [`ROW_CHECKSUM`] over the rows that were read, if it is known.
    pub(super) checksum: Option<i32>,
}

/// The rows with ids up to an offset.
#[derive(Clone, Copy)]
pub(super) struct Covered<'a> {
    pub(super) table: &'a Table,
    /// As SQL.
    pub(super) id: &'a str,
    pub(super) last_id: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    NoRows,
    Read,
    PossiblyUnread,
}

impl Identity {
    /// Of a table from which nothing was read.
    pub(super) fn new(storage: &Storage) -> Self {
        Self { files: storage.filled().map(|relation| relation.file).collect(), xmin: storage.xmin, checksum: Some(0) }
    }

    /// Takes the rows up to an offset as read. If they take too long to scan, or one fails a query, there is no checksum.
    pub(super) async fn adopt(client: &Client, storage: &Storage, rows: Covered<'_>) -> anyhow::Result<Self> {
        client.batch_execute("SAVEPOINT adoption; SET LOCAL statement_timeout = '30s'").await?;
        let checksum = match rows.checksum(client).await {
            Err(error) if error.as_db_error().is_some() => None,
            checksum => Some(checksum?),
        };
        client.batch_execute("ROLLBACK TO adoption").await?;
        Ok(Self { checksum, ..Self::new(storage) })
    }

    pub(super) fn from_offset(offset: &Value) -> Option<Self> {
        Some(Self {
            files: offset.get(FILES)?.as_str()?.split_whitespace().map(File::parse).collect::<Option<_>>()?,
            xmin: offset.get(XMIN)?.as_i64()?,
            checksum: offset.get(CHECKSUM).and_then(Value::as_i64).and_then(|sum| sum.try_into().ok()),
        })
    }

    pub(super) fn to_offset(&self, place: Place, checksum: Option<i32>) -> Value {
        let (mut offset, files) = (place.to_offset(), self.files.iter().map(File::to_string).collect::<Vec<_>>());
        (offset[FILES], offset[XMIN]) = (files.join(" ").into(), self.xmin.into());
        if let Some(checksum) = checksum {
            offset[CHECKSUM] = checksum.into();
        }
        offset
    }

    /// The files that hold rows now, and did not before.
    pub(super) fn new_files(&self, storage: &Storage) -> Vec<File> {
        let filled = storage.filled().map(|relation| relation.file);
        filled.filter(|file| !self.files.iter().any(|known| known.is_same(*file))).collect()
    }

    /// The same rows in their current files. An empty relation keeps its last file, so that a refill is noticed.
    pub(super) fn moved_to(&self, storage: &Storage) -> Self {
        let files = storage.relations.iter().filter_map(|relation| match relation.is_empty {
            true => self.files.iter().copied().find(|known| known.is_predecessor_of(relation.file)),
            false => Some(relation.file),
        });
        Self { files: files.collect(), xmin: storage.xmin, checksum: self.checksum }
    }

    pub(super) async fn judge(&self, client: &Client, storage: &Storage, rows: Covered<'_>) -> anyhow::Result<Verdict> {
        if !exists(client, &rows.table.relation, &rows.condition()).await? {
            return Ok(Verdict::NoRows);
        }
        for file in self.new_files(storage) {
            if !self.is_harmless(client, storage, file, rows).await? {
                let is_equal = self.checksum.is_some() && self.checksum == Some(rows.checksum(client).await?);
                return Ok(if is_equal { Verdict::Read } else { Verdict::PossiblyUnread });
            }
        }
        Ok(Verdict::Read)
    }

    /// Whether a new file is a copy of a known one, or holds only rows above the offset.
    async fn is_harmless(
        &self,
        client: &Client,
        storage: &Storage,
        file: File,
        rows: Covered<'_>,
    ) -> anyhow::Result<bool> {
        let (readable, in_file) = (storage.readable_name(file), format!("s.tableoid = {}", file.oid));
        // `VACUUM FULL` and `CLUSTER` keep the rows' transaction ids, and no row survives `TRUNCATE`.
        if let Some(name) = readable
            && self.files.iter().any(|known| known.oid == file.oid)
            && (0..MAX_TRANSACTION_AGE).contains(&storage.xmin.saturating_sub(self.xmin))
            && let xid = self.xmin.rem_euclid(1 << 32)
            && exists(client, name, &format!("{in_file} AND age(s.xmin) > age('{xid}'::xid)")).await?
        {
            return Ok(true);
        }
        match readable.filter(|_| storage.has_columns_of_table(file)) {
            Some(name) => Ok(!exists(client, name, &format!("{in_file} AND {}", rows.condition())).await?),
            // Nothing tells which rows are the file's, so an added partition is taken to continue the ids.
            None => Ok(self.files.iter().any(|known| known.root == file.root)
                && !self.files.iter().any(|known| known.is_predecessor_of(file))),
        }
    }
}

impl Covered<'_> {
    fn condition(self) -> String {
        format!("{} <= {}", self.id, self.last_id)
    }

    async fn checksum(self, client: &Client) -> Result<i32, tokio_postgres::Error> {
        let (relation, condition) = (&self.table.relation, self.condition());
        let select = format!("SELECT coalesce(sum({ROW_CHECKSUM}), 0) FROM {relation} s WHERE {condition}");
        Ok(client.query_typed_one(&select, &[]).await?.try_get::<_, i64>(0)? as i32)
    }
}

async fn exists(client: &Client, relation: &str, condition: &str) -> anyhow::Result<bool> {
    let select = format!("SELECT EXISTS (SELECT 1 FROM {relation} s WHERE {condition})");
    Ok(client.query_typed_one(&select, &[]).await?.try_get(0)?)
}
