//! Connect's schemas as Protobuf source text. A field's number is that of its schema, that of its name in an earlier
//! version, or else the next unused one.

use std::collections::{BTreeSet, HashMap, HashSet};

use anyhow::{Context as _, bail};
use vltava_connect_api::time::DEBEZIUM_PACKAGE;
use vltava_connect_api::{Field, Schema, Type};
use vltava_schema::protobuf::reflect::MessageDescriptor;

use super::names::{self, UNNAMED};
use super::{Mapping, metadata};

/// The parameter that holds a field's number.
const TAG: &str = "io.confluent.connect.protobuf.Tag";

/// Whether a field's options name its Debezium type, without which a date is a plain integer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeNames {
    Written,
    /// As in Confluent's converter.
    Omitted,
}

/// `history` holds the earlier versions of the message, newest first.
pub(super) fn schema(
    schema: &Schema,
    history: &[MessageDescriptor],
    time_names: TimeNames,
    mapping: &Mapping,
) -> anyhow::Result<String> {
    if !schema.is_struct() {
        let names = scalar(&schema.kind).filter(|_| !schema.is_logical());
        let (keyword, wrapper) =
            names.context("Protobuf needs a struct or a plain value; use the transform HoistField")?;
        return Ok(format!(
            "syntax = \"proto3\"; package google.protobuf; message {wrapper} {{ {keyword} value = 1; }}"
        ));
    }
    let mut writer = Writer { mapping, time_names, imports: BTreeSet::new(), unnamed: 0 };
    let (package, name) = writer.name(schema)?;
    let message = writer.message(&name, schema.fields(), history)?;
    let package = if package.is_empty() { package } else { format!("package {package};") };
    let imports: Vec<_> = writer.imports.iter().map(|path| format!("import \"{path}.proto\";")).collect();
    Ok(format!("syntax = \"proto3\"; {package} {} {message}", imports.concat()))
}

struct Writer<'a> {
    mapping: &'a Mapping,
    time_names: TimeNames,
    imports: BTreeSet<&'static str>,
    unnamed: usize,
}

/// The body of a message, and the names of its fields and nested messages.
struct Scope {
    text: String,
    names: HashSet<String>,
    /// The earlier versions of the current field's message.
    history: Vec<MessageDescriptor>,
}

