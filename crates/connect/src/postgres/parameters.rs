//! Values as text parameters, which the server reads as the types of their columns.

use std::error::Error;
use std::fmt::Write as _;

use bytes::BytesMut;
use jiff::SignedDuration;
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type as Sql, to_sql_checked};

use super::EPOCH;
use crate::converter::json;
use crate::{Schema, Type, Value};

#[derive(Debug)]
pub(super) struct Parameter(Option<String>);

impl Parameter {
    pub(super) fn new(value: &Value, schema: Option<&Schema>, column: &Sql) -> anyhow::Result<Self> {
        Ok(Self(text(value, schema, column)?))
    }
}

fn text(value: &Value, schema: Option<&Schema>, column: &Sql) -> anyhow::Result<Option<String>> {
    let logical =
        schema.and_then(|schema| schema.name.as_deref()).filter(|_| !matches!(*column, Sql::INT4 | Sql::INT8));
    let date_time = |millis: i64| EPOCH.checked_add(SignedDuration::from_millis(millis));
    Ok(Some(match (value, column.kind()) {
        (Value::Null, _) => return Ok(None),
        (Value::Boolean(flag), _) => flag.to_string(),
        (Value::Int(number), _) => match logical {
            Some(Schema::DATE) => date_time(number.saturating_mul(86_400_000))?.date().to_string(),
            Some(Schema::TIME) => date_time(*number)?.time().to_string(),
            Some(Schema::TIMESTAMP) => date_time(*number)?.to_string(),
            _ => number.to_string(),
        },
        (Value::Float(number), _) if schema.is_some_and(|schema| schema.kind == Type::Float32) => {
            format!("{:?}", *number as f32)
        }
        (Value::Float(number), _) => format!("{number:?}"),
        // A backslash in a string is not an escape.
        (Value::String(text), _) if *column == Sql::BYTEA => hex(text.as_bytes()),
        (Value::Decimal(text) | Value::String(text), _) => text.clone(),
        (Value::Bytes(bytes), _) => hex(bytes),
        (Value::Array(items), Kind::Array(element)) => {
            let schema =
                if let Some(Type::Array(items)) = schema.map(|schema| &schema.kind) { Some(&**items) } else { None };
            let quoted = |text: String| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
            let item = |item| Ok(text(item, schema, element)?.map_or_else(|| "NULL".to_owned(), quoted));
            format!("{{{}}}", items.iter().map(item).collect::<anyhow::Result<Vec<_>>>()?.join(","))
        }
        (Value::Array(_) | Value::Object(_) | Value::Map(_), _) => {
            String::from_utf8(json::to_text(value, schema)?.into())?
        }
    }))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold("\\x".to_owned(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string grows");
        text
    })
}

impl ToSql for Parameter {
    fn to_sql(&self, _column: &Sql, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let Some(text) = &self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_column: &Sql) -> bool {
        true
    }

    fn encode_format(&self, _column: &Sql) -> Format {
        Format::Text
    }

    to_sql_checked!();
}
