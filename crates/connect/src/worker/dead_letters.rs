//! A sink's dead-letter topic (KIP-298).

use std::sync::Arc;

use anyhow::Context as _;
use vltava_client::{ConsumerRecord, ProducerRecord};
use vltava_protocol::batch::RecordHeader;

use super::clients::{CheckedProducer, Clients};
use super::supervisor::Context;
use crate::{Config, ConfigError, Properties};

pub(super) struct DeadLetters {
    options: DeadLetterOptions,
    producer: CheckedProducer,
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
        Ok(Self { options, producer: clients.checked_producer() })
    }

    pub(super) async fn send(
        &self,
        context: &Context<'_>,
        record: &ConsumerRecord,
        stage: Stage,
        cause: &str,
    ) -> anyhow::Result<()> {
        let mut headers = record.headers.clone();
        if self.options.has_context_headers {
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
                ("exception.message", cause.to_owned()),
            ];
            let header = |(name, value): (&str, String)| RecordHeader {
                key: format!("__connect.errors.{name}").into(),
                value: Some(value.into()),
            };
            headers.extend(facts.map(header));
        }
        let letter = ProducerRecord {
            topic: self.options.topic.clone(),
            partition: None,
            timestamp: Some(record.timestamp).filter(|timestamp| timestamp.0 >= 0),
            key: record.key.clone(),
            value: record.value.clone(),
            headers,
        };
        let status = Arc::clone(context.status);
        let sent = self.producer.send(letter, move || status.update(|report| report.dead_letters += 1)).await;
        sent.with_context(|| self.failure())
    }

    /// Must succeed before the offsets of the dead letters are committed.
    pub(super) async fn flush(&self) -> anyhow::Result<()> {
        self.producer.flush().await.with_context(|| self.failure())
    }

    fn failure(&self) -> String {
        format!("cannot write to the dead-letter topic {}", self.options.topic)
    }
}
