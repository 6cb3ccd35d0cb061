//! Recognizes the records of change capture in Debezium's format, for the stages that read them.

use crate::{Data, Fields, Record, Schema, Value};

/// A changed key is a delete that has the new key in this header, followed by a create that has [`OLD_KEY`].
pub const NEW_KEY: &str = "__debezium.newkey";
pub const OLD_KEY: &str = "__debezium.oldkey";

/// The header with the connector's `topic.prefix`.
pub const SERVER_NAME: &str = "__debezium.context.connectorLogicalName";

/// A value with a row's state before and after a change.
#[derive(Clone, Copy)]
pub struct Envelope<'a> {
    pub operation: Operation,
    fields: &'a Fields,
    schema: Option<&'a Schema>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Create,
    /// A row of a snapshot.
    Read,
    Update,
    Delete,
    Truncate,
}

impl<'a> Envelope<'a> {
    /// Goes by the fields, because some converters drop the schema or its name.
    pub fn of(data: &'a Data) -> Option<Self> {
        let Value::Object(fields) = &data.value else { return None };
        let Value::String(code) = fields.get("op")? else { return None };
        let operation = match code.as_str() {
            "c" => Operation::Create,
            "r" => Operation::Read,
            "u" => Operation::Update,
            "d" => Operation::Delete,
            "t" => Operation::Truncate,
            _ => return None,
        };
        let envelope = Self { operation, fields, schema: data.schema.as_deref() };
        (fields.contains_key("after") && envelope.source("connector").is_some()).then_some(envelope)
    }

    pub fn has_field(self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    pub fn after(self) -> (&'a Value, Option<&'a Schema>) {
        (&self.fields["after"], self.schema.and_then(|schema| schema.member("after")).map(|schema| &**schema))
    }

    #[doc(hidden)]
    pub fn before(self) -> Option<(&'a Value, Option<&'a Schema>)> {
        let schema = self.schema.and_then(|schema| schema.member("before")).map(|schema| &**schema);
        Some((self.fields.get("before")?, schema))
    }

    /// A field of the description of the change, such as `table` or `lsn`.
    pub fn source(self, name: &str) -> Option<&'a Value> {
        let Value::Object(source) = self.fields.get("source")? else { return None };
        source.get(name)
    }
}

/// Debezium's transforms go by this name alone.
pub fn is_envelope(schema: &Schema) -> bool {
    schema.name.as_deref().is_some_and(|name| name.ends_with(".Envelope"))
}

/// Whether this is the schema of a captured row, within an envelope or taken out of it: `prefix.schema.table.Value`.
/// Its defaults are those of the table's columns, so they say nothing about a null.
/// Some naming strategies leave out the schema. Such a name counts only in an optional struct, as in an envelope.
pub fn is_row(schema: &Schema) -> bool {
    let table = schema.name.as_deref().and_then(|name| name.strip_suffix(".Value"));
    table.is_some_and(|table| table.split('.').count() >= if schema.optional { 2 } else { 3 })
}

pub fn has_header(record: &Record, name: &str) -> bool {
    record.headers.iter().any(|header| header.key == name.as_bytes())
}
