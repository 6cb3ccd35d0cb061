//! Why an application stops or a query fails.

use std::path::PathBuf;

use vltava_client::{
    AdminError, ClientError, ConsumeError, ProduceError, SettingError, TransactionError, TransactionFailure,
};
use vltava_schema_client::Error as RegistryError;
use vltava_types::ErrorCode;

use crate::config::OR_AT_LEAST_ONCE;

/// Why a key or value cannot be encoded or decoded.
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// A result with this crate's [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// `Debug` prints the message, so that a `main` that returns this error is readable.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error("invalid topology: {0}")]
    Topology(String),
    /// An input topic is missing, or partition counts do not fit together.
    #[error("{0}")]
    Topics(String),
    #[error(
        "cannot decode the record of topic {topic}, partition {partition}, offset {offset}: {cause}; to set such \
         records aside, set errors.dead.letter.queue.topic.name"
    )]
    Decode { topic: String, partition: i32, offset: i64, cause: CodecError },
    /// A record was decoded, and failed later.
    #[error(
        "cannot process the record of topic {topic}, partition {partition}, offset {offset}: {cause}; to set such \
         records aside, set errors.dead.letter.queue.topic.name"
    )]
    #[non_exhaustive]
    Record { topic: String, partition: i32, offset: i64, cause: Box<Error> },
    /// The result of a closed window, or a timer, failed.
    #[error("cannot process {entry}: {cause}; to set such results aside, set errors.dead.letter.queue.topic.name")]
    #[non_exhaustive]
    Expiry { entry: String, cause: Box<Error> },
    /// What a `try_` operator or a [`Processor`](crate::Processor) returned.
    #[error("an operator failed: {0}")]
    Operator(CodecError),
    /// A result or a store entry breaks a limit of its topic.
    #[error("cannot write to {topic}: {reason}")]
    #[non_exhaustive]
    Unwritable { topic: String, reason: String },
    #[error("cannot encode a key or value: {0}")]
    Encode(CodecError),
    #[error(
        "a key for the join with {store} is in partition {partition}, but Kafka's default partitioner puts it in \
         {expected}: call repartition() on that input or produce it with murmur2 (librdkafka: \
         partitioner=murmur2_random); if both inputs use the same other partitioner, set join.partitioner.check=false"
    )]
    Partitioner { store: String, partition: i32, expected: i32 },
    #[error("cannot decode stored state: {0}; after a change of types, run `vltava streams reset`")]
    StoredState(CodecError),
    #[error("cannot use {}: {cause}; local state can be deleted, and is then restored from its changelog", path.display())]
    StateFile { path: PathBuf, cause: Box<dyn std::error::Error + Send + Sync> },
    #[error("the local state failed: {0}")]
    Storage(Box<dyn std::error::Error + Send + Sync>),
    /// A query for a key that another instance owns.
    #[error("the key belongs to partition {partition}, which is not assigned to this instance")]
    NotLocal { partition: i32 },
    #[error("cannot {action}: {cause}")]
    Admin { action: String, cause: AdminError },
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    #[error("cannot write to {topic}: {cause}")]
    Produce { topic: String, cause: ProduceError },
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// The cluster or a setting prevents exactly-once processing.
    #[error("cannot process exactly once: {cause}; {remedy}; {OR_AT_LEAST_ONCE}")]
    #[non_exhaustive]
    ExactlyOnce { cause: TransactionError, remedy: String },
    /// An ACL for the topic that the library creates for late records is missing.
    #[error(
        "cannot {action} {topic}, the topic for late records: allow it with `vltava acls allow USER \
         create,write --topic {topic}`, or set errors.dead.letter.queue.topic.name to a topic of your own"
    )]
    #[non_exhaustive]
    LateTopic { action: &'static str, topic: String },
    #[error("cannot start: {0}")]
    Start(std::io::Error),
    #[error("the application has stopped")]
    Stopped,
    #[error("the application stopped without its last commit")]
    Interrupted,
    #[error("the processing thread panicked")]
    Panicked,
    /// The registry is unreachable, or has refused a request or a schema. No record is skipped for that.
    #[error("{0}")]
    SchemaRegistry(CodecError),
}

