//! Finds the relations and files that hold the rows of a table, a view or a query: those from which its plan takes the ids.

use std::fmt;

use tokio_postgres::types::Type as Sql;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::table::Table;

/// A refresh gives a materialized view a new file, but stands for updates and deletes, so that file does not count.
/// A grant on a partitioned table does not cover its partitions, and grants on single columns do not cover `xmin`.
const RELATIONS: &str = "WITH RECURSIVE ancestors AS (\
        SELECT c.oid AS leaf, c.oid, 0 AS depth FROM unnest($1, $2) scanned (nspname, relname) \
            JOIN pg_namespace n ON n.nspname = scanned.nspname::name \
            JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = scanned.relname::name \
        UNION SELECT leaf, inhparent, depth + 1 FROM ancestors JOIN pg_inherits ON inhrelid = ancestors.oid), \
    lines AS (SELECT leaf, bool_or(a.oid = to_regclass($3)) IS TRUE AS is_in_table, \
        (array_agg(a.oid::regclass::text ORDER BY depth) FILTER (WHERE has_table_privilege(a.oid, 'SELECT') \
            AND has_schema_privilege(relnamespace, 'USAGE') AND NOT row_security_active(a.oid)))[1] AS readable \
        FROM ancestors a JOIN pg_class c ON c.oid = a.oid GROUP BY leaf) \
    SELECT leaf, CASE relkind WHEN 'm' THEN leaf ELSE relfilenode END, coalesce(pg_relation_size(leaf), 0) = 0, \
        readable, is_in_table \
    FROM lines JOIN pg_class c ON c.oid = leaf ORDER BY leaf";

/// Marks a condition on the id. The planner moves it to the scans that yield the id, and not to joined tables.
const ID_MARK: &str = "'vltava id'";

/// Also whether the role may run [`CLUSTER`].
const XMIN: &str = "SELECT txid_snapshot_xmin(txid_current_snapshot()), \
    has_function_privilege(to_regprocedure('pg_control_system()'), 'EXECUTE') IS TRUE";

const CLUSTER: &str = "SELECT system_identifier FROM pg_control_system()";

pub(crate) struct Storage {
    /// The system identifier, which a standby shares with its primary. 0 if the role may not read it.
    pub(crate) cluster: i64,
    pub(crate) relations: Vec<Relation>,
    /// All earlier transactions had ended before the relations were listed.
    pub(crate) xmin: i64,
}

/// See [`Storage`].
pub(crate) struct Server {
    pub(crate) cluster: i64,
    xmin: i64,
}

pub(crate) struct Relation {
    pub(crate) file: File,
    /// If false, its rows may still be uncommitted or deleted.
    is_empty: bool,
    /// Its own name or an ancestor's, as SQL, under which the role may read all its rows with their system columns.
    pub(crate) readable_name: Option<String>,
    /// Whether it is the source's table or one of its partitions, and not behind a view or a query.
    pub(crate) is_in_table: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) oid: u32,
    /// Changes with `TRUNCATE`, but also with `VACUUM FULL` and some kinds of `ALTER TABLE`.
    filenode: u32,
}

impl Storage {
    /// Planning locks the relations, so none gets another file until the transaction ends.
    pub(crate) async fn of(client: &Client, table: &Table, id: &str) -> anyhow::Result<Self> {
        Self::of_rows(client, table, id, "true").await
    }

    /// Without the partitions that cannot have a row with this condition.
    pub(crate) async fn of_rows(client: &Client, table: &Table, id: &str, condition: &str) -> anyhow::Result<Self> {
        let select = format!("SELECT {id} FROM {} s WHERE {id}::text <> {ID_MARK} AND {condition}", table.relation);
        let explain = format!("EXPLAIN (VERBOSE, COSTS OFF, FORMAT JSON) {select}");
        let mut schemas = Vec::new();
        let mut names = Vec::new();
        for message in client.simple_query(&explain).await? {
            if let SimpleQueryMessage::Row(row) = message {
                (schemas, names) = scanned(row.try_get(0)?.unwrap_or_default()).into_iter().unzip();
            }
        }
        let Server { cluster, xmin } = server(client).await?;
        let own = table.name.as_ref().map(|_| &table.relation);
        let rows = client
            .query_typed(RELATIONS, &[(&schemas, Sql::TEXT_ARRAY), (&names, Sql::TEXT_ARRAY), (&own, Sql::TEXT)])
            .await?;
        let relation = |row: &tokio_postgres::Row| {
            anyhow::Ok(Relation {
                file: File { oid: row.try_get(0)?, filenode: row.try_get(1)? },
                is_empty: row.try_get(2)?,
                readable_name: row.try_get(3)?,
                is_in_table: row.try_get(4)?,
            })
        };
        Ok(Self { cluster, relations: rows.iter().map(relation).collect::<Result<_, _>>()?, xmin })
    }

    pub(crate) fn filled(&self) -> impl Iterator<Item = &Relation> {
        self.relations.iter().filter(|relation| !relation.is_empty)
    }
}

impl File {
    /// Reads what `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (oid, filenode) = text.split_once(':')?;
        Some(Self { oid: u32::from_str_radix(oid, 16).ok()?, filenode: u32::from_str_radix(filenode, 16).ok()? })
    }
}

impl fmt::Display for File {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:x}:{:x}", self.oid, self.filenode)
    }
}

pub(crate) async fn server(client: &Client) -> anyhow::Result<Server> {
    let row = client.query_typed_one(XMIN, &[]).await?;
    let is_identified: bool = row.try_get(1)?;
    let cluster = if is_identified { client.query_typed_one(CLUSTER, &[]).await?.try_get(0)? } else { 0 };
    Ok(Server { cluster, xmin: row.try_get(0)? })
}

/// The schemas and names of the relations whose scans have [`ID_MARK`], or of all if the planner has left a mark above
/// the scans. Each property has its own line, and a plan can nest deeper than a JSON parser allows.
fn scanned(plan: &str) -> Vec<(String, String)> {
    let property = |node: &str, key: &str| -> Option<String> {
        vltava_json::from_str(node.lines().find_map(|line| line.trim().strip_prefix(key))?.trim_end_matches(',')).ok()
    };
    let relation = |node: &str| property(node, "\"Schema\":").zip(property(node, "\"Relation Name\":"));
    let nodes = plan.split("\"Node Type\":");
    let marked: Option<Vec<_>> = nodes.clone().filter(|node| node.contains(ID_MARK)).map(relation).collect();
    marked.filter(|marked| !marked.is_empty()).unwrap_or_else(|| nodes.filter_map(relation).collect())
}
