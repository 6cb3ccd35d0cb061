//! Writes values and schemas with the field order and escapes of Kafka's converter.

use std::fmt::{Debug, UpperExp, Write as _};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut as _, BytesMut};
use vltava_connect_api::{JavaFloat, Schema, Type, Value};

use super::decimal::{Decimal, exact_bytes};
use super::options::Options;

pub(super) fn envelope_prefix(of: &Schema, options: Options) -> anyhow::Result<BytesMut> {
    let mut out = BytesMut::from(r#"{"schema":"#);
    schema(&mut out, of, None, options)?;
    out.put_slice(br#","payload":"#);
    Ok(out)
}

/// Fails if the value does not fit the schema.
pub(super) fn value(out: &mut BytesMut, of: &Value, schema: Option<&Schema>, options: Options) -> anyhow::Result<()> {
    match (of, schema.map(|schema| &schema.kind)) {
        (Value::String(text), None | Some(Type::String)) => string(out, text),
        (Value::Null, _) => match schema.and_then(|schema| schema.default.as_ref()) {
            Some(default) if options.replace_null_with_default && *default != Value::Null => {
                value(out, default, schema, options)?;
            }
            _ => {
                ensure!(schema.is_none_or(|schema| schema.optional), "null in a schema that is not optional");
                out.extend_from_slice(b"null");
            }
        },
        (Value::Boolean(flag), None | Some(Type::Boolean)) => {
            out.extend_from_slice(if *flag { b"true" } else { b"false" })
        }
        (Value::Int(number), kind) if kind.is_none_or(|kind| holds(kind, *number)) => {
            out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes());
        }
        (Value::Float(number), Some(Type::Float32)) => float(out, *number as f32)?,
        (Value::Float(number), None | Some(Type::Float64)) => float(out, *number)?,
        (Value::Bytes(bytes), None | Some(Type::Bytes)) => string(out, &BASE64_STANDARD.encode(bytes)),
        (Value::Decimal(text), None) => out.put_slice(text.as_bytes()),
        (Value::Decimal(text), Some(Type::Bytes)) => {
            let schema = schema.expect("it has a type");
            let decimal = || Decimal::parse(text, schema);
            if options.numeric_decimals {
                out.put_slice(decimal()?.to_text().as_bytes());
            } else {
                let bytes =
                    exact_bytes(text, schema).map_or_else(|| decimal().map(|decimal| decimal.to_bytes()), Ok)?;
                string(out, &BASE64_STANDARD.encode(bytes));
            }
        }
        (Value::Array(items), kind @ (None | Some(Type::Array(_)))) => {
            let schema = if let Some(Type::Array(items)) = kind { Some(&**items) } else { None };
            list(out, *b"[]", items, |out, item| value(out, item, schema, options))?;
        }
        (Value::Object(values), Some(Type::Struct(fields))) => {
            let options = options.for_fields_of(schema);
            list(out, *b"{}", fields.iter().enumerate(), |out, (index, field)| {
                key(out, &field.name);
                // The values are usually in the schema's order, which saves hashing their names.
                let member = match values.get_index(index) {
                    Some((name, member)) if Arc::ptr_eq(name, &field.name) || *name == field.name => member,
                    _ => values.get(&field.name).unwrap_or(&Value::Null),
                };
                value(out, member, Some(&field.schema), options(&field.schema))
                    .with_context(|| format!("field {:?}", field.name))
            })?
        }
        (Value::Object(entries), None | Some(Type::Map { .. })) => {
            list(out, *b"{}", entries.iter(), |out, (name, member)| {
                key(out, name);
                value(out, member, schema.and_then(|schema| schema.member(name)).map(|schema| &**schema), options)
            })?
        }
        (Value::Map(entries), kind @ (None | Some(Type::Map { .. }))) => {
            let (keys, values) =
                if let Some(Type::Map { keys, values }) = kind { Some((&**keys, &**values)) } else { None }.unzip();
            list(out, *b"[]", entries, |out, (name, member)| {
                list(out, *b"[]", [(name, keys), (member, values)], |out, (of, schema)| value(out, of, schema, options))
            })?;
        }
        (_, kind) => bail!("{} does not fit the schema type {}", of.type_name(), kind.map_or("null", type_name)),
    }
    Ok(())
}

pub const fn type_name(kind: &Type) -> &'static str {
    match kind {
        Type::Boolean => "boolean",
        Type::Int8 => "int8",
        Type::Int16 => "int16",
        Type::Int32 => "int32",
        Type::Int64 => "int64",
        Type::Float32 => "float",
        Type::Float64 => "double",
        Type::String => "string",
        Type::Bytes => "bytes",
        Type::Array(_) => "array",
        Type::Map { .. } => "map",
        Type::Struct(_) => "struct",
    }
}

