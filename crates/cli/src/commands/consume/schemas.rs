//! Decodes the records that name a schema, and selects records by their fields.
//!
//! The registry is looked up at the first such record, so other topics cost nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use clap::Args;
use tokio::time::Instant;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::{self, Part, SchemaId};
use vltava_schema::{FieldFilter, Json};
use vltava_schema_client::{Client, Decoded, Error};

use super::Consume;
use crate::commands::registry::{NOT_FOUND, Registry};
use crate::console::Console;

/// After the registry has failed, records with uncached schemas stay undecoded for this long.
const PAUSE: Duration = Duration::from_secs(15);
const MAX_WARNINGS: usize = 5;
/// After this many keys with unknown ids, keys are taken to be binary unless their schema is cached.
const MAX_UNKNOWN_KEYS: usize = 100;

#[derive(Debug, Args)]
pub struct SchemaOptions {
    /// Only records whose decoded or JSON value has this field: PATH=VALUE, or PATH~TEXT for a part of it, as in
    /// customer.name=Ann. May be repeated.
    #[arg(long = "where", value_name = "FILTER")]
    value_filters: Vec<FieldFilter>,
    /// The same for the key. The path . is the whole key.
    #[arg(long = "where-key", value_name = "FILTER")]
    key_filters: Vec<FieldFilter>,
    /// Decode Avro, Protobuf and JSON Schema records also for --values and --format, and stop if that fails.
    #[arg(long)]
    decode: bool,
    /// Show the bytes of records, and never decode them.
    #[arg(long, conflicts_with = "decode")]
    raw: bool,
    #[command(flatten)]
    registry: Registry,
}

/// What to show instead of a record's bytes.
#[derive(Default)]
pub struct Contents {
    pub key: Option<Decoded>,
    pub value: Option<Decoded>,
}

pub struct Decoder<'a> {
    arguments: &'a Consume,
    /// The inner `None` is a cluster without a registry.
    client: Option<Option<Client>>,
    paused_until: Option<Instant>,
    warnings: usize,
    unknown_keys: usize,
    /// For each path that was searched, whether any record had it.
    paths: BTreeMap<&'a str, bool>,
}

impl<'a> Decoder<'a> {
    pub const fn new(arguments: &'a Consume) -> Self {
        Self { arguments, client: None, paused_until: None, warnings: 0, unknown_keys: 0, paths: BTreeMap::new() }
    }

    /// A misspelled path would otherwise look like a search without matches.
    pub fn finish(&self, console: &mut Console<'_>) -> anyhow::Result<()> {
        for (path, _) in self.paths.iter().filter(|(_, was_found)| !**was_found) {
            console.complain(format_args!("warning: no searched record has the field {path}"))?;
        }
        Ok(())
    }

    /// `None` if a filter excludes the record.
    pub async fn select(
        &mut self,
        record: &ConsumerRecord,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Option<Contents>> {
        let Consume { schemas: options, values, format, .. } = self.arguments;
        let decodes = options.decode || !(options.raw || *values || format.is_some());
        let mut contents = Contents::default();
        for (part, bytes, filters, is_shown, shown) in [
            (Part::Value, &record.value, &options.value_filters, decodes, &mut contents.value),
            (Part::Key, &record.key, &options.key_filters, decodes && !values, &mut contents.key),
        ] {
            let decoded = match bytes {
                Some(bytes) if is_shown || !filters.is_empty() => {
                    self.decode(record, part, bytes, !filters.is_empty(), console).await?
                }
                _ => None,
            };
            let test = |json: &Json| {
                filters.iter().all(|filter| {
                    let was_found = self.paths.entry(filter.path()).or_default();
                    *was_found = *was_found || filter.has_path(json);
                    filter.matches(json)
                })
            };
            if !filters.is_empty() && !matches(test, decoded.as_ref(), bytes.as_ref()) {
                return Ok(None);
            }
            *shown = decoded.filter(|_| is_shown);
        }
        Ok(Some(contents))
    }

    async fn decode(
        &mut self,
        record: &ConsumerRecord,
        part: Part,
        bytes: &[u8],
        is_searched: bool,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Option<Decoded>> {
        let header = record
            .headers
            .iter()
            .rfind(|header| header.key == part.header())
            .and_then(|header| header.value.as_deref());
        // A small number in eight bytes starts like the id 0.
        let Some(id) = wire::schema_id(bytes, header).filter(|id| !matches!(id, SchemaId::Id(..=0))) else {
            return Ok(None);
        };
        // Binary keys are common, and some start like a frame.
        let may_be_binary = part == Part::Key && !is_searched;
        let is_cached = || self.client.iter().flatten().any(|client| client.cached(id).is_some());
        let is_new = may_be_binary && !is_cached();
        if is_new && self.unknown_keys >= MAX_UNKNOWN_KEYS {
            return Ok(None);
        }
        let is_demanded = self.arguments.schemas.decode;
        let error = match self.fetch(id, bytes, header, is_demanded || is_searched).await {
            Ok(decoded) => return Ok(decoded),
            Err(error) => error,
        };
        let cause = error.downcast_ref::<Error>();
        if may_be_binary && cause.is_some_and(Error::is_caused_by_record) {
            self.unknown_keys += usize::from(is_new);
            return Ok(None);
        }
        let place =
            format!("cannot decode the {} of {} at {}:{}", part.name(), record.topic, record.partition, record.offset);
        if is_demanded || (is_searched && !cause.is_some_and(Error::is_caused_by_record)) {
            return Err(error).context(place);
        }
        if cause.is_none_or(Error::is_retriable) {
            self.paused_until = Some(Instant::now() + PAUSE);
        }
        self.warnings += 1;
        if self.warnings <= MAX_WARNINGS {
            let last = if self.warnings == MAX_WARNINGS { "; further such records are not reported" } else { "" };
            console.complain(format_args!("warning: {place}: {error:#}{last}"))?;
        }
        Ok(None)
    }

    async fn fetch(
        &mut self,
        id: SchemaId,
        bytes: &[u8],
        header: Option<&[u8]>,
        is_needed: bool,
    ) -> anyhow::Result<Option<Decoded>> {
        let is_paused = !is_needed && self.paused_until.is_some_and(|end| Instant::now() < end);
        if self.client.is_none() && !is_paused {
            let Consume { schemas, common, settings, .. } = self.arguments;
            self.client = Some(Box::pin(schemas.registry.find(common, settings)).await?);
        }
        match &self.client {
            Some(Some(client)) if !is_paused || client.cached(id).is_some() => Ok(client.decode(bytes, header).await?),
            _ if is_needed => Err(anyhow!(NOT_FOUND)),
            _ => Ok(None),
        }
    }
}

/// Bytes without a schema are searched as JSON, or else as one string.
fn matches(test: impl FnOnce(&Json) -> bool, decoded: Option<&Decoded>, bytes: Option<&Bytes>) -> bool {
    match (decoded, bytes) {
        (Some(decoded), _) => test(&decoded.json),
        (None, Some(bytes)) => {
            str::from_utf8(bytes).is_ok_and(|text| test(&Json::parse(text).unwrap_or_else(|_| text.into())))
        }
        (None, None) => test(&Json::Null),
    }
}
