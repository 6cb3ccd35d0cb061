//! Failures as the pages show them.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use vltava_admin::failures::Failed;
use vltava_admin::units;
use vltava_client::{AdminError, ApiError, ClientError, ConsumeError};
use vltava_types::ErrorCode;

/// A status and a message for the user.
#[derive(Debug)]
pub struct Error {
    pub status: StatusCode,
    pub message: String,
}

impl Error {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub fn busy(cause: String) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, format!("{cause}, which is its limit: try again shortly"))
    }

    /// Success, or the error code of a response.
    pub fn check(code: i16) -> Result<(), Self> {
        Ok(ApiError::check(code, None)?)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (self.status, self.message).into_response()
    }
}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Self {
        ApiError { code, message: None }.into()
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        let denied =
            |what| Self::new(StatusCode::FORBIDDEN, format!("not authorized to do this {what} ({})", error.code));
        match error.code {
            ErrorCode::TopicAuthorizationFailed => denied("with the topic"),
            ErrorCode::GroupAuthorizationFailed => denied("with the group"),
            ErrorCode::ClusterAuthorizationFailed => denied("on the cluster"),
            ErrorCode::TransactionalIdAuthorizationFailed => denied("with the transactional id"),
            ErrorCode::UnknownTopicOrPartition => Self::new(StatusCode::NOT_FOUND, "no such topic or partition"),
            ErrorCode::GroupIdNotFound => Self::new(StatusCode::NOT_FOUND, "no such group"),
            ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup => {
                Self::new(StatusCode::CONFLICT, "the group has members: stop its consumers first")
            }
            code if error.is_transient() || ClientError::Refused(code).is_retriable() => {
                Self::unavailable(error.to_string())
            }
            _ => Self::invalid(error.to_string()),
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Authentication(cause) => Self::new(StatusCode::UNAUTHORIZED, cause),
            ClientError::Refused(code) => code.into(),
            other if other.is_unsupported() => Self::new(StatusCode::NOT_IMPLEMENTED, other.to_string()),
            other => Self::unavailable(other.to_string()),
        }
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Client(error) => error.into(),
            AdminError::Api(error) => error.into(),
        }
    }
}

impl From<anyhow::Error> for Error {
    /// An action of `vltava_admin` has failed. Unless a request is the cause, the action was invalid.
    fn from(error: anyhow::Error) -> Self {
        let message = format!("{error:#}");
        match error.downcast::<Failed>() {
            Ok(Failed { what, cause: AdminError::Api(ApiError { code, message: None }) }) => {
                let Self { status, message } = code.into();
                Self::new(status, format!("cannot {what}: {message}"))
            }
            Ok(failed) => Self::new(Self::from(failed.cause).status, message),
            Err(_) => Self::invalid(message),
        }
    }
}

impl From<units::Invalid> for Error {
    fn from(error: units::Invalid) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<ConsumeError> for Error {
    fn from(error: ConsumeError) -> Self {
        match error {
            ConsumeError::Partition { partition, code: ErrorCode::CorruptMessage } => {
                Self::unavailable(format!("{partition} has corrupt records; see `vltava doctor`"))
            }
            ConsumeError::Topic { code, .. } | ConsumeError::Partition { code, .. } => code.into(),
            ConsumeError::Client(error) => error.into(),
            other => Self::unavailable(other.to_string()),
        }
    }
}