/// Whether this is an integer type that is wide enough.
pub fn holds(kind: &Type, number: i64) -> bool {
    match kind {
        Type::Int8 => i8::try_from(number).is_ok(),
        Type::Int16 => i16::try_from(number).is_ok(),
        Type::Int32 => i32::try_from(number).is_ok(),
        kind => *kind == Type::Int64,
    }
}

pub(super) fn schema(out: &mut BytesMut, of: &Schema, field: Option<&str>, options: Options) -> anyhow::Result<()> {
    write!(out, r#"{{"type":"{}""#, type_name(&of.kind))?;
    match &of.kind {
        Type::Array(items) => schema(next_key(out, "items"), items, None, options)?,
        Type::Map { keys, values } => {
            schema(next_key(out, "keys"), keys, None, options)?;
            schema(next_key(out, "values"), values, None, options)?;
        }
        Type::Struct(fields) => {
            list(next_key(out, "fields"), *b"[]", fields, |out, field| {
                schema(out, &field.schema, Some(&field.name), options)
            })?;
        }
        _ => {}
    }
    write!(next_key(out, "optional"), "{}", of.optional)?;
    if let Some(name) = &of.name {
        string(next_key(out, "name"), name);
    }
    if let Some(version) = of.version {
        write!(next_key(out, "version"), "{version}")?;
    }
    if let Some(doc) = &of.doc {
        string(next_key(out, "doc"), doc);
    }
    if of.written_parameters().next().is_some() {
        list(next_key(out, "parameters"), *b"{}", of.written_parameters(), |out, (name, parameter)| {
            key(out, name);
            string(out, parameter);
            Ok(())
        })?;
    }
    if let Some(default) = &of.default {
        value(next_key(out, "default"), default, Some(of), options)?;
    }
    if let Some(field) = field {
        string(next_key(out, "field"), field);
    }
    out.put_u8(b'}');
    Ok(())
}

fn list<T>(
    out: &mut BytesMut,
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut BytesMut, T) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    out.extend_from_slice(&[open]);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.extend_from_slice(b",");
        }
        write(out, item)?;
    }
    out.extend_from_slice(&[close]);
    Ok(())
}

fn key(out: &mut BytesMut, name: &str) {
    string(out, name);
    out.extend_from_slice(b":");
}

fn next_key<'a>(out: &'a mut BytesMut, name: &str) -> &'a mut BytesMut {
    out.put_u8(b',');
    key(out, name);
    out
}

fn float(out: &mut BytesMut, number: impl Into<f64> + Debug + UpperExp + Copy) -> std::fmt::Result {
    let quote = if number.into().is_finite() { "" } else { "\"" };
    write!(out, "{quote}{}{quote}", JavaFloat(number))
}

/// Jackson differs from `serde_json` in its upper-case hex digits, and in escaping characters beyond U+FFFF.
fn string(out: &mut BytesMut, mut text: &str) {
    const FIRST_OF_FOUR_BYTES: u8 = 0xf0;
    let is_escaped = |byte: u8| !(b' '..FIRST_OF_FOUR_BYTES).contains(&byte) || byte == b'"' || byte == b'\\';
    out.extend_from_slice(b"\"");
    // Most strings need no escape, and a scan without an early exit is vectorized.
    if text.bytes().fold(false, |found, byte| found | is_escaped(byte)) {
        while let Some(index) = text.bytes().position(is_escaped) {
            out.extend_from_slice(&text.as_bytes()[..index]);
            let mut rest = text[index..].chars();
            escape(out, rest.next().expect("a character starts here"));
            text = rest.as_str();
        }
    }
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\"");
}

fn escape(out: &mut BytesMut, character: char) {
    let short = match character {
        '"' => b'"',
        '\\' => b'\\',
        '\u{8}' => b'b',
        '\t' => b't',
        '\n' => b'n',
        '\u{c}' => b'f',
        '\r' => b'r',
        _ => {
            for unit in character.encode_utf16(&mut [0; 2]) {
                write!(out, "\\u{unit:04X}").expect("the buffer grows");
            }
            return;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
}
