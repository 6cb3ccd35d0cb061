//! Reads Avro values from JSON: records that users write, and the defaults of fields.

use indexmap::IndexMap;

use super::{Field, Kind, Logical, Notation, Schema, Type, TypeId, Value};
use crate::error::invalid;
use crate::limits::Budget;
use crate::wire::Guid;
use crate::{DataError, Json, Members, SchemaError};

impl Schema {
    pub(crate) fn value_from_json(&self, json: &Json) -> Result<Value, DataError> {
        Reader { schema: self, budget: &mut Budget::default(), notation: Notation::Readable }.value(self.root, json, 0)
    }

    /// Converts the JSON encoding of Avro's specification to binary data. A union need not be wrapped.
    pub fn encode_as_specified(&self, json: &Json) -> Result<Vec<u8>, DataError> {
        let mut reader = Reader { schema: self, budget: &mut Budget::default(), notation: Notation::Specified };
        self.encode(&reader.value(self.root, json, 0)?)
    }

    /// The default of a field of this schema, if it has one.
    pub fn default_of(&self, field: &Field, budget: &mut Budget) -> Option<Result<Value, DataError>> {
        Some(Reader { schema: self, budget, notation: Notation::Default }.value(
            field.type_id,
            field.default.as_ref()?,
            0,
        ))
    }

    pub(crate) fn check_defaults(&self) -> Result<(), SchemaError> {
        let mut budget = Budget::default();
        for record in &self.types[self.first_own.0..] {
            let Kind::Record(fields) = &record.kind else { continue };
            for (name, field) in fields {
                if let Some(Err(error)) = self.default_of(field, &mut budget) {
                    invalid!("invalid default for field {name} of {}: {error}", record.label());
                }
            }
        }
        Ok(())
    }
}

struct Reader<'a> {
    schema: &'a Schema,
    budget: &'a mut Budget,
    notation: Notation,
}

