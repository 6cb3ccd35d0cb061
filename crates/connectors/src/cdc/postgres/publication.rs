//! Creates and checks the publication. It must exist before the slot, which reads the catalog as of each change.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;
use vltava_connect_api::{Config, ConfigError, SourceBatch};

use super::catalog::{self, Listed};
use super::connection::Connection;
use super::identity::{self, Identities};
use super::slot::{START_OVER, Slot};
use crate::cdc::machine::MAX_NAMED_TABLES;
use crate::cdc::machine::survey::PublicationVersion;
use crate::cdc::records::options::{Operation, Options};
use crate::postgres::values::names::quote;

/// The first versions that can publish partitions as their root, schemas, and generated columns.
const ROOT_VERSION: u32 = 130_000;
const SCHEMAS_VERSION: u32 = 150_000;
const GENERATED_VERSION: u32 = 180_000;

pub(crate) struct Publication {
    pub(crate) name: String,
    mode: Mode,
    /// `None` unless the user has chosen it.
    is_via_root: Option<bool>,
    /// The operations that a new publication sends, unless it sends all.
    operations: Option<String>,
    identities: Identities,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    AllTables,
    Filtered,
    NoTables,
    Disabled,
}

#[derive(Default, Deserialize)]
pub(crate) struct Existing {
    #[serde(flatten)]
    pub(crate) publication: Option<PublicationVersion>,
    pub(crate) has_all_tables: bool,
    /// By the OID of a table or a schema that it names, the OID of the catalog's row that does so.
    pub(crate) entries: BTreeMap<u32, u32>,
    /// The codes of the operations that it sends.
    operations: String,
}

/// A table under whose name changes are sent.
#[derive(Deserialize)]
pub(crate) struct Published {
    oid: u32,
    columns: Option<Vec<String>>,
    /// Older servers list generated columns without sending them.
    sends_generated: bool,
    pub(crate) row_filter: Option<String>,
}

impl Published {
    /// Whether the stream has a column. A read of the table takes no other.
    pub(crate) fn sends(&self, column: &String, is_generated: bool) -> bool {
        (self.sends_generated || !is_generated) && self.columns.as_ref().is_none_or(|sent| sent.contains(column))
    }
}