impl Writer<'_> {
    /// The package and the simple name.
    fn name(&mut self, schema: &Schema) -> anyhow::Result<(String, String)> {
        let Some(name) = &schema.name else {
            self.unnamed += 1;
            return Ok((String::new(), format!("{UNNAMED}{}", self.unnamed)));
        };
        let name = names::dotted(name, self.mapping)?;
        let (package, simple) = name.rsplit_once('.').unwrap_or(("", &name));
        Ok((package.to_owned(), simple.to_owned()))
    }

    fn message(&mut self, name: &str, fields: &[Field], history: &[MessageDescriptor]) -> anyhow::Result<String> {
        let names = fields.iter().map(|field| Ok(names::simple(&field.name, self.mapping)?.into_owned()));
        let names = names.collect::<anyhow::Result<Vec<_>>>()?;
        let mut scope = Scope { text: String::new(), names: names.iter().cloned().collect(), history: Vec::new() };
        for ((name, Field { schema, .. }), number) in names.iter().zip(fields).zip(numbers(&names, history)) {
            let number = schema.parameters.get(TAG).and_then(|tag| tag.parse().ok()).unwrap_or(number);
            scope.history = history.iter().filter_map(|message| message_of(message, name)).collect();
            let (kind, element) = self.field_type(schema, &mut scope).with_context(|| format!("field {name:?}"))?;
            scope.text += &format!("{kind} {name} = {number}{};\n", self.options(element)?);
        }
        Ok(format!("message {name} {{\n{}}}\n", scope.text))
    }

    /// The type with its label, and the schema of its single values.
    fn field_type<'s>(&mut self, schema: &'s Schema, scope: &mut Scope) -> anyhow::Result<(String, &'s Schema)> {
        let is_nullable = schema.optional && !schema.is_logical();
        Ok(match (&schema.kind, scalar(&schema.kind).filter(|_| is_nullable)) {
            (Type::Array(items), _) => (format!("repeated {}", self.element(items, scope)?), items),
            (Type::Map { keys, values }, _) => {
                (format!("map<{}, {}>", self.element(keys, scope)?, self.element(values, scope)?), values)
            }
            (_, Some((_, wrapper))) if self.mapping.wraps_nullables => {
                self.imports.insert("google/protobuf/wrappers");
                (format!(".google.protobuf.{wrapper}"), schema)
            }
            (_, Some((keyword, _))) if self.mapping.optional_nullables => (format!("optional {keyword}"), schema),
            _ => (self.element(schema, scope)?, schema),
        })
    }

    fn element(&mut self, schema: &Schema, scope: &mut Scope) -> anyhow::Result<String> {
        let (import, name) = match (schema.name.as_deref(), scalar(&schema.kind)) {
            (Some(Schema::DECIMAL), _) => ("confluent/type/decimal", ".confluent.type.Decimal"),
            (Some(Schema::DATE), _) => ("google/type/date", ".google.type.Date"),
            (Some(Schema::TIME), _) => ("google/type/timeofday", ".google.type.TimeOfDay"),
            (Some(Schema::TIMESTAMP), _) => ("google/protobuf/timestamp", ".google.protobuf.Timestamp"),
            (_, Some((keyword, _))) => return Ok(keyword.to_owned()),
            _ if schema.is_struct() => {
                let mut name = self.name(schema)?.1;
                // A capital letter keeps the name apart from Protobuf's keywords.
                name[..1].make_ascii_uppercase();
                while !scope.names.insert(name.clone()) {
                    name.push('_');
                }
                scope.text += &self.message(&name, schema.fields(), &scope.history)?;
                return Ok(name);
            }
            _ => bail!("Protobuf has no array or map directly inside another"),
        };
        self.imports.insert(import);
        Ok(name.to_owned())
    }

    fn options(&mut self, schema: &Schema) -> anyhow::Result<String> {
        let writes_names = self.time_names == TimeNames::Written && self.mapping.keeps_metadata;
        let is_plain = |name: &str| name.chars().all(|character| character.is_ascii_alphanumeric());
        let time_name = schema.name.as_ref().filter(|name| name.strip_prefix(DEBEZIUM_PACKAGE).is_some_and(is_plain));
        let (key, value) = match (&schema.kind, metadata::type_name(&schema.kind)) {
            _ if schema.is_named(Schema::DECIMAL) => ("scale", metadata::scale(schema)?.to_string()),
            (Type::Int8 | Type::Int16, Some(name)) if self.mapping.keeps_metadata => (metadata::TYPE, name.to_owned()),
            _ if writes_names && let Some(name) = time_name => (metadata::NAME, name.clone()),
            _ => return Ok(String::new()),
        };
        self.imports.insert("confluent/meta");
        Ok(format!(" [(confluent.field_meta) = {{ params: [{{ key: \"{key}\", value: \"{value}\" }}] }}]"))
    }
}

fn numbers(names: &[String], history: &[MessageDescriptor]) -> Vec<u32> {
    let mut known = HashMap::new();
    let mut used = BTreeSet::new();
    for field in history.iter().flat_map(MessageDescriptor::fields) {
        if used.insert(field.number()) {
            known.entry(field.name().to_owned()).or_insert(field.number());
        }
    }
    let reserved: Vec<_> = history.iter().flat_map(MessageDescriptor::reserved_ranges).collect();
    let mut last = used.last().copied().unwrap_or(0);
    let mut next = || {
        last += 1;
        while let Some(range) = reserved.iter().find(|range| range.contains(&last)) {
            last = range.end;
        }
        last
    };
    names.iter().map(|name| known.get(name).copied().unwrap_or_else(&mut next)).collect()
}

/// The message that a field holds, also as the value of a map.
fn message_of(parent: &MessageDescriptor, field: &str) -> Option<MessageDescriptor> {
    let message = parent.get_field_by_name(field)?.kind().as_message()?.clone();
    if message.is_map_entry() { message_of(&message, "value") } else { Some(message) }
}

/// The keyword, and the name of Google's wrapper.
const fn scalar(kind: &Type) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        Type::Boolean => ("bool", "BoolValue"),
        Type::Int8 | Type::Int16 | Type::Int32 => ("int32", "Int32Value"),
        Type::Int64 => ("int64", "Int64Value"),
        Type::Float32 => ("float", "FloatValue"),
        Type::Float64 => ("double", "DoubleValue"),
        Type::String => ("string", "StringValue"),
        Type::Bytes => ("bytes", "BytesValue"),
        Type::Array(_) | Type::Map { .. } | Type::Struct(_) => return None,
    })
}
