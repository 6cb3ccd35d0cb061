//! Links a file with its references and the built-in imports. An import never reaches the file system.

use std::collections::HashMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::{Message as _, encoding};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{Kind, ReflectMessage as _};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::undeclared::{Extensions, OptionNames, Undeclared};
use super::vet::Vetting;
use super::{Entries, Schema, binary, built_in, json_names, numbering, prescan, qualified};
use crate::error::invalid;
use crate::limits::Budget;
use crate::schema::Form;
use crate::{Dependency, SchemaError};

/// The file name that Confluent's registry gives to every schema.
const NAME: &str = "default";

impl Schema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self, SchemaError> {
        let schema = Self::link(text, dependencies)?;
        // The registry stores text, so a descriptor is usable only if its text is.
        if descriptor_bytes(text).is_some() {
            Self::link(&schema.print(Form::Canonical, Entries::AsWritten), dependencies)
        } else {
            Ok(schema)
        }
    }

    /// Options are printed with their full names, as in Confluent's registry. A scope can hide such a name from the
    /// linker, as the package `io.confluent.demo` hides `confluent.field_meta`.
    fn link(text: &str, dependencies: &[Dependency]) -> Result<Self, SchemaError> {
        Self::link_with(text, dependencies, OptionNames::Scoped)
            .or_else(|error| Self::link_with(text, dependencies, OptionNames::Full).map_err(|_| error))
    }

    fn link_with(text: &str, dependencies: &[Dependency], names: OptionNames) -> Result<Self, SchemaError> {
        let mut files = HashMap::new();
        let mut vetting = Vetting::default();
        for Dependency { name, text } in dependencies {
            let file =
                read(name, text, &mut vetting).map_err(|error| error.within(format_args!("reference {name}")))?;
            files.insert(name.clone(), file);
        }
        let file = read(NAME, text, &mut vetting)?;
        let mut written_types = HashMap::new();
        let declared = file.file_descriptor_proto();
        collect_types(declared.package(), &declared.message_type, &mut written_types);
        let mut map_fields = numbering::MapFields::default();
        if descriptor_bytes(text).is_none() {
            map_fields.collect(declared.package(), &declared.message_type);
        }
        files.insert(NAME.to_owned(), file);

        let extensions = Extensions::of(files.values().map(File::file_descriptor_proto));
        let mut undeclared = Undeclared::new();
        let texts = dependencies.iter().map(|each| (each.name.as_str(), each.text.as_str())).chain([(NAME, text)]);
        for (name, _) in texts.filter(|(_, text)| descriptor_bytes(text).is_none()) {
            let mut declared = files[name].file_descriptor_proto().clone();
            let removed = extensions.remove_others(&mut declared, names);
            if !removed.is_empty() || names == OptionNames::Full {
                files.insert(name.to_owned(), declared.into());
            }
            if name == NAME {
                undeclared = removed;
            }
        }

        let mut compiler = protox::Compiler::with_file_resolver(Imports(files));
        compiler.open_file(NAME).map_err(explain)?;
        let file = compiler.descriptor_pool().get_file_by_name(NAME).expect("the compiler has added the file");
        let schema = Self { file, written_types, undeclared, map_fields };
        schema.check_groups().map(|()| schema)
    }

    /// A group is written inside its field, so it must be that field's own type. A descriptor can claim any type.
    fn check_groups(&self) -> Result<(), SchemaError> {
        let check = |field: &str, kind: Kind| {
            let group = kind.as_message().filter(|group| !group.is_map_entry());
            let owner = group.and_then(|group| {
                Some(group.full_name().strip_suffix(group.name())?.to_owned() + &group.name().to_lowercase())
            });
            if owner.as_deref() != Some(field) {
                invalid!("the group {field} must declare its own type");
            }
            Ok(())
        };
        for message in self.messages() {
            message
                .fields()
                .filter(|field| field.is_group())
                .try_for_each(|field| check(field.full_name(), field.kind()))?;
        }
        let extensions = self.file.parent_pool().all_extensions();
        extensions.filter(|field| field.is_group()).try_for_each(|field| check(field.full_name(), field.kind()))
    }
}

