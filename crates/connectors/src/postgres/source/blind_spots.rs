//! Looks for rows that a source's order cannot find.

use tokio_postgres::Client;
use tokio_postgres::types::Type as Sql;

use super::result_columns::ResultColumn;
use super::select::Order;
use super::tables::Table;

/// The zone of the writers that set none, if its time differs from this session's. `OFFSET 0` keeps the other settings
/// from being read as zones.
const OTHER_SERVER_ZONE: &str = "SELECT zone FROM (SELECT reset_val AS zone FROM pg_settings WHERE name = 'TimeZone' OFFSET 0) s \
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

/// A warning if the rows may be ordered by local times of another zone. They would seem too old to wait for.
pub(crate) async fn other_zone(
    client: &Client,
    table: &Table,
    order: &Order,
    columns: &[ResultColumn],
) -> anyhow::Result<Option<String>> {
    let is_ordering = |column: &ResultColumn| order.timestamp_columns.contains(&column.name);
    let Some(column) = columns.iter().find(|column| column.sql_type == Sql::TIMESTAMP && is_ordering(column)) else {
        return Ok(None);
    };
    let Some(row) = client.query_typed_opt(OTHER_SERVER_ZONE, &[]).await? else { return Ok(None) };
    let zone: &str = row.try_get(0)?;
    Ok(Some(format!(
        "column {:?} of {} has no time zone, and the server's differs from db.timezone; if the column holds the server's \
         local times, set db.timezone={zone}, or its values are shifted and rows can be missed",
        column.name,
        table.description()
    )))
}
