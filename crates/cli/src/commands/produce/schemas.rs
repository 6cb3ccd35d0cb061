//! Encodes the JSON of `vltava produce` with registered schemas.

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use vltava_admin::schemas::subject_and_version;
use vltava_client::ProducerRecord;
use vltava_schema::wire::Part;
use vltava_schema::{Format, Json, Schema};
use vltava_schema_client::{Client, Error, Serializer};

use super::replay::Schemas;
use crate::commands::Common;
use crate::commands::registry::Registry;

#[derive(Debug, Args)]
pub struct SchemaOptions {
    /// Read values as JSON, and encode them with a registered schema: SUBJECT, SUBJECT:VERSION or an id [default: the
    /// latest of TOPIC-value].
    #[arg(long, value_name = "SCHEMA", num_args = 0..=1, default_missing_value = "")]
    schema: Option<String>,
    /// The same for keys [default: the latest of TOPIC-key].
    #[arg(long, value_name = "SCHEMA", num_args = 0..=1, default_missing_value = "")]
    key_schema: Option<String>,
    /// The Protobuf message of values [default: the schema's first].
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// The Protobuf message of keys.
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: Registry,
}

#[derive(Default)]
pub struct Encoder {
    key: Option<Serializer>,
    value: Option<Serializer>,
}

impl SchemaOptions {
    /// In `--schema '{"id": 1}'`, the option has taken a value. This returns that value, and selects the default schema.
    pub fn take_misplaced_value(&mut self) -> anyhow::Result<Option<String>> {
        let mut options = [&mut self.schema, &mut self.key_schema].into_iter().flatten();
        let value = options.find(|text| text.trim_start().starts_with(['{', '[', '"'])).map(std::mem::take);
        anyhow::ensure!(
            !value.as_deref().is_some_and(resembles_schema),
            "--schema takes a subject or an id: register this schema with `vltava schemas register`, or if it is a value, put it before the option"
        );
        Ok(value)
    }

    pub async fn encoder(&self, topic: &str, common: &Common, pairs: &[String]) -> anyhow::Result<Encoder> {
        if self.schema.is_none() && self.key_schema.is_none() {
            return Ok(Encoder::default());
        }
        let client = self.registry.connect(common, pairs).await?;
        Ok(Encoder {
            key: serializer(&client, &self.key_schema, &self.key_message, Part::Key.subject(topic)).await?,
            value: serializer(&client, &self.schema, &self.message, Part::Value.subject(topic)).await?,
        })
    }
}

impl Encoder {
    pub fn schemas(&self) -> Schemas {
        Schemas { key: self.key.is_some(), value: self.value.is_some() }
    }

    /// A blank line holds no JSON value.
    pub fn skips(&self, line: &[u8]) -> bool {
        self.value.is_some() && line.trim_ascii().is_empty()
    }

    pub fn encode(&self, record: ProducerRecord) -> anyhow::Result<ProducerRecord> {
        let key = encode(self.key.as_ref(), record.key).context("key")?;
        Ok(ProducerRecord { key, value: encode(self.value.as_ref(), record.value)?, ..record })
    }
}

fn resembles_schema(text: &str) -> bool {
    let has_keyword = Json::parse(text).is_ok_and(|json| json.get("type").or(json.get("$schema")).is_some());
    has_keyword && [Format::Avro, Format::Json].into_iter().any(|format| Schema::parse(format, text, &[]).is_ok())
}

async fn serializer(
    client: &Client,
    schema: &Option<String>,
    message: &Option<String>,
    default_subject: String,
) -> anyhow::Result<Option<Serializer>> {
    let Some(schema) = schema else { return Ok(None) };
    let (subject, version) = subject_and_version(if schema.is_empty() { &default_subject } else { schema });
    let client = client.for_subject(&default_subject);
    let found = match schema.parse() {
        Ok(id) => client.serializer_by_id(id).await,
        Err(_) => client.serializer(subject, version).await,
    };
    if found.as_ref().is_err_and(|error| error.code() == Some(Error::SUBJECT_NOT_FOUND)) {
        anyhow::bail!(
            "the subject {subject} does not exist; register a schema with `vltava schemas register {default_subject} FILE`"
        );
    }
    Ok(Some(if let Some(message) = message { found?.with_message(message)? } else { found? }))
}

/// As in Confluent's serializers, `null` becomes a null key or value.
fn encode(serializer: Option<&Serializer>, text: Option<Bytes>) -> anyhow::Result<Option<Bytes>> {
    let (Some(serializer), Some(bytes)) = (serializer, &text) else { return Ok(text) };
    Ok(match Json::parse(str::from_utf8(bytes).context("JSON must be UTF-8")?)? {
        Json::Null => None,
        json => Some(serializer.serialize(&json)?.into()),
    })
}