/// The registry's error behind a codec's or an operator's, unless the record is at fault.
pub(crate) fn registry_failure(cause: &(dyn std::error::Error + 'static)) -> Option<RegistryError> {
    match (cause.downcast_ref::<RegistryError>(), cause.downcast_ref::<Error>()) {
        (Some(error), _) => (!error.is_caused_by_record()).then(|| error.clone()),
        (_, Some(error)) => error.registry_failure(),
        _ => registry_failure(cause.source()?),
    }
}

impl std::fmt::Debug for Error {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, formatter)
    }
}

impl Error {
    pub(crate) fn storage(cause: impl Into<redb::Error>) -> Self {
        Self::Storage(Box::new(cause.into()))
    }

    pub(crate) fn operator(cause: impl Into<CodecError>) -> Self {
        Self::Operator(cause.into())
    }

    pub(crate) fn registry_failure(&self) -> Option<RegistryError> {
        match self {
            Self::Decode { cause, .. }
            | Self::Operator(cause)
            | Self::Encode(cause)
            | Self::StoredState(cause)
            | Self::SchemaRegistry(cause) => registry_failure(&**cause),
            _ => None,
        }
    }

    /// Whether the error is specific to one record, so that other records can succeed.
    pub(crate) const fn is_caused_by_record(&self) -> bool {
        matches!(
            self,
            Self::Decode { .. }
                | Self::Record { .. }
                | Self::Operator(_)
                | Self::Encode(_)
                | Self::Unwritable { .. }
                | Self::Partitioner { .. }
                | Self::StoredState(_)
        )
    }

    /// Whether repeating the work since the last commit can succeed.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Admin { cause: AdminError::Client(cause), .. }
            | Self::Consume(ConsumeError::Group { cause, .. } | ConsumeError::Client(cause)) => match cause {
                ClientError::Refused(code) => is_retriable(*code),
                cause => cause.is_retriable(),
            },
            Self::Admin { cause: AdminError::Api(cause), .. } => is_retriable(cause.code),
            Self::SchemaRegistry(_) => self.registry_failure().is_some_and(|cause| cause.is_retriable()),
            Self::Produce { cause, .. } => is_retriable_write(cause),
            Self::Transaction(TransactionError::Fenced | TransactionError::TimedOut(_)) => true,
            Self::Transaction(TransactionError::Abortable(cause) | TransactionError::Fatal(cause)) => match cause {
                TransactionFailure::Record(cause) => is_retriable_write(cause),
                TransactionFailure::Refused(code) => is_retriable(*code),
                TransactionFailure::NoResponse(_) => true,
                _ => false,
            },
            _ => false,
        }
    }
}

fn is_retriable_write(error: &ProduceError) -> bool {
    match error {
        ProduceError::Refused(code) => is_retriable(*code),
        ProduceError::NoMetadata { why, .. } => *why != Some(ErrorCode::UnknownTopicOrPartition),
        ProduceError::Authentication(_) | ProduceError::TooLarge { .. } | ProduceError::NoSuchPartition { .. } => false,
        ProduceError::BufferFull { .. }
        | ProduceError::TimedOut { .. }
        | ProduceError::NoAnswer
        | ProduceError::Closed => true,
    }
}

/// The errors that the client retries, plus those of a lost membership or a lost transaction.
fn is_retriable(code: ErrorCode) -> bool {
    ClientError::Refused(code).is_retriable()
        || matches!(
            code,
            ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration
                | ErrorCode::UnknownMemberId
                | ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
                | ErrorCode::UnknownProducerId
                | ErrorCode::OutOfOrderSequenceNumber
        )
}
