//! Avro schemas and values as Connect's.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use vltava_connect_api::time::Meaning;
use vltava_connect_api::{Field, Fields, Schema, Type, Value};
use vltava_schema::avro::{self, Kind, Logical, TypeId, Unit};
use vltava_schema::limits::Budget;
use vltava_schema::{Decimal, Json};

use super::Mapping;
use super::metadata::{self, Expansion};
use super::names::{AVRO_NAMESPACE, MAP_ENTRY, UNNAMED};
use crate::json::holds;

pub(super) fn schema(avro: &avro::Schema, mapping: &Mapping) -> anyhow::Result<Schema> {
    Reader { avro, mapping, expansion: Expansion::default(), defaults: Budget::default(), enclosing: Vec::new() }
        .any(avro.root())
}

struct Reader<'a> {
    avro: &'a avro::Schema,
    mapping: &'a Mapping,
    expansion: Expansion,
    defaults: Budget,
    enclosing: Vec<TypeId>,
}

impl Reader<'_> {
    fn any(&mut self, id: TypeId) -> anyhow::Result<Schema> {
        self.expansion.enter()?;
        if self.enclosing.contains(&id) {
            return self.expansion.leave(metadata::json_text());
        }
        self.enclosing.push(id);
        let declared = &self.avro[id];
        let property = |name| declared.properties.get(name).and_then(Json::as_str);
        let mut schema = match (declared.logical, &declared.kind) {
            (Some(Logical::Decimal { precision, scale }), _) => {
                Schema::decimal(scale).with_parameter(Schema::PRECISION, precision)
            }
            (Some(Logical::Date), _) => Schema::logical(Type::Int32, Schema::DATE),
            (Some(Logical::Time(Unit::Millis)), _) => Schema::logical(Type::Int32, Schema::TIME),
            (Some(Logical::Time(unit)), _) => {
                Meaning::TimeOfDay.counted_in(unit.nanos()).mark(Schema::new(Type::Int64))
            }
            (Some(Logical::Timestamp(Unit::Millis)), _) => Schema::logical(Type::Int64, Schema::TIMESTAMP),
            (Some(Logical::Timestamp(unit)), _) => {
                Schema::new(Type::Int64).with_parameter(Schema::TIMESTAMP_UNIT, unit.nanos())
            }
            (Some(Logical::LocalTimestamp(unit)), _) => {
                Schema::new(Type::Int64).with_parameter(Schema::LOCAL_TIMESTAMP_UNIT, unit.nanos())
            }
            (_, Kind::Null) => Schema::new(Type::String).with_optional(true),
            (_, Kind::Boolean) => Schema::new(Type::Boolean),
            (_, Kind::Int) => Schema::new(metadata::integer(property(metadata::TYPE), Type::Int32)),
            (_, Kind::Long) => Schema::new(Type::Int64),
            (_, Kind::Float) => Schema::new(Type::Float32),
            (_, Kind::Double) => Schema::new(Type::Float64),
            (_, Kind::Bytes | Kind::Fixed(_)) => Schema::new(Type::Bytes),
            (_, Kind::String | Kind::Enum { .. }) => Schema::new(Type::String),
            (_, Kind::Array(items)) => Schema::new(match map_entry(self.avro, *items) {
                Some([keys, values]) => Type::Map { keys: self.any(keys)?.into(), values: self.any(values)?.into() },
                None => Type::Array(self.any(*items)?.into()),
            }),
            (_, Kind::Map(values)) => {
                Schema::new(Type::Map { keys: Schema::new(Type::String).into(), values: self.any(*values)?.into() })
            }
            (_, Kind::Union(branches)) => self.union(branches)?,
            (_, Kind::Record(fields)) => Schema::new(Type::Struct(
                fields.iter().map(|(name, field)| self.field(name, field)).collect::<Result<_, _>>()?,
            )),
        };
        self.enclosing.pop();
        let own_name =
            declared.name.as_deref().filter(|name| !name.starts_with(&format!("{AVRO_NAMESPACE}.{UNNAMED}")));
        schema.name = schema.name.or_else(|| property(metadata::NAME).or(own_name).map(str::to_owned));
        schema.doc = property("connect.doc").map(str::to_owned).or(schema.doc);
        metadata::read(&declared.properties, &mut schema);
        self.expansion.leave(schema)
    }

    fn field(&mut self, name: &str, field: &avro::Field) -> anyhow::Result<Field> {
        let mut schema = self.any(field.type_id)?;
        // Like Java, this ignores a default that does not fit its type.
        let default = self.avro.default_of(field, &mut self.defaults).and_then(Result::ok);
        let default =
            default.and_then(|default| convert(self.avro, field.type_id, &schema, default, &mut self.defaults).ok());
        schema.default =
            default.filter(|default| *default != Value::Null && (self.mapping.replaces_null || !schema.optional));
        Ok(Field { name: name.into(), schema: schema.into() })
    }

    /// Several branches become a struct with one optional field for each.
    fn union(&mut self, branches: &[TypeId]) -> anyhow::Result<Schema> {
        let avro = self.avro;
        let others: Vec<_> = without_null(avro, branches).collect();
        let is_optional = others.len() < branches.len();
        if let [only] = *others {
            return Ok(self.any(only)?.with_optional(is_optional));
        }
        let short_labels: std::collections::HashSet<_> = others.iter().map(|id| avro[*id].short_label()).collect();
        let uses_full_names = self.mapping.full_names || short_labels.len() < others.len();
        let mut fields = Vec::new();
        for id in others {
            let name = if uses_full_names { avro[id].label() } else { avro[id].short_label() };
            fields.push(Field { name: name.into(), schema: self.any(id)?.with_optional(true).into() });
        }
        Ok(Schema::new(Type::Struct(fields)).with_name(format!("{AVRO_NAMESPACE}.Union")).with_optional(is_optional))
    }
}

