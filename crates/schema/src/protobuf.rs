//! Protobuf schemas and messages. `protox` parses source text, and `prost-reflect` links it and codes messages.

mod binary;
mod built_in;
mod compare;
mod from_json;
mod json_names;
mod numbering;
mod options;
mod parse;
mod prescan;
mod print;
mod to_json;
mod undeclared;
mod vet;
pub mod well_known;
mod write;

use std::collections::HashMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
pub use prost_reflect as reflect;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MapKey, MessageDescriptor, OneofDescriptor};

use crate::DataError;
pub use binary::{Readings, encode};
pub(crate) use compare::compare;
pub(crate) use from_json::from_json;
pub(crate) use numbering::Entries;
pub use to_json::to_json;

/// The JSON member that holds, in base64, the fields that the schema does not declare.
const UNKNOWN_FIELDS: &str = "@unknown";

#[derive(Debug)]
pub struct Schema {
    file: FileDescriptor,
    /// The type of each field as the source wrote it, by the field's full name.
    written_types: HashMap<String, String>,
    undeclared: undeclared::Undeclared,
    pub(crate) map_fields: numbering::MapFields,
}

impl Schema {
    /// The message with this name, which may lack the package. Without a name, the file's first message.
    pub fn message(&self, name: Option<&str>) -> Result<MessageDescriptor, DataError> {
        let Some(name) = name else {
            return self.file.messages().next().ok_or_else(|| DataError::new("the schema has no message"));
        };
        let find = |name: &str| {
            self.file.parent_pool().get_message_by_name(name).filter(|found| found.parent_file() == self.file)
        };
        find(name).or_else(|| find(&format!("{}.{name}", self.file.package_name()))).ok_or_else(|| {
            let names: Vec<_> = self.messages().iter().take(20).map(|message| message.full_name().to_owned()).collect();
            DataError::new(format!("the schema has no message {name}; it has {}", names.join(", ")))
        })
    }

    /// The declared messages, outer ones first.
    pub(crate) fn messages(&self) -> Vec<MessageDescriptor> {
        with_nested(self.file.messages().collect())
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.encode_to_vec())
    }
}

/// The declared `oneof` of a field. An `optional` field of proto3 has only a synthetic one.
#[must_use]
pub fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

/// An entry of `params` in the field's option `confluent.field_meta`.
#[must_use]
pub fn parameter(field: &FieldDescriptor, name: &str) -> Option<String> {
    let options = field.options();
    let (_, meta) = options.extensions().find(|(extension, _)| extension.full_name() == "confluent.field_meta")?;
    let parameters = meta.as_message()?.get_field_by_name("params")?;
    parameters.as_map()?.get(&MapKey::String(name.to_owned()))?.as_str().map(str::to_owned)
}

/// Appends the messages that these declare, at any depth.
fn with_nested(mut messages: Vec<MessageDescriptor>) -> Vec<MessageDescriptor> {
    let mut next = 0;
    while let Some(message) = messages.get(next).cloned() {
        messages.extend(message.child_messages().filter(|child| !child.is_map_entry()));
        next += 1;
    }
    messages
}

fn qualified(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

/// A scalar's keyword, or a full name.
fn type_name(kind: &Kind) -> &str {
    match kind {
        Kind::Double => "double",
        Kind::Float => "float",
        Kind::Int32 => "int32",
        Kind::Int64 => "int64",
        Kind::Uint32 => "uint32",
        Kind::Uint64 => "uint64",
        Kind::Sint32 => "sint32",
        Kind::Sint64 => "sint64",
        Kind::Fixed32 => "fixed32",
        Kind::Fixed64 => "fixed64",
        Kind::Sfixed32 => "sfixed32",
        Kind::Sfixed64 => "sfixed64",
        Kind::Bool => "bool",
        Kind::String => "string",
        Kind::Bytes => "bytes",
        Kind::Message(message) => message.full_name(),
        Kind::Enum(enumeration) => enumeration.full_name(),
    }
}
