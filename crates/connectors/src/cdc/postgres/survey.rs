//! Reads from the catalog what the machine compares: each captured table's columns, files and publication.

use std::collections::BTreeMap;

use serde::Deserialize;
use vltava_connect_api::SourceBatch;

use super::catalog::{self, Listed};
use super::connection::{BEGIN_SNAPSHOT, Connection, LOCK_NOT_AVAILABLE, ServerError, YIELD_LOCKS};
use super::order::INTEGER_OIDS;
use super::publication::{Existing, Publication, Published, published_as_relatives};
use super::{identity, server, withholding};
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::start::SnapshotMode;
use crate::cdc::machine::survey::{
    CatalogSurvey, Deficiency, KeyConversion, ObservedColumn, ObservedPart, ObservedTable, Readability, key_checksum,
    label_checksum, shape,
};
use crate::cdc::records::definition::TableName;
use crate::cdc::records::options::{Operation, Options};

/// Types, and their arrays where there are two.
const INT4_OID: u32 = 23;
const TEXT_OID: u32 = 25;
const VARCHAR_OID: u32 = 1043;
const VARCHAR_ARRAY_OID: u32 = 1015;
const NUMERIC_OIDS: [u32; 2] = [1700, 1231];
const TIME_OIDS: [u32; 8] = [1083, 1183, 1114, 1115, 1184, 1185, 1266, 1270];

/// The types whose records no setting changes: `boolean`, the integers, `text`, `char`, `varchar` and `uuid`.
const PLAIN_OIDS: [u32; 8] = [16, 20, 21, INT4_OID, TEXT_OID, 1042, VARCHAR_OID, 2950];

/// The integers and `uuid`, which `text` spells as their records do.
const CONVERSIONS_TO_TEXT: [(u32, KeyConversion); 4] = [
    (20, KeyConversion::NumberToString),
    (21, KeyConversion::NumberToString),
    (INT4_OID, KeyConversion::NumberToString),
    (2950, KeyConversion::Schema),
];

/// Of a second, in a time that declares none.
const DEFAULT_DIGITS: i32 = 6;

/// What a survey needs to know of the connector.
#[derive(Clone, Copy)]
pub(crate) struct Surveyor<'a> {
    pub(crate) options: &'a Options,
    pub(crate) publication: &'a Publication,
    pub(crate) server_version: u32,
}

#[derive(Deserialize)]
struct Details {
    oid: u32,
    last_column: i16,
    /// `VACUUM FULL` and `CLUSTER` keep a table's TOAST table, and `ALTER TABLE` replaces it. 0 if there is none.
    toast: u32,
    key: Option<Vec<String>>,
    /// The columns of the index that is its replica identity.
    identity: Option<Vec<String>>,
    columns: Vec<Attribute>,
}

#[derive(Deserialize)]
struct Attribute {
    number: i16,
    name: String,
    type_oid: u32,
    modifier: i32,
    /// The transaction that has last altered it, or 0 if it is as the table was created.
    version: u32,
    is_generated: bool,
    fills_old_rows: bool,
    labels: Vec<(u32, String)>,
}

#[derive(Deserialize)]
struct Label {
    oid: u32,
    type_oid: u32,
    text: String,
}

/// A table's place among partitions and schemas.
#[derive(Deserialize)]
struct Placement {
    #[serde(flatten)]
    part: ObservedPart,
    parent: Option<u32>,
    schema: u32,
    /// The transaction that has moved it to its schema, or 0 if it was created there.
    moved_by: u32,
}