pub(super) fn value(avro: &avro::Schema, schema: &Schema, decoded: avro::Value) -> anyhow::Result<Value> {
    convert(avro, avro.root(), schema, decoded, &mut Budget::default())
}

/// `budget` pays for what the decoded value did not hold: digits, and the empty branches of unions.
fn convert(
    avro: &avro::Schema,
    id: TypeId,
    schema: &Schema,
    decoded: avro::Value,
    budget: &mut Budget,
) -> anyhow::Result<Value> {
    use avro::Value as Avro;
    Ok(match (decoded, &avro[id].kind, &schema.kind) {
        (Avro::Null, ..) => Value::Null,
        (Avro::Boolean(value), ..) => Value::Boolean(value),
        (Avro::Integer(number), _, kind) => {
            ensure!(holds(kind, number), "the number is outside the range of its connect.type");
            Value::Int(number)
        }
        (Avro::Float(number), ..) => Value::Float(number.into()),
        (Avro::Double(number), ..) => Value::Float(number),
        (Avro::Bytes(bytes), ..) if schema.is_named(Schema::DECIMAL) => {
            let text = Decimal::from_bytes(&bytes, metadata::scale(schema)?)?.to_string();
            budget.bytes(text.len())?;
            Value::Decimal(text)
        }
        (Avro::Bytes(bytes), ..) => Value::Bytes(bytes.into()),
        (Avro::String(text), ..) => Value::String(text),
        (Avro::Enum(index), Kind::Enum { symbols, .. }, _) => Value::String(symbols[index].clone()),
        (Avro::Union(index, inner), Kind::Union(branches), _)
            if *inner == Avro::Null || avro.is_simple_union(branches) =>
        {
            convert(avro, branches[index], schema, *inner, budget)?
        }
        (Avro::Union(index, inner), Kind::Union(branches), Type::Struct(fields)) => {
            budget.bytes(fields.len() * size_of::<(usize, Arc<str>, Value)>())?;
            let mut values: Fields = fields.iter().map(|field| (Arc::clone(&field.name), Value::Null)).collect();
            let position = without_null(avro, &branches[..index]).count();
            values[position] = convert(avro, branches[index], &fields[position].schema, *inner, budget)?;
            Value::Object(values.into())
        }
        (Avro::Array(items), Kind::Array(id), Type::Array(schema)) => Value::Array(
            items.into_iter().map(|item| convert(avro, *id, schema, item, budget)).collect::<Result<_, _>>()?,
        ),
        (Avro::Array(items), Kind::Array(id), Type::Map { keys, values }) => {
            let [key_id, value_id] = map_entry(avro, *id).context("expected map entries")?;
            let mut entries = Vec::new();
            for item in items {
                let Avro::Record(pair) = item else { bail!("expected a map entry") };
                let [key, value] = pair.try_into().ok().context("expected a key and a value")?;
                entries
                    .push((convert(avro, key_id, keys, key, budget)?, convert(avro, value_id, values, value, budget)?));
            }
            metadata::map(entries, keys)?
        }
        (Avro::Map(entries), Kind::Map(id), Type::Map { values, .. }) => {
            let entries =
                entries.into_iter().map(|(key, value)| Ok((key.into(), convert(avro, *id, values, value, budget)?)));
            Value::Object(Box::new(entries.collect::<anyhow::Result<_>>()?))
        }
        (recursive, _, Type::String) => Value::String(avro.show(id, recursive, budget)?.to_string()),
        (Avro::Record(decoded), Kind::Record(declared), Type::Struct(fields)) => {
            let mut values = Fields::with_capacity(fields.len());
            for ((value, declared), Field { name, schema }) in decoded.into_iter().zip(declared.values()).zip(fields) {
                let value = convert(avro, declared.type_id, schema, value, budget)
                    .with_context(|| format!("field {name:?}"))?;
                values.insert(Arc::clone(name), value);
            }
            Value::Object(values.into())
        }
        _ => bail!("the value does not fit the type {}", avro[id].label()),
    })
}

fn without_null(avro: &avro::Schema, branches: &[TypeId]) -> impl Iterator<Item = TypeId> {
    branches.iter().copied().filter(|id| !matches!(avro[*id].kind, Kind::Null))
}

/// The types of the key and the value, if this record is an entry of a map.
fn map_entry(avro: &avro::Schema, id: TypeId) -> Option<[TypeId; 2]> {
    let Kind::Record(fields) = &avro[id].kind else { return None };
    let is_marked = avro[id].properties.get("connect.internal.type").and_then(Json::as_str) == Some("MapEntry");
    ((is_marked || avro[id].label() == MAP_ENTRY) && fields.keys().eq(["key", "value"]))
        .then(|| [fields[0].type_id, fields[1].type_id])
}
