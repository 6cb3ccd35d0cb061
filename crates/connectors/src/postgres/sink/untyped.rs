//! Gives the cells of JSON without a schema the types that the source has listed in a header.

use std::borrow::Cow;
use std::sync::Arc;

use vltava_connect_api::format::Inexact;
use vltava_connect_api::{Schema, Value};
use vltava_connect_converters::json;
use vltava_connect_converters::json::field_types::{FieldTypes, WHOLE_KEY};

use super::destination::{Column, Destination, Scalar, Shape};
use super::parameters::Rules;
use super::statement::{Cell, Plan};

const ENCODED: &str = "the text column would get JSON's encoding of the value, such as base64 for a decimal";

/// A column that was created for the plain JSON keeps getting it, because its stored rows and keys have that form.
pub(crate) fn restore<'a>(
    plan: &mut Plan<'a>,
    types: &'a [Arc<FieldTypes>],
    table: Option<&Destination>,
    rules: &Rules,
) -> anyhow::Result<()> {
    if types.is_empty() {
        return Ok(());
    }
    let find = |name: &str| types.iter().find_map(|types| types.get(name)).map(|schema| &**schema);
    let is_text = |column: &Column| column.shape == Shape::Single && matches!(column.scalar, Scalar::Text { .. });
    let has_single_key = plan.key_count == 1;
    for (index, cell) in plan.cells.iter_mut().enumerate() {
        if cell.schema.is_some() || cell.is_epoch_time || cell.is_unchanged {
            continue;
        }
        let schema = match cell.field {
            Some(field) => find(field),
            None if index == 0 && has_single_key => find(WHOLE_KEY).or_else(|| find(cell.column.trim_matches('"'))),
            None => None,
        };
        let Some(value) = schema.and_then(|schema| decode(cell, schema)) else { continue };
        match table.and_then(|table| table.columns.get(&cell.column)) {
            Some(column) if is_text(column) && (!plan.is_exact || column.is_key) => {
                let is_kept = shows(&cell.value, &value);
                rules.require(is_kept, ENCODED).map_err(|error| Inexact(format!("column {}: {error}", cell.column)))?;
            }
            Some(column) if !is_text(column) && column.sql_type == cell.sql_type() => {}
            _ => {
                cell.value = Cow::Owned(value);
                cell.schema = schema;
            }
        }
    }
    Ok(())
}

/// `None` if a transform has given the field another type.
fn decode(cell: &Cell<'_>, schema: &Schema) -> Option<Value> {
    let text = json::to_text(&cell.value, None).ok()?;
    json::from_text(str::from_utf8(&text).ok()?, Some(schema)).ok()
}

/// Whether the plain JSON reads as the value that it stands for.
fn shows(plain: &Value, decoded: &Value) -> bool {
    match (plain, decoded) {
        (Value::Int(_) | Value::Float(_), Value::Decimal(_)) => true,
        // An integer is listed only if it counts days or a fraction of a second.
        (Value::Int(_), _) => false,
        _ => plain == decoded,
    }
}
