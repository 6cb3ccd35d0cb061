//! The default of a column's schema, by Debezium's rules: a literal is its value, and a function is the type's zero.

use vltava_connect_api::{Schema, Value};
use vltava_connect_converters::json;

use super::temporal::Temporal;
use super::types::{Codec, JSON, UUID};

/// The types that have defaults, apart from enums.
const TYPES: [&str; 21] = [
    "bit",
    "varbit",
    "bool",
    "bpchar",
    "varchar",
    "text",
    "numeric",
    "float4",
    "float8",
    "int2",
    "int4",
    "int8",
    "json",
    "jsonb",
    "xml",
    "uuid",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "interval",
];

const CLOCKS: [&str; 5] = ["CURRENT_TIMESTAMP", "CURRENT_TIME", "CURRENT_DATE", "LOCALTIME", "LOCALTIMESTAMP"];

/// `expression` is as `pg_get_expr` prints it.
pub(crate) fn default(type_name: &str, expression: &str, codec: &Codec, schema: &Schema) -> Option<Value> {
    let is_enum = matches!(codec, Codec::Enum(_));
    if !(is_enum || TYPES.contains(&type_name)) || expression.starts_with("NULL::") || schema.is_struct() {
        return None;
    }
    let value = match codec {
        _ if !is_function(expression) => {
            let text = first_literal(expression).unwrap_or_else(|| expression.to_owned());
            let text = if matches!(codec, Codec::Boolean) && text == "true" { "t" } else { &text };
            codec.read(&with_time(text, codec), schema, &mut None).ok()?
        }
        Codec::Enum(_) => return None,
        Codec::Text(Some(JSON)) => Value::String("{}".to_owned()),
        Codec::Text(Some(UUID)) => Value::String("00000000-0000-0000-0000-000000000000".to_owned()),
        Codec::Numeric(_) => codec.read("0.0", schema, &mut None).ok()?,
        _ => codec.zero(schema),
    };
    // A literal can be wider than its column, and an expression can look like a number.
    let is_number = |text: &str| text.parse::<f64>().is_ok();
    let is_valid = !matches!((codec, &value), (Codec::Numeric(_), Value::String(text)) if !is_number(text));
    (is_valid && json::to_text(&value, Some(schema)).is_ok()).then_some(value)
}

fn is_function(expression: &str) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte));
    let call = expression.strip_prefix('(').unwrap_or(expression).split_once('(');
    CLOCKS.contains(&expression) || call.is_some_and(|(name, _)| is_name(name))
}

fn first_literal(expression: &str) -> Option<String> {
    let mut literal = String::new();
    let mut characters = expression.split_once('\'')?.1.chars().peekable();
    loop {
        match characters.next()? {
            '\'' if characters.next_if_eq(&'\'').is_none() => return Some(literal),
            character => literal.push(character),
        }
    }
}

/// A timestamp's default can be a date.
fn with_time(text: &str, codec: &Codec) -> String {
    let is_timestamp = matches!(codec, Codec::Temporal(Temporal::Timestamp(_) | Temporal::ZonedTimestamp { .. }));
    if is_timestamp && !text.contains([':', 'i']) { format!("{text} 00:00:00") } else { text.to_owned() }
}
