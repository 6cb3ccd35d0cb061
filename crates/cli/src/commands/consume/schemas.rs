//! Decodes the records that name a schema, and selects records by their fields.
//!
//! The registry is looked up at the first such record, so other topics cost nothing.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use clap::Args;
use tokio::time::Instant;
use vltava_admin::records::decoding::{self, DecodeError, Decoded, GROUP_TOPIC, PAUSE, schema_id, with_json};
use vltava_admin::records::filter::Filter;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;

use super::Consume;
use crate::commands::registry::{NOT_FOUND, Registry};
use crate::commands::report::Format;
use crate::console::Console;

const MAX_WARNINGS: usize = 5;

#[derive(Debug, Args)]
pub struct SchemaOptions {
    /// Only records that pass this filter of their decoded or JSON fields, such as customer.name=Ann or 'total > 10 and
    /// not (key = "test" or headers.region ~ eu)'. May be repeated.
    #[arg(long = "where", value_name = "FILTER", value_parser = |text: &str| Filter::parse_within(text, Part::Value))]
    value_filters: Vec<Filter>,
    /// The same, with paths that begin in the key. The path . is the whole key.
    #[arg(long = "where-key", value_name = "FILTER", value_parser = |text: &str| Filter::parse_within(text, Part::Key))]
    key_filters: Vec<Filter>,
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
    records: decoding::Decoder,
    /// When the registry may be looked for. `None` once the cluster has said whether it has one.
    next_lookup: Option<Instant>,
    failures: usize,
    filters: Vec<Filter>,
    searched: u64,
    has_match: bool,
    printed_warnings: BTreeSet<String>,
}

impl Contents {
    pub fn apply<'a>(&self, record: &'a ConsumerRecord) -> Cow<'a, ConsumerRecord> {
        with_json(record, self.key.as_ref(), self.value.as_ref())
    }
}

impl<'a> Decoder<'a> {
    pub fn new(arguments: &'a Consume) -> Self {
        Self {
            arguments,
            records: decoding::Decoder::new(None),
            next_lookup: Some(Instant::now()),
            failures: 0,
            filters: arguments.schemas.value_filters.iter().chain(&arguments.schemas.key_filters).cloned().collect(),
            searched: 0,
            has_match: false,
            printed_warnings: BTreeSet::new(),
        }
    }

    /// Prints each warning of the filters once.
    pub fn warn(&mut self, console: &mut Console<'_>) -> anyhow::Result<()> {
        for warning in self.filters.iter().flat_map(Filter::warnings) {
            if self.printed_warnings.insert(warning.clone()) {
                console.complain(format_args!("warning: {warning}"))?;
            }
        }
        Ok(())
    }

    pub fn finish(&mut self, console: &mut Console<'_>) -> anyhow::Result<()> {
        self.warn(console)?;
        if !self.filters.is_empty() && !self.has_match {
            console.complain(format_args!("no record matches the filter ({} searched)", self.searched))?;
        }
        Ok(())
    }

    /// `None` if a filter excludes the record.
    pub async fn select(
        &mut self,
        record: &ConsumerRecord,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Option<Contents>> {
        let Consume { schemas: options, values, format, common, .. } = self.arguments;
        // Scripts read the records of groups as bytes.
        let is_for_script = &*record.topic == GROUP_TOPIC && common.output != Format::Table;
        let decodes = options.decode || !(options.raw || *values || format.is_some() || is_for_script);
        let mut contents = Contents::default();
        for (part, decoded) in [(Part::Value, &mut contents.value), (Part::Key, &mut contents.key)] {
            if self.is_searched(part) {
                *decoded = self.decode(record, part, console).await?;
            }
        }
        self.searched += 1;
        let searched = contents.apply(record);
        if !self.filters.iter_mut().all(|filter| filter.matches(&searched)) {
            return Ok(None);
        }
        self.has_match = true;
        for (part, is_shown, decoded) in
            [(Part::Value, decodes, &mut contents.value), (Part::Key, decodes && !values, &mut contents.key)]
        {
            if !is_shown {
                *decoded = None;
            } else if !self.is_searched(part) {
                *decoded = self.decode(record, part, console).await?;
            }
        }
        Ok(Some(contents))
    }

    fn is_searched(&self, part: Part) -> bool {
        self.filters.iter().any(|filter| filter.reads(part))
    }

    /// A failure ends the command if it would falsify the result, and is a warning otherwise.
    async fn decode(
        &mut self,
        record: &ConsumerRecord,
        part: Part,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Option<Decoded>> {
        let is_demanded = self.arguments.schemas.decode;
        let is_searched = self.is_searched(part);
        let found = match schema_id(record, part) {
            Some(_) => self.find_registry(is_demanded || is_searched).await,
            None => Ok(()),
        };
        let (is_caused_by_record, error) = match found {
            Err(error) => (false, error),
            Ok(()) => match self.records.decode(record, part, is_searched).await {
                Ok(decoded) => {
                    if let Some(ambiguity) = self.records.ambiguity.take()
                        && self.printed_warnings.insert(ambiguity.to_string())
                    {
                        console.complain(format_args!("warning: {ambiguity}"))?;
                    }
                    return Ok(decoded);
                }
                Err(DecodeError::Skipped(_)) => return Ok(None),
                Err(error) => (error.is_caused_by_record(), error.into()),
            },
        };
        // Binary keys are common, and some start like a frame.
        if part == Part::Key && !is_searched && is_caused_by_record {
            return Ok(None);
        }
        let place =
            format!("cannot decode the {} of {} at {}:{}", part.name(), record.topic, record.partition, record.offset);
        if is_demanded || (is_searched && !is_caused_by_record) {
            return Err(error).context(place);
        }
        self.failures += 1;
        if self.failures <= MAX_WARNINGS {
            let last = if self.failures == MAX_WARNINGS { "; further such records are not reported" } else { "" };
            console.complain(format_args!("warning: {place}: {error:#}{last}"))?;
        }
        Ok(None)
    }

    async fn find_registry(&mut self, is_needed: bool) -> anyhow::Result<()> {
        if self.next_lookup.is_some_and(|time| is_needed || time <= Instant::now()) {
            let Consume { schemas, common, settings, .. } = self.arguments;
            let found = Box::pin(schemas.registry.find(common, settings)).await;
            self.next_lookup = found.is_err().then(|| Instant::now() + PAUSE);
            self.records.registry = found?;
        }
        ensure!(!is_needed || self.records.registry.is_some(), NOT_FOUND);
        Ok(())
    }
}
