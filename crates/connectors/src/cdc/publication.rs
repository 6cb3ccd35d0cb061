//! Creates and checks the publication. It must exist before the slot, which reads the catalog as of each change.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;
use vltava_pattern::Pattern;

use super::catalog::{self, Listed, TableName};
use super::connection::Connection;
use super::events::Operation;
use super::filter::pattern;
use super::options::{Options, SnapshotMode};
use super::slot::START_OVER;
use crate::postgres::names::quote;
use crate::{Config, ConfigError, SourceBatch};

/// A message names at most this many tables.
const MAX_NAMED_TABLES: usize = 20;

pub(super) struct Publication {
    pub(super) name: String,
    mode: Mode,
    is_via_root: bool,
    /// The operations that a new publication sends, unless it sends all.
    operations: Option<String>,
    /// The replica identities to set, as they follow `REPLICA IDENTITY`.
    identities: Vec<(Pattern, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    AllTables,
    Filtered,
    NoTables,
    Disabled,
}

#[derive(Deserialize)]
struct Existing {
    has_all_tables: bool,
    /// The tables that it names.
    members: Vec<u32>,
    /// The codes of the operations that it sends.
    operations: String,
}

/// A table under whose name changes are sent.
#[derive(Deserialize)]
pub(super) struct Published {
    pub(super) oid: u32,
    pub(super) columns: Option<Vec<String>>,
    pub(super) row_filter: Option<String>,
}

impl Publication {
    pub(super) fn new(config: &Config, skipped: &[Operation]) -> Result<Self, ConfigError> {
        let modes = [
            ("all_tables", Mode::AllTables),
            ("filtered", Mode::Filtered),
            ("no_tables", Mode::NoTables),
            ("disabled", Mode::Disabled),
        ];
        let name = config.text("publication.name")?.to_owned();
        quote(&name).map_err(|error| config.invalid("publication.name", error))?;
        let operations = Operation::CHANGES.into_iter().zip(["insert", "update", "delete", "truncate"]);
        let sent: Vec<_> =
            operations.filter(|(operation, _)| !skipped.contains(operation)).map(|(_, name)| name).collect();
        Ok(Self {
            name,
            mode: config.choice("publication.autocreate.mode", &modes)?,
            is_via_root: config.flag("publish.via.partition.root")?,
            operations: skipped.iter().any(|operation| *operation != Operation::Truncate).then(|| sent.join(",")),
            identities: identities(config)?,
        })
    }

    /// `has_offset` says that the stream continues, and so cannot do with a new publication.
    pub(super) async fn prepare(
        &self,
        connection: &mut Connection,
        options: &Options,
        has_offset: bool,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let tables = catalog::tables(connection).await?;
        let captured: Vec<_> = tables.iter().filter(|table| options.captures(&table.name)).collect();
        self.set_identities(connection, &captured).await?;
        let existing = self.existing(connection).await?;
        ensure!(
            existing.is_some() || !has_offset,
            "publication {} does not exist, and a new one would lack the changes since the stored offset; restore \
             publication.name, or run {} then {START_OVER}",
            self.name,
            options.slot.drop_statement()
        );
        if let Some(statements) = self.statements(existing.as_ref(), &tables, &captured, has_offset)? {
            self.apply(connection, &statements).await?;
            let is_added = |table: &&Listed| {
                table.is_logged && existing.as_ref().is_some_and(|existing| !existing.members.contains(&table.oid))
            };
            if has_offset && captured.iter().any(is_added) {
                batch.report_gap(format!(
                    "ran {statements} No snapshot reads the rows of an added table, whose earlier changes are lost"
                ));
            } else if has_offset {
                batch.warn(format!("ran {statements}"));
            }
        }
        if captured.is_empty() {
            batch.warn("no table matches the include and exclude lists; a pattern must match all of schema.table");
        }
        Ok(())
    }

