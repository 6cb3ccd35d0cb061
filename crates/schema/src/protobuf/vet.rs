//! Checks a file before it is linked. The linker trusts its input to come from a compiler, and has no limits.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use crate::SchemaError;
use crate::error::invalid;
use crate::limits::{MAX_ELEMENTS, MAX_NAME_BYTES};

pub(super) const EDITIONS: &str = "Protobuf editions are not supported: use the syntax proto2 or proto3";

const MAX_OPTION_DEPTH: usize = 16;
/// The linker compares each range with each field.
const MAX_RANGES: usize = 1000;

/// The options of any element, as the parser left them.
macro_rules! options {
    ($element:expr) => {
        $element.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

/// The totals of a schema and its references.
#[derive(Default)]
pub(super) struct Vetting {
    elements: usize,
    /// Whether an option of `confluent/meta.proto` was seen.
    pub(super) uses_meta: bool,
}

impl Vetting {
    pub(super) fn file(&mut self, file: &FileDescriptorProto) -> Result<(), SchemaError> {
        if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
            invalid!("{EDITIONS}");
        }
        if !file.public_dependency.iter().chain(&file.weak_dependency).all(|index| is_index(*index, &file.dependency)) {
            invalid!("a public or weak import is not among the imports");
        }
        let mut scope = 0;
        for part in file.package().split('.').filter(|_| !file.package().is_empty()) {
            scope = self.element(scope, part, &[])?;
        }
        self.options(options!(file))?;
        for service in &file.service {
            let scope = self.element(scope, service.name(), options!(service))?;
            for method in &service.method {
                self.element(scope, method.name(), options!(method))?;
            }
        }
        self.declarations(scope, &file.message_type, &file.enum_type, &file.extension)
    }

    fn declarations(
        &mut self,
        scope: usize,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) -> Result<(), SchemaError> {
        for enumeration in enums {
            self.element(scope, enumeration.name(), options!(enumeration))?;
            if enumeration.value.is_empty() {
                invalid!("the enum {} must have a value", enumeration.name());
            }
            check_ranges(
                enumeration.name(),
                enumeration.reserved_range.iter().map(|range| (range.start(), range.end())),
            )?;
            for value in &enumeration.value {
                self.element(scope, value.name(), options!(value))?;
            }
        }
        for extension in extensions {
            self.element(scope, extension.name(), options!(extension))?;
        }
        messages.iter().try_for_each(|message| self.message(scope, message))
    }

    fn message(&mut self, scope: usize, message: &DescriptorProto) -> Result<(), SchemaError> {
        let scope = self.element(scope, message.name(), options!(message))?;
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
        let ranges = reserved.chain(message.extension_range.iter().map(|range| (range.start(), range.end())));
        check_ranges(message.name(), ranges.map(|(start, end)| (start, end.saturating_sub(1))))?;
        if message.options.as_ref().is_some_and(|options| options.map_entry())
            || options!(message).iter().any(is_map_entry)
        {
            check_map_entry(message)?;
        }
        for field in &message.field {
            self.element(scope, field.name(), options!(field))?;
            if field.oneof_index.is_some_and(|index| !is_index(index, &message.oneof_decl)) {
                invalid!("the field {} is in a oneof that does not exist", field.name());
            }
        }
        for oneof in &message.oneof_decl {
            self.element(scope, oneof.name(), options!(oneof))?;
        }
        message.extension_range.iter().try_for_each(|range| self.options(options!(range)))?;
        self.declarations(scope, &message.nested_type, &message.enum_type, &message.extension)
    }

    /// `scope` is the length of the enclosing full name. Returns the length of this element's.
    fn element(&mut self, scope: usize, name: &str, options: &[UninterpretedOption]) -> Result<usize, SchemaError> {
        self.elements += 1;
        if self.elements > MAX_ELEMENTS {
            invalid!("the schema has more than {MAX_ELEMENTS} types, fields and values");
        }
        if scope + name.len() > MAX_NAME_BYTES {
            invalid!("a full name has more than {MAX_NAME_BYTES} bytes");
        }
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            invalid!("invalid name {name:?}");
        }
        self.options(options).map(|()| scope + name.len() + 1)
    }

    fn options(&mut self, options: &[UninterpretedOption]) -> Result<(), SchemaError> {
        for option in options {
            let Some(first) = option.name.first() else { invalid!("an option has no name") };
            self.uses_meta |=
                first.name_part.trim_start_matches('.').starts_with("confluent.") && first.name_part.ends_with("_meta");
            if option.name.len() + nesting(option.aggregate_value())? > MAX_OPTION_DEPTH {
                invalid!("an option is nested more than {MAX_OPTION_DEPTH} levels deep");
            }
        }
        Ok(())
    }
}

/// The linker would keep an error for every field in every one of overlapping ranges. The ranges are inclusive.
fn check_ranges(name: &str, ranges: impl Iterator<Item = (i32, i32)>) -> Result<(), SchemaError> {
    let mut ranges: Vec<_> = ranges.collect();
    if ranges.len() > MAX_RANGES {
        invalid!("{name} has more than {MAX_RANGES} ranges");
    }
    ranges.sort_unstable();
    if let Some([_, (number, _)]) = ranges.windows(2).find(|pair| pair[1].0 <= pair[0].1) {
        invalid!("two ranges of {name} have the number {number}");
    }
    Ok(())
}

fn is_index<T>(index: i32, items: &[T]) -> bool {
    usize::try_from(index).is_ok_and(|index| index < items.len())
}

/// Confluent's Java client writes maps as messages with this option.
fn is_map_entry(option: &UninterpretedOption) -> bool {
    option.name.first().is_some_and(|name| name.name_part == "map_entry") && option.identifier_value() != "false"
}

fn check_map_entry(message: &DescriptorProto) -> Result<(), SchemaError> {
    let is = |field: &FieldDescriptorProto, name, number| {
        field.name() == name
            && field.number() == number
            && field.label() == Label::Optional
            && field.r#type() != Type::Group
    };
    let is_key_type = |key: &FieldDescriptorProto| {
        key.type_name.is_none()
            && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes | Type::Message | Type::Enum)
    };
    let is_bare = message.nested_type.is_empty() && message.enum_type.is_empty() && message.extension.is_empty();
    match &*message.field {
        [key, value] if is(key, "key", 1) && is(value, "value", 2) && is_key_type(key) && is_bare => Ok(()),
        _ => invalid!("the map entry {} must have only an integer, bool or string key, and a value", message.name()),
    }
}

/// The depth of the messages in an option's value.
fn nesting(text: &str) -> Result<usize, SchemaError> {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut quote = None;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (quote, byte) {
            (Some(_), b'\\') => drop(bytes.next()),
            (Some(open), _) if byte == open => quote = None,
            (None, b'"' | b'\'') => quote = Some(byte),
            (None, b'{' | b'<') => depth += 1,
            (None, b'}' | b'>') => depth = depth.saturating_sub(1),
            (None, b'#') => invalid!("an option's value has a # comment"),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    Ok(deepest)
}
