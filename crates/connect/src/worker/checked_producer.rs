//! A producer whose failures are not missed.

use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use vltava_client::{ProduceError, Producer, ProducerRecord, RecordMetadata};
use vltava_types::ErrorCode;

use super::accepted;
use super::clients::Clients;
use super::epoch_guard::{Epoch, Guard, Outcome};

/// A producer that remembers its first failure.
pub(super) struct CheckedProducer {
    producer: Producer,
    failure: FirstFailure,
    guard: Option<Box<Guard>>,
}

/// The first record that was not acknowledged: why, and its size.
#[derive(Clone, Default)]
pub(super) struct FirstFailure(Arc<OnceLock<(ProduceError, usize)>>);

/// A broker refused a record among others, because a topic's settings changed or compression hid its size.
#[derive(Debug, thiserror::Error)]
#[error("a record was refused after later ones were sent: {error}; the restart looks for it")]
pub(super) struct LateRefusal {
    error: ProduceError,
    /// The record has at least this size.
    pub(super) min_bytes: usize,
}

impl CheckedProducer {
    pub(super) fn new(clients: &Clients) -> Self {
        Self { producer: clients.producer(), failure: FirstFailure::default(), guard: None }
    }

    /// A producer that fences those with an earlier epoch, unless its settings turn idempotence off.
    pub(super) fn fencing(clients: &Clients, epoch: &Epoch) -> Self {
        let config = clients.producer.clone();
        let security = clients.producer_security.clone();
        Self {
            producer: Producer::with_fixed_epoch(config, security, epoch.producer_id, epoch.producer_epoch)
                .discard_on_drop(),
            failure: FirstFailure::default(),
            guard: Some(Box::new(Guard::new(epoch, clients.producers_admin()))),
        }
    }

    /// Calls `on_acknowledged` once the record is written.
    pub(super) async fn send(
        &self,
        record: ProducerRecord,
        on_acknowledged: impl FnOnce() + Send + 'static,
    ) -> anyhow::Result<()> {
        self.failure.check()?;
        let report = self.failure.report(&record, on_acknowledged);
        let size = accepted::size(&record);
        let check = self.check_of(&record).await?;
        self.producer
            .produce(record, move |outcome| report(check(outcome)))
            .await
            .map_err(|error| classify(error, size))
    }

    /// Waits for the earlier records, and then for this one. The inner error is a refusal of this very record.
    pub(super) async fn send_alone(&self, record: ProducerRecord) -> anyhow::Result<Result<(), ProduceError>> {
        self.flush().await?;
        let check = self.check_of(&record).await?;
        let outcome = async {
            let acknowledged = self.producer.send(record).await?;
            self.producer.flush().await;
            check(acknowledged.await).map(drop)
        };
        match outcome.await {
            Err(error) if !is_refusal(&error) => Err(classify(error, 0)),
            outcome => Ok(outcome),
        }
    }

    /// Succeeds only if every record so far was acknowledged.
    pub(super) async fn flush(&self) -> anyhow::Result<()> {
        self.producer.flush().await;
        self.failure.check()
    }

    /// Writes a tombstone for `key` to every partition, after which they reject earlier epochs.
    pub(super) async fn fence(&self, topic: &str, key: &'static str) -> anyhow::Result<()> {
        let guard = self.guard.as_ref().context("the producer has no epoch")?.of_topic(topic).await?;
        anyhow::ensure!(!guard.ends.is_empty(), "topic {topic} does not exist yet");
        for partition in guard.ends.keys() {
            let topic = topic.to_owned();
            let partition = Some(*partition);
            let key = Some(key.into());
            self.send(ProducerRecord { topic, partition, key, ..ProducerRecord::default() }, || ()).await?;
        }
        self.flush().await
    }

    async fn check_of(
        &self,
        record: &ProducerRecord,
    ) -> anyhow::Result<impl FnOnce(Outcome) -> Outcome + Send + use<>> {
        let guard = match &self.guard {
            Some(guard) => Some(guard.of_topic(&record.topic).await?),
            None => None,
        };
        Ok(move |outcome| match guard {
            Some(guard) => guard.check(outcome),
            None => outcome,
        })
    }
}

impl FirstFailure {
    /// The callback for a record.
    pub(super) fn report<F: FnOnce() + Send + 'static>(
        &self,
        record: &ProducerRecord,
        on_acknowledged: F,
    ) -> impl FnOnce(Result<RecordMetadata, ProduceError>) + Send + use<F> {
        let first = Arc::clone(&self.0);
        let size = accepted::size(record);
        move |outcome| match outcome {
            Ok(_) => on_acknowledged(),
            Err(error) => _ = first.set((error, size)),
        }
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        self.0.get().map_or(Ok(()), |(error, size)| Err(classify(error.clone(), *size)))
    }
}

/// Whether the record itself is the cause, so that sending it again would fail again.
pub(super) const fn is_refusal(error: &ProduceError) -> bool {
    use ErrorCode::{InvalidRecord, InvalidTimestamp};
    is_too_large(error)
        || matches!(
            error,
            ProduceError::NoSuchPartition { .. } | ProduceError::Refused(InvalidRecord | InvalidTimestamp)
        )
}

/// The producer splits a batch that is too large. Any other refusal fails the valid records of the batch too.
const fn is_too_large(error: &ProduceError) -> bool {
    use ErrorCode::{MessageTooLarge, RecordListTooLarge};
    matches!(error, ProduceError::TooLarge { .. } | ProduceError::Refused(MessageTooLarge | RecordListTooLarge))
}

fn classify(error: ProduceError, size: usize) -> anyhow::Error {
    match is_refusal(&error) {
        true => LateRefusal { min_bytes: if is_too_large(&error) { size } else { 0 }, error }.into(),
        false => anyhow::anyhow!("cannot produce a record: {error}"),
    }
}
