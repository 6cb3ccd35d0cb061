//! A parsed schema of any format.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::invalid;
use crate::limits::{MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
use crate::protobuf::Entries;
use crate::{DataError, Json, SchemaError, avro, json_schema, protobuf};

/// A schema with its references resolved.
#[derive(Debug)]
pub struct Schema {
    model: Model,
    canonical: String,
}

/// The types of a schema, in the terms of its format.
#[derive(Debug)]
pub enum Model {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json(json_schema::Schema),
}

/// The registry's `schemaType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

/// A registered schema that another one uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The Avro type's full name, the path of the Protobuf import, or the URI of the `$ref`.
    pub name: String,
    pub subject: String,
    #[serde(deserialize_with = "number_or_digits")]
    pub version: i32,
}

/// A resolved [`Reference`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Dependency {
    pub name: String,
    pub text: String,
}

impl Schema {
    /// `dependencies` holds the direct and indirect references, each before those that use it.
    /// A Protobuf schema is source text or a `FileDescriptorProto` in base64.
    pub fn parse(format: Format, text: &str, dependencies: &[Dependency]) -> Result<Self, SchemaError> {
        if text.len() > MAX_SCHEMA_BYTES {
            invalid!("the schema has {} bytes, and the limit is {MAX_SCHEMA_BYTES}", text.len());
        }
        if dependencies.len() > MAX_REFERENCES {
            invalid!("the schema has more than {MAX_REFERENCES} direct and indirect references");
        }
        if text.len() + dependencies.iter().map(|dependency| dependency.text.len()).sum::<usize>() > MAX_TOTAL_BYTES {
            invalid!("the schema and its references have more than {MAX_TOTAL_BYTES} bytes");
        }
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            invalid!("the schema is empty");
        }
        let model = match format {
            Format::Avro => Model::Avro(avro::Schema::parse(text, dependencies)?),
            Format::Protobuf => Model::Protobuf(protobuf::Schema::parse(text, dependencies)?),
            Format::Json => Model::Json(json_schema::Schema::parse(text, dependencies)?),
        };
        let canonical = model.print(Form::Canonical);
        if canonical.len() > MAX_SCHEMA_BYTES {
            invalid!("the schema's canonical form has {} bytes, and the limit is {MAX_SCHEMA_BYTES}", canonical.len());
        }
        Ok(Self { model, canonical })
    }

    /// Checks a new schema for what an imported one may have: JSON Schema patterns that do not compile, and if it is to
    /// be normalized, Avro defaults of the wrong type.
    pub fn validate(&self, normalize: bool) -> Result<(), SchemaError> {
        match &self.model {
            Model::Avro(schema) if normalize => schema.check_defaults(),
            Model::Avro(_) | Model::Protobuf(_) => Ok(()),
            Model::Json(schema) => schema.check_patterns(),
        }
    }

    #[must_use]
    pub const fn model(&self) -> &Model {
        &self.model
    }

    #[must_use]
    pub const fn format(&self) -> Format {
        match self.model {
            Model::Avro(_) => Format::Avro,
            Model::Protobuf(_) => Format::Protobuf,
            Model::Json(_) => Format::Json,
        }
    }

    /// The text without differences of layout. Unlike Avro's Parsing Canonical Form, it keeps defaults and properties.
    #[must_use]
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// The canonical text with everything sorted whose order has no meaning, and with Protobuf's names qualified.
    #[must_use]
    pub fn normalized(&self) -> String {
        self.model.print(Form::Normalized)
    }

    /// An Avro schema's canonical text with the definitions of its references, as a generated Java class has it. `None` also
    /// if references define one name differently, or if the text would be nested too deeply.
    #[must_use]
    pub fn inlined(&self) -> Option<String> {
        if let Model::Avro(schema) = &self.model { schema.print_inlined(Form::Canonical) } else { None }
    }

    /// The normalized text of an Avro schema with its references inlined. It is equal for those that can stand in for each other.
    #[must_use]
    pub fn essence(&self) -> Option<String> {
        let Model::Avro(schema) = &self.model else { return None };
        schema.print_inlined(Form::Normalized)
    }

    /// Whether the parsed Protobuf text has a `map` field before a nested message. Confluent's Java client then gives that
    /// message another index than a compiler does.
    #[must_use]
    pub const fn hides_map_entries(&self) -> bool {
        matches!(&self.model, Model::Protobuf(schema) if schema.map_fields.precede_a_message)
    }

    /// The text of a Protobuf schema in which Java finds a compiler's message indexes, as in a descriptor's canonical text.
    #[must_use]
    pub fn with_map_entries_spelled(&self, normalize: bool) -> Option<String> {
        let Model::Protobuf(schema) = &self.model else { return None };
        Some(schema.print(Form::new(normalize), Entries::Spelled))
    }

    /// The text of a Protobuf schema whose message indexes are those of this one without its map entries. `None` if that
    /// changes no index.
    #[must_use]
    pub fn with_map_entries_last(&self, normalize: bool) -> Option<String> {
        let Model::Protobuf(schema) = &self.model else { return None };
        (!schema.shifted().is_empty()).then(|| schema.print(Form::new(normalize), Entries::Last))
    }

    /// The canonical text on several lines.
    #[must_use]
    pub fn pretty(&self) -> String {
        match &self.model {
            Model::Avro(schema) => schema.print(Form::Canonical).pretty(),
            Model::Protobuf(_) => self.canonical.clone(),
            Model::Json(schema) => schema.document().pretty(),
        }
    }

    /// A Protobuf schema's `FileDescriptorProto` in base64.
    #[must_use]
    pub fn serialized(&self) -> Option<String> {
        if let Model::Protobuf(schema) = &self.model { Some(schema.serialized()) } else { None }
    }

    /// The full name of the Avro type or of the first Protobuf message, or the JSON Schema's title.
    #[must_use]
    pub fn record_name(&self) -> Option<String> {
        match &self.model {
            Model::Avro(schema) => schema[schema.root()].name.clone(),
            Model::Protobuf(schema) => schema.message(None).ok().map(|message| message.full_name().to_owned()),
            Model::Json(schema) => schema.document().get("title")?.as_str().map(str::to_owned),
        }
    }

    /// The full names of a Protobuf schema's messages.
    #[must_use]
    pub fn message_names(&self) -> Vec<String> {
        let Model::Protobuf(schema) = &self.model else { return Vec::new() };
        schema.messages().iter().map(|message| message.full_name().to_owned()).collect()
    }

    /// Decodes what follows the schema's id. As in Confluent's deserializers, JSON is not validated.
    pub fn decode(&self, payload: &[u8]) -> Result<Json, DataError> {
        match &self.model {
            Model::Avro(schema) => schema.value_to_json(schema.decode(payload)?),
            Model::Protobuf(schema) => protobuf::to_json(&schema.decode(payload)?),
            Model::Json(_) => Json::parse(str::from_utf8(payload).map_err(DataError::new)?),
        }
    }

    /// Encodes what follows the schema's id. `message` selects a Protobuf message other than the first.
    pub fn encode(&self, value: &Json, message: Option<&str>) -> Result<Vec<u8>, DataError> {
        match &self.model {
            Model::Protobuf(schema) => Ok(protobuf::encode(&protobuf::from_json(&schema.message(message)?, value)?)),
            _ if message.is_some() => Err(DataError::new("only Protobuf schemas have messages to choose from")),
            Model::Avro(schema) => schema.encode(&schema.value_from_json(value)?),
            Model::Json(schema) => schema.validate(schema.root(), value).map(|()| value.to_string().into_bytes()),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Canonical,
    Normalized,
}

impl Form {
    const fn new(is_normalized: bool) -> Self {
        if is_normalized { Self::Normalized } else { Self::Canonical }
    }
}

impl Model {
    fn print(&self, form: Form) -> String {
        match (self, form) {
            (Self::Avro(schema), _) => schema.print(form).to_string(),
            (Self::Protobuf(schema), _) => schema.print(form, Entries::AsWritten),
            (Self::Json(schema), Form::Canonical) => schema.document().to_string(),
            (Self::Json(schema), Form::Normalized) => schema.document().sorted().to_string(),
        }
    }
}

impl Format {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Protobuf, Self::Json];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl FromStr for Format {
    type Err = SchemaError;

    fn from_str(text: &str) -> Result<Self, SchemaError> {
        let unknown = || SchemaError("the schema types are AVRO, PROTOBUF and JSON".to_owned());
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(text)).ok_or_else(unknown)
    }
}

/// Java's JSON library reads both.
fn number_or_digits<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a reference's version must be a number")]
    enum Written {
        Number(i32),
        Digits(String),
    }
    match Written::deserialize(deserializer)? {
        Written::Number(number) => Ok(number),
        Written::Digits(digits) => digits.parse().map_err(serde::de::Error::custom),
    }
}
