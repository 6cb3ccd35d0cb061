//! The schema parameters that name a column's SQL type, with the length and scale that JDBC reports for it.

use vltava_connect_api::Schema;

use super::definition::Column;
use crate::cdc::values::types::{SqlType, Types};

const UNLIMITED: i32 = i32::MAX;
const UNLIMITED_DIGITS: i32 = 131_089;

pub(crate) fn describe(schema: Schema, column: &Column, types: &Types) -> Schema {
    let Some(found) = types.get(&column.type_oid) else { return schema };
    let (length, scale) = size(types, found, column.modifier);
    schema
        .with_parameter("__debezium.source.column.type", found.name.to_uppercase())
        .with_parameter("__debezium.source.column.length", length)
        .with_parameter("__debezium.source.column.scale", scale)
        .with_parameter("__debezium.source.column.name", &column.name)
}

fn size(types: &Types, found: &SqlType, modifier: i32) -> (i32, i32) {
    if let Some(inner) = found.base.or(found.element).and_then(|oid| types.get(&oid)) {
        return size(types, inner, if found.base.is_some() { found.modifier } else { modifier });
    }
    let digits = if modifier < 0 { 6 } else { modifier & 0xffff };
    let fraction = if digits == 0 { 0 } else { digits.max(2) + 1 };
    match found.name.as_str() {
        "bool" | "char" => (1, 0),
        "int2" => (5, 0),
        "int4" | "oid" => (10, 0),
        "int8" => (19, 0),
        "float4" => (8, 8),
        "float8" => (17, 17),
        "numeric" if modifier < 0 => (UNLIMITED_DIGITS, 0),
        "numeric" => ((modifier - 4) >> 16, (modifier - 4) & 0xffff),
        "varchar" | "bpchar" if modifier >= 0 => (modifier - 4, 0),
        "bit" | "varbit" if modifier >= 0 => (modifier, 0),
        "date" => (13, 0),
        "time" => (8 + fraction, digits),
        "timetz" => (14 + fraction, digits),
        "timestamp" => (22 + fraction, digits),
        "timestamptz" => (28 + fraction, digits),
        "interval" => (49, digits),
        _ => (UNLIMITED, 0),
    }
}
