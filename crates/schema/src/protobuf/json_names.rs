//! The JSON names of fields.
//!
//! proto2 allows `foo_bar` beside `fooBar`, but the linker refuses their equal JSON names. Such fields get their declared
//! names as JSON names, which the printed schema does not show.

use std::collections::HashSet;

use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DynamicMessage, ReflectMessage as _, Value};

/// The file with distinct JSON names, if it needs any change. Only its encoded form has the custom options.
pub(super) fn disambiguated(file: &FileDescriptorProto, encoded: impl FnOnce() -> Vec<u8>) -> Option<Vec<u8>> {
    if file.syntax() == "proto3" || !file.message_type.iter().any(has_conflicts) {
        return None;
    }
    let mut editable = DynamicMessage::decode(file.descriptor(), &encoded()[..]).ok()?;
    file.message_type.iter().zip(children(&mut editable, "message_type")).for_each(rename);
    Some(editable.encode_to_vec())
}

/// The default JSON names that several fields share.
pub(super) fn conflicts(message: &DescriptorProto) -> HashSet<String> {
    let mut seen = HashSet::new();
    message.field.iter().filter_map(|field| seen.replace(camel_case(field.name()))).collect()
}

pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut out = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        out.extend(letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters));
    }
    out
}

pub(super) fn snake_case(name: &str) -> String {
    let letters =
        |letter: char| letter.is_ascii_uppercase().then_some('_').into_iter().chain([letter.to_ascii_lowercase()]);
    name.chars().flat_map(letters).collect()
}

fn has_conflicts(message: &DescriptorProto) -> bool {
    !conflicts(message).is_empty() || message.nested_type.iter().any(has_conflicts)
}

fn rename((message, editable): (&DescriptorProto, &mut DynamicMessage)) {
    let conflicts = conflicts(message);
    for (field, editable) in message.field.iter().zip(children(editable, "field")) {
        let default = camel_case(field.name());
        if conflicts.contains(&default) && field.json_name.as_ref().is_none_or(|name| *name == default) {
            editable.set_field_by_name("json_name", Value::String(field.name().to_owned()));
        }
    }
    message.nested_type.iter().zip(children(editable, "nested_type")).for_each(rename);
}

fn children<'a>(parent: &'a mut DynamicMessage, field: &str) -> impl Iterator<Item = &'a mut DynamicMessage> {
    parent
        .get_field_by_name_mut(field)
        .and_then(Value::as_list_mut)
        .into_iter()
        .flatten()
        .filter_map(Value::as_message_mut)
}
