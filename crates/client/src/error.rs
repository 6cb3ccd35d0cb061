//! The errors of a request, and which of them are retriable.

use std::io;

use vltava_protocol::batch::RecordError;
use vltava_protocol::messages::{DecodeError, EncodeError};
use vltava_types::ErrorCode;

/// A request that got no usable response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("address {0:?} is not written host:port")]
    BadAddress(String),
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    /// The connection is unusable afterwards: the late response could arrive in place of the next one.
    #[error("no answer in time")]
    TimedOut,
    #[error("the broker closed the connection")]
    Closed,
    /// The TLS handshake or the SASL login was refused, by either side. The request was not processed.
    #[error("{0}")]
    Authentication(String),
    #[error("{}", describe_length(*.length, *.limit))]
    AnswerTooLarge { length: usize, limit: usize },
    #[error("response has correlation id {found}, expected {expected}")]
    WrongCorrelation { expected: i32, found: i32 },
    /// Also a request that the broker is too old for: see [`ClientError::is_unsupported`].
    #[error("{}", describe_encoding(.0))]
    Encode(#[from] EncodeError),
    #[error("malformed response: {0}")]
    Decode(#[from] DecodeError),
    #[error("malformed records: {0}")]
    Records(#[from] RecordError),
    #[error("the response omits a requested item")]
    Incomplete,
    #[error("no broker of the cluster is reachable")]
    NoBroker,
    #[error("too many requests are queued for the broker")]
    Busy,
    #[error("the broker answered {0}")]
    Refused(ErrorCode),
    #[error("the broker answered with unknown error code {0}")]
    UnknownErrorCode(i16),
}

/// The start of an HTTP response, read as the length of a frame.
const HTTP_AS_LENGTH: usize = u32::from_be_bytes(*b"HTTP") as usize;

fn describe_length(length: usize, limit: usize) -> String {
    if length == HTTP_AS_LENGTH {
        return "the port serves HTTP, not the Kafka protocol; use a port of the broker's `listeners`".to_owned();
    }
    format!("response of {length} bytes exceeds the limit of {limit}")
}

fn describe_encoding(error: &EncodeError) -> String {
    match error {
        EncodeError::FieldNotRepresentable { message, field, .. } => {
            format!("the broker does not support {field} ({message})")
        }
        other => format!("request cannot be encoded: {other}"),
    }
}

impl ClientError {
    /// Whether the broker has no version of the request that can express it. The request was not sent, and the
    /// connection remains usable.
    #[must_use]
    pub const fn is_unsupported(&self) -> bool {
        matches!(self, Self::Encode(EncodeError::FieldNotRepresentable { .. }))
    }

    /// The error to report after two addresses have failed. One that lacks the request may be a controller's, so it does
    /// not end the wait for a broker at the other.
    pub(crate) fn after(self, earlier: Self) -> Self {
        let may_recover = earlier.is_retriable() && !matches!(earlier, Self::NoBroker);
        if self.is_unsupported() && may_recover { earlier } else { self }
    }

    /// Whether an HTTP server answered in place of a broker.
    #[must_use]
    pub const fn is_http_port(&self) -> bool {
        matches!(self, Self::AnswerTooLarge { length: HTTP_AS_LENGTH, .. })
    }

    /// Whether the same request may succeed later. The outcome of this one may be unknown.
    #[must_use]
    pub const fn is_retriable(&self) -> bool {
        match self {
            Self::Io(_) | Self::TimedOut | Self::Closed | Self::NoBroker | Self::Busy | Self::Incomplete => true,
            Self::Refused(code) => is_retriable(*code),
            Self::BadAddress(_)
            | Self::Authentication(_)
            | Self::AnswerTooLarge { .. }
            | Self::WrongCorrelation { .. }
            | Self::Encode(_)
            | Self::Decode(_)
            | Self::Records(_)
            | Self::UnknownErrorCode(_) => false,
        }
    }
}

/// The codes of Kafka's `RetriableException`s that this client can receive.
pub(crate) const fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CorruptMessage
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NotController
            | ErrorCode::KafkaStorageError
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::PreferredLeaderNotAvailable
            | ErrorCode::EligibleLeadersNotAvailable
            | ErrorCode::ListenerNotFound
            | ErrorCode::ConcurrentTransactions
    )
}

/// Converts a response's error code to a result.
pub(crate) fn check(error_code: i16) -> Result<(), ClientError> {
    match ErrorCode::from_code(error_code) {
        Some(ErrorCode::None) => Ok(()),
        Some(code) => Err(ClientError::Refused(code)),
        None => Err(ClientError::UnknownErrorCode(error_code)),
    }
}
