//! Reads from the catalog what decides whether a table or a column is withheld.

use std::collections::BTreeMap;

use serde::Deserialize;
use vltava_connect_api::SourceBatch;

use super::connection::Connection;
use crate::cdc::machine::offset::Offset;
use crate::cdc::machine::position::History;
use crate::cdc::records::definition::Definition;
use crate::cdc::records::options::Options;
use crate::cdc::withholding::treatment::Treatment;
use crate::cdc::withholding::{CatalogTable, Past, Remembered, Withholding};

#[derive(Deserialize)]
struct Schema {
    name: String,
}

/// Fails if a rule has never matched. `history` is the server's, if the run reads its log.
pub(crate) async fn start(
    connection: &mut Connection,
    options: &Options,
    stored: Option<&Offset>,
    remembered: Option<Remembered>,
    history: Option<&History>,
) -> anyhow::Result<()> {
    let withholding = &options.withholding;
    if withholding.rules.is_empty() {
        return Ok(());
    }
    let tables = tables(connection, withholding, "true").await?;
    let ignored = tables.iter().filter(|table| !options.may_capture(&table.name)).map(|table| table.oid);
    let own = stored.and_then(|stored| {
        let database = stored.history.as_ref().map(|history| history.database.clone());
        Some(Remembered { encoded: stored.withheld.as_deref()?.to_owned(), database })
    });
    let past = match (own.or(remembered), stored) {
        (Some(Remembered { encoded, database }), _) => {
            let is_same_database = database.zip(history).is_none_or(|(database, now)| database == now.database);
            Past::Recorded { encoded: encoded.into(), is_same_database }
        }
        (None, Some(stored)) => {
            Past::Unrecorded(stored.tables().map(|known| known.by_id.keys().copied().chain(ignored).collect()))
        }
        (None, None) => Past::None,
    };
    let schemas: Vec<Schema> = connection.query("SELECT nspname AS name FROM pg_namespace").await?;
    let schemas: Vec<_> = schemas.into_iter().map(|schema| schema.name).collect();
    Ok(withholding.start(&past, &schemas, &tables)?)
}

/// Must precede the use of all tables that the connection's transaction sees.
pub(crate) async fn survey(
    connection: &mut Connection,
    withholding: &Withholding,
    batch: &mut SourceBatch,
) -> anyhow::Result<()> {
    if !withholding.rules.is_empty() {
        let tables = tables(connection, withholding, "true").await?;
        withholding.survey(&tables)?.into_iter().for_each(|warning| batch.warn(warning));
    }
    Ok(())
}

/// Gives the columns their treatments. Returns false if the whole table is withheld, and so is each column.
pub(crate) async fn judge(
    connection: &mut Connection,
    withholding: &Withholding,
    oid: u32,
    definition: &mut Definition,
) -> anyhow::Result<bool> {
    if withholding.rules.is_empty() {
        definition.columns.iter_mut().for_each(|column| column.treatment = Treatment::Published);
        return Ok(true);
    }
    let condition = format!(
        "c.oid = ANY (ARRAY(WITH RECURSIVE lineage(oid) AS (SELECT {oid}::oid UNION SELECT inhparent FROM lineage \
            JOIN pg_inherits ON inhrelid = lineage.oid) \
        SELECT oid FROM lineage))"
    );
    let lineage = tables(connection, withholding, &condition).await?;
    let names: Vec<_> = definition.columns.iter().map(|column| column.name.as_str()).collect();
    let treatments = withholding.judge(oid, &definition.name, &names, &lineage);
    for (place, column) in definition.columns.iter_mut().enumerate() {
        column.treatment = treatments.as_ref().map_or(Treatment::Excluded, |treatments| treatments[place]);
    }
    Ok(treatments.is_some())
}

/// Each table follows its parents and bases.
async fn tables(
    connection: &mut Connection,
    withholding: &Withholding,
    condition: &str,
) -> anyhow::Result<Vec<CatalogTable>> {
    let needs_columns = withholding.rules.concern_columns();
    // Through JSON, because older servers lack column lists.
    let query = format!(
        "SELECT c.oid::int8, nspname AS schema, relname AS name, relkind = 'p' AS is_partitioned, \
            (SELECT inhparent::int8 FROM pg_inherits WHERE inhrelid = c.oid AND relispartition) AS parent, \
            ARRAY(WITH RECURSIVE up(oid) AS (SELECT c.oid WHERE NOT relispartition UNION SELECT inhparent FROM up \
                JOIN pg_inherits ON inhrelid = up.oid) SELECT oid::int8 FROM up WHERE up.oid <> c.oid) AS bases, \
            ARRAY(SELECT json_build_object('number', attnum, 'name', CASE WHEN NOT attisdropped THEN attname END, \
                'is_always_sent', NOT attisdropped AND attgenerated = '' AND c.oid NOT IN \
                    (SELECT prrelid FROM pg_publication_rel r WHERE to_jsonb(r) ->> 'prattrs' IS NOT NULL)) \
                FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND ({needs_columns} OR relkind = 'p') \
                ORDER BY attnum) AS columns \
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND nspname NOT IN ('pg_catalog', 'information_schema') \
            AND {condition}"
    );
    let mut tables: Vec<CatalogTable> = connection.query(&query).await?;
    let parents: BTreeMap<_, _> = tables.iter().filter_map(|table| Some((table.oid, table.parent?))).collect();
    let depth = |table: &CatalogTable| std::iter::successors(table.parent, |oid| parents.get(oid).copied()).count();
    tables.sort_by_cached_key(|table| depth(table) + table.bases.len());
    Ok(tables)
}
