//! The producer, and what a commit means under each processing guarantee.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{
    Consumer, ProduceError, Producer, ProducerRecord, RecordMetadata, TransactionError, TransactionFailure,
    TransactionVersion, TransactionalProducer,
};
use vltava_types::{ErrorCode, Uuid};

use super::barriers::Commits;
use super::own_writes::Acknowledged;
use crate::config::Config;
use crate::{Error, Result};

pub(super) struct Writer {
    guarantee: Guarantee,
    /// The first failure of each topic that was written.
    failures: BTreeMap<String, Arc<OnceLock<ProduceError>>>,
    /// Present under version 1 of the transaction protocol.
    waits: Option<Waits>,
}

/// Under version 1 of the protocol, a transaction's first write to each partition waits for the coordinator. These waits
/// extend the commit interval. Otherwise they would use it up, and each transaction would hold only a few records.
struct Waits {
    total: Duration,
    /// Leaves most of the transaction's timeout to the commit.
    limit: Duration,
}

impl Waits {
    fn new(commit_interval: Duration, transaction_timeout: Duration) -> Self {
        Self { total: Duration::ZERO, limit: transaction_timeout.saturating_sub(commit_interval) / 4 }
    }

    fn add(&mut self, wait: Duration) {
        self.total = (self.total + wait).min(self.limit);
    }
}

enum Guarantee {
    AtLeastOnce(Producer),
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
        let settings = config.producer.clone();
        let security = config.security.clone();
        let Some(mut transaction) = config.transaction.clone() else {
            let producer = Producer::with_security(settings, security).discard_on_drop();
            return Ok(Self { guarantee: Guarantee::AtLeastOnce(producer), failures: BTreeMap::new(), waits: None });
        };
        transaction.transactional_id = format!("{}-{instance_id}", transaction.transactional_id);
        let waits = Waits::new(config.commit_interval, transaction.timeout);
        let producer = TransactionalProducer::init_with_security(settings, transaction, security).await?;
        let waits = (producer.version() == TransactionVersion::V1).then_some(waits);
        Ok(Self { guarantee: Guarantee::ExactlyOnce(Box::new(producer)), failures: BTreeMap::new(), waits })
    }

    /// How much later than the commit interval the next commit is due.
    pub(super) fn commit_delay(&self) -> Duration {
        self.waits.as_ref().map_or(Duration::ZERO, |waits| waits.total)
    }

    /// Queues a record.
    pub(super) async fn send(&mut self, record: ProducerRecord, receipt: Option<Receipt>) -> Result<()> {
        let on_written = move |written: &RecordMetadata| match (receipt, written.offset) {
            (Some(Receipt::Changelog(end)), Some(offset)) => _ = end.fetch_max(offset.0 + 1, Ordering::Relaxed),
            (Some(Receipt::Input(acknowledged)), _) => acknowledged.add(written),
            _ => {}
        };
        let failure = match self.failures.get(&record.topic) {
            Some(failure) => Arc::clone(failure),
            None => Arc::clone(self.failures.entry(record.topic.clone()).or_default()),
        };
        if failure.get().is_some() {
            return self.check();
        }
        let reported = Arc::clone(&failure);
        let report = move |outcome| match outcome {
            Ok(written) => on_written(&written),
            Err(cause) => _ = reported.set(cause),
        };
        let timed = self.waits.as_mut().map(|waits| (waits, Instant::now()));
        let sent = match &mut self.guarantee {
            Guarantee::AtLeastOnce(producer) => producer.produce(record, report).await,
            Guarantee::ExactlyOnce(producer) => match producer.produce(record, report).await {
                Ok(()) => Ok(()),
                Err(TransactionError::Abortable(TransactionFailure::Record(cause))) => Err(cause),
                Err(TransactionError::Abortable(TransactionFailure::Refused(
                    code @ ErrorCode::TopicAuthorizationFailed,
                ))) => Err(ProduceError::Refused(code)),
                Err(error) => return Err(error.into()),
            },
        };
        if let Some((waits, began)) = timed {
            waits.add(began.elapsed());
        }
        let Err(cause) = sent else { return Ok(()) };
        // A transaction repeats the failure of an earlier record, which may be of another topic.
        self.check()?;
        let _ = failure.set(cause);
        self.check()
    }

    /// Called before changelog records are sent. Without a transaction, a window's tombstone must not be written before
    /// its final result is.
    pub(super) async fn secure_output(&mut self) -> Result<()> {
        if let Guarantee::AtLeastOnce(producer) = &self.guarantee {
            producer.flush().await;
        }
        self.check()
    }

    /// Commits the input offsets with, or after, all records so far.
    pub(super) async fn commit(&mut self, consumer: &mut Consumer, offsets: Commits) -> Result<()> {
        if let Some(waits) = &mut self.waits {
            waits.total = Duration::ZERO;
        }
        if let Guarantee::ExactlyOnce(producer) = &mut self.guarantee {
            // The offsets fence a member that has lost its partitions, so every transaction has some.
            assert!(!offsets.is_empty(), "a task that has written has read");
            if let Err(error) = producer.flush().await {
                self.check()?;
                return Err(error.into());
            }
            producer.send_offsets(offsets, &consumer.group_metadata()?).await?;
            return Ok(producer.commit().await?);
        }
        self.secure_output().await?;
        Ok(consumer.commit_offsets(offsets).await?)
    }

    /// Abandons the records since the last commit.
    pub(super) async fn abandon(self) {
        match self.guarantee {
            // A changelog record must not arrive after the restoration that follows.
            Guarantee::AtLeastOnce(producer) => producer.flush().await,
            // If this fails, the next producer or the transaction's timeout ends it.
            Guarantee::ExactlyOnce(mut producer) => _ = producer.abort().await,
        }
    }

    fn check(&self) -> Result<()> {
        match self.failures.iter().find_map(|(topic, failure)| Some((topic, failure.get()?))) {
            Some((topic, cause)) => Err(Error::Produce { topic: topic.clone(), cause: cause.clone() }),
            None => Ok(()),
        }
    }
}

