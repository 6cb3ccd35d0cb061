//! The table in which each transaction of a sink stores the offsets of its records.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type as Sql;
use vltava_connect_api::table_sink::StoredOffset;

use crate::postgres::connection::Connection;
use crate::postgres::values::names::OFFSETS_TABLE as TABLE;

const COLUMNS: &str = "(connector text, topic_id text, partition int, epoch bigint NOT NULL, \
    next_offset bigint NOT NULL, PRIMARY KEY (connector, topic_id, partition))";

/// Creates the table if it is missing. The inner error says what a user who may not use it needs.
pub(super) async fn open(
    connection: &Connection,
    connector: &str,
) -> anyhow::Result<Result<Vec<StoredOffset>, String>> {
    let client = &connection.client;
    let read = async {
        let exists = format!("SELECT to_regclass('{TABLE}') IS NOT NULL");
        if !connection.alone(client.query_typed_one(&exists, &[])).await?.try_get::<_, bool>(0)? {
            connection.define(&format!("CREATE TABLE IF NOT EXISTS {TABLE} {COLUMNS}")).await?;
        }
        // It writes no row, but it needs the privileges to.
        connection.alone(store(connection, connector, &[])).await?;
        let select = format!("SELECT topic_id, partition, epoch, next_offset FROM {TABLE} WHERE connector = $1");
        connection.alone(client.query_typed(&select, &[(&connector, Sql::TEXT)])).await
    };
    let rows = match read.await {
        Err(error)
            if matches!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE | &SqlState::INVALID_SCHEMA_NAME)) =>
        {
            return Ok(Err(format!(
                "the database user may not create or write the table {TABLE}; run CREATE TABLE IF NOT EXISTS {TABLE} \
                 {COLUMNS}; GRANT SELECT, INSERT, UPDATE ON {TABLE} TO ..."
            )));
        }
        rows => rows.with_context(|| format!("cannot read the table {TABLE}"))?,
    };
    let offset = |row: &tokio_postgres::Row| {
        Ok(StoredOffset {
            topic_id: row.try_get::<_, &str>(0)?.into(),
            partition: row.try_get(1)?,
            epoch: row.try_get(2)?,
            offset: row.try_get(3)?,
        })
    };
    rows.iter().map(offset).collect::<anyhow::Result<_>>().map(Ok)
}

/// Stores the last offset of each partition.
pub(super) async fn store(
    connection: &Connection,
    connector: &str,
    offsets: &[StoredOffset],
) -> Result<(), tokio_postgres::Error> {
    let mut last = BTreeMap::new();
    for offset in offsets {
        last.insert((&*offset.topic_id, offset.partition), offset);
    }
    let (topic_ids, partitions): (Vec<&str>, Vec<i32>) = last.keys().copied().unzip();
    let (epochs, next_offsets): (Vec<i64>, Vec<i64>) = last.values().map(|it| (it.epoch, it.offset)).unzip();
    let upsert = format!(
        "INSERT INTO {TABLE} SELECT $1, * FROM unnest($2, $3, $4, $5) ON CONFLICT (connector, topic_id, partition) \
         DO UPDATE SET epoch = EXCLUDED.epoch, next_offset = EXCLUDED.next_offset"
    );
    let parameters = [
        (&connector as _, Sql::TEXT),
        (&topic_ids as _, Sql::TEXT_ARRAY),
        (&partitions as _, Sql::INT4_ARRAY),
        (&epochs as _, Sql::INT8_ARRAY),
        (&next_offsets as _, Sql::INT8_ARRAY),
    ];
    connection.client.execute_typed(&upsert, &parameters).await.map(drop)
}
