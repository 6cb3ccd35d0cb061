//! Where a source's records and offsets go.
//!
//! At least once, offsets go to the offset file after the records are acknowledged. Exactly once (KIP-618), they go to
//! the offset topic in the records' transaction, and the file follows so that a worker can return to the other mode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use vltava_client::consumer::IsolationLevel;
use vltava_client::producer::{TransactionError, TransactionFailure};
use vltava_client::{Consumer, ProduceError, ProducerRecord, Start, TopicPartition, TransactionalProducer, admin};
use vltava_types::Offset;

use super::Shared;
use super::clients::{CheckedProducer, Clients, FirstFailure, LateRefusal, is_refusal};
use super::status::Status;
use crate::Offsets;

const POLL_TIMEOUT: Duration = Duration::from_millis(50);

/// Another connector's open transaction delays a read of the offset topic, by default for up to a minute.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// A new topic can lack a leader for a moment.
const END_OFFSET_ATTEMPTS: u32 = 100;

pub(super) struct Output<'a> {
    worker: &'a Shared,
    connector: &'a str,
    status: &'a Arc<Status>,
    mode: Mode<'a>,
}

enum Mode<'a> {
    AtLeastOnce(CheckedProducer),
    ExactlyOnce {
        producer: Box<TransactionalProducer>,
        failure: FirstFailure,
        topic: &'a str,
        uncommitted_records: usize,
        saved_at: Instant,
    },
}

impl<'a> Output<'a> {
    /// Fences earlier transactions of the connector, and only then reads its committed offsets.
    pub(super) async fn open(
        worker: &'a Shared,
        connector: &'a str,
        clients: &Clients,
        status: &'a Arc<Status>,
    ) -> anyhow::Result<(Self, Offsets)> {
        let mode = match &worker.config.offset_topic {
            None => Mode::AtLeastOnce(clients.checked_producer()),
            Some(topic) => {
                let id = format!("{}-{connector}-0", worker.config.values.text("group.id")?);
                let producer = Box::new(clients.transactional_producer(id).await?);
                Mode::ExactlyOnce {
                    producer,
                    failure: FirstFailure::default(),
                    topic: &topic.name,
                    uncommitted_records: 0,
                    saved_at: Instant::now(),
                }
            }
        };
        let offsets = committed_offsets(worker, connector, clients).await?;
        worker.offsets.apply(connector, worker.offsets.get(connector).deletions());
        worker.offsets.apply(connector, offsets.clone());
        Ok((Self { worker, connector, status, mode }, offsets))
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
            Mode::AtLeastOnce(producer) => {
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
            Mode::AtLeastOnce(producer) => {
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

    /// Commits the records so far together with these offsets.
    pub(super) async fn commit(&mut self, offsets: Offsets) -> anyhow::Result<()> {
        let file = &self.worker.offsets;
        match &mut self.mode {
            Mode::AtLeastOnce(producer) => {
                producer.flush().await?;
                file.apply(self.connector, offsets);
                file.save().await
            }
            Mode::ExactlyOnce { producer, failure, topic, uncommitted_records, saved_at } => {
                for (partition, offset) in offsets.iter() {
                    let key = Some(json!([self.connector, partition]).to_string().into());
                    let value = (!offset.is_null()).then(|| offset.to_string().into());
                    let record = ProducerRecord { topic: (*topic).to_owned(), key, value, ..ProducerRecord::default() };
                    explain(producer.send(record).await, failure)?;
                }
                explain(producer.commit().await, failure)?;
                self.status.on_progress(std::mem::take(uncommitted_records));
                file.apply(self.connector, offsets);
                if saved_at.elapsed() >= self.worker.config.flush_interval {
                    *saved_at = Instant::now();
                    file.save().await?;
                }
                Ok(())
            }
        }
    }

    /// Aborts what is not committed.
    pub(super) async fn close(self) -> anyhow::Result<()> {
        if let Mode::ExactlyOnce { mut producer, .. } = self.mode {
            self.worker.offsets.save().await?;
            producer.abort().await?;
        }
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

/// The offset topic takes precedence over the file.
pub(super) async fn committed_offsets(worker: &Shared, connector: &str, clients: &Clients) -> anyhow::Result<Offsets> {
    let mut offsets = worker.offsets.get(connector);
    if let Some(topic) = &worker.config.offset_topic {
        let configs = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        clients.ensure_topic(&topic.name, topic.partitions, topic.replication_factor, &configs).await?;
        let changes = read_topic(clients, &topic.name, connector).await;
        offsets.apply(changes.with_context(|| format!("cannot read the offset topic {}", topic.name))?);
    }
    Ok(offsets)
}

/// Reads up to the high watermark. The last stable offset could hide a commit behind another connector's transaction.
async fn read_topic(clients: &Clients, topic: &str, connector: &str) -> anyhow::Result<Offsets> {
    let ends = end_offsets(clients.reader(IsolationLevel::ReadUncommitted), topic).await?;
    let mut consumer = clients.reader(IsolationLevel::ReadCommitted);
    consumer.assign(ends.keys().map(|partition| (partition.clone(), Start::Earliest)).collect::<Vec<_>>());
    let (mut changes, mut read_at) = (Offsets::default(), Instant::now());
    loop {
        let positions = consumer.positions();
        if ends.iter().all(|(partition, end)| positions.get(partition).is_some_and(|position| position >= end)) {
            return Ok(changes);
        }
        for record in consumer.poll(POLL_TIMEOUT).await? {
            read_at = Instant::now();
            let invalid =
                || format!("partition {} offset {} is not a source offset", record.partition, record.offset.0);
            let (name, partition): (String, Value) =
                vltava_json::from_slice(record.key.as_deref().unwrap_or_default()).with_context(invalid)?;
            if name == connector {
                let offset =
                    vltava_json::from_slice(record.value.as_deref().unwrap_or(b"null")).with_context(invalid)?;
                changes.insert(partition, offset);
            }
        }
        ensure!(read_at.elapsed() < READ_TIMEOUT, "its end was not reached in time; a transaction may be open");
    }
}

async fn end_offsets(mut consumer: Consumer, topic: &str) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
    let mut problem = anyhow::anyhow!("it has no partitions");
    for _ in 0..END_OFFSET_ATTEMPTS {
        match consumer.offsets(topic, admin::LATEST).await {
            Ok(ends) if !ends.is_empty() => return Ok(ends),
            Ok(_) => {}
            Err(error) => problem = error.into(),
        }
        sleep(POLL_TIMEOUT).await;
    }
    Err(problem)
}
