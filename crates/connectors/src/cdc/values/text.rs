//! Reads values from PostgreSQL's text format. Errors do not quote the value.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use md5::{Digest as _, Md5};
use vltava_connect_api::{Fields, Schema, Type, Value};
use vltava_connect_converters::json;

use super::schemas::{Rounding, fill};
use super::types::{Binary, Codec, UUID};
use crate::hex::{from_bytea, to_hex, uuid};

const LOST_LENGTH: &str = "the bit string would lose its length, which only a connector with new topics keeps";

impl Codec {
    /// `schema` is [`Codec::schema`].
    pub(crate) fn read(&self, text: &str, schema: &Schema, rounding: &mut Rounding) -> anyhow::Result<Value> {
        Ok(match self {
            Self::Boolean => Value::Boolean(matches!(text, "t" | "1")),
            Self::Integer(_) => Value::Int(text.parse()?),
            Self::Real => Value::Float(text.parse::<f32>()?.into()),
            Self::Double => Value::Float(text.parse()?),
            Self::Characters(_) | Self::Text(_) | Self::Enum(_) => Value::String(text.to_owned()),
            Self::VaryingBit => {
                if text.is_empty() {
                    *rounding = Some(LOST_LENGTH);
                }
                Value::Boolean(text == "1")
            }
            Self::Bits { is_varying, .. } => {
                if *is_varying && text != "0" && !text.starts_with('1') {
                    *rounding = Some(LOST_LENGTH);
                }
                Value::Bytes(bits(text).into())
            }
            Self::Bytea(binary) => binary.value(from_bytea(text).context("invalid bytea")?),
            Self::Unknown(binary) => binary.value(text.into()),
            Self::Numeric(numeric) => numeric.read(text, schema)?,
            Self::Temporal(temporal) => temporal.read(text, rounding)?,
            Self::Geometry(shape) => shape.read(text, schema).context("invalid geometry")?,
            Self::HstoreJson => json_text(&hstore(text).context("invalid hstore")?)?,
            Self::HstoreMap => hstore(text).context("invalid hstore")?,
            Self::Vector => vector(text, |item| item.parse().ok()).context("invalid vector")?,
            Self::HalfVector => {
                vector(text, |item| item.parse::<f32>().ok().map(f64::from)).context("invalid vector")?
            }
            Self::SparseVector => sparse_vector(text, schema).context("the vector has more than 32767 dimensions")?,
            Self::Array(element) => element.read_array(text, items(schema), rounding)?,
        })
    }

    /// What stands for an unchanged TOAST value, if the type can hold it.
    pub(crate) fn placeholder(&self, bytes: &[u8], schema: &Schema) -> Option<Value> {
        let text = || String::from_utf8_lossy(bytes).into_owned();
        let pair = || Value::object([(Arc::from(text()), Value::String(text()))]);
        let numbers = |number: fn(i8) -> Value| Value::Array(bytes.iter().map(|byte| number(*byte as i8)).collect());
        Some(match (self, &schema.kind) {
            (Self::HstoreJson, _) => json_text(&pair()).ok()?,
            (Self::HstoreMap, _) => pair(),
            (Self::Text(Some(UUID)), _) => Value::String(uuid(Md5::digest(bytes).into(), 3)),
            (_, Type::String) => Value::String(text()),
            (_, Type::Bytes) if !schema.is_named(Schema::DECIMAL) => Value::Bytes(bytes.to_vec().into()),
            (_, Type::Array(items)) => match (self, &items.kind) {
                (_, Type::Int16 | Type::Int32 | Type::Int64) => numbers(|byte| Value::Int(byte.into())),
                (_, Type::Float32 | Type::Float64) => numbers(|byte| Value::Float(byte.into())),
                (Self::Array(element), _) => Value::Array(vec![element.placeholder(bytes, items)?]),
                _ => return None,
            },
            (Self::Geometry(_), _) if schema.field("wkb").is_some() => {
                fill(schema, [Value::Bytes(bytes.to_vec().into())])
            }
            _ => return None,
        })
    }

    /// What Debezium writes for a required column that an old row lacks.
    pub(crate) fn zero(&self, schema: &Schema) -> Value {
        let text = match self {
            Self::Boolean | Self::Integer(_) | Self::Real | Self::Double | Self::Numeric(_) => "0",
            Self::Bytea(_) => "\\x",
            Self::Temporal(temporal) => temporal.epoch(),
            Self::Geometry(shape) => shape.origin(),
            Self::Vector | Self::HalfVector => "[]",
            Self::SparseVector => "{}/0",
            Self::Array(_) => "{}",
            _ => "",
        };
        self.read(text, schema, &mut None).expect("a valid literal")
    }

