//! Controller timeouts, and the conversion of controller and handler errors to response fields.

use tokio::time::{Duration, Instant};
use tracing::error;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_protocol::messages::StrBytes;
use vltava_types::ErrorCode;

use crate::Broker;
use crate::controller::ControllerUnavailable;

/// The upper bound on a request's timeout.
const MAX_TIMEOUT_MS: i32 = 5 * 60 * 1000;

/// The time that a change gets to become durable, however short the request's timeout is. In Kafka the timeout bounds the
/// wait in the controller's queue or for followers, not the write itself.
pub const MIN_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Messages quote the request, and must still fit into a string of the response.
const MAX_MESSAGE_BYTES: usize = 4096;

/// The timeout of a request that the controller decides.
#[derive(Clone, Copy)]
pub struct ControllerTimeout {
    pub deadline: Instant,
    is_expired: bool,
}

impl ControllerTimeout {
    pub fn start(timeout_ms: i32) -> Self {
        Self { deadline: Instant::now() + timeout(timeout_ms).max(MIN_COMMIT_TIMEOUT), is_expired: timeout_ms <= 0 }
    }

    /// As in Kafka, a request with a timeout of zero or less times out and changes nothing.
    pub async fn call(
        self,
        broker: &Broker,
        request: ControllerRequest,
    ) -> Result<ControllerResponse, ControllerUnavailable> {
        if self.is_expired {
            return Err(ControllerUnavailable);
        }
        broker.controller.call(request, self.deadline).await
    }
}

/// A request's timeout, clamped to the allowed range.
pub fn timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms.clamp(0, MAX_TIMEOUT_MS).unsigned_abs()))
}

/// An error that the handler finds itself.
pub fn refuse(code: ErrorCode, message: impl Into<String>) -> ControllerError {
    ControllerError { code, message: message.into() }
}

/// The error code and error message of an outcome.
pub fn error_fields<T>(outcome: &Result<T, ControllerError>) -> (i16, Option<StrBytes>) {
    match outcome {
        Ok(_) => (ErrorCode::None.code(), None),
        Err(error) if error.message.is_empty() => (error.code.code(), None),
        Err(ControllerError { code, message }) => {
            (code.code(), Some(message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].into()))
        }
    }
}

/// An authorization error, with Kafka's message.
pub fn denied(code: ErrorCode) -> ControllerError {
    let message = match code {
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
        ErrorCode::ClusterAuthorizationFailed => "Cluster authorization failed.",
        _ => "Authorization failed.",
    };
    refuse(code, message)
}

/// The error for a controller call without a response. The request may still take effect.
pub fn unanswered(code: ErrorCode) -> ControllerError {
    let message = match code {
        ErrorCode::RequestTimedOut => "The active controller did not answer in time.",
        _ => "",
    };
    refuse(code, message)
}

/// The error for a controller response of the wrong kind, which would be a bug.
pub fn mismatched(response: &ControllerResponse) -> ControllerError {
    error!(?response, "the controller returned the wrong kind of response");
    refuse(ErrorCode::UnknownServerError, "")
}
