//! The parsed schemas of a client, and the ids that recently had none.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use tokio::time::Instant;
use vltava_host::random;
use vltava_schema::wire::SchemaId;
use vltava_schema::{Format, Schema};

use crate::Error;

const MAX_FAILURES: usize = 1000;
/// The text of the cached schemas with their references. A parsed schema takes several times as much.
const MAX_TEXT_BYTES: usize = 8 << 20;
/// A shorter text counts as this much, for the fixed cost of a parsed schema.
const MIN_TEXT_BYTES: usize = 512;
/// A Protobuf schema also holds its built-in imports.
const MIN_PROTOBUF_TEXT_BYTES: usize = 4096;
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

/// The subject by which an id was read, and the id. Another subject may lead to another context.
pub(crate) type Key = (Option<Arc<str>>, SchemaId);

#[derive(Default)]
pub(crate) struct Cache {
    schemas: IndexMap<Key, (Arc<Schema>, usize)>,
    text_bytes: usize,
    /// Kept apart, so that records with random ids evict no schema.
    failures: IndexMap<Key, (Error, Instant)>,
}

impl Cache {
    pub(crate) fn get(&self, key: &Key) -> Option<Result<Arc<Schema>, Error>> {
        if let Some((schema, _)) = self.schemas.get(key) {
            return Some(Ok(Arc::clone(schema)));
        }
        self.failures
            .get(key)
            .filter(|(_, time)| time.elapsed() < FAILURE_LIFETIME)
            .map(|(error, _)| Err(error.clone()))
    }

    /// Evicts at random: by age, records that cycle through one id too many would miss every time.
    pub(crate) fn insert(&mut self, key: Key, schema: Arc<Schema>, text_bytes: usize) {
        let minimum = if schema.format() == Format::Protobuf { MIN_PROTOBUF_TEXT_BYTES } else { MIN_TEXT_BYTES };
        let text_bytes = text_bytes.max(minimum);
        self.text_bytes += text_bytes;
        self.text_bytes -= self.schemas.swap_remove(&key).map_or(0, |(_, bytes)| bytes);
        while self.text_bytes > MAX_TEXT_BYTES
            && let Some(index) = (random::u64() as usize).checked_rem(self.schemas.len())
            && let Some((_, (_, bytes))) = self.schemas.swap_remove_index(index)
        {
            self.text_bytes -= bytes;
        }
        self.schemas.insert(key, (schema, text_bytes));
    }

    pub(crate) fn insert_failure(&mut self, key: Key, error: Error) {
        if self.failures.len() >= MAX_FAILURES {
            self.failures.shift_remove_index(0);
        }
        self.failures.insert(key, (error, Instant::now()));
    }
}
