//! Replica identities, and the guard that keeps the connector from breaking the application's updates.
//!
//! PostgreSQL accepts a publication and an identity that do not fit together, and then refuses every `UPDATE` and
//! `DELETE` on the table.

use anyhow::{Context as _, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;
use vltava_connect_api::{Config, ConfigError, SourceBatch};
use vltava_pattern::Pattern;

use super::catalog::Listed;
use super::connection::{Connection, LOCK_NOT_AVAILABLE, OUTWAIT_AUTOVACUUM, ServerError, YIELD_LOCKS};
use crate::cdc::machine::MAX_NAMED_TABLES;
use crate::cdc::records::definition::{TableName, identity_statements};
use crate::cdc::records::filter::pattern;
use crate::postgres::values::names::quote;

/// The replica identities to set, as they follow `REPLICA IDENTITY`.
pub(crate) struct Identities(Vec<(Pattern, String)>);

/// A table whose updates or deletes a publication sends.
#[derive(Deserialize)]
struct Sent {
    #[serde(flatten)]
    name: TableName,
    publication: String,
    is_full: bool,
    /// The columns of its identity's index.
    identity: Vec<String>,
    /// If the publication has a column list.
    listed: Option<Vec<String>>,
    /// The columns in the publication's row filter.
    filtered: Vec<String>,
    /// The generated columns that the publication does not send, on servers that mind.
    withheld: Vec<String>,
}

#[derive(PartialEq, Eq)]
struct Broken {
    name: TableName,
    publication: String,
    cause: Cause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    NoIdentity,
    ColumnList,
    RowFilter,
    GeneratedColumn,
}

impl Identities {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        const NAME: &str = "replica.identity.autoset.values";
        let invalid =
            || config.invalid(NAME, "write pattern:DEFAULT, pattern:FULL, pattern:NOTHING or pattern:INDEX name");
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
        config.list(NAME).iter().map(entry).collect::<Result<_, _>>().map(Self)
    }

    /// Each table has its own transaction, so that the connector never holds one exclusive lock and waits for another.
    pub(crate) async fn apply(&self, connection: &mut Connection, captured: &[&Listed]) -> anyhow::Result<()> {
        for table in captured {
            let name = table.name.to_string();
            let wanted = self.0.iter().find(|(pattern, _)| pattern.is_match(&name));
            if let Some((_, identity)) = wanted.filter(|(_, identity)| *identity != table.identity) {
                let statement = format!("ALTER TABLE {} REPLICA IDENTITY {identity};", table.name.quoted());
                run_harmlessly(connection, &statement, None, "its owner").await?;
            }
        }
        Ok(())
    }
}

/// Commits the statements only if they break no table of `publication`, or of any. `role` has the right to run them.
/// After an error, the task's end closes the transaction.
pub(crate) async fn run_harmlessly(
    connection: &mut Connection,
    statements: &str,
    publication: Option<&str>,
    role: &str,
) -> anyhow::Result<()> {
    let before = broken_tables(connection, publication).await?;
    let timeout = if publication.is_some() { OUTWAIT_AUTOVACUUM } else { YIELD_LOCKS };
    if let Err(error) = connection.execute(&format!("BEGIN; {timeout}; {statements}")).await {
        let is_locked = ServerError::code(&error) == LOCK_NOT_AVAILABLE;
        return Err(error).context(match is_locked {
            true => {
                format!("an open transaction or a vacuum has a table locked, so the start waits to run {statements}")
            }
            false => format!("cannot prepare the database; as {role}, run {statements}"),
        });
    }
    let mut broken = broken_tables(connection, publication).await?;
    broken.retain(|table| !before.contains(table));
    ensure!(
        broken.is_empty(),
        "the connector did not run {statements} That would make every UPDATE and DELETE fail {}. Or leave such tables out \
         with table.exclude.list and publication.autocreate.mode=filtered",
        describe(&broken)
    );
    connection.execute("COMMIT").await
}

/// Warns of the tables that a publication has broken.
pub(crate) async fn review(
    connection: &mut Connection,
    publication: &str,
    batch: &mut SourceBatch,
) -> anyhow::Result<()> {
    let broken = broken_tables(connection, Some(publication)).await?;
    if !broken.is_empty() {
        batch.warn(format!("UPDATE and DELETE fail {}", describe(&broken)));
    }
    Ok(())
}

/// For a table that is published already.
pub(crate) fn warning(table: &TableName) -> String {
    format!("UPDATE and DELETE fail {}", without_identity(std::slice::from_ref(table)))
}

fn without_identity(tables: &[TableName]) -> String {
    format!("on published tables without a replica identity; add primary keys, or run {}", identity_statements(tables))
}