    fn read_array(&self, text: &str, schema: &Schema, rounding: &mut Rounding) -> anyhow::Result<Value> {
        let (bounds, rest) = text.split_once('{').context("invalid array")?;
        if !bounds.is_empty() {
            *rounding = Some("the array would lose its lower bound; list the column in column.exclude.list");
        }
        let mut rest = rest.strip_suffix('}').context("invalid array")?;
        let mut values = Vec::new();
        ensure!(
            !rest.starts_with('{'),
            "the array has more than one dimension; list the column in column.exclude.list"
        );
        while !rest.is_empty() {
            values.push(match element(&mut rest).context("invalid array")? {
                Some(item) => self.read(&item, schema, rounding)?,
                None if schema.optional => Value::Null,
                None => bail!(
                    "the array has a null, which its schema does not allow; list the column in column.exclude.list"
                ),
            });
            rest = rest.strip_prefix(',').unwrap_or(rest);
        }
        Ok(Value::Array(values))
    }
}

impl Binary {
    pub(crate) fn value(self, bytes: Vec<u8>) -> Value {
        match self {
            Self::Bytes => Value::Bytes(bytes.into()),
            Self::Base64 => Value::String(BASE64_STANDARD.encode(bytes)),
            Self::Base64UrlSafe => Value::String(BASE64_URL_SAFE.encode(bytes)),
            Self::Hex => Value::String(to_hex(&bytes)),
        }
    }
}

fn items(schema: &Schema) -> &Schema {
    let Type::Array(items) = &schema.kind else { unreachable!("the schema of an array") };
    items
}

/// Little-endian, without the zero bytes at the end.
fn bits(text: &str) -> Vec<u8> {
    let byte = |digits: &[u8]| digits.iter().fold(0, |byte, digit| byte << 1 | (digit & 1));
    text.trim_start_matches('0').as_bytes().rchunks(8).map(byte).collect()
}

/// Takes one element of an array or an hstore. The inner `None` is null.
fn element(rest: &mut &str) -> anyhow::Result<Option<String>> {
    let Some(quoted) = rest.strip_prefix('"') else {
        let (plain, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
        *rest = after;
        return Ok((plain != "NULL").then(|| plain.to_owned()));
    };
    let mut text = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => {
                *rest = characters.as_str();
                return Ok(Some(text));
            }
            '\\' => text.extend(characters.next()),
            _ => text.push(character),
        }
    }
    bail!("a closing quote is missing")
}

fn hstore(mut rest: &str) -> anyhow::Result<Value> {
    let mut entries = Fields::new();
    while !rest.is_empty() {
        let key = element(&mut rest)?.context("a key is null")?;
        rest = rest.strip_prefix("=>").context("a value is missing")?;
        entries.insert(key.into(), element(&mut rest)?.map_or(Value::Null, Value::String));
        rest = rest.strip_prefix(", ").unwrap_or(rest);
    }
    Ok(Value::Object(Box::new(entries)))
}

fn json_text(value: &Value) -> anyhow::Result<Value> {
    Ok(Value::String(String::from_utf8(json::to_text(value, None)?.into())?))
}

fn vector(text: &str, parse: fn(&str) -> Option<f64>) -> Option<Value> {
    let items = text.strip_prefix('[')?.strip_suffix(']')?.split_terminator(',');
    items.map(|item| parse(item).map(Value::Float)).collect::<Option<_>>().map(Value::Array)
}

/// Reads `{index:value,...}/dimensions`.
fn sparse_vector(text: &str, schema: &Schema) -> Option<Value> {
    let (entries, dimensions) = text.strip_prefix('{')?.split_once("}/")?;
    let short = |text: &str| text.parse::<i16>().ok().map(|number| Value::Int(number.into()));
    let entry = |entry: &str| {
        let (index, value) = entry.split_once(':')?;
        Some((short(index)?, Value::Float(value.parse().ok()?)))
    };
    let entries = entries.split_terminator(',').map(entry).collect::<Option<_>>()?;
    Some(fill(schema, [short(dimensions)?, Value::Map(entries)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cdc::values::geometry::Shape;

    fn check(codec: Codec, text: &str, expected: &str) {
        let schema = codec.schema();
        let json = |value: Value| String::from_utf8(json::to_text(&value, Some(&schema)).unwrap().into()).unwrap();
        assert_eq!(json(codec.read(text, &schema, &mut None).unwrap()), expected);
        json(codec.zero(&schema));
    }

    /// The test database lacks these extensions.
    #[test]
    fn the_types_of_pgvector_and_postgis_are_read() {
        check(Codec::Vector, "[1,-2.5]", "[1.0,-2.5]");
        check(Codec::HalfVector, "[0.1]", "[0.1]");
        check(Codec::SparseVector, "{1:1.5,3:2}/5", r#"{"dimensions":5,"vector":[[1,1.5],[3,2.0]]}"#);
        let point = "0101000020E6100000000000000000F03F0000000000000040";
        let wkb = "AQEAACDmEAAAAAAAAAAA8D8AAAAAAAAAQA==";
        check(Codec::Geometry(Shape::Geography), point, &format!(r#"{{"wkb":"{wkb}","srid":4326}}"#));
    }
}
