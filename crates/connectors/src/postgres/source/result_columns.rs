//! Finds the columns of a source's table or query.
//!
//! A prepared statement describes them in one request. But for a result of a user-defined type, the client also prepares
//! catalog queries that it never closes. So where nothing may be prepared, queries that return built-in types find them.

use tokio_postgres::types::{Kind, Type as Sql};
use tokio_postgres::{Client, Error};

use crate::postgres::connection::Connection;

/// The base type of the type `u.type`, as the server reports it for a result, and whether it takes a modifier.
const BASE_TYPE: &str = "WITH RECURSIVE bases AS (SELECT u.type AS oid \
        UNION ALL SELECT typbasetype FROM bases JOIN pg_type USING (oid)) \
    SELECT oid, typname::text, typmodin::oid <> 0 FROM bases JOIN pg_type USING (oid) WHERE typbasetype = 0";

const NO_MODIFIER: i32 = -1;

pub(crate) struct ResultColumn {
    pub(crate) name: String,
    pub(crate) sql_type: Sql,
    /// Without a prepared statement, only a built-in type has one.
    pub(crate) type_modifier: i32,
}

/// `relation` is SQL. Its columns stay as they are until the transaction ends.
pub(crate) async fn describe(connection: &Connection, relation: &str) -> Result<Vec<ResultColumn>, Error> {
    if !connection.prepares_statements {
        return describe_by_queries(&connection.client, relation).await;
    }
    let statement = connection.client.prepare(&format!("SELECT * FROM {relation} s")).await?;
    let columns = statement.columns().iter().map(|column| ResultColumn {
        name: column.name().to_owned(),
        sql_type: column.type_().clone(),
        type_modifier: column.type_modifier(),
    });
    Ok(columns.collect())
}

async fn describe_by_queries(client: &Client, relation: &str) -> Result<Vec<ResultColumn>, Error> {
    // One row of nulls, for which the server reads nothing.
    let nulls = format!("(SELECT s.* FROM (SELECT) one LEFT JOIN {relation} s ON false) s");
    let select = format!("SELECT ARRAY(SELECT json_object_keys(row_to_json(s.*))) FROM {nulls}");
    let names: Vec<String> = client.query_typed_one(&select, &[]).await?.try_get(0)?;
    if names.is_empty() {
        return Ok(Vec::new());
    }

    // A query can repeat a name.
    let aliases: Vec<_> = (0..names.len()).map(|index| format!("c{index}")).collect();
    let nulls = format!("{nulls} ({})", aliases.join(", "));
    let types = format!("SELECT ARRAY[pg_typeof({})]::oid[] FROM {nulls}", aliases.join("), pg_typeof("));
    let select = format!(
        "SELECT base.* FROM unnest(({types})) WITH ORDINALITY u (type, n), LATERAL ({BASE_TYPE}) base ORDER BY n"
    );
    let mut columns = Vec::new();
    let mut modified = Vec::new();
    for (name, row) in names.into_iter().zip(client.query_typed(&select, &[]).await?) {
        let oid = row.try_get(0)?;
        let type_name = row.try_get(1)?;
        let takes_modifier: bool = row.try_get(2)?;
        let built_in = Sql::from_oid(oid);
        modified.extend((built_in.is_some() && takes_modifier).then_some(columns.len()));
        let sql_type = built_in.unwrap_or_else(|| Sql::new(type_name, oid, Kind::Simple, String::new()));
        columns.push(ResultColumn { name, sql_type, type_modifier: NO_MODIFIER });
    }

    // No function returns a modifier, so only the description of a result has it.
    if !modified.is_empty() {
        let list: Vec<_> = modified.iter().map(|index| aliases[*index].as_str()).collect();
        let row = client.query_typed_one(&format!("SELECT {} FROM {nulls}", list.join(", ")), &[]).await?;
        for (index, described) in modified.into_iter().zip(row.columns()) {
            columns[index].type_modifier = described.type_modifier();
        }
    }
    Ok(columns)
}
