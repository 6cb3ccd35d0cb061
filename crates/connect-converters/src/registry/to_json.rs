//! Connect's values as the JSON that a registered schema encodes. A value that its type would change is refused.

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use vltava_connect_api::number::Number;
use vltava_connect_api::time::{Meaning, NANOS_PER_DAY, NANOS_PER_SECOND, Temporal, TimeType};
use vltava_connect_api::{Fields, Schema, Type, Value};
use vltava_schema::{Decimal, Format, Json, Members};

use super::failure::RegistryFailure;
use super::given::{Slot, Target};
use super::{Mapping, metadata, names};

pub(super) fn record(
    value: &Value,
    schema: Option<&Schema>,
    target: Target<'_>,
    mapping: &Mapping,
) -> anyhow::Result<Json> {
    let writer = Writer { mapping, is_default: false, target, field: "value" };
    if mapping.format == Format::Protobuf && schema.is_some_and(|schema| !schema.is_struct()) {
        return Ok(Json::object([("value", writer.member("value").value(value, schema)?)]));
    }
    writer.value(value, schema)
}

/// A schema's default as its format declares it.
pub(super) fn default(schema: &Schema, mapping: &Mapping) -> anyhow::Result<Option<Json>> {
    let writer = Writer { mapping, is_default: true, target: Target::Unknown, field: "default" };
    let default = schema.default.as_ref().filter(|default| !matches!(default, Value::Null));
    default.map(|default| writer.value(default, Some(schema))).transpose()
}

struct Writer<'a> {
    mapping: &'a Mapping,
    /// Avro's defaults have no logical types.
    is_default: bool,
    target: Target<'a>,
    /// The innermost one, for messages.
    field: &'a str,
}

