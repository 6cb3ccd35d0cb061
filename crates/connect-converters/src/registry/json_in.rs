//! JSON Schemas and their values as Connect's. What has no single type in Connect becomes a string of JSON.

use std::fmt;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use indexmap::IndexSet;
use vltava_connect_api::{Field, Fields, Schema, Type, Value};
use vltava_schema::json_schema::{self, Node, NodeId, Types};
use vltava_schema::limits::Budget;
use vltava_schema::{Decimal, Json};

use super::Mapping;
use super::json_merge::{Join, merge};
use super::metadata::{self, Expansion, JSON_TEXT};
use crate::json::{holds, type_name};

pub(super) fn schema(json: &json_schema::Schema, mapping: &Mapping) -> anyhow::Result<Schema> {
    let defaults = ValueReader { mapping, budget: Budget::default() };
    SchemaReader { json, defaults, expansion: Expansion::default(), enclosing: Vec::new() }.any(json.root())
}

pub(super) fn record(
    json: &json_schema::Schema,
    payload: &[u8],
    schema: &Schema,
    mapping: &Mapping,
) -> anyhow::Result<Value> {
    let value = Json::parse(str::from_utf8(payload)?)?;
    if mapping.validates {
        json.validate(json.root(), &value)?;
    }
    ValueReader { mapping, budget: Budget::default() }.value(&value, schema, "")
}

struct SchemaReader<'a> {
    json: &'a json_schema::Schema,
    defaults: ValueReader<'a>,
    expansion: Expansion,
    enclosing: Vec<NodeId>,
}

