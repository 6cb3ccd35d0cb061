//! A producer whose records and consumer offsets become visible together or not at all.

mod config;
mod coordinators;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use vltava_types::ErrorCode;

use super::{ProduceError, Producer, ProducerConfig, ProducerRecord, RecordMetadata};
use crate::network::Network;
use crate::{ApiError, ClientError, GroupMetadata, OffsetAndMetadata, Security, TopicPartition};
use coordinators::Coordinators;
use state::{Call, State};

pub use config::{TransactionConfig, TransactionVersion};
pub use state::{TransactionError, TransactionFailure};

/// Writes one transaction after another. The first record or offset after a commit or abort begins the next one.
///
/// A cancelled `commit` or `abort` can be repeated; after any other cancelled write the transaction must be aborted.
/// If the producer is dropped, its open transaction ends with its timeout or with the next producer of the same id.
pub struct TransactionalProducer {
    producer: Producer,
    coordinators: Coordinators,
    state: State,
    /// The partitions of the open transaction, under V1.
    added: BTreeSet<TopicPartition>,
    /// The first record of the open transaction that was not acknowledged.
    record_error: Arc<OnceLock<ProduceError>>,
}

impl TransactionalProducer {
    /// Fences every earlier producer with this transactional id, and waits until its last transaction has ended.
    pub async fn init(config: ProducerConfig, transaction: TransactionConfig) -> Result<Self, TransactionError> {
        Self::init_with_security(config, transaction, Security::default()).await
    }

    /// As [`Self::init`], with TLS or SASL.
    pub async fn init_with_security(
        config: ProducerConfig,
        transaction: TransactionConfig,
        security: Security,
    ) -> Result<Self, TransactionError> {
        if !config.enable_idempotence || config.acks != -1 {
            return Err(TransactionError::Misuse("transactions require enable.idempotence=true and acks=all"));
        }
        let network = Network::new(&config.bootstrap_servers, config.connection.clone(), security);
        let coordinators = Coordinators::connect(network.clone(), &config, &transaction)
            .await
            .map_err(TransactionError::of_coordinator)?;
        let producer = Producer::start(config, network, Some((transaction.transactional_id, coordinators.version)));
        let mut producer =
            Self { producer, coordinators, state: State::Ready, added: BTreeSet::new(), record_error: Arc::default() };
        producer.become_ready();
        Ok(producer)
    }

    /// The protocol in use.
    #[must_use]
    pub const fn version(&self) -> TransactionVersion {
        self.coordinators.version
    }

    /// Whether a transaction has begun and is not known to have ended.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.state != State::Ready
    }

    /// Adds a record to the transaction, without waiting for its acknowledgement. If it is not written, the commit fails.
    pub async fn send(&mut self, record: ProducerRecord) -> Result<(), TransactionError> {
        self.produce(record, |_| ()).await
    }

    /// As [`Self::send`]; `report` receives the record's offset as in [`Producer::produce`]. An offset does not mean that
    /// the record is committed. A record that an abort discards reports [`ProduceError::Closed`].
    pub async fn produce(
        &mut self,
        record: ProducerRecord,
        report: impl FnOnce(Result<RecordMetadata, ProduceError>) + Send + 'static,
    ) -> Result<(), TransactionError> {
        self.begin_write()?;
        let admitted = self.producer.admit(record).await.map_err(|error| self.state.require_abort(error))?;
        let topic = admitted.record.topic.as_str();
        let partition = admitted.partition;
        if self.version() == TransactionVersion::V1 && self.added.insert(TopicPartition::new(topic, partition)) {
            self.coordinators.add_partition(topic, partition).await.map_err(|error| self.state.require_abort(error))?;
        }
        let record_error = Arc::clone(&self.record_error);
        let report = move |outcome: Result<RecordMetadata, ProduceError>| {
            if let Err(error) = &outcome {
                record_error.get_or_init(|| error.clone());
            }
            report(outcome);
        };
        self.producer.append(admitted, Box::new(report)).map_err(|error| self.state.require_abort(error))?;
        self.state = State::Open;
        Ok(())
    }

    /// Adds a consumer's offsets, usually its [`positions`](crate::Consumer::positions), to the transaction. The group
    /// coordinator refuses them if the member has lost its partitions (KIP-447).
    pub async fn send_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, impl Into<OffsetAndMetadata>)>,
        group: &GroupMetadata,
    ) -> Result<(), TransactionError> {
        let offsets: BTreeMap<_, _> =
            offsets.into_iter().map(|(partition, offset)| (partition, offset.into())).collect();
        if offsets.is_empty() {
            return self.check(Call::Write);
        }
        self.begin_write()?;
        self.coordinators.commit_offsets(&offsets, group).await.map_err(|error| self.state.require_abort(error))?;
        self.state = State::Open;
        Ok(())
    }

    /// Waits until every record so far is acknowledged.
    pub async fn flush(&mut self) -> Result<(), TransactionError> {
        self.check(Call::Commit)?;
        self.producer.flush().await;
        self.check(Call::Commit)
    }

    /// Flushes and commits. Does nothing if no transaction has begun.
    pub async fn commit(&mut self) -> Result<(), TransactionError> {
        if !self.is_in_transaction() {
            return Ok(());
        }
        self.flush().await?;
        self.state = State::Committing;
        self.coordinators.end(true).await.map_err(|error| self.state.on_end_failed(error))?;
        self.become_ready();
        Ok(())
    }

    /// Discards unacknowledged records and aborts. Does nothing if no transaction has begun.
    pub async fn abort(&mut self) -> Result<(), TransactionError> {
        if !self.is_in_transaction() {
            return Ok(());
        }
        self.check(Call::Abort)?;
        let shared = &self.producer.shared;
        let discarded = shared.pending.lock().accumulator.abort(&ProduceError::Closed);
        shared.report(discarded);
        let is_v1 = self.version() == TransactionVersion::V1;
        if self.state != State::RaisingEpoch {
            self.state = State::Aborting;
            match self.coordinators.end(false).await {
                // The transaction failed before the coordinator learned of it.
                Err(ClientError::Refused(ErrorCode::InvalidTxnState)) if is_v1 => {}
                outcome => outcome.map_err(|error| self.state.on_end_failed(error))?,
            }
        }
        if is_v1 {
            // A new epoch restarts the sequences, and keeps requests still in flight out of the next transaction.
            self.state = State::RaisingEpoch;
            self.coordinators.raise_epoch().await.map_err(|error| self.state.on_end_failed(error))?;
        }
        self.become_ready();
        Ok(())
    }

    /// See [`Producer::take_refusal`].
    #[must_use]
    pub fn take_refusal(&self) -> Option<ApiError> {
        self.producer.take_refusal()
    }

    /// See [`Producer::partition_count`].
    pub async fn partition_count(&self, topic: &str) -> Result<i32, ProduceError> {
        self.producer.partition_count(topic).await
    }

    fn check(&mut self, call: Call) -> Result<(), TransactionError> {
        if let (State::Open, Some(error)) = (&self.state, self.record_error.get()) {
            self.state.require_abort(error.clone());
        }
        self.state.allow(call)
    }

    /// The transaction cannot commit until the write completes, so a dropped future cannot cause a partial commit.
    fn begin_write(&mut self) -> Result<(), TransactionError> {
        self.check(Call::Write)?;
        self.state = State::MustAbort(TransactionFailure::Cancelled);
        Ok(())
    }

    fn become_ready(&mut self) {
        self.producer.shared.pending.lock().accumulator.set_transactional_identity(self.coordinators.identity);
        self.added.clear();
        self.record_error = Arc::default();
        self.state = State::Ready;
    }
}
