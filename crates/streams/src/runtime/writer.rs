//! The producer, and what a commit means under each processing guarantee.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use vltava_client::{
    Consumer, ProduceError, Producer, ProducerRecord, RecordMetadata, TopicPartition, TransactionalProducer,
};
use vltava_types::{Offset, Uuid};

use super::own_writes::Acknowledged;
use crate::config::Config;
use crate::{Error, Result};

pub(super) enum Writer {
    AtLeastOnce { producer: Producer, failures: BTreeMap<String, Arc<OnceLock<ProduceError>>> },
    ExactlyOnce(Box<TransactionalProducer>),
}

/// Where to report the offset of an acknowledged record.
pub(super) enum Receipt {
    /// The end of a changelog, which is raised to the offset after the record.
    Changelog(Arc<AtomicI64>),
    /// An input of this instance.
    Input(Arc<Acknowledged>),
}

impl Writer {
    /// With exactly-once processing, this ends the instance's previous transaction.
    pub(super) async fn connect(config: &Config, instance_id: Uuid) -> Result<Self> {
        let (settings, security) = (config.producer.clone(), config.security.clone());
        let Some(mut transaction) = config.transaction.clone() else {
            let producer = Producer::with_security(settings, security).discard_on_drop();
            return Ok(Self::AtLeastOnce { producer, failures: BTreeMap::new() });
        };
        transaction.transactional_id = format!("{}-{instance_id}", transaction.transactional_id);
        let producer = TransactionalProducer::init_with_security(settings, transaction, security).await?;
        Ok(Self::ExactlyOnce(Box::new(producer)))
    }

    /// Queues a record.
    pub(super) async fn send(&mut self, record: ProducerRecord, receipt: Option<Receipt>) -> Result<()> {
        let on_written = move |written: &RecordMetadata| match (receipt, written.offset) {
            (Some(Receipt::Changelog(end)), Some(offset)) => _ = end.fetch_max(offset.0 + 1, Ordering::Relaxed),
            (Some(Receipt::Input(acknowledged)), _) => acknowledged.add(written),
            _ => {}
        };
        match self {
            Self::ExactlyOnce(producer) => {
                Ok(producer.produce(record, |outcome| _ = outcome.as_ref().map(on_written)).await?)
            }
            Self::AtLeastOnce { producer, failures } => {
                let failure = match failures.get(&record.topic) {
                    Some(failure) => Arc::clone(failure),
                    None => Arc::clone(failures.entry(record.topic.clone()).or_default()),
                };
                if failure.get().is_some() {
                    return self.check();
                }
                let reported = Arc::clone(&failure);
                let report = move |outcome| match outcome {
                    Ok(written) => on_written(&written),
                    Err(cause) => _ = reported.set(cause),
                };
                let Err(cause) = producer.produce(record, report).await else { return Ok(()) };
                let _ = failure.set(cause);
                self.check()
            }
        }
    }

    /// Called before changelog records are sent. Without a transaction, a window's tombstone must not be written before
    /// its final result is.
    pub(super) async fn secure_output(&mut self) -> Result<()> {
        if let Self::AtLeastOnce { producer, .. } = self {
            producer.flush().await;
        }
        self.check()
    }

    /// Commits the input offsets with, or after, all records so far.
    pub(super) async fn commit(
        &mut self,
        consumer: &mut Consumer,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Result<()> {
        if let Self::ExactlyOnce(producer) = self {
            // The offsets fence a member that has lost its partitions, so every transaction has some.
            assert!(!offsets.is_empty(), "a task that has written has read");
            producer.flush().await?;
            producer.send_offsets(offsets, &consumer.group_metadata()?).await?;
            return Ok(producer.commit().await?);
        }
        self.secure_output().await?;
        Ok(consumer.commit_offsets(offsets).await?)
    }

    /// Abandons the records since the last commit.
    pub(super) async fn abandon(self) {
        match self {
            // A changelog record must not arrive after the restoration that follows.
            Self::AtLeastOnce { producer, .. } => producer.flush().await,
            // If this fails, the next producer or the transaction's timeout ends it.
            Self::ExactlyOnce(mut producer) => _ = producer.abort().await,
        }
    }

    fn check(&self) -> Result<()> {
        let Self::AtLeastOnce { failures, .. } = self else { return Ok(()) };
        match failures.iter().find_map(|(topic, failure)| Some((topic, failure.get()?))) {
            Some((topic, cause)) => Err(Error::Produce { topic: topic.clone(), cause: cause.clone() }),
            None => Ok(()),
        }
    }
}