impl Reader<'_> {
    fn reads_default(&self) -> bool {
        self.notation == Notation::Default
    }

    fn value(&mut self, id: TypeId, json: &Json, depth: usize) -> Result<Value, DataError> {
        self.budget.value(depth)?;
        match (&self.schema[id].kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json, depth + 1),
            (Kind::Record(fields), Json::Object(members)) => self.record(fields, members, depth + 1),
            (Kind::Array(id), Json::Array(items)) => {
                let mut values = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    values.push(self.value(*id, item, depth + 1).map_err(|error| error.at(index))?);
                }
                Ok(Value::Array(values))
            }
            (Kind::Map(id), Json::Object(members)) => {
                let mut entries = Vec::new();
                for (key, member) in members {
                    self.budget.bytes(key.len())?;
                    entries.push((key.clone(), self.value(*id, member, depth + 1).map_err(|error| error.at(key))?));
                }
                Ok(Value::Map(entries))
            }
            _ => self.scalar(&self.schema[id], json),
        }
    }

    fn scalar(&mut self, expected: &Type, json: &Json) -> Result<Value, DataError> {
        if let Json::String(text) | Json::Number(text) = json
            && !matches!(expected.kind, Kind::Null)
        {
            self.budget.bytes(text.len())?;
        }
        match (expected.logical.filter(|_| self.notation == Notation::Readable), json) {
            (Some(Logical::Decimal { .. }), _) => return expected.decimal(&json.to_decimal()?),
            (Some(Logical::Uuid), Json::String(text)) => return Ok(Value::Bytes(text.parse::<Guid>()?.0.to_vec())),
            (Some(time), Json::String(text)) => return time.parse_time(text),
            _ => {}
        }
        Ok(match (&expected.kind, json) {
            (Kind::Null, Json::Null) => Value::Null,
            (Kind::Boolean, Json::Bool(value)) => Value::Boolean(*value),
            (Kind::Int, _) => Value::Integer(json.to_integer::<i32>()?.into()),
            (Kind::Long, _) => Value::Integer(json.to_integer()?),
            // Java reads a quoted default of these two types as a number.
            (Kind::Float, Json::String(text)) if self.reads_default() => {
                Value::Float(text.parse().map_err(DataError::new)?)
            }
            (Kind::Double, Json::String(text)) if self.reads_default() => {
                Value::Double(text.parse().map_err(DataError::new)?)
            }
            (Kind::Float, _) => Value::Float(json.to_float()?),
            (Kind::Double, _) => Value::Double(json.to_float()?),
            (Kind::String, Json::String(text)) => Value::String(text.clone()),
            // Java pads a default to the size. Only zeros keep their value then, if the type is a decimal.
            (Kind::Fixed(size), Json::String(text)) if self.reads_default() && text.bytes().all(|byte| byte == 0) => {
                self.budget.bytes(*size)?;
                Value::Bytes(vec![0; *size])
            }
            (Kind::Fixed(size), Json::String(text)) if text.chars().count() != *size => {
                return Err(DataError::new(format!("expected {size} bytes")));
            }
            (Kind::Bytes | Kind::Fixed(_), Json::String(text)) => {
                let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
                Value::Bytes(
                    bytes.map_err(|_| DataError::new("expected one character from \\u0000 to \\u00FF per byte"))?,
                )
            }
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                let unknown = || DataError::new(format!("expected {}", choices(symbols.iter().map(String::as_str))));
                Value::Enum(symbols.get_index_of(text).ok_or_else(unknown)?)
            }
            _ => return Err(DataError::expected(expected.label(), json)),
        })
    }

    fn record(
        &mut self,
        fields: &IndexMap<String, Field>,
        members: &Members,
        depth: usize,
    ) -> Result<Value, DataError> {
        self.budget.bytes(members.len())?;
        if !self.reads_default()
            && let Some(unknown) = members.keys().find(|name| !fields.contains_key(*name))
        {
            return Err(DataError::structural("the schema has no such field").at(unknown));
        }
        let mut values = Vec::new();
        for (name, field) in fields {
            let value = match (members.get(name), &field.default) {
                (Some(member), _) => self.value(field.type_id, member, depth),
                (None, Some(default)) => {
                    Reader { schema: self.schema, budget: self.budget, notation: Notation::Default }
                        .value(field.type_id, default, depth)
                        .map_err(invalid_default)
                }
                (None, None) => Err(DataError::structural("it is missing and has no default")),
            };
            values.push(value.map_err(|error| error.at(name))?);
        }
        Ok(Value::Record(values))
    }

    /// Takes a plain value, or one that is wrapped as `{"branch": value}`. The form that decoding shows has priority.
    fn union(&mut self, branches: &[TypeId], json: &Json, depth: usize) -> Result<Value, DataError> {
        let schema = self.schema;
        self.budget.bytes(branches.len())?;
        let is_simple = schema.is_simple_union(branches);
        let kind = |index: usize| &schema[branches[index]].kind;
        let may_fit = |index: &usize| matches!(kind(*index), Kind::Null) == matches!(json, Json::Null);
        let mut attempts: Vec<_> = (0..branches.len()).filter(may_fit).map(|index| (index, json)).collect();
        if !self.reads_default() {
            // A number goes to the branch that loses the fewest digits.
            attempts
                .sort_by_key(|(index, _)| (matches!(kind(*index), Kind::Float), matches!(kind(*index), Kind::Double)));
            if let Some((label, inner)) = json.as_object().filter(|members| members.len() == 1).and_then(Members::first)
                && let Some(index) = branches.iter().position(|branch| schema[*branch].label() == label)
            {
                let is_shown_plain = is_simple && self.notation == Notation::Readable;
                attempts.insert(if is_shown_plain { attempts.len() } else { 0 }, (index, inner));
            }
        }
        let mut deepest: Option<DataError> = None;
        for (index, json) in attempts {
            match self.value(branches[index], json, depth) {
                Ok(value) => return Ok(Value::Union(index, Box::new(value))),
                Err(error) if error.is_limit() => return Err(error),
                Err(error) if deepest.as_ref().is_none_or(|other| other.depth() < error.depth()) => {
                    deepest = Some(error)
                }
                Err(_) => {}
            }
        }
        let labels = branches.iter().map(|branch| schema[*branch].label());
        let unfit = || DataError::new(format!("the value does not fit {}", choices(labels)));
        Err(deepest.filter(|error| is_simple || error.depth() > 0).unwrap_or_else(unfit))
    }
}

fn choices<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    const SHOWN: usize = 10;
    let more = if names.len() > SHOWN { ", ..." } else { "" };
    format!("one of {}{more}", names.take(SHOWN).collect::<Vec<_>>().join(", "))
}

fn invalid_default(error: DataError) -> DataError {
    if error.is_limit() { error } else { DataError::structural("it is missing, and its default does not fit its type") }
}