fn describe(broken: &[Broken]) -> String {
    let (keyless, others): (Vec<_>, Vec<_>) = broken.iter().partition(|table| table.cause == Cause::NoIdentity);
    let keyless: Vec<_> = keyless.into_iter().map(|table| table.name.clone()).collect();
    let other = |Broken { name, publication, cause }: &Broken| {
        let publication = escape_identifier(publication);
        let problem = match cause {
            Cause::ColumnList => format!("is FULL or is not within the column list of publication {publication}"),
            Cause::RowFilter => format!("lacks a column of the row filter of publication {publication}"),
            Cause::GeneratedColumn | Cause::NoIdentity => format!(
                "has a generated column that publication {publication} does not send; a stored one needs \
                 publish_generated_columns = stored, and a virtual one another identity"
            ),
        };
        format!("on {name}, whose replica identity {problem}")
    };
    let first = (!keyless.is_empty()).then(|| without_identity(&keyless));
    let more = (others.len() > MAX_NAMED_TABLES).then(|| format!("on {} more tables", others.len() - MAX_NAMED_TABLES));
    let named = others.into_iter().take(MAX_NAMED_TABLES).map(other);
    first.into_iter().chain(named).chain(more).collect::<Vec<_>>().join("; and ")
}

/// The tables on which PostgreSQL refuses updates or deletes. The query takes no lock on them.
async fn broken_tables(connection: &mut Connection, publication: Option<&str>) -> anyhow::Result<Vec<Broken>> {
    let only = publication.map(|name| format!(" AND pubname = {}", escape_literal(name))).unwrap_or_default();
    // Through JSON, because older servers lack column lists, row filters and published generated columns.
    let query = format!(
        "WITH RECURSIVE sent(publication, generated, top, entry, oid) AS ( \
            SELECT pubname, to_jsonb(p) ->> 'pubgencols', c.oid, to_jsonb(r), c.oid \
            FROM pg_publication p JOIN pg_publication_tables USING (pubname) \
                JOIN pg_namespace n ON nspname = schemaname \
                JOIN pg_class c ON relnamespace = n.oid AND relname = tablename \
                LEFT JOIN pg_publication_rel r ON prpubid = p.oid AND prrelid = c.oid \
            WHERE (pubupdate OR pubdelete){only} \
            UNION SELECT publication, generated, top, entry, inhrelid FROM sent JOIN pg_inherits ON inhparent = sent.oid \
                JOIN pg_class c ON c.oid = inhrelid WHERE relispartition) \
        SELECT nspname AS schema, relname AS name, publication, relreplident = 'f' AS is_full, \
            ARRAY(SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid \
                AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) \
                WHERE indrelid = c.oid AND indisvalid AND indimmediate \
                AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END) AS identity, \
            CASE WHEN entry ->> 'prattrs' IS NOT NULL THEN ARRAY(SELECT attname FROM pg_attribute \
                WHERE attrelid = top AND attnum > 0 AND entry ->> 'prattrs' ~ ('\\m' || attnum || '\\M')) END AS listed, \
            CASE WHEN entry ->> 'prqual' IS NULL THEN '{{}}' ELSE ARRAY(SELECT attname FROM pg_attribute \
                WHERE attrelid = top AND entry ->> 'prqual' LIKE '%:varattno ' || attnum || ' %') END AS filtered, \
            ARRAY(SELECT attname FROM pg_attribute WHERE generated IS NOT NULL AND attrelid = c.oid \
                AND NOT attisdropped AND attgenerated::text NOT IN ('', generated)) AS withheld \
        FROM sent JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE relkind = 'r' ORDER BY 1, 2, 3"
    );
    let broken = |sent: Sent| Some(Broken { cause: sent.cause()?, name: sent.name, publication: sent.publication });
    Ok(connection.query::<Sent>(&query).await?.into_iter().filter_map(broken).collect())
}

impl Sent {
    /// The rules of PostgreSQL's `CheckCmdReplicaIdentity`.
    fn cause(&self) -> Option<Cause> {
        let is_identity = |column: &String| self.is_full || self.identity.contains(column);
        match &self.listed {
            _ if !self.is_full && self.identity.is_empty() => Some(Cause::NoIdentity),
            _ if !self.filtered.iter().all(is_identity) => Some(Cause::RowFilter),
            Some(listed) if self.is_full || !self.identity.iter().all(|column| listed.contains(column)) => {
                Some(Cause::ColumnList)
            }
            None if self.withheld.iter().any(is_identity) => Some(Cause::GeneratedColumn),
            _ => None,
        }
    }
}