struct Imports(HashMap<String, File>);

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        // The codecs rely on the fields of the well-known types, so a reference does not replace those.
        GoogleFileResolver::new().open_file(name).or_else(|not_found| {
            match (self.0.get(name), built_in::source(name)) {
                (Some(file), _) => Ok(file.clone()),
                (None, Some(source)) => File::from_source(name, &source),
                (None, None) => Err(not_found),
            }
        })
    }
}

fn descriptor_bytes(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text.trim()).ok()
}

fn read(name: &str, text: &str, vetting: &mut Vetting) -> Result<File, SchemaError> {
    let Some(mut bytes) = descriptor_bytes(text) else { return read_source(name, text, vetting) };
    let malformed =
        || SchemaError("the schema is neither Protobuf source text nor a file descriptor in base64".to_owned());
    binary::measure(&FileDescriptorProto::default().descriptor(), &bytes, &mut Budget::default(), 0)
        .map_err(|_| malformed())?;
    // Field 1 is the file's name, and its last occurrence counts.
    encoding::string::encode(1, &name.to_owned(), &mut bytes);
    let file = File::decode_file_descriptor_proto(&bytes[..]).map_err(|_| malformed())?;
    vetting.file(file.file_descriptor_proto())?;
    Ok(disambiguated(file.file_descriptor_proto(), || bytes).unwrap_or(file))
}

fn read_source(name: &str, text: &str, vetting: &mut Vetting) -> Result<File, SchemaError> {
    prescan::check(text)?;
    let mut declared: FileDescriptorProto = match File::from_source(name, &with_full_ranges(text)) {
        Ok(file) => file.into(),
        Err(_) if text.lines().any(|line| line.starts_with("edition")) => invalid!("{}", super::vet::EDITIONS),
        Err(error) => return Err(explain(error)),
    };
    declared.source_code_info = None;
    vetting.uses_meta = false;
    vetting.file(&declared)?;
    // Confluent's tools write these options without their import.
    if vetting.uses_meta && name != built_in::META && !declared.dependency.iter().any(|path| path == built_in::META) {
        declared.dependency.push(built_in::META.to_owned());
    }
    Ok(disambiguated(&declared, || declared.encode_to_vec()).unwrap_or_else(|| declared.into()))
}

/// The parser takes options after `extensions 5 to 5`, but not after `extensions 5`.
fn with_full_ranges(text: &str) -> String {
    let complete = |line: &str| {
        let (ranges, options) = line.split_once('[')?;
        let last: u32 = ranges.trim_start().strip_prefix("extensions ")?.rsplit(',').next()?.trim().parse().ok()?;
        Some(format!("{ranges} to {last} [{options}"))
    };
    text.split_inclusive('\n').map(|line| complete(line).unwrap_or_else(|| line.to_owned())).collect()
}

fn disambiguated(file: &FileDescriptorProto, encoded: impl FnOnce() -> Vec<u8>) -> Option<File> {
    File::decode_file_descriptor_proto(&json_names::disambiguated(file, encoded)?[..]).ok()
}

fn collect_types(scope: &str, messages: &[DescriptorProto], types: &mut HashMap<String, String>) {
    for message in messages {
        let name = qualified(scope, message.name());
        for field in &message.field {
            types.extend(field.type_name.clone().map(|written| (format!("{name}.{}", field.name()), written)));
        }
        collect_types(&name, &message.nested_type, types);
    }
}

fn explain(error: protox::Error) -> SchemaError {
    if error.is_file_not_found() {
        return SchemaError(format!("{error}: add a reference with this name; URLs and files are never opened"));
    }
    // Only the debug form has the position.
    let text = format!("{error:?}");
    SchemaError(match text.strip_prefix(NAME).and_then(|rest| rest.strip_prefix(':')) {
        Some(rest) if rest.starts_with(|first: char| first.is_ascii_digit()) => format!("line {rest}"),
        Some(rest) => rest.trim_start().to_owned(),
        None => text,
    })
}
