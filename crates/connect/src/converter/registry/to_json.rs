//! Connect's values as the JSON that a registered schema encodes.

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use jiff::tz::Offset;
use vltava_schema::avro::{self, Kind, TypeId};
use vltava_schema::time::format_instant;
use vltava_schema::{Decimal, Format, Json, Members, Model};

use super::{Mapping, RegistryFailure, metadata, names};
use crate::{Fields, Schema, Type, Value};

const MILLIS_PER_DAY: i64 = 86_400_000;

pub(super) fn record(value: &Value, schema: Option<&Schema>, model: &Model, mapping: &Mapping) -> anyhow::Result<Json> {
    let target = match model {
        Model::Avro(avro) if mapping.writes_given_schema => Some((avro, avro.root())),
        _ => None,
    };
    let json = Writer { mapping, is_default: false, target }.value(value, schema)?;
    let is_wrapped = mapping.format == Format::Protobuf && schema.is_some_and(|schema| !schema.is_struct());
    Ok(if is_wrapped { Json::object([("value", json)]) } else { json })
}

/// A schema's default as its format declares it.
pub(super) fn default(schema: &Schema, mapping: &Mapping) -> anyhow::Result<Option<Json>> {
    let default = schema.default.as_ref().filter(|default| !matches!(default, Value::Null));
    default.map(|default| Writer { mapping, is_default: true, target: None }.value(default, Some(schema))).transpose()
}

struct Writer<'a> {
    mapping: &'a Mapping,
    /// Avro's defaults have no logical types.
    is_default: bool,
    /// The type that a given Avro schema has for the value.
    target: Option<(&'a avro::Schema, TypeId)>,
}