    /// All tables, or only the one with an OID.
    pub(super) async fn published(
        &self,
        connection: &mut Connection,
        only: Option<u32>,
    ) -> anyhow::Result<Vec<Published>> {
        let only = only.map(|oid| format!(" AND c.oid = {oid}")).unwrap_or_default();
        // Through JSON, because older servers lack column lists and row filters.
        let query = format!(
            "SELECT c.oid::int8, to_jsonb(p) -> 'attnames' AS columns, to_jsonb(p) ->> 'rowfilter' AS row_filter \
            FROM pg_publication_tables p JOIN pg_namespace n ON nspname = schemaname \
                JOIN pg_class c ON relnamespace = n.oid AND relname = tablename WHERE pubname = {}{only}",
            escape_literal(&self.name)
        );
        connection.query(&query).await
    }

    async fn existing(&self, connection: &mut Connection) -> anyhow::Result<Option<Existing>> {
        let query = format!(
            "SELECT puballtables AS has_all_tables, \
                ARRAY(SELECT prrelid::int8 FROM pg_publication_rel WHERE prpubid = p.oid) AS members, \
                concat(CASE WHEN pubinsert THEN 'c' END, CASE WHEN pubupdate THEN 'u' END, \
                CASE WHEN pubdelete THEN 'd' END, CASE WHEN pubtruncate THEN 't' END) AS operations \
            FROM pg_publication p WHERE pubname = {}",
            escape_literal(&self.name)
        );
        Ok(connection.query(&query).await?.pop())
    }

    /// The SQL that makes the publication what the settings ask for.
    fn statements(
        &self,
        existing: Option<&Existing>,
        tables: &[Listed],
        captured: &[&Listed],
        has_offset: bool,
    ) -> anyhow::Result<Option<String>> {
        let name = escape_identifier(&self.name);
        let wanted: Vec<_> = captured.iter().copied().filter(|table| table.is_logged).collect();
        let Some(existing) = existing else {
            let scope = match self.mode {
                Mode::AllTables => " FOR ALL TABLES".to_owned(),
                Mode::NoTables => String::new(),
                Mode::Filtered => {
                    let list =
                        table_list(wanted.into_iter()).context("no table matches the include and exclude lists")?;
                    format!(" FOR TABLE {list}")
                }
                Mode::Disabled => bail!(
                    "publication {} does not exist, and publication.autocreate.mode is disabled; run CREATE \
                     PUBLICATION {name} FOR TABLE {};",
                    self.name,
                    table_list(wanted.into_iter()).unwrap_or_else(|| "...".to_owned())
                ),
            };
            let root = self.is_via_root.then(|| "publish_via_partition_root = true".to_owned());
            let publish = self.operations.as_ref().map(|operations| format!("publish = '{operations}'"));
            let parameters = root.into_iter().chain(publish).collect::<Vec<_>>().join(", ");
            let with = if parameters.is_empty() { parameters } else { format!(" WITH ({parameters})") };
            return Ok(Some(format!("CREATE PUBLICATION {name}{scope}{with};")));
        };
        if self.mode != Mode::Filtered {
            return Ok(None);
        }
        ensure!(
            !existing.has_all_tables,
            "publication {} is for all tables, and cannot be filtered; set publication.autocreate.mode=all_tables",
            self.name
        );
        let is_member = |table: &&Listed| existing.members.contains(&table.oid);
        let added = table_list(wanted.iter().copied().filter(|table| !is_member(table)));
        let is_unwanted = |table: &&Listed| wanted.iter().all(|wanted| wanted.oid != table.oid);
        let dropped = table_list(tables.iter().filter(is_member).filter(is_unwanted));
        // A mistaken pattern must not empty the publication: the changes of that time would be lost.
        ensure!(!wanted.is_empty(), "no table matches the include and exclude lists");
        if let Some(dropped) = dropped.as_ref().filter(|_| !has_offset) {
            bail!(
                "publication {} has other tables, which another connector may capture; choose another \
                 publication.name, or, if nothing else reads it, run ALTER PUBLICATION {name} DROP TABLE {dropped};",
                self.name
            );
        }
        let alter =
            |(verb, list): (&str, Option<String>)| Some(format!("ALTER PUBLICATION {name} {verb} TABLE {};", list?));
        let statements: Vec<_> = [("ADD", added), ("DROP", dropped)].into_iter().filter_map(alter).collect();
        Ok((!statements.is_empty()).then(|| statements.join(" ")))
    }

