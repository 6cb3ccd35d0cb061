//! The errors of the REST API.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::{Value, json};

use crate::WorkerError;
use crate::worker::distributed::NotLeader;

/// An error in Kafka's form.
pub(super) struct ApiError(pub(super) StatusCode, pub(super) String);

pub(super) type Reply<T = Json<Value>> = Result<T, ApiError>;

impl From<WorkerError> for ApiError {
    fn from(error: WorkerError) -> Self {
        let status = match &error {
            WorkerError::NotFound(_) => StatusCode::NOT_FOUND,
            WorkerError::AlreadyExists(_) => StatusCode::CONFLICT,
            WorkerError::Config(_) | WorkerError::Invalid(_) => StatusCode::BAD_REQUEST,
            WorkerError::Failed(error) if error.is::<NotLeader>() => StatusCode::CONFLICT,
            WorkerError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, format!("{error:#}"))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({"error_code": self.0.as_u16(), "message": self.1}))).into_response()
    }
}
