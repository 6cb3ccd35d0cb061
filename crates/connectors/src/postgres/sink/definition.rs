//! The statements that create and alter a sink's table.

use vltava_connect_api::{Schema, Type, Value};

use super::destination::MARK;
use super::evolution::Change;
use super::statement::{Cell, Plan, columns};
use crate::postgres::sender::Sender;
use crate::postgres::values::logical;

impl Plan<'_> {
    /// For one transaction. It fails if the table exists, so it never marks another's table.
    pub(crate) fn create_table(&self) -> Vec<String> {
        let define = |(index, cell): (usize, &Cell<'_>)| {
            let constraint = if cell.schema.is_some_and(|schema| !schema.optional) { " NOT NULL" } else { "" };
            let name = cell.sql_type();
            // `json` has no equality.
            let name = if index < self.key_count && name == "json" { "jsonb" } else { &name };
            format!("{} {name}{constraint}", cell.column)
        };
        let mut definitions: Vec<_> = self.cells.iter().enumerate().map(define).collect();
        definitions.extend((self.key_count > 0).then(|| format!("PRIMARY KEY ({})", columns(self.keys()))));
        let create = format!("CREATE TABLE {} ({})", self.table, definitions.join(", "));
        vec![create, format!("COMMENT ON TABLE {} IS '{MARK}'", self.table)]
    }

    /// New columns allow null, which the existing rows get.
    pub(crate) fn alter_table(&self, changes: &[Change]) -> String {
        let clause = |change: &Change| match change {
            Change::Add { column, sql_type } => format!("ADD COLUMN IF NOT EXISTS {column} {sql_type}"),
            Change::Relax { column } => format!("ALTER COLUMN {column} DROP NOT NULL"),
            Change::Widen { column, from, to } => {
                // The direct cast keeps only 6 digits of a `real`, and 15 of a `double precision`.
                let is_rounded = to.starts_with("numeric") && (from.starts_with("real") || from.starts_with("double"));
                let step = if is_rounded { "::text" } else { "" };
                format!("ALTER COLUMN {column} TYPE {to} USING {column}{step}::{to}")
            }
        };
        format!("ALTER TABLE {} {}", self.table, changes.iter().map(clause).collect::<Vec<_>>().join(", "))
    }

    /// The gap that new columns leave in a table with rows. A schema's default cannot fill it: it may have been set after
    /// the column was added, and it is zero for an expression.
    ///
    /// Vltava's change capture reads such a table again, or reports the gap itself. It keeps either in its offset.
    pub(crate) fn unfilled_columns(&self, changes: &[Change], is_missing: impl Fn(&str) -> bool) -> Option<String> {
        // A required column that replaces another may be renamed. Any other has usually been filled by updates.
        let may_be_renamed = changes.iter().any(|change| matches!(change, Change::Relax { .. }));
        let has_values = |schema: &Schema| schema.default.is_some() || (may_be_renamed && !schema.optional);
        let is_filled =
            |cell: &&Cell<'_>| cell.is_captured && cell.sender != Sender::Vltava && cell.schema.is_some_and(has_values);
        let names = self.cells.iter().filter(is_filled).map(|cell| cell.column.as_str());
        let names: Vec<_> = names.filter(|name| is_missing(name)).collect();
        (!names.is_empty()).then(|| {
            format!(
                "the rows of table {} have null in the new columns {}, where the source's rows may have got values \
                 without a change event; an incremental snapshot of the source's table fills them",
                self.table,
                names.join(", ")
            )
        })
    }
}

impl Cell<'_> {
    /// The type of a new column.
    pub(crate) fn sql_type(&self) -> String {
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
