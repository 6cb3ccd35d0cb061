//! Shows Avro values as JSON. It is Avro's JSON encoding, except that optional values are not wrapped and logical
//! types are text. [`Schema::decode_as_specified`] makes no such exception.

use super::{Kind, Notation, Schema, TypeId, Value};
use crate::limits::Budget;
use crate::{DataError, Json, Members};

impl Schema {
    /// `value` was decoded with this schema.
    pub(crate) fn value_to_json(&self, value: Value) -> Result<Json, DataError> {
        self.show(self.root, value, &mut Budget::default())
    }

    /// Converts binary data to the JSON encoding of Avro's specification, which Java's tools print.
    pub fn decode_as_specified(&self, payload: &[u8]) -> Result<Json, DataError> {
        self.show_as(Notation::Specified, self.root, self.decode(payload)?, &mut Budget::default())
    }

    /// A decoded value of the type `id` as JSON.
    pub fn show(&self, id: TypeId, value: Value, budget: &mut Budget) -> Result<Json, DataError> {
        self.show_as(Notation::Readable, id, value, budget)
    }

    fn show_as(&self, notation: Notation, id: TypeId, value: Value, budget: &mut Budget) -> Result<Json, DataError> {
        let is_readable = notation == Notation::Readable;
        if let Some(logical) = self[id].logical.filter(|_| is_readable)
            && let Some(text) = logical.format(&value)?
        {
            return budget.bytes(text.len()).map(|()| Json::String(text));
        }
        let mut member = |name: String, id, value| match self.show_as(notation, id, value, budget) {
            Ok(json) => Ok((name, json)),
            Err(error) => Err(error.at(name)),
        };
        Ok(match (&self[id].kind, value) {
            (_, Value::Null) => Json::Null,
            (_, Value::Boolean(value)) => Json::Bool(value),
            (_, Value::Integer(number)) => Json::integer(number),
            (_, Value::Float(number)) => Json::float(number),
            (_, Value::Double(number)) => Json::float(number),
            (_, Value::Bytes(bytes)) => Json::String(bytes.into_iter().map(char::from).collect()),
            (_, Value::String(text)) => Json::String(text),
            (Kind::Enum { symbols, .. }, Value::Enum(index)) => Json::String(symbols[index].clone()),
            (Kind::Array(id), Value::Array(items)) => Json::Array(
                items.into_iter().map(|item| self.show_as(notation, *id, item, budget)).collect::<Result<_, _>>()?,
            ),
            (Kind::Map(id), Value::Map(entries)) => {
                Json::Object(entries.into_iter().map(|(key, value)| member(key, *id, value)).collect::<Result<_, _>>()?)
            }
            (Kind::Union(branches), Value::Union(index, value)) => {
                match self.show_as(notation, branches[index], *value, budget)? {
                    json if json == Json::Null || (is_readable && self.is_simple_union(branches)) => json,
                    json => Json::object([(self[branches[index]].label(), json)]),
                }
            }
            (Kind::Record(fields), Value::Record(values)) => {
                let mut members = Members::with_capacity(fields.len());
                for ((name, field), value) in fields.iter().zip(values) {
                    members.extend([member(name.clone(), field.type_id, value)?]);
                }
                Json::Object(members)
            }
            _ => unreachable!("a decoded value fits its schema"),
        })
    }
}
