//! Where a source's records and offsets go.
//!
//! At least once, offsets are written after the records are acknowledged. Exactly once (KIP-618), they go to an offset
//! topic in the records' transaction. If that is not the worker's own store, the store follows, so that the connector
//! can return to it.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::time::Instant;
use vltava_client::producer::{TransactionError, TransactionFailure};
use vltava_client::{ProduceError, ProducerRecord, TransactionalProducer};
use vltava_connect_api::Offsets;

use super::checked_producer::{CheckedProducer, FirstFailure, LateRefusal, is_refusal};
use super::clients::Clients;
use super::context::Context;
use super::distributed::check_compaction;
use super::follower;
use super::offset_topic::{FENCE_KEY, OffsetEncoder, OffsetImage};
use super::shared::Shared;
use super::source_options::SourceOptions;
use super::status::Status;
use super::store::Store;

pub(super) struct Output<'a> {
    worker: &'a Shared,
    connector: &'a str,
    status: &'a Arc<Status>,
    mode: Mode,
    encoder: OffsetEncoder,
    /// `None` if the offsets go only to the offset file.
    topic: Option<String>,
    /// The commits that the worker's store lacks. `None` if `topic` is that store.
    unsaved: Option<Offsets>,
    saved_at: Instant,
}

enum Mode {
    /// With a second producer if the offsets are written with the worker's credentials.
    AtLeastOnce(CheckedProducer, Option<CheckedProducer>),
    ExactlyOnce {
        producer: Box<TransactionalProducer>,
        failure: FirstFailure,
        uncommitted_records: usize,
    },
}

impl<'a> Output<'a> {
    /// A worker that has lost the task may fence its successor, which then restarts, but it writes nothing.
    pub(super) async fn for_task(context: &Context<'a>, options: &SourceOptions) -> anyhow::Result<(Self, Offsets)> {
        context.confirm().await?;
        let opened = Self::open(context.worker, context.name, &context.clients, context.status, options).await?;
        context.confirm().await?;
        Ok(opened)
    }

    /// Fences earlier producers of the connector, and only then reads its committed offsets.
    pub(super) async fn open(
        worker: &'a Shared,
        connector: &'a str,
        clients: &Clients,
        status: &'a Arc<Status>,
        options: &SourceOptions,
    ) -> anyhow::Result<(Self, Offsets)> {
        let mut topic = options.offset_topic.clone();
        let mode = match &worker.store {
            store if worker.config.is_exactly_once => {
                if let Store::Topics(topics) = store {
                    topics.fence_other_tasks(&worker.config, connector, clients).await?;
                }
                let id = worker.config.transactional_id(connector, 0);
                let producer = Box::new(clients.transactional_producer(id).await?);
                Mode::ExactlyOnce { producer, failure: FirstFailure::default(), uncommitted_records: 0 }
            }
            Store::File(_) => Mode::AtLeastOnce(CheckedProducer::new(clients), None),
            Store::Topics(topics) => {
                let [of_task, of_worker] = topics.claim_epoch(connector, clients).await?;
                let producer = CheckedProducer::fencing(clients, &of_task);
                if let Some(topic) = &topic {
                    ensure_topic(worker, clients, topic).await?;
                    producer.fence(topic, FENCE_KEY).await?;
                    Mode::AtLeastOnce(producer, None)
                } else {
                    let offset_producer = CheckedProducer::fencing(&topics.clients, &of_worker);
                    offset_producer.fence(&topics.offsets.topic, FENCE_KEY).await?;
                    Mode::AtLeastOnce(producer, Some(offset_producer))
                }
            }
        };
        let (offsets, encoder) = committed_offsets(worker, connector, clients, topic.as_deref()).await?;
        let mut unsaved = Some(Offsets::default());
        match &worker.store {
            Store::File(file) => {
                file.apply(connector, file.get(connector).deletions());
                file.apply(connector, offsets.clone());
            }
            Store::Topics(topics) if topic.is_none() => (topic, unsaved) = (Some(topics.offsets.topic.clone()), None),
            Store::Topics(_) => {}
        }
        Ok((Self { worker, connector, status, mode, encoder, topic, unsaved, saved_at: Instant::now() }, offsets))
    }

    pub(super) const fn is_transactional(&self) -> bool {
        matches!(self.mode, Mode::ExactlyOnce { .. })
    }

    /// Whether an abort would discard records.
    pub(super) fn is_in_transaction(&self) -> bool {
        matches!(&self.mode, Mode::ExactlyOnce { producer, .. } if producer.is_in_transaction())
    }

    pub(super) async fn send(
        &mut self,
        mut records: impl ExactSizeIterator<Item = ProducerRecord> + DoubleEndedIterator,
    ) -> anyhow::Result<()> {
        let count = records.len();
        match &mut self.mode {
            Mode::AtLeastOnce(producer, _) => {
                let Some(last) = records.next_back() else { return Ok(()) };
                for record in records {
                    producer.send(record, || ()).await?;
                }
                let status = Arc::clone(self.status);
                producer.send(last, move || status.on_progress(count)).await
            }
            Mode::ExactlyOnce { producer, failure, uncommitted_records, .. } => {
                for record in records {
                    let report = failure.report(&record, || ());
                    explain(producer.produce(record, report).await, failure)?;
                }
                *uncommitted_records += count;
                Ok(())
            }
        }
    }

