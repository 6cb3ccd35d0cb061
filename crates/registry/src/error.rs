//! Failures, with Confluent's error codes.

use std::fmt::Display;

use vltava_schema::Reference;

use crate::LogError;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub code: Code,
    pub message: String,
}

/// The first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BadRequest = 400,
    RequestTimeout = 408,
    TooLarge = 413,
    Unprocessable = 422,
    Busy = 429,
    Internal = 500,
    Unauthenticated = 40101,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    Store = 50001,
    Unavailable = 50301,
}

impl Code {
    pub fn error(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }

    pub fn status(self) -> u16 {
        let code = self as u16;
        if code < 1000 { code } else { code / 100 }
    }
}

impl Error {
    pub fn invalid_schema(cause: impl Display) -> Self {
        Code::InvalidSchema.error(format!("Invalid schema: {cause}"))
    }

    pub fn unresolved(Reference { name, subject, version }: &Reference) -> Self {
        Self::invalid_schema(format_args!(
            "the reference '{name}' needs version {version} of subject '{subject}', which is not registered"
        ))
    }

    pub fn no_subject(subject: &str) -> Self {
        Code::SubjectNotFound.error(format!("Subject '{subject}' not found."))
    }

    pub fn is_not_found(&self) -> bool {
        self.code.status() == 404
    }
}

impl From<LogError> for Error {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Transient(cause) => Code::Unavailable.error(format!("The registry is unavailable: {cause}")),
            LogError::Permanent(cause) => Code::Store.error(cause),
            LogError::ReadOnly(cause) => Code::NotPermitted.error(format!("The registry is read-only: {cause}")),
        }
    }
}