impl Writer<'_> {
    fn value(&self, value: &Value, schema: Option<&Schema>) -> anyhow::Result<Json> {
        let value = value.or_default_of(schema.filter(|schema| self.mapping.replaces_null || !schema.optional));
        if matches!(value, Value::Null) {
            ensure!(schema.is_none_or(|schema| schema.optional), "null, but the schema is not optional");
            return Ok(Json::Null);
        }
        if let Some(branches) = self.target.branches(value, schema) {
            return self.union(value, schema, branches);
        }
        match (value, schema.map(|schema| &schema.kind)) {
            (Value::Array(items), kind) => {
                let schema = if let Some(Type::Array(items)) = kind { Some(&**items) } else { None };
                if self.mapping.format == Format::Protobuf
                    && matches!(self.target, Target::Unknown)
                    && schema.is_some_and(|schema| schema.optional && schema.default.is_none())
                    && items.contains(&Value::Null)
                {
                    bail!(RegistryFailure(format!(
                        "field {:?} has a null element, which Protobuf cannot hold; use the converter of Avro or JSON, \
                         or leave the field out",
                        self.field
                    )));
                }
                let writer = self.at(self.target.item());
                Ok(Json::Array(items.iter().map(|item| writer.value(item, schema)).collect::<Result<_, _>>()?))
            }
            (Value::Object(entries), Some(Type::Map { keys, values })) => {
                self.map(entries.iter().map(|(key, value)| (Value::String(key.to_string()), value)), keys, values)
            }
            (Value::Map(entries), Some(Type::Map { keys, values })) => {
                self.map(entries.iter().map(|(key, value)| (key.clone(), value)), keys, values)
            }
            (Value::Object(fields), _) => self.object(fields, schema),
            (Value::Map(_), _) => bail!("a map whose keys are not strings needs a schema"),
            _ => self.scalar(value, schema),
        }
    }

    /// Names the branch, or the encoder would take the first one that reads the JSON.
    fn union(&self, value: &Value, schema: Option<&Schema>, branches: Vec<(&str, Target<'_>)>) -> anyhow::Result<Json> {
        if branches.is_empty() && matches!(value, Value::Object(_)) {
            // It may name its branch itself. If not, the encoder says which field does not fit.
            return self.at(Target::Unknown).value(value, schema);
        }
        let mut failure = None;
        for (label, branch) in branches {
            match self.at(branch.clone()).value(value, schema) {
                Ok(json) if branch.holds(&json) => return Ok(Json::object([(label, json)])),
                Ok(_) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or_else(|| anyhow!("{} fits no branch of the union", value.type_name())))
    }

    fn object(&self, values: &Fields, schema: Option<&Schema>) -> anyhow::Result<Json> {
        let mut members = Members::with_capacity(values.len());
        let Some(schema) = schema else {
            for (name, value) in values {
                members.insert(name.to_string(), self.member(name).value(value, None)?);
            }
            return Ok(Json::Object(members));
        };
        let is_row = self.mapping.is_captured || vltava_connect_api::change_event::is_row(schema);
        let keeps_nulls = self.mapping.keeps_captured_nulls && is_row;
        for vltava_connect_api::Field { name, schema } in schema.fields() {
            let encoded_name = names::simple(name, self.mapping)?;
            let json = match values.get(name).unwrap_or(&Value::Null) {
                Value::Null if keeps_nulls && schema.optional => Json::Null,
                value => {
                    self.member(&encoded_name).value(value, Some(schema)).with_context(|| format!("field {name:?}"))?
                }
            };
            if self.mapping.format == Format::Protobuf && json == Json::Null {
                self.check_protobuf_null(&encoded_name, schema)?;
            }
            members.insert(encoded_name.into_owned(), json);
        }
        Ok(Json::Object(members))
    }

    fn check_protobuf_null(&self, name: &str, schema: &Schema) -> anyhow::Result<()> {
        let loss = match schema.kind {
            Type::Array(_) | Type::Map { .. } => "is null, and Protobuf writes a null array or map as an empty one",
            _ if self.mapping.optional_nullables && self.target.drops_null(name) => {
                "is null, and the given schema reads it as zero or empty unless it is optional"
            }
            _ => return Ok(()),
        };
        // A source has no dead-letter topic, so skipping the record would lose all of it.
        Ok(self.mapping.check_loss(name, loss).map_err(|error| RegistryFailure(error.to_string()))?)
    }

    fn map<'v>(
        &self,
        entries: impl Iterator<Item = (Value, &'v Value)>,
        keys: &Schema,
        values: &Schema,
    ) -> anyhow::Result<Json> {
        if !metadata::are_names(keys) && self.mapping.format != Format::Protobuf {
            let [of_keys, of_values] = self.target.entry().map(|target| self.at(target));
            let entries = entries.map(|(key, value)| {
                Ok(Json::object([
                    ("key", of_keys.value(&key, Some(keys))?),
                    ("value", of_values.value(value, Some(values))?),
                ]))
            });
            return Ok(Json::Array(entries.collect::<anyhow::Result<_>>()?));
        }
        let members = entries.map(|(key, value)| {
            let name = match self.at(Target::Unknown).value(&key, Some(keys))? {
                Json::String(text) => text,
                Json::Null => bail!("a key of the map is null"),
                other => other.to_string(),
            };
            let json = self.at(self.target.member(&name)).value(value, Some(values))?;
            Ok((name, json))
        });
        Ok(Json::Object(members.collect::<anyhow::Result<_>>()?))
    }

    fn member<'b>(&'b self, field: &'b str) -> Writer<'b> {
        Writer { field, ..self.at(self.target.member(field)) }
    }

    fn at<'b>(&'b self, target: Target<'b>) -> Writer<'b> {
        Writer { mapping: self.mapping, is_default: self.is_default, target, field: self.field }
    }

    fn scalar(&self, value: &Value, schema: Option<&Schema>) -> anyhow::Result<Json> {
        let slot = self.target.slot();
        let is_json = self.mapping.format == Format::Json;
        let json = match (value, slot) {
            (Value::Boolean(value), _) => Json::Bool(*value),
            (Value::Int(number), _) => self.integer(*number, schema, slot)?,
            (Value::Float(number), _) if !number.is_finite() && is_json => {
                bail!("JSON has no NaN and no infinity")
            }
            (Value::Float(_), Slot::Text | Slot::Bytes) => bail!("a number does not fit the given schema's type"),
            (Value::Float(number), _) if schema.is_some_and(|schema| schema.kind == Type::Float32) => {
                Json::float(*number as f32)
            }
            (Value::Float(number), _) => Json::float(*number),
            (Value::Decimal(text) | Value::String(text), Slot::Decimal(Some(scale))) => {
                self.decimal(&text.parse()?, Some(scale))?
            }
            (Value::Decimal(text), Slot::Text) if is_json => Json::String(text.clone()),
            (Value::Decimal(text), _) => self.decimal(&text.parse()?, schema.map(metadata::scale).transpose()?)?,
            (Value::String(text), Slot::Bytes) => self.text_as_bytes(text)?,
            (Value::String(text), Slot::Time(TimeType { meaning: Meaning::Local, .. })) => {
                text.strip_suffix("+00:00").unwrap_or(text).into()
            }
            (Value::String(text), _) => Json::String(text.clone()),
            // The strings of JSON also stand for bytes, in base64.
            (Value::Bytes(bytes), Slot::Text) if is_json => self.bytes(bytes),
            (Value::Bytes(bytes), Slot::Text) => {
                str::from_utf8(bytes).ok().context("the bytes are not UTF-8, and the given schema has a string")?.into()
            }
            (Value::Bytes(bytes), Slot::Bytes | Slot::Unknown | Slot::Dynamic) => self.bytes(bytes),
            _ => bail!("{} does not fit the given schema's type", value.type_name()),
        };
        if is_rounded(value, &json, slot) {
            self.mapping
                .check_loss(self.field, "has more digits than its floating-point type holds, and is rounded")?;
        }
        Ok(json)
    }

    fn integer(&self, number: i64, schema: Option<&Schema>, slot: Slot) -> anyhow::Result<Json> {
        let Some(from) = TimeType::of(schema) else { return Ok(Json::integer(number)) };
        let format = self.mapping.format;
        let is_message = format == Format::Protobuf && !matches!(self.target, Target::ProtobufCount(_));
        let is_debezium = schema.and_then(|schema| TimeType::of_debezium(schema.name.as_deref()?)).is_some();
        let to = match slot {
            // PostgreSQL also has the time 24:00.
            Slot::Time(to) if is_debezium && to == from && !is_message => return Ok(Json::integer(number)),
            Slot::Time(to) => to,
            Slot::Text => return Ok(Json::String(from.text(number)?)),
            Slot::Float32 | Slot::Float64 | Slot::Decimal(_) if Temporal::of(schema).is_some() => {
                bail!("a date or time does not fit the given schema's type, which has no unit")
            }
            Slot::Unknown | Slot::Dynamic | Slot::Container
                if format == Format::Protobuf && Temporal::of(schema).is_some() =>
            {
                if from == TimeType::DATE {
                    from
                } else {
                    from.meaning.counted_in(1)
                }
            }
            _ => return Ok(Json::integer(number)),
        };
        let count = from.convert(number, to)?;
        if is_message {
            return protobuf_time(count, to.meaning);
        }
        let is_within_a_day = (0..i128::from(NANOS_PER_DAY)).contains(&to.nanos(count));
        ensure!(
            format != Format::Avro || to.meaning != Meaning::TimeOfDay || is_within_a_day,
            "the time is not within a day"
        );
        Ok(Json::integer(count))
    }

    /// Without a scale, the number has no schema.
    fn decimal(&self, number: &Decimal, scale: Option<i32>) -> anyhow::Result<Json> {
        let has_schema = scale.is_some();
        let scale = scale.unwrap_or(number.scale());
        Ok(match self.mapping.format {
            Format::Avro if self.is_default => self.bytes(&number.with_scale(scale.max(0))?.to_bytes()),
            Format::Json if has_schema && !self.mapping.numeric_decimals => {
                self.bytes(&number.with_scale(scale)?.to_bytes())
            }
            _ => Json::Number(number.with_scale(scale)?.to_string()),
        })
    }

    fn text_as_bytes(&self, text: &str) -> anyhow::Result<Json> {
        match self.mapping.base64_strings {
            Some(true) => {
                return Ok(self.bytes(&BASE64_STANDARD.decode(text).ok().context("the string is not base64")?));
            }
            None if self.mapping.format != Format::Avro && !text.is_empty() && BASE64_STANDARD.decode(text).is_ok() => {
                self.mapping.warn_once(
                    self.field,
                    "may be base64, and is written as text; set the converter's vltava.bytes.encoding to base64 or utf8",
                );
            }
            _ => {}
        }
        Ok(self.bytes(text.as_bytes()))
    }

    fn bytes(&self, bytes: &[u8]) -> Json {
        Json::String(match self.mapping.format {
            Format::Avro => bytes.iter().copied().map(char::from).collect(),
            Format::Protobuf | Format::Json => BASE64_STANDARD.encode(bytes),
        })
    }
}

/// Whether the encoder would take the nearest floating-point number for the JSON of a value. A sink reads that
/// number's shortest digits, so the value must equal those.
fn is_rounded(value: &Value, json: &Json, slot: Slot) -> bool {
    let is_narrow = match (slot, json) {
        (Slot::Float32, _) => true,
        (Slot::Float64, _) | (Slot::Dynamic, Json::Number(_)) => false,
        _ => return false,
    };
    match (value, json) {
        (Value::Int(number), _) if is_narrow && *number as f32 as i128 != i128::from(*number) => true,
        (Value::Int(number), _) if *number as f64 as i128 != i128::from(*number) => true,
        (Value::Float(_), _) if !is_narrow => false,
        (_, Json::Number(text) | Json::String(text)) => {
            Number::parse(text).is_some_and(|number| !if is_narrow { number.fits_real() } else { number.fits_double() })
        }
        _ => false,
    }
}

/// The fields of Google's message for a count of days or of nanoseconds.
fn protobuf_time(count: i128, meaning: Meaning) -> anyhow::Result<Json> {
    let fields =
        |fields: &[(&str, i128)]| Json::object(fields.iter().map(|(name, part)| (*name, Json::integer(*part))));
    let seconds = count.div_euclid(NANOS_PER_SECOND.into());
    let nanos = count.rem_euclid(NANOS_PER_SECOND.into());
    Ok(match meaning {
        Meaning::Date => {
            let since_epoch = i64::try_from(count * 86_400).ok().map(jiff::SignedDuration::from_secs);
            let date = since_epoch.and_then(|since_epoch| jiff::civil::date(1970, 1, 1).checked_add(since_epoch).ok());
            let date = date.filter(|date| date.year() > 0).context("google.type.Date holds the years 1 to 9999")?;
            fields(&[("year", date.year().into()), ("month", date.month().into()), ("day", date.day().into())])
        }
        Meaning::TimeOfDay => fields(&[
            ("hours", seconds / 3600),
            ("minutes", seconds / 60 % 60),
            ("seconds", seconds % 60),
            ("nanos", nanos),
        ]),
        Meaning::Instant | Meaning::Local | Meaning::Utc => fields(&[("seconds", seconds), ("nanos", nanos)]),
    })
}