impl SchemaReader<'_> {
    fn any(&mut self, id: NodeId) -> anyhow::Result<Schema> {
        self.expansion.enter()?;
        let node = &self.json[id];
        let is_recursive = self.enclosing.contains(&id);
        self.enclosing.push(id);
        let derived = if is_recursive { None } else { self.combined(node)? };
        self.enclosing.pop();
        let mut schema = derived.unwrap_or_else(metadata::json_text);
        let text = |name| node.annotations.get(name).and_then(Json::as_str).map(str::to_owned);
        schema.name = schema.name.or_else(|| text("title"));
        schema.doc = text("description").or(schema.doc);
        metadata::read(&node.annotations, &mut schema);
        // JSON Schema does not require a default to be valid.
        if let Some(Ok(default)) =
            node.annotations.get("default").map(|default| self.defaults.value(default, &schema, ""))
        {
            schema.default = Some(default).filter(|default| *default != Value::Null);
        }
        self.expansion.leave(schema)
    }

    /// Joins a node's own type with those of its `allOf`, and of its only alternative to null.
    fn combined(&mut self, node: &Node) -> anyhow::Result<Option<Schema>> {
        let json = self.json;
        let (nulls, others): (Vec<NodeId>, Vec<_>) =
            node.any_of.iter().chain(&node.one_of).partition(|id| json[**id].types == Types::NULL);
        let mut parts: Vec<_> = self.own(node)?.into_iter().collect();
        let (only, several) = others.split_at(usize::from(others.len() == 1));
        let mut variants: IndexSet<_> = several.iter().copied().chain(node.conditional()).collect();
        for id in node.all_of.iter().chain(only) {
            match self.any(*id)? {
                untyped if untyped.is_named(JSON_TEXT) => _ = variants.insert(*id),
                part => parts.push(part),
            }
        }
        let is_optional = !nulls.is_empty() || parts.iter().all(|part| part.optional);
        let Some(mut schema) = parts.into_iter().reduce(|all, part| merge(&all, &part, Join::Both)) else {
            return Ok(None);
        };
        if schema.is_struct()
            && let Some(variant) = self.variant(variants)?
        {
            schema = merge(&schema, &variant, Join::Refinement);
        }
        Ok(Some(schema.with_optional(is_optional)))
    }

    /// One struct with the properties of these subschemas and of theirs.
    fn variant(&mut self, mut ids: IndexSet<NodeId>) -> anyhow::Result<Option<Schema>> {
        let json = self.json;
        let mut structs = Vec::new();
        let mut next = 0;
        while let Some(node) = ids.get_index(next).map(|id| &json[*id]) {
            self.expansion.enter()?;
            let own = self.own(node)?.unwrap_or_else(metadata::json_text);
            structs.extend(Some(self.expansion.leave(own)?).filter(Schema::is_struct));
            ids.extend(node.all_of.iter().chain(&node.any_of).chain(&node.one_of).copied().chain(node.conditional()));
            next += 1;
        }
        Ok(structs.into_iter().reduce(|all, other| merge(&all, &other, Join::Either)))
    }

    fn own(&mut self, node: &Node) -> anyhow::Result<Option<Schema>> {
        let types = match (node.types, &node.values) {
            (Types::ALL, Some(values)) => values.values().map(Types::of).fold(Types::NONE, Types::with),
            (Types::ALL, None) if !node.properties.is_empty() => Types::OBJECT,
            (types, _) => types,
        };
        let kind = match (types.without(Types::NULL), node.annotations.get(metadata::TYPE).and_then(Json::as_str)) {
            (Types::BOOLEAN, _) => Type::Boolean,
            (Types::NUMBER | Types::STRING, Some("bytes")) => Type::Bytes,
            (Types::INTEGER, hint) | (Types::NUMBER, hint @ Some("int8" | "int16" | "int32" | "int64")) => {
                metadata::integer(hint, Type::Int64)
            }
            (Types::NUMBER, Some("float32")) => Type::Float32,
            (Types::NUMBER, _) => Type::Float64,
            (Types::STRING, _) => Type::String,
            (Types::ARRAY, Some("map")) => {
                let entry = self.any(node.items)?;
                let (keys, values) =
                    entry.field("key").zip(entry.field("value")).context("a map's items need a key and a value")?;
                Type::Map { keys: Arc::clone(keys), values: Arc::clone(values) }
            }
            (Types::ARRAY, _) if node.prefix_items.is_empty() => Type::Array(self.any(node.items)?.into()),
            (Types::OBJECT, _) if !node.properties.is_empty() => Type::Struct(self.fields(node)?),
            (Types::OBJECT, _) if ![NodeId::ANY, NodeId::NEVER].contains(&node.additional_properties) => Type::Map {
                keys: Schema::new(Type::String).into(),
                values: self.any(node.additional_properties)?.into(),
            },
            _ => return Ok(None),
        };
        Ok(Some(Schema::new(kind).with_optional(types.contains(Types::NULL))))
    }

    fn fields(&mut self, node: &Node) -> anyhow::Result<Vec<Field>> {
        let mut fields = Vec::new();
        for (name, id) in &node.properties {
            let index =
                self.json[*id].annotations.get("connect.index").and_then(|index| index.to_integer::<u32>().ok());
            let mut schema = self.any(*id)?;
            // A converter's schema lists no required properties, and marks the optional ones.
            schema.optional |=
                (index.is_none() || self.defaults.mapping.optional_unless_required) && !node.required.contains(name);
            schema.default.take_if(|_| schema.optional && !self.defaults.mapping.replaces_null);
            fields.push((index.unwrap_or(u32::MAX), Field { name: name.as_str().into(), schema: schema.into() }));
        }
        fields.sort_by_key(|(index, _)| *index);
        Ok(fields.into_iter().map(|(_, field)| field).collect())
    }
}

/// The longest exact decimal expansion of a double.
const MAX_FLOAT_DIGITS: usize = 767;

struct ValueReader<'a> {
    mapping: &'a Mapping,
    budget: Budget,
}

