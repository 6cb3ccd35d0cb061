//! Confluent's Avro, Protobuf and JSON Schema converters, which keep their schemas in a registry.
//!
//! A source derives a schema from Connect's (`*_out`), and encodes each value through its JSON form. A sink derives
//! Connect's schema from the one that wrote the record, and converts the decoded value (`*_in`).

mod avro_in;
mod avro_out;
mod failure;
mod given;
mod json_in;
mod json_merge;
mod json_out;
mod metadata;
mod names;
mod options;
mod protobuf_in;
mod protobuf_out;
mod subject;
#[cfg(test)]
mod tests;
mod to_json;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::time::Instant;
use vltava_connect_api::{Config, ConfigError, Data, Schema, SchemaCache, Type, Value};
use vltava_protocol::batch::RecordHeader;
use vltava_schema::protobuf::reflect::ReflectMessage as _;
use vltava_schema::wire::{self, Part, SchemaId};
use vltava_schema::{Format, Level, Model};
use vltava_schema_client::{Ambiguity, Client, Error, Serializer, Version};

pub use failure::RegistryFailure;
use given::Given;
use options::{Mapping, Selection, Strategy};
pub(crate) use options::{PREFIXES, SETTINGS};
use protobuf_out::TimeNames;
use subject::Subject;

/// Each cache is emptied at this size.
const MAX_CACHED: usize = 1000;

type TopicAndDerivedSchema = (Arc<str>, Option<Arc<str>>);

pub(crate) struct RegistryConverter {
    client: Client,
    selection: Selection,
    strategy: Strategy,
    mapping: Mapping,
    part: Part,
    /// The text of the schema last encoded.
    described: SchemaCache<Arc<str>>,
    serializers: HashMap<TopicAndDerivedSchema, (Serializer, Given)>,
    fetched_since: Instant,
    /// By topic, id and Protobuf message. An id can mean another schema in each topic.
    derived: HashMap<(Arc<str>, SchemaId, String), Arc<Schema>>,
    logged_ambiguities: HashSet<Ambiguity>,
}

impl RegistryConverter {
    pub(crate) fn new(format: Format, part: Part, config: &Config) -> Result<Self, ConfigError> {
        Ok(Self {
            client: options::client(config)?,
            selection: Selection::new(config)?,
            strategy: Strategy::new(config, part)?,
            mapping: Mapping::new(format, config)?,
            part,
            described: SchemaCache::default(),
            serializers: HashMap::new(),
            fetched_since: Instant::now(),
            derived: HashMap::new(),
            logged_ambiguities: HashSet::new(),
        })
    }

    pub(crate) const fn set_captured(&mut self, is_captured: bool) {
        self.mapping.is_captured = is_captured;
    }

    pub(crate) async fn encode(&mut self, topic: &Arc<str>, data: Data) -> anyhow::Result<Option<Bytes>> {
        if matches!(data.value, Value::Null) {
            return Ok(None);
        }
        let schema = data.schema.or_else(|| infer(&data.value));
        let text =
            schema.as_ref().map(|schema| self.described.get(schema, || Ok(describe(schema, &self.mapping)?.into())));
        let text =
            text.transpose().with_context(|| RegistryFailure(format!("cannot derive a schema for topic {topic}")))?;
        let key = (Arc::clone(topic), text.cloned());
        if let Selection::Latest { lifetime: Some(lifetime), .. } = self.selection
            && self.fetched_since.elapsed() >= lifetime
        {
            self.serializers.clear();
            self.fetched_since = Instant::now();
        }
        if !self.serializers.contains_key(&key) {
            let serializer = Box::pin(self.serializer(topic, schema.as_deref(), key.1.as_deref())).await;
            let serializer = serializer.with_context(|| RegistryFailure(format!("no schema for topic {topic}")))?;
            make_room(&mut self.serializers).insert(key.clone(), serializer);
        }
        let (serializer, given) = &self.serializers[&key];
        let target = given.root(serializer.schema().model());
        let json = to_json::record(&data.value, schema.as_deref(), target, &self.mapping)?;
        let bytes = serializer.serialize(&json).map_err(|error| match &error {
            // All records of one schema have the same fields.
            Error::Data { cause, .. } if cause.is_structural() && schema.is_some() => {
                anyhow::Error::from(error).context(RegistryFailure(format!("no schema for topic {topic}")))
            }
            _ => error.into(),
        });
        Ok(Some(bytes?.into()))
    }

    /// Reads all three formats, whichever this converter writes.
    pub(crate) async fn decode(
        &mut self,
        topic: &Arc<str>,
        bytes: Option<&Bytes>,
        headers: &[RecordHeader],
    ) -> anyhow::Result<Data> {
        let Some(bytes) = bytes else { return Ok(Data::default()) };
        let header =
            headers.iter().rfind(|header| header.key == self.part.header()).and_then(|header| header.value.as_deref());
        let (id, payload) = wire::split(bytes, header)
            .context("unknown magic byte: no schema registry serializer wrote this; for JSON or text, use JsonConverter or StringConverter")?;
        let client = self.client.for_subject(&self.part.subject(topic));
        let writer = client.schema(id).await.map_err(|error| match error {
            Error::UnknownId(_) => anyhow::Error::from(error),
            _ => anyhow::Error::from(error).context(RegistryFailure(format!("cannot get schema {id}"))),
        })?;
        if let Some(ambiguity) = Ambiguity::of(id, &writer, &payload)
            && self.logged_ambiguities.insert(ambiguity.clone())
        {
            tracing::warn!(%topic, "{ambiguity}");
        }
        self.convert(topic, id, writer.model(), &payload).with_context(|| format!("schema {id}"))
    }