impl Surveyor<'_> {
    /// Takes a survey in a transaction of its own.
    pub(crate) async fn take(
        self,
        connection: &mut Connection,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<CatalogSurvey> {
        connection.execute(BEGIN_SNAPSHOT).await?;
        self.complete(connection, batch).await
    }

    /// As [`Surveyor::take`], but gives up rather than hold up the stream.
    pub(crate) async fn attempt(
        self,
        connection: &mut Connection,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<CatalogSurvey>> {
        connection.execute(&format!("{BEGIN_SNAPSHOT}; {YIELD_LOCKS}")).await?;
        match self.complete(connection, batch).await {
            Err(error) if error.is::<ServerError>() => {
                if ServerError::code(&error) != LOCK_NOT_AVAILABLE {
                    batch.warn(format!("a check of the captured tables has failed, and is repeated: {error:#}"));
                }
                connection.execute("ROLLBACK").await.map(|()| None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// The catalog as the connection's open transaction sees it, which is before `position`.
    pub(crate) async fn read(
        self,
        connection: &mut Connection,
        position: Lsn,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<CatalogSurvey> {
        if server::may_be_synchronous(connection).await? {
            batch.warn(
                "synchronous_standby_names matches this connector, so commits may wait for it instead of a standby; \
                 name the standbys: ALTER SYSTEM SET synchronous_standby_names = '...'; SELECT pg_reload_conf();",
            );
        }
        withholding::survey(connection, &self.options.withholding, batch).await?;
        let tables = catalog::tables(connection).await?;
        let published = self.publication.published(connection, None).await?;
        let existing = self.publication.existing(connection, self.server_version).await?.unwrap_or_default();
        identity::review(connection, &self.publication.name, batch).await?;
        let omits_operations = self.publication.review(&existing, self.options, &tables, &published, batch);
        let placements = placements(connection).await?;
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for (oid, placement) in &placements {
            lineage(&placements, *oid).for_each(|table| parts.entry(table.part.id).or_default().push(placement.part));
        }
        let is_captured = |table: &&Listed| self.options.captures(table.oid, &table.name);
        let names: BTreeMap<_, _> = tables.iter().filter(is_captured).map(|table| (table.oid, &table.name)).collect();
        let relatives = published_as_relatives(&tables, &published, |it| self.options.captures(it.oid, &it.name));
        let mut captured = BTreeMap::new();
        for details in details(connection, names.keys()).await? {
            let oid = details.oid;
            let published = published.get(&details.oid);
            let mut table = self.observe(names[&oid], details, published);
            table.parts = parts.remove(&oid).unwrap_or_default();
            if published.is_some() {
                let found = existing.memberships(lineage(&placements, oid));
                table.is_published_since_creation = found.iter().any(|(entry, link)| *entry < oid && *link == 0);
                table.may_be_unlogged = !existing.entries.contains_key(&oid);
                table.memberships = found.iter().map(|(entry, link)| entry ^ link).collect();
            }
            table.deficiency = match published {
                None if relatives.contains(&oid) => Some(Deficiency::PublishedAsRelative),
                None => Some(Deficiency::Unpublished),
                Some(_) if omits_operations => Some(Deficiency::OmittedOperations),
                Some(_) if table.parts.iter().any(|part| !part.is_logged) => Some(Deficiency::UnloggedPartition),
                Some(_) => table.deficiency,
            };
            captured.insert(oid, table);
        }
        let labels: Vec<Label> =
            connection.query("SELECT oid::int8, enumtypid::int8 AS type_oid, enumlabel AS text FROM pg_enum").await?;
        let newest_label = labels.iter().map(|label| label.oid).max().unwrap_or(0);
        Ok(CatalogSurvey {
            position,
            publication: existing.publication,
            selection: self.options.selection,
            newest: tables.last().map_or(0, |table| table.oid).max(newest_label),
            newest_file: placements.values().map(|placement| placement.part.file).max().unwrap_or(0),
            labels: labels.iter().map(|label| label_checksum(label.type_oid, &label.text)).collect(),
            names: tables.iter().map(|table| (table.oid, table.name.to_string())).collect(),
            captured,
        })
    }

    async fn complete(self, connection: &mut Connection, batch: &mut SourceBatch) -> anyhow::Result<CatalogSurvey> {
        let survey = self.read(connection, Lsn(0), batch).await?;
        connection.execute("COMMIT").await?;
        Ok(CatalogSurvey { position: server::visible_end(connection).await?, ..survey })
    }

    /// Without its parts and its memberships.
    fn observe(
        self,
        name: &TableName,
        Details { oid, last_column, toast, key, identity, columns }: Details,
        published: Option<&Published>,
    ) -> ObservedTable {
        let options = self.options;
        let key = key.unwrap_or_default();
        let is_dropped = |number: &i16| columns.iter().all(|column| column.number != *number);
        let last_dropped_column = (1..=last_column).rfind(is_dropped).unwrap_or(0);
        let is_sent = |column: &Attribute| published.is_none_or(|it| it.sends(&column.name, column.is_generated));
        let (sent, withheld): (Vec<_>, Vec<_>) = columns.into_iter().partition(is_sent);
        let key = options.key_columns(name, sent.iter().map(|column| &column.name), &key);
        let number = |name: &String| sent.iter().chain(&withheld).find(|it| it.name == *name).map(|it| it.number);
        let readability = match options.policy.snapshot_mode {
            _ if !options.snapshots(oid, name) => Readability::Excluded,
            SnapshotMode::NoData => Readability::Excluded,
            _ if options.queries.contains_key(&name.to_string()) => Readability::OwnQuery,
            _ if key.is_empty() || options.is_outbox(sent.iter().map(|column| &column.name)) => Readability::Once,
            _ => Readability::Repeatable,
        };
        let is_wanted = |it: &Attribute| options.withholding.captures_column(oid, name, it.number, &it.name);
        let is_captured = |column: &&Attribute| key.contains(&column.name) || is_wanted(column);
        let add_version = |checksum, column: &Attribute| crc32c::crc32c_append(checksum, &column.version.to_be_bytes());
        let altered = || sent.iter().filter(|column| column.version != 0);
        let column = |column: &Attribute| ObservedColumn {
            number: column.number,
            name: column.name.clone(),
            type_id: type_id(column.type_oid, column.modifier),
            converts_from: if matches!(column.type_oid, TEXT_OID | VARCHAR_OID) { &CONVERSIONS_TO_TEXT } else { &[] },
            fills_old_rows: column.fills_old_rows,
            labels: column.labels.clone(),
        };
        let of_key = Vec::from_iter(sent.iter().filter(|column| key.contains(&column.name)));
        let typed_key = of_key.iter().map(|it| (it.name.as_str(), key_type_id(it.type_oid, it.modifier)));
        let has_plain_key = of_key.iter().all(|column| PLAIN_OIDS.contains(&column.type_oid));
        let typed_columns = sent.iter().map(|it| (it.name.as_str(), type_id(it.type_oid, it.modifier)));
        let hides_key_changes = identity.is_some_and(|identity| key.iter().any(|name| !identity.contains(name)))
            && !options.skipped.contains(&Operation::Update);
        ObservedTable {
            last_dropped_column,
            key_checksum: if of_key.len() == key.len() { key_checksum(typed_key) } else { 0 },
            key_form: if has_plain_key { 0 } else { options.modes.checksum() },
            deficiency: hides_key_changes.then_some(Deficiency::OtherIdentity),
            columns: sent.iter().filter(is_captured).map(column).collect(),
            last_column,
            key: key.iter().filter_map(number).collect(),
            shape: shape(&name.to_string(), typed_columns, &key),
            // `VACUUM FULL` alters the columns that were added with a default.
            version: if toast == 0 { altered().filter(is_captured).fold(0, add_version) } else { toast },
            key_version: altered().filter(|column| key.contains(&column.name)).fold(0, add_version),
            has_reliable_version: toast != 0,
            readability,
            ..ObservedTable::default()
        }
    }
}

impl Existing {
    /// The entries that publish a table. Each comes with a number for the moves that brought the table under it, which
    /// is 0 if the table was created there.
    fn memberships<'a>(&self, lineage: impl Iterator<Item = &'a Placement>) -> Vec<(u32, u32)> {
        let mut found = Vec::from_iter(self.publication.filter(|_| self.has_all_tables).map(|it| (it.id, 0)));
        let mut moves = 0_u32;
        for Placement { part, schema, moved_by, .. } in lineage {
            found.extend(self.entries.get(&part.id).map(|entry| (*entry, moves)));
            found.extend(self.entries.get(schema).map(|entry| (*entry, moves.wrapping_add(*moved_by))));
            moves = moves.wrapping_add(if part.was_attached { part.link } else { 0 });
        }
        found
    }
}

/// Equal for types whose values have the same records. A modifier can change those without a rewrite of the table.
pub(crate) fn type_id(oid: u32, modifier: i32) -> u32 {
    let (oid, modifier) = match oid {
        VARCHAR_OID => (TEXT_OID, -1),
        VARCHAR_ARRAY_OID => (oid, -1),
        // The scale.
        _ if NUMERIC_OIDS.contains(&oid) && modifier >= 0 => (oid, modifier & 0xffff),
        _ if TIME_OIDS.contains(&oid) && modifier == DEFAULT_DIGITS => (oid, -1),
        _ => (oid, modifier),
    };
    if modifier < 0 { oid } else { crc32c::crc32c_append(oid, &modifier.to_be_bytes()) }
}

/// As [`type_id`], and equal for all integers, since a target finds a row by their value.
pub(crate) fn key_type_id(oid: u32, modifier: i32) -> u32 {
    if INTEGER_OIDS.contains(&oid) { INT4_OID } else { type_id(oid, modifier) }
}

/// A table, and then the partitioned tables above it.
fn lineage(placements: &BTreeMap<u32, Placement>, oid: u32) -> impl Iterator<Item = &Placement> {
    std::iter::successors(placements.get(&oid), |placement| placements.get(&placement.parent?))
}

/// One command writes the catalog's rows for a new table: those of its system columns, which stay as they are, those of
/// its other columns, which `ATTACH PARTITION` updates, and the dependency that `SET SCHEMA` updates.
///
/// `TRUNCATE` gives the next file number to the table's TOAST table or its first index. A rewrite first spends two on types.
async fn placements(connection: &mut Connection) -> anyhow::Result<BTreeMap<u32, Placement>> {
    let query = "SELECT c.oid::int8 AS id, coalesce(nullif(relfilenode, 0), c.oid)::int8 AS file, \
            relfilenode <> c.oid AND EXISTS (SELECT FROM pg_class f WHERE f.relfilenode::int8 = c.relfilenode::int8 + 1 \
                AND f.oid = ANY (c.reltoastrelid || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid))) \
                AS was_truncated, relpersistence = 'p' AS is_logged, \
            relkind = 'r' AS has_rows, inhparent::int8 AS parent, coalesce(i.xmin::text::int8, 0) AS link, \
            relispartition AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 \
                AND NOT a.attisdropped AND a.xmin = s.xmin AND a.cmin = s.cmin) AS was_attached, \
            relnamespace::int8 AS schema, \
            coalesce((SELECT d.xmin::text::int8 FROM pg_depend d WHERE classid = 'pg_class'::regclass AND objid = c.oid \
                AND refclassid = 'pg_namespace'::regclass AND NOT (d.xmin = s.xmin AND d.cmin = s.cmin) LIMIT 1), 0) \
                AS moved_by \
        FROM pg_class c JOIN pg_attribute s ON s.attrelid = c.oid AND s.attnum = -1 \
            LEFT JOIN pg_inherits i ON inhrelid = c.oid AND relispartition \
        WHERE relkind IN ('r', 'p') AND relpersistence <> 't'";
    Ok(connection.query::<Placement>(query).await?.into_iter().map(|table| (table.part.id, table)).collect())
}

async fn details(connection: &mut Connection, oids: impl Iterator<Item = &u32>) -> anyhow::Result<Vec<Details>> {
    let indexes = catalog::unique_indexes("t.oid");
    let query = format!(
        "SELECT t.oid::int8, relnatts AS last_column, reltoastrelid::int8 AS toast, \
            (SELECT columns FROM ({indexes}) i WHERE is_required LIMIT 1) AS key, \
            (SELECT columns FROM ({indexes}) i WHERE CASE relreplident WHEN 'd' THEN is_primary \
                ELSE relreplident = 'i' AND is_identity END) AS identity, \
            ARRAY(SELECT json_build_object('number', attnum, 'name', attname, 'type_oid', atttypid::int8, 'modifier', atttypmod, \
                'version', CASE WHEN a.xmin = s.xmin AND a.cmin = s.cmin THEN 0 ELSE a.xmin::text::int8 END, \
                'is_generated', attgenerated <> '', \
                'fills_old_rows', atthasmissing OR attgenerated <> '' OR (relkind = 'p' AND atthasdef) \
                    OR attname = ANY (filled_in_partitions), \
                'labels', ARRAY(SELECT json_build_array(e.oid::int8, enumlabel) FROM pg_enum e \
                WHERE enumtypid IN (atttypid, typelem, typbasetype) ORDER BY e.oid)) \
                FROM pg_attribute a JOIN pg_type ON pg_type.oid = atttypid \
                WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum) AS columns \
        FROM pg_class t, LATERAL (SELECT xmin, cmin FROM pg_attribute WHERE attrelid = t.oid AND attnum = -1) s, \
            LATERAL (WITH RECURSIVE part(oid) AS (SELECT t.oid WHERE t.relkind = 'p' \
                UNION SELECT inhrelid FROM part JOIN pg_inherits ON inhparent = part.oid) \
            SELECT coalesce(array_agg(DISTINCT attname), '{{}}') AS filled_in_partitions \
            FROM part JOIN pg_attribute ON attrelid = part.oid WHERE atthasmissing) p \
        WHERE t.oid = ANY ('{{{}}}'::oid[])",
        oids.map(u32::to_string).collect::<Vec<_>>().join(",")
    );
    connection.query(&query).await
}
