//! What Confluent's console tools add to Kafka's: keys and values are JSON on the console, and have a schema in the topic.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use vltava_client::{ConsumerRecord, ProducerRecord};
use vltava_schema::wire::{self, Part};
use vltava_schema::{Format, Json, Model};
use vltava_schema_client::{Ambiguity, Client, Config, Definition, Error, Serializer, Version};

use crate::console::Console;
use crate::text_file;

const DEFAULT_URL: &str = "http://localhost:8081";
const MAX_SCHEMA_BYTES: u64 = 4 << 20;

/// Turns the JSON of a line's key and value into Confluent's wire format.
pub struct Encoder {
    /// `None` if keys are absent or plain text.
    key: Option<Serializer>,
    value: Serializer,
}

/// Turns the keys and values that will be printed into JSON. Each is read in the format of its own schema.
pub struct Decoder {
    client: Client,
    parts: Vec<Part>,
    /// Present if the schema's id follows each part.
    id_separator: Option<String>,
    reported: HashSet<Ambiguity>,
}

pub enum DecodeError {
    /// Only this record is affected, so it may be skipped.
    Record(String),
    /// The record may be valid, so it must not count as consumed.
    Registry(String),
}

/// The tool's `--property` pairs.
struct Properties(BTreeMap<String, String>);

impl Encoder {
    /// Registers the schemas, unless the properties say otherwise.
    pub async fn new(format: Format, topic: &str, pairs: &[(String, String)]) -> Result<Self, String> {
        let properties = Properties::new(pairs);
        let client = properties.client()?;
        let key = match properties.get("key.serializer").filter(|class| !class.starts_with("io.confluent.")) {
            _ if !properties.flag("parse.key", false) => None,
            Some(class) if class.ends_with("StringSerializer") => None,
            Some(class) => return Err(format!("key.serializer is {class}; use StringSerializer, or set key.schema")),
            None => Some(serializer(&client, format, topic, Part::Key, &properties).await?),
        };
        Ok(Self { key, value: serializer(&client, format, topic, Part::Value, &properties).await? })
    }

    pub fn encode(&self, mut record: ProducerRecord) -> Result<ProducerRecord, String> {
        if let Some(serializer) = &self.key {
            record.key =
                encode(serializer, record.key).map_err(|problem| format!("cannot encode the key: {problem}"))?;
        }
        record.value =
            encode(&self.value, record.value).map_err(|problem| format!("cannot encode the value: {problem}"))?;
        Ok(record)
    }
}

impl Decoder {
    pub fn new(pairs: &[(String, String)]) -> Result<Self, String> {
        let properties = Properties::new(pairs);
        let is_decoded = |part: &Part| {
            properties.flag(&format!("print.{}", part.name()), *part == Part::Value)
                && properties.of(*part, "deserializer").is_none()
        };
        let separator = properties.0.get("schema.id.separator").map_or("\t", String::as_str).replace("\\t", "\t");
        Ok(Self {
            client: properties.client()?,
            parts: [Part::Key, Part::Value].into_iter().filter(is_decoded).collect(),
            id_separator: properties.flag("print.schema.ids", false).then_some(separator),
            reported: HashSet::new(),
        })
    }

    pub async fn decode(&mut self, record: &mut ConsumerRecord, console: &mut Console<'_>) -> Result<(), DecodeError> {
        for &part in &self.parts {
            let place =
                format!("the {} at offset {} of {}-{}", part.name(), record.offset, record.topic, record.partition);
            let header = record.headers.iter().rfind(|header| header.key == part.header());
            let field = if part == Part::Key { &mut record.key } else { &mut record.value };
            let Some(data) = field.clone() else { continue };
            let Some((id, payload)) = wire::split(&data, header.and_then(|header| header.value.as_deref())) else {
                return Err(DecodeError::Record(format!(
                    "Unknown magic byte: {place} names no schema. To print it as text, add --property \
                     {}.deserializer=org.apache.kafka.common.serialization.StringDeserializer",
                    part.name()
                )));
            };
            let failed = |error: Error| {
                let problem = format!("cannot decode {place}: {error}");
                if error.is_caused_by_record() { DecodeError::Record(problem) } else { DecodeError::Registry(problem) }
            };
            let schema = self.client.for_subject(&part.subject(&record.topic)).schema(id).await.map_err(failed)?;
            let json = match schema.model() {
                Model::Avro(avro) => avro.decode_as_specified(&payload),
                _ => schema.decode(&payload),
            };
            let json = json.map_err(|cause| DecodeError::Record(format!("cannot decode {place}: {cause}")))?;
            if let Some(ambiguity) = Ambiguity::of(id, &schema, &payload)
                && self.reported.insert(ambiguity.clone())
            {
                let _ = console.complain(format_args!("WARN {ambiguity}"));
            }
            let suffix = self.id_separator.as_ref().map(|separator| format!("{separator}{id}")).unwrap_or_default();
            *field = Some(format!("{json}{suffix}").into());
        }
        Ok(())
    }
}

