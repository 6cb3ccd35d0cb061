//! The error with which the controller rejects a request.

use vltava_types::ErrorCode;

/// An error with the text that a client sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerError {
    pub code: ErrorCode,
    pub message: String,
}