impl ValueReader<'_> {
    fn value(&mut self, json: &Json, schema: &Schema, field: &str) -> anyhow::Result<Value> {
        self.budget.value(0)?;
        let value = match (json, &schema.kind) {
            (Json::Null, _) if schema.optional => Value::Null,
            (Json::Null, _) => bail!("null or absent, but the schema is not optional"),
            (_, Type::String) if schema.is_named(JSON_TEXT) => Value::String(json.to_string()),
            (Json::Bool(value), Type::Boolean) => Value::Boolean(*value),
            (Json::String(text), Type::String) => Value::String(text.clone()),
            (Json::String(text), Type::Bytes) => match BASE64_STANDARD.decode(text).context("expected base64")? {
                bytes if schema.is_named(Schema::DECIMAL) => {
                    Value::Decimal(Decimal::from_bytes(&bytes, metadata::scale(schema)?)?.to_string())
                }
                bytes => Value::Bytes(bytes.into()),
            },
            (Json::Number(_), Type::Bytes) => {
                Value::Decimal(json.to_decimal()?.with_scale(metadata::scale(schema)?)?.to_string())
            }
            (_, Type::Float32) => self.float(json.to_float::<f32>()?, json, field)?,
            (_, Type::Float64) => self.float(json.to_float::<f64>()?, json, field)?,
            (_, kind @ (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64)) => {
                let number = json.to_integer()?;
                ensure!(holds(kind, number), "the number is outside the range of its connect.type");
                Value::Int(number)
            }
            (Json::Array(items), Type::Array(schema)) => {
                Value::Array(items.iter().map(|item| self.value(item, schema, field)).collect::<Result<_, _>>()?)
            }
            (Json::Array(items), Type::Map { keys, values }) => {
                let entries =
                    items.iter().map(|item| Ok((self.member(item, "key", keys)?, self.member(item, "value", values)?)));
                metadata::map(entries.collect::<anyhow::Result<_>>()?, keys)?
            }
            (Json::Object(members), Type::Map { keys, values }) if keys.kind == Type::String => {
                let entries =
                    members.iter().map(|(key, value)| Ok((key.as_str().into(), self.value(value, values, field)?)));
                Value::Object(Box::new(entries.collect::<anyhow::Result<_>>()?))
            }
            (Json::Object(members), Type::Struct(fields)) => {
                let values = fields
                    .iter()
                    .map(|Field { name, schema }| Ok((Arc::clone(name), self.member(json, name, schema)?)));
                let values = values.collect::<anyhow::Result<Fields>>()?;
                for extra in members.keys().filter(|name| !values.contains_key(name.as_str())) {
                    self.mapping.check_loss(extra, "is not among the schema's properties, and is left out")?;
                }
                Value::Object(values.into())
            }
            (_, kind) => bail!("expected {}", type_name(kind)),
        };
        if let Value::String(text) | Value::Decimal(text) = &value {
            self.budget.bytes(text.len())?;
        }
        Ok(value)
    }

    /// A writer may print a float with its shortest digits, or correctly rounded to any number of them. A sink writes
    /// the shortest digits, so those of an integer must be the same.
    fn float(&self, number: impl Into<f64> + fmt::LowerExp + Copy, json: &Json, field: &str) -> anyhow::Result<Value> {
        let wide: f64 = number.into();
        if let Json::Number(text) = json {
            let written = significant_digits(text);
            let precision = written.len().clamp(1, MAX_FLOAT_DIGITS) - 1;
            if significant_digits(&format!("{number:e}")) != written
                && (!text.contains(['.', 'e', 'E']) || significant_digits(&format!("{wide:.precision$e}")) != written)
            {
                self.mapping.check_loss(field, "has more digits than its floating-point type holds, and is rounded")?;
            }
        }
        Ok(Value::Float(wide))
    }

    fn member(&mut self, object: &Json, name: &str, schema: &Schema) -> anyhow::Result<Value> {
        if let (None, Some(default)) = (object.get(name), &schema.default) {
            // The length of the debug text stands for the memory of the copy.
            self.budget.bytes(size_of::<Value>() + 4 * format!("{default:?}").len())?;
            return Ok(default.clone());
        }
        self.value(object.get(name).unwrap_or(&Json::Null), schema, name).with_context(|| format!("field {name:?}"))
    }
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or(number);
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}
