//! The errors of a share consumer.

use std::ops::RangeInclusive;

use vltava_types::Offset;

use super::Acknowledgement;
use crate::{ApiError, ClientError, TopicPartition};

/// A failed poll. The consumer stays usable, and the next poll tries again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    #[error("share group {group}: {cause}")]
    Group { group: String, cause: ApiError },
    #[error("topic {topic}: {cause}")]
    Topic { topic: String, cause: ApiError },
    /// The records that could not be decoded are released.
    #[error("{partition}: {cause}")]
    BadData { partition: TopicPartition, cause: ClientError },
    #[error("the share consumer is not subscribed to any topic")]
    NotSubscribed,
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// The acknowledgements that failed since the previous commit. All others have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
#[non_exhaustive]
pub struct CommitError {
    pub failures: Vec<AcknowledgeFailure>,
}

/// Consecutive records whose acknowledgement was not confirmed. They may be delivered again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("offsets {} to {} of {partition} may be delivered again: {cause}", offsets.start(), offsets.end())]
#[non_exhaustive]
pub struct AcknowledgeFailure {
    pub partition: TopicPartition,
    pub offsets: RangeInclusive<Offset>,
    pub acknowledgement: Acknowledgement,
    /// `InvalidRecordState` if the member no longer held the records. After `NetworkException` or
    /// `CoordinatorNotAvailable` the acknowledgement may have taken effect.
    pub cause: ApiError,
}