    /// Commits the statements only if they break no table. After an error, the task's end closes the transaction.
    async fn apply(&self, connection: &mut Connection, statements: &str) -> anyhow::Result<()> {
        let before = self.broken_tables(connection).await?;
        let outcome = connection.execute(&format!("BEGIN; {statements}")).await;
        outcome.with_context(|| format!("cannot change the publication; as a superuser, run {statements}"))?;
        let mut broken = self.broken_tables(connection).await?;
        broken.retain(|table| !before.contains(table));
        ensure!(
            broken.is_empty(),
            "publishing would make every UPDATE and DELETE fail on tables without a replica identity. Add primary \
             keys, or leave the tables out with publication.autocreate.mode=filtered, or run {}",
            identity_statements(&broken)
        );
        connection.execute("COMMIT").await
    }

    /// The tables on which PostgreSQL refuses updates or deletes because of this publication.
    async fn broken_tables(&self, connection: &mut Connection) -> anyhow::Result<Vec<TableName>> {
        let query = format!(
            "WITH sent AS (SELECT c.oid FROM pg_publication_tables JOIN pg_publication USING (pubname) \
                JOIN pg_namespace n ON nspname = schemaname \
                JOIN pg_class c ON relnamespace = n.oid AND relname = tablename \
                WHERE pubname = {} AND (pubupdate OR pubdelete)) \
            SELECT nspname AS schema, relname AS name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
            WHERE c.oid IN (SELECT oid FROM sent UNION SELECT relid FROM sent, pg_partition_tree(oid)) \
                AND relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index \
                WHERE indrelid = c.oid AND indisvalid AND indimmediate \
                AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END) ORDER BY 1, 2",
            escape_literal(&self.name)
        );
        connection.query(&query).await
    }

