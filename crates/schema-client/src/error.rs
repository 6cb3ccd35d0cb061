//! Why a request, or the serialization of a record, failed.

use vltava_schema::limits::{MAX_REFERENCES, MAX_TOTAL_BYTES};
use vltava_schema::wire::SchemaId;
use vltava_schema::{DataError, SchemaError};

#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("{0}")]
    Config(String),
    /// There was no usable response.
    #[error("cannot use the schema registry at {url}: {cause}")]
    Unreachable { url: String, cause: String },
    /// `code` is the registry's `error_code`, such as 40401 for an unknown subject.
    #[error("{message} (schema registry error {code})")]
    Refused { status: u16, code: i32, message: String },
    #[error("the schema registry has no schema with the id {0}")]
    UnknownId(SchemaId),
    #[error("invalid schema: {0}")]
    Schema(SchemaError),
    #[error(
        "the schema refers to more than {MAX_REFERENCES} schemas or {MAX_TOTAL_BYTES} bytes, directly or indirectly"
    )]
    TooManyReferences,
    #[error("the data does not fit schema {id}: {cause}")]
    Data { id: SchemaId, cause: DataError },
}

impl Error {
    pub const SUBJECT_NOT_FOUND: i32 = 40401;
    pub const VERSION_NOT_FOUND: i32 = 40402;
    pub const SCHEMA_NOT_FOUND: i32 = 40403;
    pub const SUBJECT_SOFT_DELETED: i32 = 40404;
    pub const VERSION_SOFT_DELETED: i32 = 40406;
    pub const STORE_FAILED: i32 = 50001;

    /// The HTTP status of the registry's refusal.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            Self::UnknownId(_) => Some(404),
            _ => None,
        }
    }

    /// The `error_code` of the registry's refusal.
    #[must_use]
    pub const fn code(&self) -> Option<i32> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::UnknownId(_) => Some(Self::SCHEMA_NOT_FOUND),
            _ => None,
        }
    }

    /// Whether the same request may succeed later.
    #[must_use]
    pub const fn is_retriable(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Refused { status: 408 | 429 | 500.., .. })
    }

    /// Whether the record is at fault. Any other error would also hit valid records, so it is no reason to skip one.
    #[must_use]
    pub const fn is_caused_by_record(&self) -> bool {
        matches!(self, Self::UnknownId(_) | Self::Data { .. })
    }
}