/// Adds the remedy to an error that stops the instance, if it is specific to transactions.
pub(super) fn with_remedy(error: Error, config: &Config) -> Error {
    let cause = match error {
        Error::Transaction(cause) => cause,
        Error::Produce {
            cause: ProduceError::Refused(ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced),
            ..
        } if config.transaction.is_some() => TransactionError::Fenced,
        error => return error,
    };
    let id = &config.processing.application_id;
    let remedy = match &cause {
        TransactionError::Fatal(TransactionFailure::NotAllowed)
        | TransactionError::Abortable(TransactionFailure::NotAllowed) => {
            format!("allow the application's ids with `vltava acls allow USER write --transactional-id {id}- --prefix`")
        }
        TransactionError::Fatal(TransactionFailure::Refused(ErrorCode::InvalidTransactionTimeout)) => {
            "lower transaction.timeout.ms to the brokers' transaction.max.timeout.ms".to_owned()
        }
        TransactionError::TimedOut(_) => "check that the brokers are running, and that they are at least as many as \
             their transaction.state.log.replication.factor and transaction.state.log.min.isr"
            .to_owned(),
        TransactionError::Fenced => {
            "raise transaction.timeout.ms above the time that the slowest record takes".to_owned()
        }
        _ => return cause.into(),
    };
    Error::ExactlyOnce { cause, remedy }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_delay_a_commit_only_within_the_transaction_timeout() {
        let mut waits = Waits::new(Duration::from_secs(2), Duration::from_secs(10));
        let totals = [500, 700, 5_000].map(|wait| {
            waits.add(Duration::from_millis(wait));
            waits.total.as_millis()
        });
        assert_eq!(totals, [500, 1_200, 2_000]);
    }
}