    /// Warns of what an existing publication breaks or leaves out. Stopping would only retain WAL.
    /// Returns the OIDs of the published tables, which are `earlier` in the next review.
    pub(super) async fn review(
        &self,
        connection: &mut Connection,
        options: &Options,
        earlier: &BTreeSet<u32>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<BTreeSet<u32>> {
        let tables = catalog::tables(connection).await?;
        let (name, broken) = (escape_identifier(&self.name), self.broken_tables(connection).await?);
        if !broken.is_empty() {
            batch.warn(identity_warning(&broken));
        }
        let operations = self.existing(connection).await?.map(|existing| existing.operations).unwrap_or_default();
        let is_missing =
            |operation: &Operation| !options.skipped.contains(operation) && !operations.contains(operation.code());
        if Operation::CHANGES.iter().any(is_missing) {
            batch.warn(format!(
                "the publication leaves out operations that skipped.operations does not list; run ALTER PUBLICATION \
                 {name} SET (publish = 'insert, update, delete, truncate');"
            ));
        }
        let published: BTreeSet<_> = self.published(connection, None).await?.iter().map(|table| table.oid).collect();
        let is_sent = |table: &&Listed| published.contains(&table.oid) && options.captures(&table.name);
        let sent: Vec<_> = tables.iter().filter(is_sent).collect();
        let is_related = |a: &Listed, b: &Listed| a.ancestors.contains(&b.oid) || b.ancestors.contains(&a.oid);
        let silent = tables.iter().filter(|table| !published.contains(&table.oid) && options.captures(&table.name));
        if let Some(lost) = table_list(silent.clone().filter(|table| earlier.contains(&table.oid))) {
            batch.report_gap(format!(
                "publication {name} no longer has {lost}, whose changes are lost until it is added again; give each \
                 connector its own publication.name"
            ));
        }
        let (related, unrelated): (Vec<&Listed>, Vec<_>) =
            silent.partition(|table| sent.iter().any(|sent| is_related(sent, table)));
        let has_rows =
            |table: &&Listed| options.snapshot_mode != SnapshotMode::NoData && options.snapshots(&table.name);
        for Listed { name, .. } in related.into_iter().filter(has_rows).take(MAX_NAMED_TABLES) {
            batch.warn(format!(
                "the topic of {name} gets a snapshot but no changes, which are published for its partitions or its \
                 root; leave it out with table.exclude.list, or see publish.via.partition.root"
            ));
        }
        for table in unrelated.into_iter().take(MAX_NAMED_TABLES) {
            let quoted = table.name.quoted();
            let remedy = match table {
                Listed { is_logged: false, .. } => format!("ALTER TABLE {quoted} SET LOGGED;"),
                Listed { is_partitioned: true, .. } => {
                    format!("ALTER PUBLICATION {name} SET (publish_via_partition_root = true); and publish the table")
                }
                _ => format!("ALTER PUBLICATION {name} ADD TABLE {quoted};"),
            };
            batch.warn(format!("the changes of {} are not published under that name; run {remedy}", table.name));
        }
        Ok(published)
    }

    async fn set_identities(&self, connection: &mut Connection, captured: &[&Listed]) -> anyhow::Result<()> {
        for table in captured {
            let name = table.name.to_string();
            let wanted = self.identities.iter().find(|(pattern, _)| pattern.is_match(&name));
            if let Some((_, identity)) = wanted.filter(|(_, identity)| *identity != table.identity) {
                let statement = format!("ALTER TABLE {} REPLICA IDENTITY {identity};", table.name.quoted());
                connection.execute(&statement).await.with_context(|| format!("as its owner, run {statement}"))?;
            }
        }
        Ok(())
    }
}

/// For tables that are published already.
pub(super) fn identity_warning(tables: &[TableName]) -> String {
    let statements = identity_statements(tables);
    format!(
        "UPDATE and DELETE fail on published tables without a replica identity; add primary keys, or run {statements}"
    )
}

pub(super) fn identity_statements(tables: &[TableName]) -> String {
    let statement = |table: &TableName| format!("ALTER TABLE {} REPLICA IDENTITY FULL;", table.quoted());
    let mut statements: Vec<_> = tables.iter().take(MAX_NAMED_TABLES).map(statement).collect();
    if tables.len() > MAX_NAMED_TABLES {
        statements.push(format!("and the same for {} more tables", tables.len() - MAX_NAMED_TABLES));
    }
    statements.join(" ")
}

/// Without `ONLY`, a table would bring along those that inherit from it.
fn table_list<'a>(tables: impl Iterator<Item = &'a Listed>) -> Option<String> {
    let names: Vec<_> = tables.map(|table| format!("ONLY {}", table.name.quoted())).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn identities(config: &Config) -> Result<Vec<(Pattern, String)>, ConfigError> {
    const NAME: &str = "replica.identity.autoset.values";
    let invalid = || config.invalid(NAME, "write pattern:DEFAULT, pattern:FULL, pattern:NOTHING or pattern:INDEX name");
    let entry = |entry: &String| {
        let (tables, identity) = entry.rsplit_once(':').ok_or_else(invalid)?;
        let (kind, index) = identity.trim().split_once(' ').unwrap_or((identity.trim(), ""));
        let identity = match (kind.to_ascii_uppercase().as_str(), index.trim()) {
            (kind @ ("DEFAULT" | "FULL" | "NOTHING"), "") => kind.to_owned(),
            ("INDEX", index) => format!("USING INDEX {}", quote(index).map_err(|_| invalid())?),
            _ => return Err(invalid()),
        };
        Ok((pattern(config, NAME, tables)?, identity))
    };
    config.list(NAME).iter().map(entry).collect()
}