impl Properties {
    fn new(pairs: &[(String, String)]) -> Self {
        Self(pairs.iter().cloned().collect())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim())
    }

    /// Such as `value.schema`.
    fn of(&self, part: Part, name: &str) -> Option<&str> {
        self.get(&format!("{}.{name}", part.name()))
    }

    fn flag(&self, name: &str, default: bool) -> bool {
        self.get(name).map_or(default, |value| value.eq_ignore_ascii_case("true"))
    }

    fn client(&self) -> Result<Client, String> {
        let lookup = |name: &str| self.get(name).or((name == Config::URL).then_some(DEFAULT_URL)).map(str::to_owned);
        Config::from_settings(&lookup).and_then(Client::new).map_err(|error| error.to_string())
    }

    /// The schema that is given as text or as a file.
    fn definition(&self, format: Format, part: Part) -> Result<Option<Definition>, String> {
        let text = match (self.of(part, "schema"), self.of(part, "schema.file")) {
            (Some(text), _) => text.to_owned(),
            (None, Some(file)) => {
                text_file::read(file, MAX_SCHEMA_BYTES).map_err(|error| format!("cannot read {file}: {error}"))?
            }
            (None, None) => return Ok(None),
        };
        let references = vltava_json::from_str(self.of(part, "refs").unwrap_or("[]"))
            .map_err(|error| format!("{}.refs is not a list of references: {error}", part.name()))?;
        Ok(Some(Definition { format, text, references }))
    }
}

async fn serializer(
    client: &Client,
    format: Format,
    topic: &str,
    part: Part,
    properties: &Properties,
) -> Result<Serializer, String> {
    let name = part.name();
    let failed = |error: Error| format!("cannot use the schema of the {name}: {error}");
    let client = client.for_subject(&part.subject(topic));
    let registers = properties.flag("auto.register.schemas", properties.flag("auto.register", true));
    let uses_latest = properties.flag("use.latest.version", false);
    let found = match (properties.of(part, "schema.id"), properties.definition(format, part)?) {
        (Some(id), _) => {
            client.serializer_by_id(id.parse().map_err(|_| format!("{name}.schema.id must be a number"))?).await
        }
        (None, None) if uses_latest => {
            client.serializer(&subject(topic, part, properties, None)?, Version::Latest).await
        }
        (None, None) => return Err(format!("set --property {name}.schema, {name}.schema.file or {name}.schema.id")),
        (None, Some(definition)) => {
            let record_name = client.parse(&definition).await.map_err(failed)?.record_name();
            let subject = subject(topic, part, properties, record_name.as_deref())?;
            let normalize = properties.flag("normalize.schemas", false);
            let id = match (registers, uses_latest) {
                (true, _) => client.register(&subject, &definition, normalize).await,
                (false, true) => client.version(&subject, Version::Latest).await.map(|found| found.id),
                (false, false) => client.lookup(&subject, &definition, normalize).await.map(|found| found.id),
            };
            client.serializer_by_id(id.map_err(failed)?).await
        }
    };
    let found = found.map_err(failed)?;
    if found.schema().format() != format {
        return Err(format!("schema {} is {}, but this tool writes {format}", found.id(), found.schema().format()));
    }
    match properties.of(part, "schema.full.name") {
        Some(message) => found.with_message(message).map_err(failed),
        None => Ok(found),
    }
}

fn subject(topic: &str, part: Part, properties: &Properties, record_name: Option<&str>) -> Result<String, String> {
    let class = properties.of(part, "subject.name.strategy").unwrap_or("TopicNameStrategy");
    let record_name = properties.of(part, "schema.full.name").or(record_name);
    let record_name = || record_name.ok_or_else(|| format!("{class} needs a {}.schema with a name", part.name()));
    match class.rsplit('.').next() {
        Some("TopicNameStrategy") => Ok(part.subject(topic)),
        Some("RecordNameStrategy") => Ok(record_name()?.to_owned()),
        Some("TopicRecordNameStrategy") => Ok(format!("{topic}-{}", record_name()?)),
        _ => Err(format!("Could not find class {class}: it is none of the built-in subject name strategies")),
    }
}

/// As in Confluent's serializers, `null` becomes a null key or value.
fn encode(serializer: &Serializer, text: Option<Bytes>) -> anyhow::Result<Option<Bytes>> {
    let Some(text) = text else { return Ok(None) };
    Ok(match (Json::parse(str::from_utf8(&text)?)?, serializer.schema().model()) {
        (Json::Null, _) => None,
        (json, Model::Avro(avro)) => Some(wire::join(serializer.id(), &avro.encode_as_specified(&json)?).into()),
        (json, _) => Some(serializer.serialize(&json)?.into()),
    })
}
