//! What an id stands for, and when two such definitions are the same.

use md5::{Digest as _, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use vltava_schema::{Format, Reference, Schema};

use crate::contexts;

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
    /// Empty in a request that changes only the metadata or the rules.
    #[serde(default, deserialize_with = "or_default")]
    pub schema: String,
}

/// What is kept of a parsed schema, which is many times larger than its text.
#[derive(Clone, Debug)]
pub struct Summary {
    pub canonical: Digest,
    /// With Protobuf's map entries spelled out, so that a file and its descriptor are equal.
    pub normalized: Digest,
    /// Of an Avro schema. See [`Schema::essence`].
    pub essence: Option<Digest>,
    /// The normalized form with the message indexes that count no map entries. Java reads those in a text that hides them.
    pub as_declared: Digest,
    pub hides_map_entries: bool,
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

    /// Whether the type, the metadata and the rules are as `wanted` asks. Serializers omit the last two.
    pub fn has_contract_of(&self, wanted: &Self) -> bool {
        self.schema_type == wanted.schema_type
            && (wanted.metadata.is_none() || self.metadata == wanted.metadata)
            && (wanted.rule_set.is_none() || self.rule_set == wanted.rule_set)
    }

    /// Serializers order references as they like.
    pub fn has_references_of(&self, other: &Self) -> bool {
        self.references.iter().all(|reference| other.references.contains(reference))
            && other.references.iter().all(|reference| self.references.contains(reference))
    }

    /// Takes the metadata and the rules that this one omits.
    pub fn inherit_contract(&mut self, previous: &Self) {
        self.metadata = self.metadata.take().or_else(|| previous.metadata.clone());
        self.rule_set = self.rule_set.take().or_else(|| previous.rule_set.clone());
    }

    /// A reference without a context is in that of its schema.
    pub fn qualify_references(&mut self, context: &str) {
        if context != contexts::DEFAULT {
            self.references.iter_mut().for_each(|each| each.subject = contexts::qualify(context, &each.subject));
        }
    }

    /// Whether it is a request that changes only the metadata or the rules.
    pub fn lacks_only_text(&self) -> bool {
        self.schema.trim().is_empty() && (self.metadata.is_some() || self.rule_set.is_some())
    }

    /// A property of the metadata.
    pub fn property(&self, name: &str) -> Option<&Value> {
        self.metadata.as_ref()?.get("properties")?.get(name)
    }

    /// If not, the text certainly has no map field. Needs no parser.
    pub fn may_have_map(&self) -> bool {
        self.schema_type == Format::Protobuf && self.schema.contains("map")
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
        let normalized =
            Md5::digest(schema.with_map_entries_spelled(true).unwrap_or_else(|| schema.normalized())).into();
        Self {
            canonical: Md5::digest(schema.canonical()).into(),
            normalized,
            essence: schema.essence().map(|text| Md5::digest(text).into()),
            as_declared: schema.with_map_entries_last(true).map_or(normalized, |text| Md5::digest(text).into()),
            hides_map_entries: schema.hides_map_entries(),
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
