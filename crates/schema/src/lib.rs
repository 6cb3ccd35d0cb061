//! Avro, Protobuf and JSON Schema as a schema registry needs them: parsing with references, canonical and normalized
//! text, compatibility, and codecs between records and JSON.
//!
//! The crate is pure. A `$ref` or an import resolves only to a [`Dependency`] that the caller passes in, or to a
//! built-in Protobuf file or meta-schema. Schemas and records are untrusted, and [`limits`] bounds the work on them.

pub mod avro;
mod compatibility;
mod decimal;
mod error;
mod filter;
mod json;
pub mod json_schema;
pub mod limits;
mod meaning;
pub mod protobuf;
mod references;
mod schema;
pub mod time;
mod varint;
pub mod wire;

pub use compatibility::{Incompatibility, Level};
pub use decimal::Decimal;
pub use error::{DataError, SchemaError};
pub use filter::FieldFilter;
pub use json::{Json, Members};
pub use references::{Resolution, TooManyReferences};
pub use schema::{Dependency, Format, Model, Reference, Schema};