    /// A header that names a schema would take priority over the id that this converter writes.
    pub(crate) fn remove_schema_header(&self, headers: &mut Vec<RecordHeader>) {
        headers.retain(|header| header.key != self.part.header());
    }

    fn convert(&mut self, topic: &Arc<str>, id: SchemaId, writer: &Model, payload: &[u8]) -> anyhow::Result<Data> {
        let Self { mapping, derived, .. } = self;
        let mut cached = |message: &str, derive: &dyn Fn() -> anyhow::Result<Schema>| {
            let key = (Arc::clone(topic), id, message.to_owned());
            if !derived.contains_key(&key) {
                let schema = derive().with_context(|| RegistryFailure(format!("cannot convert schema {id}")))?.into();
                make_room(derived).insert(key.clone(), schema);
            }
            anyhow::Ok(Arc::clone(&derived[&key]))
        };
        Ok(match writer {
            Model::Avro(avro) => {
                let schema = cached("", &|| avro_in::schema(avro, mapping))?;
                Data::new(&schema, avro_in::value(avro, &schema, avro.decode(payload)?)?)
            }
            Model::Protobuf(protobuf) => {
                let message = protobuf.decode(payload)?;
                let descriptor = message.descriptor();
                let schema = cached(descriptor.full_name(), &|| protobuf_in::schema(&descriptor, mapping))?;
                Data::new(&schema, protobuf_in::value(&message, &schema, mapping)?)
            }
            Model::Json(json) => {
                let schema = cached("", &|| json_in::schema(json, mapping))?;
                Data::new(&schema, json_in::record(json, payload, &schema, mapping)?)
            }
        })
    }

    async fn serializer(
        &self,
        topic: &str,
        schema: Option<&Schema>,
        text: Option<&str>,
    ) -> anyhow::Result<(Serializer, Given)> {
        let client = &self.client;
        let format = self.mapping.format;
        let derived = text.map(|text| vltava_schema::Schema::parse(format, text, &[])).transpose()?;
        let name = derived.as_ref().and_then(vltava_schema::Schema::record_name);
        let subject = self.strategy.subject(topic, self.part, name.as_deref())?;
        let readers = self.part.subject(topic);
        let (chosen, is_strict) = match self.selection {
            Selection::Id { id, is_strict } => (client.for_subject(&subject).serializer_by_id(id).await?, is_strict),
            Selection::Latest { is_strict, .. } => (client.serializer(&subject, Version::Latest).await?, is_strict),
            Selection::Derived { registers, normalizes } => {
                let (schema, derived) = schema.zip(derived).context(
                    "the records have no schema; register one, and set auto.register.schemas=false and use.latest.version=true",
                )?;
                let subject = Subject { client, name: &subject, normalizes };
                let found = async {
                    // Another id would change the bytes of a key, and with them its partition.
                    let keeps_id = self.part == Part::Key || !registers;
                    let derived = subject.fitted(derived, schema, &self.mapping, keeps_id).await?;
                    let id =
                        if registers { subject.register(&derived).await? } else { subject.look_up(&derived).await? };
                    client.check_readers(id, subject.name, &readers).await?;
                    anyhow::Ok((Serializer::new(id, derived.into()), Given::None))
                };
                return found.await.with_context(|| format!("subject {}", subject.name));
            }
        };
        let id = chosen.id();
        let registered = chosen.schema();
        client.check_readers(id, &subject, &readers).await?;
        ensure!(
            registered.format() == format,
            "schema {id} is {}, and the converter writes {format}",
            registered.format()
        );
        let problems = derived.filter(|_| is_strict).map(|derived| Level::Backward.check(registered, &derived));
        // Each value is converted to the given unit or scale.
        if let Some(problem) = problems.iter().flatten().find(|problem| !problem.changes_meaning()) {
            let setting = if matches!(self.selection, Selection::Id { .. }) { "id" } else { "latest" };
            anyhow::bail!(
                "schema {id} (new) cannot read the records' schema (old): {problem}; to check only the values, set {setting}.compatibility.strict=false"
            );
        }
        let given = Given::new(registered.model(), name.as_deref(), &self.mapping);
        Ok((name.and_then(|name| chosen.clone().with_message(&name).ok()).unwrap_or(chosen), given))
    }
}

fn describe(schema: &Schema, mapping: &Mapping) -> anyhow::Result<String> {
    match mapping.format {
        Format::Avro => Ok(avro_out::schema(schema, mapping)?.to_string()),
        Format::Protobuf => protobuf_out::schema(schema, &[], TimeNames::Written, mapping),
        Format::Json => Ok(json_out::schema(schema, mapping)?.to_string()),
    }
}

/// The schema of a single value that comes without one.
fn infer(value: &Value) -> Option<Arc<Schema>> {
    Some(Arc::new(Schema::new(match value {
        Value::Boolean(_) => Type::Boolean,
        Value::Int(_) => Type::Int64,
        Value::Float(_) => Type::Float64,
        Value::String(_) => Type::String,
        Value::Bytes(_) => Type::Bytes,
        _ => return None,
    })))
}

fn make_room<K, V>(cache: &mut HashMap<K, V>) -> &mut HashMap<K, V> {
    if cache.len() >= MAX_CACHED {
        cache.clear();
    }
    cache
}
