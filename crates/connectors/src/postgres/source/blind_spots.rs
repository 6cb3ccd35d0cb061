//! Looks for rows that a source's order cannot find.

use anyhow::ensure;
use tokio_postgres::Client;
use tokio_postgres::types::Type as Sql;

use super::result_columns::ResultColumn;
use super::select::{Order, Place};
use super::table::Table;

/// The zone of the writers that set none, if its time differs from this session's. `OFFSET 0` keeps the other settings
/// from being read as zones.
const OTHER_SERVER_ZONE: &str = "SELECT zone, now() AT TIME ZONE zone > localtimestamp \
    FROM (SELECT reset_val AS zone FROM pg_settings WHERE name = 'TimeZone' OFFSET 0) s \
    WHERE now() AT TIME ZONE zone <> localtimestamp";

/// A gap if the query has rows without a place in the order. The columns of a table are checked in the catalog instead.
pub(crate) async fn null_rows(client: &Client, table: &Table, order: &Order) -> anyhow::Result<Option<String>> {
    let Some(select) = order.select_null_row(&table.relation).filter(|_| table.name.is_none()) else { return Ok(None) };
    Ok(client.query_typed_opt(&select, &[]).await?.map(|_| {
        "the query has rows whose timestamp or incrementing column is null, which are not read; \
         give them a value with COALESCE, or set validate.non.null=false"
            .to_owned()
    }))
}

/// Fails if new rows have the local time of the server's zone and not that of this session. They would seem too old to
/// wait for, or not be due for hours.
///
/// Rows that are not yet due are only late, and another zone would move the offset past them. So a source that has begun
/// to read them goes on, with a warning.
pub(crate) async fn other_zone(
    client: &Client,
    table: &Table,
    order: &Order,
    after: Place,
    columns: &[ResultColumn],
) -> anyhow::Result<Option<String>> {
    let is_ordering = |column: &ResultColumn| order.timestamp_columns.contains(&column.name);
    let Some(column) = columns.iter().find(|column| column.sql_type == Sql::TIMESTAMP && is_ordering(column)) else {
        return Ok(None);
    };
    let Some(row) = client.query_typed_opt(OTHER_SERVER_ZONE, &[]).await? else { return Ok(None) };
    let zone: &str = row.try_get(0)?;
    let Some(select) = order.select_if_current(&table.relation, after) else { return Ok(None) };
    if client.query_typed_opt(&select, &[(&zone, Sql::TEXT)]).await?.is_none() {
        return Ok(None);
    }
    let is_ahead: bool = row.try_get(1)?;
    ensure!(
        is_ahead && after.timestamp_micros.is_some(),
        "column {:?} seems to hold local times of the server, so rows could be missed; set db.timezone={zone}, or \
         db.timezone=UTC if it does not",
        column.name
    );
    Ok(Some(format!(
        "column {:?} of {} seems to hold local times of the server, so its rows arrive late; stop the connector, move \
         its offset back by the difference between {zone} and UTC, and set db.timezone={zone}",
        column.name,
        table.description()
    )))
}
