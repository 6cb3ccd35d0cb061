//! The producer of a command that writes with or without transactions.

use vltava_client::{
    ApiError, ProduceError, Producer, ProducerConfig, ProducerRecord, RecordMetadata, Security, TransactionConfig,
    TransactionError, TransactionalProducer,
};

pub enum Writer {
    Plain(Producer),
    Transactional(Box<TransactionalProducer>),
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// Only this record failed.
    #[error(transparent)]
    Record(#[from] ProduceError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl Writer {
    pub async fn start(
        config: ProducerConfig,
        transaction: Option<TransactionConfig>,
        security: Security,
    ) -> Result<Self, TransactionError> {
        Ok(match transaction {
            None => Self::Plain(Producer::with_security(config, security).discard_on_drop()),
            Some(transaction) => Self::Transactional(Box::new(
                TransactionalProducer::init_with_security(config, transaction, security).await?,
            )),
        })
    }

    pub async fn partition_count(&self, topic: &str) -> Result<i32, ProduceError> {
        match self {
            Self::Plain(producer) => producer.partition_count(topic).await,
            Self::Transactional(producer) => producer.partition_count(topic).await,
        }
    }

    pub async fn produce(
        &mut self,
        record: ProducerRecord,
        report: impl FnOnce(Result<RecordMetadata, ProduceError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        match self {
            Self::Plain(producer) => Ok(producer.produce(record, report).await?),
            Self::Transactional(producer) => Ok(producer.produce(record, report).await?),
        }
    }

    pub fn take_refusal(&self) -> Option<ApiError> {
        match self {
            Self::Plain(producer) => producer.take_refusal(),
            Self::Transactional(producer) => producer.take_refusal(),
        }
    }

    /// Waits for the outcome of every record, and commits the open transaction, if any.
    pub async fn commit(&mut self) -> Result<(), TransactionError> {
        match self {
            Self::Plain(producer) => producer.flush().await,
            Self::Transactional(producer) => producer.commit().await?,
        }
        Ok(())
    }

    /// Delivers plain records. Aborts an uncommitted transaction, so that consumers need not wait for its timeout.
    pub async fn close(&mut self) {
        match self {
            Self::Plain(producer) => producer.flush().await,
            // The caller reports the failure that left the transaction open.
            Self::Transactional(producer) => _ = producer.abort().await,
        }
    }
}
