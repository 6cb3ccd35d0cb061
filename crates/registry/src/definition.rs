//! What an id stands for, and when two such definitions are the same.

use md5::{Digest as _, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use vltava_schema::{Format, Reference, Schema};

pub type Digest = [u8; 16];

/// About what a parsed JSON value takes in memory besides its text, and what an object takes in addition.
const VALUE_BYTES: usize = 64;
const OBJECT_BYTES: usize = 640;

/// A schema as requests, responses and the log carry it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    #[serde(default, deserialize_with = "format", skip_serializing_if = "is_avro")]
    pub schema_type: Format,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Only clients interpret the metadata and the rules of a data contract.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<Map<String, Value>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<Map<String, Value>>>,
    pub schema: String,
}

/// What is kept of a parsed schema, which is many times larger than its text.
#[derive(Clone, Debug)]
pub struct Summary {
    pub canonical: Digest,
    pub normalized: Digest,
    /// The names that the record name strategies may use.
    pub names: Vec<String>,
}

impl Definition {
    /// The GUID of a schema that came without one.
    pub fn digest(&self) -> Digest {
        let mut digest = Md5::new();
        digest.update(&self.schema);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        self.contract().for_each(|json| digest.update(json));
        digest.finalize().into()
    }

    pub fn attachment_bytes(&self) -> usize {
        let references =
            self.references.iter().map(|each| size_of::<Reference>() + each.name.len() + each.subject.len());
        references.chain(self.contract().map(|json| json.len())).sum()
    }

    /// The size in memory. Metadata and rules are kept parsed, which can take a hundred times as much as their text.
    pub fn bytes(&self) -> usize {
        let parts = [self.metadata.as_deref(), self.rule_set.as_deref()].into_iter().flatten();
        self.schema.len() + self.attachment_bytes() + parts.map(object_overhead).sum::<usize>()
    }

    /// Whether all but the text is as `wanted` asks. Serializers omit the contract, and order references as they like.
    pub fn has_attachments_of(&self, wanted: &Self) -> bool {
        self.schema_type == wanted.schema_type
            && (wanted.metadata.is_none() || self.metadata == wanted.metadata)
            && (wanted.rule_set.is_none() || self.rule_set == wanted.rule_set)
            && self.references.iter().all(|reference| wanted.references.contains(reference))
            && wanted.references.iter().all(|reference| self.references.contains(reference))
    }

    fn contract(&self) -> impl Iterator<Item = String> {
        [&self.metadata, &self.rule_set].into_iter().flatten().map(|part| {
            let mut value = Value::Object(Map::clone(part));
            value.sort_all_objects();
            value.to_string()
        })
    }
}

impl Summary {
    pub fn of(schema: &Schema) -> Self {
        Self {
            canonical: Md5::digest(schema.canonical()).into(),
            normalized: Md5::digest(schema.normalized()).into(),
            names: schema.record_name().into_iter().chain(schema.message_names()).collect(),
        }
    }
}

fn object_overhead(object: &Map<String, Value>) -> usize {
    OBJECT_BYTES + object.values().map(value_overhead).sum::<usize>()
}

fn value_overhead(value: &Value) -> usize {
    match value {
        Value::Object(object) => VALUE_BYTES + object_overhead(object),
        Value::Array(items) => VALUE_BYTES + items.iter().map(value_overhead).sum::<usize>(),
        _ => VALUE_BYTES,
    }
}

fn is_avro(format: &Format) -> bool {
    *format == Format::Avro
}

/// Clients write an absent type as null or as an empty string.
fn format<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Format, D::Error> {
    let name: String = or_default(deserializer)?;
    if name.is_empty() { Ok(Format::Avro) } else { name.parse().map_err(serde::de::Error::custom) }
}

fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}
