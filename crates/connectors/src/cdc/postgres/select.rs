//! What every read of a table has in common: its columns, its rows and its query.

use postgres_protocol::escape::escape_identifier;

use super::catalog::Listed;
use super::connection::Connection;
use super::order::Order;
use super::publication::Published;
use super::withholding;
use crate::cdc::records::definition::{Definition, TableName};
use crate::cdc::records::options::Options;
use crate::cdc::records::table::key_columns;

/// The table with the stream's columns. Of those it has only the needed ones, since the user may lack the right to read
/// others.
pub(crate) async fn definition(
    connection: &mut Connection,
    table: &Listed,
    published: Option<&Published>,
    options: &Options,
) -> anyhow::Result<Definition> {
    let mut definition = Definition::read(connection, table.oid, table.name.clone()).await?;
    withholding::judge(connection, &options.withholding, table.oid, &mut definition).await?;
    definition.keep_published(|column| published.is_none_or(|it| it.sends(&column.name, column.is_generated)));
    let keys = [key_columns(&definition, options), definition.row_identity.clone()].concat();
    definition.columns.retain(|it| keys.contains(&it.name) || it.treatment.is_captured());
    Ok(definition)
}

/// What follows `FROM`. The stream reports a table that inherits from another under its own name.
pub(crate) fn relation(name: &TableName, is_partitioned: bool) -> String {
    format!("{}{}", if is_partitioned { "" } else { "ONLY " }, name.quoted())
}

/// The query for the published rows that meet `condition`.
pub(crate) fn select(
    definition: &Definition,
    relation: &str,
    published: Option<&Published>,
    condition: &str,
    order: Option<&Order>,
) -> String {
    let columns: Vec<_> = definition.columns.iter().map(|column| escape_identifier(&column.name)).collect();
    let filter = published.and_then(|published| published.row_filter.as_deref()).unwrap_or("true");
    let sorting = order.map(|order| format!(" ORDER BY {}", order.expressions())).unwrap_or_default();
    format!("SELECT {} FROM {relation} WHERE ({filter}) AND ({condition}){sorting}", columns.join(", "))
}
