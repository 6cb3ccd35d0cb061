//! The format in which a database source writes the types that Debezium and Confluent's connector do not keep exactly.
//!
//! A topic's readers depend on its format, so a connector chooses one once. It keeps the choice in its offsets, and marks
//! the records of the exact format, so that the choice also outlasts a reset of the offsets.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use vltava_protocol::batch::RecordHeader;

const HEADER: &str = "__vltava.exact";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// That of the Java connector. A value that it would change is [`Inexact`].
    Compatible,
    Exact,
}

/// Finds the format of the records in these topics, which are named as before the transforms. `None` if they have none.
pub type FormatCheck = Arc<dyn Fn(Vec<String>) -> BoxFuture<'static, anyhow::Result<Option<Format>>> + Send + Sync>;

/// A value that its record would change, and the setting that decides about it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Inexact(pub String);

impl Format {
    /// For a connector whose offsets name no format.
    pub async fn choose(has_offsets: bool, topics: Vec<String>, check: Option<&FormatCheck>) -> anyhow::Result<Self> {
        let Some(check) = check else { return Ok(Self::Compatible) };
        let if_empty = if has_offsets { Self::Compatible } else { Self::Exact };
        Ok(check(topics).await?.unwrap_or(if_empty))
    }

    pub fn of(headers: &[RecordHeader]) -> Self {
        if headers.iter().any(|header| header.key == HEADER.as_bytes()) { Self::Exact } else { Self::Compatible }
    }

    /// It has no value, so every header converter reads it.
    pub fn header(self) -> Option<RecordHeader> {
        (self == Self::Exact).then(|| RecordHeader { key: Bytes::from_static(HEADER.as_bytes()), value: None })
    }
}
