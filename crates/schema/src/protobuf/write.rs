//! Encodes a message. `prost-reflect` writes the scalars. By itself it would omit `-0.0` as a default, and write the
//! entries of a map in random order, so that equal keys of records would have different bytes.

use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{self, WireType, encode_key};
use prost_reflect::{DynamicMessage, Kind, ReflectMessage as _, Value};

pub(super) fn to_bytes(message: &DynamicMessage) -> Vec<u8> {
    let mut out = Vec::new();
    fields(message, &mut out);
    out
}

pub(super) fn fields(message: &DynamicMessage, out: &mut Vec<u8>) {
    let descriptor = message.descriptor();
    let mut single = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields().filter(|field| !field.supports_presence() || message.has_field(field)) {
        match (field.kind(), &*message.get_field(&field)) {
            (_, Value::F32(number)) if number.is_sign_negative() => {
                encoding::float::encode(field.number(), number, out)
            }
            (_, Value::F64(number)) if number.is_sign_negative() => {
                encoding::double::encode(field.number(), number, out)
            }
            (Kind::Message(entry), Value::Map(entries)) => {
                let mut entries: Vec<_> = entries.iter().collect();
                entries.sort_unstable_by_key(|(key, _)| *key);
                let mut pair = DynamicMessage::new(entry);
                for (key, value) in entries {
                    pair.set_field_by_number(1, key.clone().into());
                    if value.as_message().is_none() {
                        pair.set_field_by_number(2, value.clone());
                    }
                    let mut bytes = to_bytes(&pair);
                    messages(2, false, value, &mut bytes);
                    encoding::bytes::encode(field.number(), &bytes, out);
                }
            }
            (Kind::Message(_), value) => messages(field.number(), field.is_group(), value, out),
            (_, value) => {
                single.set_field(&field, value.clone());
                single.encode_raw(out);
                single.clear_field(&field);
            }
        }
    }
    for (extension, value) in message.extensions() {
        match extension.kind() {
            Kind::Message(_) if !extension.is_map() => messages(extension.number(), extension.is_group(), value, out),
            _ => single.set_extension(&extension, value.clone()),
        }
    }
    single.encode_raw(out);
    message.unknown_fields().for_each(|field| field.encode(out));
}

/// Writes the value if it is a message or a list of them.
fn messages(number: u32, is_group: bool, value: &Value, out: &mut Vec<u8>) {
    for message in value.as_list().unwrap_or(std::slice::from_ref(value)).iter().filter_map(Value::as_message) {
        if is_group {
            encode_key(number, WireType::StartGroup, out);
            fields(message, out);
            encode_key(number, WireType::EndGroup, out);
        } else {
            encoding::bytes::encode(number, &to_bytes(message), out);
        }
    }
}
