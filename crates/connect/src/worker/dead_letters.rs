//! A sink's dead-letter topic (KIP-298).

use std::sync::Arc;

use anyhow::Context as _;
use vltava_client::{ConsumerRecord, ProduceError, ProducerRecord};
use vltava_connect_api::{Config, ConfigError, Properties};
use vltava_host::clock;
use vltava_protocol::batch::RecordHeader;

use super::accepted::Accepted;
use super::checked_producer::CheckedProducer;
use super::clients::Clients;
use super::context::Context;

pub(super) struct DeadLetters {
    options: DeadLetterOptions,
    producer: CheckedProducer,
    accepted: Accepted,
}

pub(super) struct DeadLetterOptions {
    topic: String,
    replication_factor: i16,
    has_context_headers: bool,
}

/// Where a record failed.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    KeyConverter,
    ValueConverter,
    Transformation,
    TaskPut,
}

impl DeadLetterOptions {
    pub(super) const TOPIC: &str = "errors.deadletterqueue.topic.name";
    pub(super) const REPLICATION_FACTOR: &str = "errors.deadletterqueue.topic.replication.factor";
    pub(super) const HEADERS: &str = "errors.deadletterqueue.context.headers.enable";

    pub(super) fn new(config: &Config) -> Result<Option<Self>, ConfigError> {
        let replication_factor = config.number(Self::REPLICATION_FACTOR, -1)?;
        let has_context_headers = config.flag(Self::HEADERS)?;
        Ok(config.get(Self::TOPIC).map(|topic| Self {
            topic: topic.to_owned(),
            replication_factor,
            has_context_headers,
        }))
    }
}

impl DeadLetters {
    pub(super) async fn open(options: DeadLetterOptions, clients: &Clients) -> anyhow::Result<Self> {
        clients.ensure_topic(&options.topic, 1, options.replication_factor, &Properties::new()).await?;
        Ok(Self { options, producer: CheckedProducer::new(clients), accepted: Accepted::new(&clients.producer) })
    }

    /// If the topic refuses the record, that is a gap, and a letter without the record says where it is.
    pub(super) async fn send(
        &mut self,
        context: &Context<'_>,
        record: &ConsumerRecord,
        stage: Stage,
        cause: &str,
    ) -> anyhow::Result<()> {
        let facts = || context_headers(context, record, stage, cause);
        let mut letter = ProducerRecord {
            topic: self.options.topic.clone(),
            partition: None,
            timestamp: Some(record.timestamp).filter(|timestamp| timestamp.0 >= 0),
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record.headers.clone(),
        };
        letter.headers.extend(self.options.has_context_headers.then(facts).into_iter().flatten());
        let Err(refusal) = self.write(context, letter).await? else { return Ok(()) };
        let topic = self.options.topic.clone();
        let place = place(record);
        context.on_gap(format!("the dead-letter topic {topic} refused {place}: {refusal}"));
        let key = Some(place.into());
        let headers = facts().into();
        let _reported =
            self.write(context, ProducerRecord { topic, key, headers, ..ProducerRecord::default() }).await?;
        Ok(())
    }

    async fn write(
        &mut self,
        context: &Context<'_>,
        letter: ProducerRecord,
    ) -> anyhow::Result<Result<(), ProduceError>> {
        let status = Arc::clone(context.status);
        let count = move || status.update(|report| report.dead_letters += 1);
        if self.accepted.covers(&letter, clock::now()) {
            return self.producer.send(letter, count).await.map(Ok).with_context(|| self.failure());
        }
        let outcome = self.producer.send_alone(letter.clone()).await.with_context(|| self.failure())?;
        if outcome.is_ok() {
            self.accepted.insert(&letter);
            count();
        }
        Ok(outcome)
    }

    /// Must succeed before the offsets of the dead letters are committed.
    pub(super) async fn flush(&self) -> anyhow::Result<()> {
        self.producer.flush().await.with_context(|| self.failure())
    }

    fn failure(&self) -> String {
        format!("cannot write to the dead-letter topic {}", self.options.topic)
    }
}

pub(super) fn place(record: &ConsumerRecord) -> String {
    format!("the record at topic {}, partition {}, offset {}", record.topic, record.partition, record.offset.0)
}

fn context_headers(context: &Context<'_>, record: &ConsumerRecord, stage: Stage, cause: &str) -> [RecordHeader; 7] {
    let stage = match stage {
        Stage::KeyConverter => "KEY_CONVERTER",
        Stage::ValueConverter => "VALUE_CONVERTER",
        Stage::Transformation => "TRANSFORMATION",
        Stage::TaskPut => "TASK_PUT",
    };
    let facts = [
        ("topic", record.topic.to_string()),
        ("partition", record.partition.to_string()),
        ("offset", record.offset.0.to_string()),
        ("connector.name", context.name.to_owned()),
        ("task.id", "0".to_owned()),
        ("stage", stage.to_owned()),
        ("exception.message", context.scrub(cause.to_owned())),
    ];
    facts
        .map(|(name, value)| RecordHeader { key: format!("__connect.errors.{name}").into(), value: Some(value.into()) })
}
