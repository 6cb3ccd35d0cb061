//! Joins the types that several parts of a JSON Schema give to one value, so that no declared property is lost.

use std::sync::Arc;

use indexmap::IndexMap;
use vltava_connect_api::{Field, Schema, Type};

use super::metadata::{JSON_TEXT, json_text};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Join {
    /// Both types apply.
    Both,
    /// The first always applies, and the second sometimes.
    Refinement,
    /// One of them applies.
    Either,
}

pub(super) fn merge(first: &Schema, second: &Schema, join: Join) -> Schema {
    let kind = match (&first.kind, &second.kind) {
        (Type::Struct(ours), Type::Struct(theirs)) => Type::Struct(fields(ours, theirs, join)),
        (Type::Array(ours), Type::Array(theirs)) => Type::Array(merge(ours, theirs, join).into()),
        (Type::Map { keys, values: ours }, Type::Map { values: theirs, .. }) => {
            Type::Map { keys: Arc::clone(keys), values: merge(ours, theirs, join).into() }
        }
        (ours, theirs) if join == Join::Either && (ours != theirs || second.is_named(JSON_TEXT)) => return json_text(),
        (ours, _) => ours.clone(),
    };
    let optional = first.optional || (join == Join::Either && second.optional);
    // A default would lack the fields that were added.
    let default = first.default.clone().filter(|_| join != Join::Either && kind == first.kind);
    first.clone().with_kind(kind).with_optional(optional).with_default(default)
}

fn fields(ours: &[Field], theirs: &[Field], join: Join) -> Vec<Field> {
    let mut theirs: IndexMap<_, _> = theirs.iter().map(|field| (&field.name, Some(field))).collect();
    let mut merged = Vec::new();
    for field in ours {
        merged.push(match theirs.get_mut(&field.name).and_then(Option::take) {
            Some(other) => {
                Field { name: Arc::clone(&field.name), schema: merge(&field.schema, &other.schema, join).into() }
            }
            None => unmatched(field, join != Join::Either),
        });
    }
    merged.extend(theirs.into_values().flatten().map(|field| unmatched(field, join == Join::Both)));
    merged
}

fn unmatched(field: &Field, always_applies: bool) -> Field {
    if always_applies {
        return field.clone();
    }
    let schema = Schema::clone(&field.schema).with_optional(true).with_default(None);
    Field { name: Arc::clone(&field.name), schema: schema.into() }
}
