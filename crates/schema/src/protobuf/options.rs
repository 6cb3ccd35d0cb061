//! Writes the options of a Protobuf element as source text, in an order that does not depend on the input's.

use std::fmt::Write as _;

use prost_reflect::{DynamicMessage, Kind, Value};

/// One `name = value` for each option, and for each item of a repeated one.
pub(super) fn assignments(options: &DynamicMessage) -> Vec<String> {
    let mut all = members(options, ['(', ')']);
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all.iter().flat_map(|(name, values)| values.iter().map(move |value| format!("{name} = {value}"))).collect()
}

/// A string or bytes literal.
pub(super) fn quote(bytes: impl AsRef<[u8]>) -> String {
    let mut out = String::from('"');
    let octal = |out: &mut String, byte: u8| write!(out, "\\{byte:03o}").expect("a string takes any text");
    for chunk in bytes.as_ref().utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(character.escape_default()),
                _ if character.is_ascii_control() => octal(&mut out, character as u8),
                _ => out.push(character),
            }
        }
        chunk.invalid().iter().for_each(|byte| octal(&mut out, *byte));
    }
    out + "\""
}

fn members(message: &DynamicMessage, [open, close]: [char; 2]) -> Vec<(String, Vec<String>)> {
    let fields = message.fields().map(|(field, value)| (field.name().to_owned(), literals(&field.kind(), value)));
    let extensions = message.extensions();
    let extensions = extensions
        .map(|(field, value)| (format!("{open}{}{close}", field.full_name()), literals(&field.kind(), value)));
    fields.chain(extensions).collect()
}

fn literals(kind: &Kind, value: &Value) -> Vec<String> {
    vec![match value {
        Value::List(items) => return items.iter().flat_map(|item| literals(kind, item)).collect(),
        Value::Map(entries) => {
            let kind = kind.as_message().expect("a map has entries").map_entry_value_field().kind();
            let literal = |value: &Value| literals(&kind, value).concat();
            let mut entries: Vec<_> =
                entries.iter().map(|(key, value)| (literal(&key.clone().into()), literal(value))).collect();
            entries.sort_unstable();
            return entries.iter().map(|(key, value)| format!("{{ key: {key}, value: {value} }}")).collect();
        }
        Value::Message(message) => {
            let member = |(name, values): (String, Vec<String>)| match &*values {
                [single] if !message.get_field_by_name(&name).is_some_and(|value| is_repeated(&value)) => {
                    format!("{name}: {single}")
                }
                _ => format!("{name}: [{}]", values.join(", ")),
            };
            format!("{{ {} }}", members(message, ['[', ']']).into_iter().map(member).collect::<Vec<_>>().join(", "))
        }
        Value::Bool(value) => value.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        Value::String(text) => quote(text),
        Value::Bytes(bytes) => quote(bytes),
        Value::EnumNumber(number) => {
            let known = kind.as_enum().and_then(|enumeration| enumeration.get_value(*number));
            known.map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
    }]
}

const fn is_repeated(value: &Value) -> bool {
    matches!(value, Value::List(_) | Value::Map(_))
}
