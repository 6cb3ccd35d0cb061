//! The statements that create a sink's table and add its columns.

use super::logical;
use super::parameters::hex;
use super::statement::{Cell, Plan, columns};
use crate::data::Text;
use crate::time::TimeType;
use crate::{Schema, Type, Value};

impl Plan<'_> {
    pub(super) fn create_table(&self) -> String {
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

    /// New columns allow null, which the existing rows get. If a captured column has a default, they get that instead,
    /// as the source's rows did without a change event.
    pub(super) fn add_columns(&self, is_missing: impl Fn(&str) -> bool) -> String {
        let add = |cell: &Cell<'_>| {
            let name = cell.sql_type();
            let default = cell.default_text(&name).map(|text| format!(" DEFAULT {}", string_constant(&text)));
            format!("ADD COLUMN IF NOT EXISTS {} {name}{}", cell.column, default.unwrap_or_default())
        };
        let additions: Vec<_> = self.cells.iter().filter(|cell| is_missing(&cell.column)).map(add).collect();
        format!("ALTER TABLE {} {}", self.table, additions.join(", "))
    }
}

impl Cell<'_> {
    fn sql_type(&self) -> String {
        match self.schema {
            _ if self.is_epoch_time => "timestamp".to_owned(),
            Some(Schema { kind: Type::Array(items), .. }) if self.is_captured => {
                declared_type(items, &Value::Null) + "[]"
            }
            Some(schema) => declared_type(schema, &self.value),
            None => inferred_type(&self.value).to_owned(),
        }
    }

    fn default_text(&self, sql_type: &str) -> Option<String> {
        let schema = self.schema.filter(|_| self.is_captured && !self.is_epoch_time)?;
        let default = schema.default.as_ref()?;
        let converted = logical::convert(default, Some(schema), sql_type.split('(').next()?).ok()?;
        match (converted.as_ref().unwrap_or(default), TimeType::of(Some(schema))) {
            (Value::Null | Value::Array(_) | Value::Object(_) | Value::Map(_), _) => None,
            (Value::Int(count), Some(time)) => time.text(*count).ok(),
            (Value::Bytes(bytes), _) => Some(hex(bytes)),
            (value, _) => Some(Text(value, Some(schema)).to_string()),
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

/// `ALTER TABLE` takes no parameters. This form means the same whatever `standard_conforming_strings` is.
fn string_constant(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
