//! The statements that create a sink's table and add its columns.

use vltava_connect_api::{Schema, Type, Value};

use super::statement::{Cell, Plan, columns};
use crate::postgres::values::logical;

impl Plan<'_> {
    pub(crate) fn create_table(&self) -> String {
        let define = |(index, cell): (usize, &Cell<'_>)| {
            let constraint = if cell.schema.is_some_and(|schema| !schema.optional) { " NOT NULL" } else { "" };
            let name = cell.sql_type();
            // `json` has no equality.
            let name = if index < self.key_count && name == "json" { "jsonb" } else { &name };
            format!("{} {name}{constraint}", cell.column)
        };
        let mut definitions: Vec<_> = self.cells.iter().enumerate().map(define).collect();
        definitions.extend((self.key_count > 0).then(|| format!("PRIMARY KEY ({})", columns(self.keys()))));
        format!("CREATE TABLE IF NOT EXISTS {} ({})", self.table, definitions.join(", "))
    }

    /// New columns allow null, which the existing rows get.
    pub(crate) fn add_columns(&self, is_missing: impl Fn(&str) -> bool) -> String {
        let add = |cell: &Cell<'_>| format!("ADD COLUMN IF NOT EXISTS {} {}", cell.column, cell.sql_type());
        let additions: Vec<_> = self.cells.iter().filter(|cell| is_missing(&cell.column)).map(add).collect();
        format!("ALTER TABLE {} {}", self.table, additions.join(", "))
    }

    /// The gap that [`Plan::add_columns`] leaves in a table with rows. A schema's default cannot fill it: it may have
    /// been set after the column was added, and it is zero for an expression.
    pub(crate) fn missed_defaults(&self, is_missing: impl Fn(&str) -> bool) -> Option<String> {
        let has_default =
            |cell: &&Cell<'_>| cell.is_captured && cell.schema.is_some_and(|schema| schema.default.is_some());
        let names = self.cells.iter().filter(has_default).map(|cell| cell.column.as_str());
        let names: Vec<_> = names.filter(|name| is_missing(name)).collect();
        (!names.is_empty()).then(|| {
            format!(
                "the rows of table {} have null in the new columns {}, where the source's rows may have got a default \
                 without a change event; copy these values, or update the source's rows",
                self.table,
                names.join(", ")
            )
        })
    }
}

impl Cell<'_> {
    fn sql_type(&self) -> String {
        match self.schema {
            _ if self.is_epoch_time => "timestamp".to_owned(),
            // JSON would hold Debezium's dates and times as bare counts.
            Some(Schema { kind: Type::Array(items), .. })
                if self.is_captured || logical::sql_type(items, &Value::Null).is_some() =>
            {
                declared_type(items, &Value::Null) + "[]"
            }
            Some(schema) => declared_type(schema, &self.value),
            None => inferred_type(&self.value).to_owned(),
        }
    }
}

fn declared_type(schema: &Schema, value: &Value) -> String {
    let plain = match (schema.name.as_deref(), &schema.kind) {
        (Some(Schema::DECIMAL), _) => "numeric",
        (Some(Schema::DATE), _) => "date",
        (Some(Schema::TIME), _) => "time",
        (Some(Schema::TIMESTAMP), _) => "timestamp",
        (_, Type::Int64) if schema.timestamp_unit().is_some() => "timestamp",
        (_, Type::Boolean) => "boolean",
        (_, Type::Int8 | Type::Int16) => "smallint",
        (_, Type::Int32) => "integer",
        (_, Type::Int64) => "bigint",
        (_, Type::Float32) => "real",
        (_, Type::Float64) => "double precision",
        (_, Type::String) => "text",
        (_, Type::Bytes) => "bytea",
        (_, Type::Array(_) | Type::Map { .. } | Type::Struct(_)) => "jsonb",
    };
    logical::sql_type(schema, value).unwrap_or_else(|| plain.to_owned())
}

const fn inferred_type(value: &Value) -> &'static str {
    match value {
        Value::Boolean(_) => "boolean",
        Value::Int(_) => "bigint",
        Value::Float(_) => "double precision",
        Value::Decimal(_) => "numeric",
        Value::Bytes(_) => "bytea",
        Value::Null | Value::String(_) => "text",
        Value::Array(_) | Value::Object(_) | Value::Map(_) => "jsonb",
    }
}