impl Writer<'_> {
    fn value(&self, value: &Value, schema: Option<&Schema>) -> anyhow::Result<Json> {
        let value = value.or_default_of(schema.filter(|schema| self.mapping.replaces_null || !schema.optional));
        Ok(match (value, schema.map(|schema| &schema.kind)) {
            (Value::Null, _) if schema.is_some_and(|schema| !schema.optional) => {
                bail!("null, but the schema is not optional")
            }
            (Value::Null, _) => Json::Null,
            (Value::Boolean(value), _) => Json::Bool(*value),
            (Value::Int(number), _) => self.integer(*number, schema.and_then(|schema| schema.name.as_deref()))?,
            (Value::Float(number), _) if !number.is_finite() && self.mapping.format == Format::Json => {
                bail!("JSON has no NaN and no infinity")
            }
            (Value::Float(number), Some(Type::Float32)) => Json::float(*number as f32),
            (Value::Float(number), _) => Json::float(*number),
            (Value::Decimal(text), _) => self.decimal(&text.parse()?, schema)?,
            (Value::String(text), _) => Json::String(text.clone()),
            (Value::Bytes(bytes), _) => self.bytes(bytes),
            (Value::Array(items), kind) => {
                let schema = if let Some(Type::Array(items)) = kind { Some(&**items) } else { None };
                let writer = self.within("");
                Json::Array(items.iter().map(|item| writer.value(item, schema)).collect::<Result<_, _>>()?)
            }
            (Value::Object(entries), Some(Type::Map { keys, values })) => {
                self.map(entries.iter().map(|(key, value)| (Value::String(key.to_string()), value)), keys, values)?
            }
            (Value::Map(entries), Some(Type::Map { keys, values })) => {
                self.map(entries.iter().map(|(key, value)| (key.clone(), value)), keys, values)?
            }
            (Value::Object(fields), _) => self.object(fields, schema)?,
            (Value::Map(_), _) => bail!("a map whose keys are not strings needs a schema"),
        })
    }

    fn object(&self, values: &Fields, schema: Option<&Schema>) -> anyhow::Result<Json> {
        let mut members = Members::with_capacity(values.len());
        let Some(schema) = schema else {
            for (name, value) in values {
                members.insert(name.to_string(), self.value(value, None)?);
            }
            return Ok(Json::Object(members));
        };
        for crate::Field { name, schema } in schema.fields() {
            let encoded_name = names::simple(name, self.mapping)?;
            let json = self
                .within(&encoded_name)
                .value(values.get(name).unwrap_or(&Value::Null), Some(schema))
                .with_context(|| format!("field {name:?}"))?;
            if self.mapping.format == Format::Protobuf
                && matches!((&json, &schema.kind), (Json::Null, Type::Array(_) | Type::Map { .. }))
            {
                // A source has no dead-letter topic, so skipping the record would lose all of it.
                self.mapping
                    .check_loss(name, "is null, and Protobuf writes a null array or map as an empty one")
                    .map_err(|error| RegistryFailure(error.to_string()))?;
            }
            members.insert(encoded_name.into_owned(), json);
        }
        Ok(Json::Object(members))
    }

    fn map<'v>(
        &self,
        entries: impl Iterator<Item = (Value, &'v Value)>,
        keys: &Schema,
        values: &Schema,
    ) -> anyhow::Result<Json> {
        let entries = entries
            .map(|(key, value)| Ok((self.value(&key, Some(keys))?, self.within("").value(value, Some(values))?)));
        let entries = entries.collect::<anyhow::Result<Vec<_>>>()?.into_iter();
        if !metadata::are_names(keys) && self.mapping.format != Format::Protobuf {
            return Ok(Json::Array(
                entries.map(|(key, value)| Json::object([("key", key), ("value", value)])).collect(),
            ));
        }
        let members = entries.map(|(key, value)| match key {
            Json::String(text) => Ok((text, value)),
            Json::Null => bail!("a key of the map is null"),
            other => Ok((other.to_string(), value)),
        });
        Ok(Json::Object(members.collect::<Result<_, _>>()?))
    }

    /// The writer of a field, or of the items of an array or a map.
    fn within(&self, field: &str) -> Self {
        let inner = self.target_type().and_then(|target| match &target.kind {
            Kind::Record(fields) => fields.get(field).map(|field| field.type_id),
            Kind::Array(id) | Kind::Map(id) => Some(*id),
            _ => None,
        });
        Self { target: self.target.map(|(avro, _)| avro).zip(inner), ..*self }
    }

    fn target_type(&self) -> Option<&avro::Type> {
        let (avro, id) = self.target?;
        match &avro[id].kind {
            Kind::Union(branches) if avro.is_simple_union(branches) => {
                branches.iter().map(|id| &avro[*id]).find(|branch| !matches!(branch.kind, Kind::Null))
            }
            _ => Some(&avro[id]),
        }
    }

    fn integer(&self, number: i64, logical: Option<&str>) -> anyhow::Result<Json> {
        let civil = |millis| Timestamp::from_millisecond(millis).ok().map(|time| Offset::UTC.to_datetime(time));
        let fields =
            |fields: &[(&str, i64)]| Json::object(fields.iter().map(|(name, part)| (*name, Json::integer(*part))));
        Ok(match (self.mapping.format, logical) {
            _ if self
                .target_type()
                .is_some_and(|target| matches!((&target.kind, target.logical), (Kind::Int | Kind::Long, None))) =>
            {
                Json::integer(number)
            }
            // As text, a time also fits a registered schema with another unit.
            (Format::Avro, Some(Schema::TIMESTAMP)) if !self.is_default && self.mapping.writes_given_schema => {
                Json::String(
                    format_instant(i128::from(number) * 1_000_000).context("the timestamp is after the year 9999")?,
                )
            }
            (Format::Avro, Some(Schema::TIME)) if !self.is_default && self.mapping.writes_given_schema => {
                let time = civil(number).filter(|_| (0..MILLIS_PER_DAY).contains(&number));
                Json::String(time.context("the time is not within a day")?.time().to_string())
            }
            (Format::Protobuf, Some(Schema::TIMESTAMP)) => {
                fields(&[("seconds", number.div_euclid(1000)), ("nanos", number.rem_euclid(1000) * 1_000_000)])
            }
            (Format::Protobuf, Some(Schema::TIME)) => fields(&[
                ("hours", number / 3_600_000),
                ("minutes", number / 60_000 % 60),
                ("seconds", number / 1000 % 60),
                ("nanos", number % 1000 * 1_000_000),
            ]),
            (Format::Protobuf, Some(Schema::DATE)) => {
                let date = jiff::civil::date(1970, 1, 1)
                    .checked_add(jiff::SignedDuration::from_secs(number.saturating_mul(86_400)));
                let date =
                    date.ok().filter(|date| date.year() > 0).context("google.type.Date holds the years 1 to 9999")?;
                fields(&[("year", date.year().into()), ("month", date.month().into()), ("day", date.day().into())])
            }
            _ => Json::integer(number),
        })
    }

    fn decimal(&self, number: &Decimal, schema: Option<&Schema>) -> anyhow::Result<Json> {
        let scale = schema.map_or(Ok(number.scale()), metadata::scale)?;
        Ok(match self.mapping.format {
            Format::Avro if self.is_default => self.bytes(&number.with_scale(scale.max(0))?.to_bytes()),
            Format::Json if schema.is_some() && !self.mapping.numeric_decimals => {
                self.bytes(&number.with_scale(scale)?.to_bytes())
            }
            _ => Json::Number(number.with_scale(scale)?.to_string()),
        })
    }

    fn bytes(&self, bytes: &[u8]) -> Json {
        Json::String(match self.mapping.format {
            Format::Avro => bytes.iter().copied().map(char::from).collect(),
            Format::Protobuf | Format::Json => BASE64_STANDARD.encode(bytes),
        })
    }
}
