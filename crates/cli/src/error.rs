//! The error that ends a tool.

use std::io;

/// Why a tool failed. A tool that reports its error on standard output, as Kafka's does, prints it and returns exit code 1
/// instead.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A message for standard error.
    #[error("{0}")]
    Message(String),
    /// The output cannot be written, usually because its reader has closed the pipe.
    #[error("cannot print: {0}")]
    Output(#[from] io::Error),
}
