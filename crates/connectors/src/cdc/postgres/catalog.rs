//! Reads the definitions of tables and types.

use serde::Deserialize;

use super::connection::Connection;
use super::pgoutput::Relation;
use crate::cdc::records::definition::{Column, Definition, Index, TableName};
use crate::cdc::records::row::Cell;
use crate::cdc::values::types::{SqlType, Types};

#[derive(Clone, Deserialize)]
pub(crate) struct Listed {
    pub(crate) oid: u32,
    #[serde(flatten)]
    pub(crate) name: TableName,
    pub(crate) is_partitioned: bool,
    pub(crate) is_logged: bool,
    /// The partitioned tables of which it is a part, and itself.
    pub(crate) ancestors: Vec<u32>,
    /// As `ALTER TABLE` writes it after `REPLICA IDENTITY`.
    pub(crate) identity: String,
}

/// The users' tables, in the order of their OIDs.
pub(crate) async fn tables(connection: &mut Connection) -> anyhow::Result<Vec<Listed>> {
    list(connection, "true").await
}

/// `None` if the table has been dropped.
pub(crate) async fn table(connection: &mut Connection, oid: u32) -> anyhow::Result<Option<Listed>> {
    Ok(list(connection, &format!("c.oid = {oid}")).await?.pop())
}

async fn list(connection: &mut Connection, condition: &str) -> anyhow::Result<Vec<Listed>> {
    let query = "SELECT c.oid::int8, nspname AS schema, relname AS name, relkind = 'p' AS is_partitioned, \
            relpersistence = 'p' AS is_logged, \
            ARRAY(SELECT c.oid::int8 UNION SELECT relid::oid::int8 FROM pg_partition_ancestors(c.oid)) AS ancestors, \
            CASE relreplident WHEN 'd' THEN 'DEFAULT' WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' ELSE concat( \
                'USING INDEX ', (SELECT '\"' || x.relname || '\"' FROM pg_index JOIN pg_class x ON x.oid = indexrelid \
                WHERE indrelid = c.oid AND indisreplident)) END AS identity \
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND nspname NOT IN ('pg_catalog', 'information_schema')";
    connection.query(&format!("{query} AND {condition} ORDER BY c.oid")).await
}

/// Starts a query in which `parts` has the OIDs of a table and its partitions. It takes no lock on them.
pub(crate) fn with_parts(oid: u32) -> String {
    format!(
        "WITH RECURSIVE parts(oid) AS (SELECT {oid}::oid UNION SELECT inhrelid FROM parts \
            JOIN pg_inherits ON inhparent = parts.oid JOIN pg_class c ON c.oid = inhrelid WHERE relispartition)"
    )
}

/// The query for the [`Index`]es of a table. The first whose columns are never null is the table's key.
pub(crate) fn unique_indexes(oid: impl std::fmt::Display) -> String {
    format!(
        "SELECT indisprimary AS is_primary, indisreplident AS is_identity, NOT indimmediate AS is_deferrable, \
            ARRAY(SELECT attname FROM unnest(indkey) WITH ORDINALITY k(number, place) JOIN pg_attribute \
            ON attrelid = indrelid AND attnum = number WHERE place <= indnkeyatts ORDER BY place) AS columns, \
            NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = indrelid AND NOT attnotnull \
            AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])) AS is_required, \
            pg_index.xmin::text::int8 AS altered_by \
        FROM pg_index JOIN pg_class c ON c.oid = indexrelid \
        WHERE indrelid = {oid} AND indisunique AND indisvalid AND indexprs IS NULL AND indpred IS NULL \
        ORDER BY indisprimary DESC, indisreplident DESC, relname"
    )
}

impl Definition {
    /// The table as the connection sees it. It has no columns if it has been dropped.
    pub(crate) async fn read(connection: &mut Connection, oid: u32, name: TableName) -> anyhow::Result<Self> {
        let mut definition = Self::read_without_types(connection, oid, name, true).await?;
        definition.read_types(connection).await?;
        Ok(definition)
    }

