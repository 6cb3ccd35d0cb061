//! A client for a schema registry with Confluent's REST API, and the serialization of records that name their schema.

mod api;
mod cache;
mod client;
mod config;
mod error;
mod records;
mod transport;

pub use api::{Definition, Registered, Version};
pub use client::Client;
pub use config::Config;
pub use error::Error;
pub use records::{Ambiguity, Decoded, Serializer};
pub use vltava_schema as schema;
