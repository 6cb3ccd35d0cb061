//! Builds the schemas and structs that the types share.

use std::sync::Arc;

use vltava_connect_api::{Field, Schema, Type, Value};

/// How the value differs from the column's although no setting has chosen that, and what would keep it.
pub(crate) type Rounding = Option<&'static str>;

/// Version 1 of a named struct.
pub(crate) fn structure<'a>(name: &str, fields: impl IntoIterator<Item = (&'a str, Schema)>) -> Schema {
    let fields = fields.into_iter().map(|(name, schema)| Field { name: name.into(), schema: Arc::new(schema) });
    Schema::logical(Type::Struct(fields.collect()), name)
}

pub(crate) fn documented(schema: Schema, doc: &str) -> Schema {
    schema.with_doc(doc.to_owned())
}

pub(crate) fn optional(kind: Type) -> Schema {
    Schema::new(kind).with_optional(true)
}

pub(crate) fn enumeration(labels: &str) -> Schema {
    Schema::logical(Type::String, "io.debezium.data.Enum").with_parameter("allowed", labels)
}

pub(crate) fn map(keys: Type, values: Schema) -> Type {
    Type::Map { keys: Arc::new(Schema::new(keys)), values: Arc::new(values) }
}

/// A struct of `schema`. Fields without a value are null.
pub(crate) fn fill(schema: &Schema, values: impl IntoIterator<Item = Value>) -> Value {
    let values = values.into_iter().chain(std::iter::repeat(Value::Null));
    Value::object(schema.fields().iter().map(|field| Arc::clone(&field.name)).zip(values))
}