impl Publication {
    pub(crate) fn new(config: &Config, skipped: &[Operation]) -> Result<Self, ConfigError> {
        const VIA_ROOT: &str = "publish.via.partition.root";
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
            is_via_root: Some(config.flag(VIA_ROOT)?).filter(|_| !config.is_defaulted(VIA_ROOT)),
            operations: skipped.iter().any(|operation| *operation != Operation::Truncate).then(|| sent.join(",")),
            identities: Identities::new(config)?,
        })
    }

    /// `continued` is the slot if the stream continues, and so cannot do with a new publication. Returns the OIDs of the
    /// tables that were added to an existing one.
    pub(crate) async fn prepare(
        &self,
        connection: &mut Connection,
        options: &Options,
        server_version: u32,
        continued: Option<&Slot>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Vec<u32>> {
        let tables = catalog::tables(connection).await?;
        let captured: Vec<_> = tables.iter().filter(|table| options.captures(table.oid, &table.name)).collect();
        if captured.is_empty() {
            batch.warn("no table matches the include and exclude lists; a pattern must match all of schema.table");
        }
        self.identities.apply(connection, &captured).await?;
        let wanted: Vec<_> = captured.into_iter().filter(|table| table.is_logged).collect();
        let others = Vec::from_iter(tables.iter().filter(|table| !options.is_signal_table(&table.name)));
        let (statements, added) = match (self.existing(connection, server_version).await?, continued) {
            (None, Some(slot)) => bail!(
                "publication {} does not exist, and a new one would lack the changes since the stored offset; restore \
                 publication.name, or run {} then {START_OVER}",
                self.name,
                slot.drop_statement()
            ),
            (None, None) => (self.creation(&tables, &wanted, options, server_version)?, Vec::new()),
            (Some(existing), _) if self.mode == Mode::Filtered => {
                let added = wanted.iter().map(|table| table.oid).filter(|oid| !existing.entries.contains_key(oid));
                (self.alteration(&existing, &others, &wanted, continued.is_some())?, added.collect())
            }
            (Some(_), _) => return Ok(Vec::new()),
        };
        if !statements.is_empty() {
            identity::run_harmlessly(connection, &statements, Some(&self.name), "a superuser").await?;
            continued.inspect(|_| batch.warn(format!("ran {statements}")));
        }
        Ok(added)
    }

    /// By OID: all tables, or only one.
    pub(crate) async fn published(
        &self,
        connection: &mut Connection,
        only: Option<u32>,
    ) -> anyhow::Result<BTreeMap<u32, Published>> {
        let only = only.map(|oid| format!(" AND c.oid = {oid}")).unwrap_or_default();
        // Through JSON, because older servers lack column lists and row filters.
        let query = format!(
            "SELECT c.oid::int8, to_jsonb(p) -> 'attnames' AS columns, to_jsonb(p) ->> 'rowfilter' AS row_filter, \
                current_setting('server_version_num')::int >= {GENERATED_VERSION} AS sends_generated \
            FROM pg_publication_tables p JOIN pg_namespace n ON nspname = schemaname \
                JOIN pg_class c ON relnamespace = n.oid AND relname = tablename WHERE pubname = {}{only}",
            escape_literal(&self.name)
        );
        Ok(connection.query::<Published>(&query).await?.into_iter().map(|table| (table.oid, table)).collect())
    }

    pub(crate) async fn existing(&self, connection: &mut Connection, version: u32) -> anyhow::Result<Option<Existing>> {
        const SCHEMAS: &str = " UNION ALL SELECT pnnspid, oid FROM pg_publication_namespace WHERE pnpubid = p.oid";
        let schemas = if version >= SCHEMAS_VERSION { SCHEMAS } else { "" };
        let query = format!(
            "SELECT oid::int8 AS id, xmin::text::int8 AS version, puballtables AS has_all_tables, \
                (SELECT coalesce(json_object_agg(prrelid::int8, e.oid::int8), '{{}}') \
                FROM (SELECT prrelid, oid FROM pg_publication_rel WHERE prpubid = p.oid{schemas}) e) AS entries, \
                concat(CASE WHEN pubinsert THEN 'c' END, CASE WHEN pubupdate THEN 'u' END, \
                CASE WHEN pubdelete THEN 'd' END, CASE WHEN pubtruncate THEN 't' END) AS operations \
            FROM pg_publication p WHERE pubname = {}",
            escape_literal(&self.name)
        );
        Ok(connection.query(&query).await?.pop())
    }

    fn creation(&self, all: &[Listed], wanted: &[&Listed], options: &Options, version: u32) -> anyhow::Result<String> {
        let name = escape_identifier(&self.name);
        let signals = all.iter().filter(|it| options.is_signal_table(&it.name) && !options.captures(it.oid, &it.name));
        let list = table_list(wanted.iter().copied().chain(signals)).filter(|_| !wanted.is_empty());
        let scope = match self.mode {
            Mode::AllTables => " FOR ALL TABLES".to_owned(),
            Mode::NoTables => String::new(),
            Mode::Filtered => format!(" FOR TABLE {}", list.context("no table matches the include and exclude lists")?),
            Mode::Disabled => bail!(
                "publication {} does not exist, and publication.autocreate.mode is disabled; run CREATE PUBLICATION \
                 {name} FOR TABLE {};",
                self.name,
                list.as_deref().unwrap_or("...")
            ),
        };
        // The changes of partitions that are not captured would otherwise be lost.
        let is_partition = |table: &&Listed| table.ancestors.len() > 1;
        let parents: BTreeSet<_> = all.iter().filter(is_partition).flat_map(|table| &table.ancestors).collect();
        let has_only_roots = !wanted.iter().any(is_partition) && wanted.iter().any(|it| parents.contains(&it.oid));
        let is_via_root = self.is_via_root.unwrap_or(has_only_roots && version >= ROOT_VERSION);
        let parameters = [
            is_via_root.then(|| "publish_via_partition_root = true".to_owned()),
            self.operations.as_ref().map(|operations| format!("publish = '{operations}'")),
            (version >= GENERATED_VERSION).then(|| "publish_generated_columns = stored".to_owned()),
        ];
        let parameters = parameters.into_iter().flatten().collect::<Vec<_>>().join(", ");
        let with = if parameters.is_empty() { parameters } else { format!(" WITH ({parameters})") };
        Ok(format!("CREATE PUBLICATION {name}{scope}{with};"))
    }

    /// The SQL that gives a `filtered` publication the wanted tables, and none of the other `tables`.
    fn alteration(
        &self,
        existing: &Existing,
        tables: &[&Listed],
        wanted: &[&Listed],
        has_offset: bool,
    ) -> anyhow::Result<String> {
        let name = escape_identifier(&self.name);
        ensure!(
            !existing.has_all_tables,
            "publication {} is for all tables, and cannot be filtered; set publication.autocreate.mode=all_tables",
            self.name
        );
        let is_member = |table: &&Listed| existing.entries.contains_key(&table.oid);
        let added = table_list(wanted.iter().copied().filter(|table| !is_member(table)));
        let is_unwanted = |table: &&Listed| wanted.iter().all(|wanted| wanted.oid != table.oid);
        let dropped = table_list(tables.iter().copied().filter(is_member).filter(is_unwanted));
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
        Ok(statements.join(" "))
    }

    /// Warns of what an existing publication leaves out. Stopping would only retain WAL. Returns whether it
    /// leaves out operations.
    pub(crate) fn review(
        &self,
        Existing { operations, .. }: &Existing,
        options: &Options,
        tables: &[Listed],
        published: &BTreeMap<u32, Published>,
        batch: &mut SourceBatch,
    ) -> bool {
        let name = escape_identifier(&self.name);
        let is_missing =
            |operation: &Operation| !options.skipped.contains(operation) && !operations.contains(operation.code());
        let omits_operations = Operation::CHANGES.iter().any(is_missing);
        if omits_operations {
            batch.warn(format!(
                "the publication leaves out operations that skipped.operations does not list; run ALTER PUBLICATION \
                 {name} SET (publish = 'insert, update, delete, truncate');"
            ));
        }
        for signals in &options.signal_tables {
            if !tables.iter().any(|table| published.contains_key(&table.oid) && table.name.to_string() == *signals) {
                batch.warn(format!("signals in {signals} do not arrive, because publication {name} lacks that table"));
            }
        }
        let relatives = published_as_relatives(tables, published, |it| options.captures(it.oid, &it.name));
        let is_silent =
            |table: &&Listed| !published.contains_key(&table.oid) && options.captures(table.oid, &table.name);
        let is_sent_as_root = |table: &&Listed| relatives.contains(&table.oid) && table.ancestors.len() > 1;
        // The gap counts those that are not named here.
        for table in tables.iter().filter(is_silent).filter(|table| !is_sent_as_root(table)).take(MAX_NAMED_TABLES) {
            let quoted = table.name.quoted();
            let remedy = match table {
                _ if relatives.contains(&table.oid) => "they go to the topics of its partitions".to_owned(),
                Listed { is_logged: false, .. } => format!("run ALTER TABLE {quoted} SET LOGGED;"),
                Listed { is_partitioned: true, .. } => {
                    format!(
                        "run ALTER PUBLICATION {name} SET (publish_via_partition_root = true); and publish the table"
                    )
                }
                _ => format!("run ALTER PUBLICATION {name} ADD TABLE {quoted};"),
            };
            batch.warn(format!("the changes of {} are not published under that name; {remedy}", table.name));
        }
        omits_operations
    }
}

/// The tables whose changes are all published under the names of wanted others: their root, or their partitions.
pub(crate) fn published_as_relatives(
    tables: &[Listed],
    published: &BTreeMap<u32, Published>,
    is_wanted: impl Fn(&Listed) -> bool,
) -> BTreeSet<u32> {
    let sent = tables.iter().filter(|table| published.contains_key(&table.oid) && is_wanted(table));
    let sent: BTreeSet<_> = sent.map(|table| table.oid).collect();
    let is_missed = |table: &&Listed| !table.is_partitioned && !table.ancestors.iter().any(|oid| sent.contains(oid));
    let incomplete: BTreeSet<_> = tables.iter().filter(is_missed).flat_map(|table| &table.ancestors).collect();
    let unpublished = tables.iter().map(|table| table.oid).filter(|oid| !published.contains_key(oid));
    unpublished.filter(|oid| !incomplete.contains(oid)).collect()
}

/// Without `ONLY`, a table would bring along those that inherit from it.
fn table_list<'a>(tables: impl Iterator<Item = &'a Listed>) -> Option<String> {
    let names: Vec<_> = tables.map(|table| format!("ONLY {}", table.name.quoted())).collect();
    (!names.is_empty()).then(|| names.join(", "))
}