    /// The table as the stream describes it. The catalog may be newer, so it only adds what the stream leaves out.
    /// Also returns whether the catalog has all its columns.
    pub(crate) async fn of_relation(
        connection: &mut Connection,
        relation: &Relation,
        previous: Option<&Self>,
    ) -> anyhow::Result<(Self, bool)> {
        let current = Self::read_without_types(connection, relation.oid, relation.name.clone(), false).await?;
        let has_columns = relation.columns.iter().all(|sent| current.position(&sent.name).is_some());
        let mut definition = current.rewind(relation, previous);
        definition.read_types(connection).await?;
        Ok((definition, has_columns))
    }

    /// Makes room for a row that is older than a `NOT NULL` constraint, or newer than the known labels of an enum.
    pub(crate) async fn admit(&mut self, connection: &mut Connection, row: &[Cell<'_>]) -> anyhow::Result<()> {
        let known = self.types.clone();
        self.read_types(connection).await?;
        for (column, cell) in self.columns.iter_mut().zip(row) {
            column.is_required &= *cell != Cell::Null;
            let Some(labels) = self.types.get_mut(&column.type_oid).and_then(|found| found.labels.as_mut()) else {
                continue;
            };
            let earlier = known.get(&column.type_oid).into_iter().flat_map(|known| known.labels.iter().flatten());
            for label in earlier.map(String::as_str).chain(cell.text()) {
                if labels.iter().all(|known| known != label) {
                    labels.push(label.to_owned());
                }
            }
        }
        Ok(())
    }

    fn rewind(self, relation: &Relation, previous: Option<&Self>) -> Self {
        let known = || std::iter::once(&self).chain(previous);
        let columns = relation.columns.iter().map(|sent| {
            let is_same = |column: &&Column| column.name == sent.name && column.type_oid == sent.type_oid;
            let unknown = || Column { is_required: sent.is_identity && relation.identity != 'f', ..Column::default() };
            let column = known().flat_map(|known| &known.columns).find(is_same).cloned().unwrap_or_else(unknown);
            Column { name: sent.name.clone(), type_oid: sent.type_oid, modifier: sent.modifier, ..column }
        });
        let is_sent = |name: &String| relation.columns.iter().any(|sent| sent.name == *name);
        let flagged = relation.columns.iter().filter(|sent| sent.is_identity && relation.identity != 'f');
        let mut row_identity: Vec<_> = flagged.map(|sent| sent.name.clone()).collect();
        // The stream says nothing of a generated column that it does not send, although that may be a part of the identity.
        let is_withheld = |column: &Column| column.is_generated && !is_sent(&column.name);
        if relation.identity != 'f'
            && self.columns.iter().any(|column| is_withheld(column) && self.row_identity.contains(&column.name))
            && row_identity.iter().all(|name| self.row_identity.contains(name))
        {
            row_identity = self.row_identity.clone();
        }
        // With the default replica identity, the flagged columns are the primary key of that time.
        let fits = |key: &&Vec<String>| match relation.identity {
            'd' if !row_identity.is_empty() => {
                key.len() == row_identity.len() && key.iter().all(|name| row_identity.contains(name))
            }
            _ => key.iter().all(is_sent),
        };
        let key = known().filter(|known| !known.columns.is_empty()).map(|known| &known.key).find(fits);
        let key = match key {
            Some(key) => key.clone(),
            None if row_identity.is_empty() => self.renamed_key(relation),
            None => row_identity.clone(),
        };
        let columns = columns.collect();
        let unsent = self.unsent_columns(|column| is_sent(&column.name));
        let indexes = known().find(|known| !known.columns.is_empty()).map(|known| known.indexes.clone());
        Self {
            name: relation.name.clone(),
            columns,
            unsent,
            key,
            row_identity,
            indexes: indexes.unwrap_or_default(),
            ..self
        }
    }

    /// A key column that has been renamed since is found by its place and its type.
    fn renamed_key(&self, relation: &Relation) -> Vec<String> {
        let stored: Vec<_> = self.columns.iter().filter(|column| !column.is_generated).collect();
        let earlier_name = |name: &String| {
            let (_, sent) = stored.iter().zip(&relation.columns).find(|(column, sent)| {
                column.name == *name && column.type_oid == sent.type_oid && self.position(&sent.name).is_none()
            })?;
            Some(sent.name.clone())
        };
        self.key.iter().map(|name| earlier_name(name).unwrap_or_else(|| name.clone())).collect()
    }

    async fn read_without_types(
        connection: &mut Connection,
        oid: u32,
        name: TableName,
        may_wait: bool,
    ) -> anyhow::Result<Self> {
        // Given a table, `pg_get_expr` waits for its lock. Only a generated column's expression needs one.
        let generated = if may_wait { "pg_get_expr(adbin, adrelid)" } else { "NULL" };
        let columns = format!(
            "SELECT attnum AS number, attname AS name, atttypid::int8 AS type_oid, atttypmod AS modifier, \
                attnotnull OR typnotnull AS is_required, attgenerated <> '' AS is_generated, \
                CASE attgenerated WHEN '' THEN pg_get_expr(adbin, 0) ELSE {generated} END AS default, \
                concat(format_type(atttypid, atttypmod), \
                (SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation \
                WHERE oid = attcollation)) AS cast \
            FROM pg_attribute JOIN pg_type t ON t.oid = atttypid \
                LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum \
            WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
        );
        let indexes = unique_indexes(oid);
        let partitioned = format!("SELECT 1 FROM pg_partitioned_table WHERE partrelid = {oid}");
        let parts = format!(
            "{} \
            SELECT nspname AS schema, relname AS name FROM parts JOIN pg_class c USING (oid) \
                JOIN pg_namespace n ON n.oid = relnamespace \
            WHERE relreplident <> 'f' AND (relkind = 'r' OR c.oid = {oid}) ORDER BY c.oid = {oid}, 1, 2",
            with_parts(oid)
        );
        let columns = connection.query(&columns).await?;
        let indexes = connection.query::<Index>(&indexes).await?;
        let identity = indexes.iter().find(|index| index.is_identity);
        let identity = identity.or_else(|| indexes.iter().find(|index| index.is_primary));
        let names = |index: Option<&Index>| index.map(|index| index.columns.clone()).unwrap_or_default();
        Ok(Self {
            oid,
            name,
            is_partitioned: connection.row(&partitioned).await?.is_some(),
            columns,
            unsent: Vec::new(),
            key: names(indexes.iter().find(|index| index.is_required)),
            without_full_identity: connection.query(&parts).await?,
            row_identity: names(identity),
            indexes,
            types: Types::new(),
        })
    }

    async fn read_types(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let oids: Vec<_> = self.columns.iter().map(|column| column.type_oid.to_string()).collect();
        let query = format!(
            "WITH RECURSIVE used(oid) AS (SELECT unnest('{{{}}}'::oid[]) UNION \
                SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END FROM pg_type JOIN used USING (oid)) \
            SELECT t.oid::int8, typname AS name, typtype IN ('b', 'r') AS is_native, \
                nullif(typbasetype, 0)::int8 AS base, typtypmod AS modifier, \
                CASE WHEN typinput = 'array_in'::regproc THEN typelem::int8 END AS element, \
                CASE WHEN typtype = 'e' THEN \
                ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder) END AS labels, \
                scale(0::money::numeric) AS money_scale \
            FROM pg_type t JOIN used USING (oid)",
            oids.join(",")
        );
        self.types = connection.query::<SqlType>(&query).await?.into_iter().map(|found| (found.oid, found)).collect();
        Ok(())
    }
}
