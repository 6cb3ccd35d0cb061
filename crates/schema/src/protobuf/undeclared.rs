//! Options that no file declares. Confluent's registry accepts them, and the linker does not.
//!
//! They are removed before linking, and printed again as they were written. A descriptor cannot hold them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;

use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use protox::file::{FileResolver as _, GoogleFileResolver};

use super::options::quote;
use super::{built_in, qualified};

/// `name = value` for each option, by the full name of its element. The file's name is empty.
pub(super) type Undeclared = HashMap<String, Vec<String>>;

static STANDARD: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let file = GoogleFileResolver::new().open_file("google/protobuf/descriptor.proto").expect("it is built in");
    let messages = file.file_descriptor_proto().message_type.iter().filter(|each| each.name().ends_with("Options"));
    messages.flat_map(|message| &message.field).map(|field| field.name().to_owned()).collect()
});

/// How the linker is to find the extension that an option names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OptionNames {
    /// From the innermost scope outwards, as `protoc` does.
    Scoped,
    /// An extension's full name means that extension in every scope.
    Full,
}

/// The full names of all extensions. They are reversed, so that one search finds those that end in a relative name.
pub(super) struct Extensions(BTreeSet<Vec<u8>>);

impl Extensions {
    pub(super) fn of<'a>(files: impl Iterator<Item = &'a FileDescriptorProto>) -> Self {
        let mut extensions = Self(built_in::META_OPTIONS.into_iter().map(reversed).collect());
        for file in files {
            extensions.add(file.package(), &file.extension, &file.message_type);
        }
        extensions
    }

    /// Removes the undeclared options of a file that was parsed from source text.
    pub(super) fn remove_others(&self, file: &mut FileDescriptorProto, names: OptionNames) -> Undeclared {
        let mut removal = Removal { extensions: self, names, removed: Undeclared::new() };
        removal.file(file);
        removal.removed
    }

    fn add(&mut self, scope: &str, extensions: &[FieldDescriptorProto], messages: &[DescriptorProto]) {
        self.0.extend(extensions.iter().map(|extension| reversed(&qualified(scope, extension.name()))));
        for message in messages {
            self.add(&qualified(scope, message.name()), &message.extension, &message.nested_type);
        }
    }

    /// The linker decides whether a name that may mean a declared option does so in its scope.
    fn may_declare(&self, NamePart { name_part, is_extension }: &NamePart) -> bool {
        if !is_extension {
            return STANDARD.contains(name_part);
        }
        let end = reversed(name_part.trim_start_matches('.'));
        self.0.range(end.clone()..).next().is_some_and(|name| name.starts_with(&end))
    }
}

struct Removal<'a> {
    extensions: &'a Extensions,
    names: OptionNames,
    removed: Undeclared,
}

/// The options of any element, as the parser left them.
macro_rules! options {
    ($element:expr) => {
        $element.options.as_mut().map(|options| &mut options.uninterpreted_option)
    };
}

impl Removal<'_> {
    fn file(&mut self, file: &mut FileDescriptorProto) {
        let package = file.package().to_owned();
        self.element(String::new(), options!(file));
        for service in &mut file.service {
            let name = qualified(&package, service.name());
            for method in &mut service.method {
                self.element(qualified(&name, method.name()), options!(method));
            }
            self.element(name, options!(service));
        }
        self.declarations(&package, &mut file.message_type, &mut file.enum_type, &mut file.extension);
    }

    fn declarations(
        &mut self,
        scope: &str,
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
        extensions: &mut [FieldDescriptorProto],
    ) {
        for extension in extensions {
            self.element(qualified(scope, extension.name()), options!(extension));
        }
        for enumeration in enums {
            self.element(qualified(scope, enumeration.name()), options!(enumeration));
            // A value is in the scope of its enum's parent.
            for value in &mut enumeration.value {
                self.element(qualified(scope, value.name()), options!(value));
            }
        }
        for message in messages {
            let name = qualified(scope, message.name());
            for field in &mut message.field {
                self.element(qualified(&name, field.name()), options!(field));
            }
            for oneof in &mut message.oneof_decl {
                self.element(qualified(&name, oneof.name()), options!(oneof));
            }
            for range in &mut message.extension_range {
                // No option of a range is printed, and no element has this name.
                self.element(qualified(&name, ""), options!(range));
            }
            self.declarations(&name, &mut message.nested_type, &mut message.enum_type, &mut message.extension);
            self.element(name, options!(message));
        }
    }

    fn element(&mut self, name: String, options: Option<&mut Vec<UninterpretedOption>>) {
        let Some(options) = options else { return };
        let is_undeclared = |option: &mut UninterpretedOption| {
            option.name.first().is_some_and(|first| !self.extensions.may_declare(first))
        };
        let mut removed: Vec<_> = options.extract_if(.., is_undeclared).map(|option| assignment(&option)).collect();
        if self.names == OptionNames::Full {
            let parts = options.iter_mut().flat_map(|option| &mut option.name);
            for part in parts.filter(|part| part.is_extension && self.extensions.0.contains(&reversed(&part.name_part)))
            {
                part.name_part.insert(0, '.');
            }
        }
        if !removed.is_empty() {
            // The items of a repeated option keep their order.
            removed.sort_by(|a, b| a.0.cmp(&b.0));
            self.removed.insert(name, removed.iter().map(|(name, value)| format!("{name} = {value}")).collect());
        }
    }
}

fn assignment(option: &UninterpretedOption) -> (String, String) {
    let part =
        |part: &NamePart| if part.is_extension { format!("({})", part.name_part) } else { part.name_part.clone() };
    let value = (option.identifier_value.clone())
        .or_else(|| option.positive_int_value.map(|number| number.to_string()))
        .or_else(|| option.negative_int_value.map(|number| number.to_string()))
        // The parser takes `-inf` only as a default.
        .or_else(|| option.double_value.map(|number| format!("{number:?}").replace("inf", "1e999")))
        .or_else(|| option.string_value.as_ref().map(quote))
        .unwrap_or_else(|| format!("{{ {} }}", tightened(option.aggregate_value())));
    (option.name.iter().map(part).collect::<Vec<_>>().join("."), value)
}

/// The parser puts a space between all tokens, but Java's takes none within a number or a name.
fn tightened(tokens: &str) -> String {
    let mut out = String::new();
    let mut in_string = false;
    let mut is_escaped = false;
    for next in tokens.chars() {
        if !in_string && matches!(next, '.' | ':' | ',' | ']') {
            out.truncate(out.trim_end().len());
        }
        if in_string || next != ' ' || !out.ends_with(['-', '.', '[']) {
            out.push(next);
        }
        in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
    }
    out
}

fn reversed(name: &str) -> Vec<u8> {
    name.bytes().rev().chain([b'.']).collect()
}