    /// Waits for the earlier records, and then for this one. The inner error is a refusal of this very record, after
    /// which the open transaction is aborted.
    pub(super) async fn send_alone(&mut self, record: ProducerRecord) -> anyhow::Result<Result<(), ProduceError>> {
        match &mut self.mode {
            Mode::AtLeastOnce(producer, _) => {
                Ok(producer.send_alone(record).await?.inspect(|()| self.status.on_progress(1)))
            }
            Mode::ExactlyOnce { producer, failure, uncommitted_records, .. } => {
                explain(producer.flush().await, failure)?;
                let sent = async {
                    producer.send(record).await?;
                    producer.flush().await
                };
                match sent.await {
                    Err(TransactionError::Abortable(TransactionFailure::Record(error))) if is_refusal(&error) => {
                        *uncommitted_records = 0;
                        producer.abort().await?;
                        Ok(Err(error))
                    }
                    outcome => {
                        *uncommitted_records += 1;
                        Ok(Ok(outcome?))
                    }
                }
            }
        }
    }

    /// Waits until the brokers have the records so far.
    pub(super) async fn flush(&mut self) -> anyhow::Result<()> {
        match &mut self.mode {
            Mode::AtLeastOnce(producer, _) => producer.flush().await,
            Mode::ExactlyOnce { producer, failure, .. } => explain(producer.flush().await, failure),
        }
    }

    /// Commits the records so far together with these offsets.
    pub(super) async fn commit(&mut self, offsets: Offsets) -> anyhow::Result<()> {
        let records = self.topic.as_ref().map(|topic| self.encoder.records(topic, &offsets)).unwrap_or_default();
        match &mut self.mode {
            Mode::AtLeastOnce(producer, offset_producer) => {
                producer.flush().await?;
                let producer = offset_producer.as_ref().unwrap_or(producer);
                for record in records {
                    producer.send(record, || ()).await?;
                }
                producer.flush().await?;
            }
            Mode::ExactlyOnce { producer, failure, uncommitted_records } => {
                for record in records {
                    explain(producer.send(record).await, failure)?;
                }
                explain(producer.commit().await, failure)?;
                self.status.on_progress(std::mem::take(uncommitted_records));
            }
        }
        // Compaction removes a tombstone, and the store's offset would then apply again.
        let has_deletion = offsets.iter().any(|(_, offset)| offset.is_null());
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.extend(offsets);
        }
        if self.topic.is_none() || has_deletion || self.saved_at.elapsed() >= self.worker.config.flush_interval {
            self.save().await?;
        }
        Ok(())
    }

    /// Aborts what is not committed.
    pub(super) async fn close(mut self) -> anyhow::Result<()> {
        if self.topic.is_some() {
            self.save().await?;
        }
        if let Mode::ExactlyOnce { mut producer, .. } = self.mode {
            producer.abort().await?;
        }
        Ok(())
    }

    async fn save(&mut self) -> anyhow::Result<()> {
        self.saved_at = Instant::now();
        let Some(unsaved) = &mut self.unsaved else { return Ok(()) };
        self.worker.store.write(self.connector, &self.encoder, unsaved.clone()).await?;
        *unsaved = Offsets::default();
        Ok(())
    }
}

/// Prefers the failure of a record to that of its transaction.
fn explain(outcome: Result<(), TransactionError>, failure: &FirstFailure) -> anyhow::Result<()> {
    outcome.map_err(|error| match failure.check() {
        Err(late) if late.is::<LateRefusal>() => late,
        _ => error.into(),
    })
}

/// `topic` takes precedence over the worker's store.
pub(super) async fn committed_offsets(
    worker: &Shared,
    connector: &str,
    clients: &Clients,
    topic: Option<&str>,
) -> anyhow::Result<(Offsets, OffsetEncoder)> {
    let (mut offsets, mut encoder) = worker.store.read(connector).await?;
    if let Some(topic) = topic {
        ensure_topic(worker, clients, topic).await?;
        let loaded = follower::load::<OffsetImage>(clients, topic).await;
        let read = loaded.and_then(|(image, _)| image.read(&mut encoder, &mut offsets));
        read.with_context(|| format!("cannot read the offset topic {topic}"))?;
    }
    Ok((offsets, encoder))
}

async fn ensure_topic(worker: &Shared, clients: &Clients, topic: &str) -> anyhow::Result<()> {
    let like = &worker.config.offset_topic;
    clients.ensure_topic(topic, like.partitions, like.replication_factor, &like.configs).await?;
    if worker.config.group.is_some() {
        check_compaction(&mut clients.admin().await?, "offsets.storage.", topic).await?;
    }
    Ok(())
}
