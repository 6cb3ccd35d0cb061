//! The parsed schemas of a client, and the ids that recently had none.

use std::sync::{Arc, Weak};
use std::time::Duration;

use indexmap::IndexMap;
use tokio::time::Instant;
use vltava_host::random;
use vltava_schema::wire::SchemaId;
use vltava_schema::{Dependency, Format, Schema};

use crate::Error;

/// An id counts once for each subject by which it was read.
const MAX_IDS: usize = 1 << 16;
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

/// All that a schema is parsed from. Ids with equal sources share one parsed schema.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    pub(crate) format: Format,
    pub(crate) text: String,
    pub(crate) dependencies: Vec<Dependency>,
}

/// Evicts at random: by age, records that cycle through one id too many would miss every time.
#[derive(Default)]
pub(crate) struct Cache {
    ids: IndexMap<Key, Weak<Schema>>,
    schemas: IndexMap<Source, Arc<Schema>>,
    text_bytes: usize,
    /// Kept apart, so that records with random ids evict no schema.
    failures: IndexMap<Key, (Error, Instant)>,
}

impl Cache {
    pub(crate) fn get(&self, key: &Key) -> Option<Result<Arc<Schema>, Error>> {
        if let Some(schema) = self.ids.get(key).and_then(Weak::upgrade) {
            return Some(Ok(schema));
        }
        self.failures
            .get(key)
            .filter(|(_, time)| time.elapsed() < FAILURE_LIFETIME)
            .map(|(error, _)| Err(error.clone()))
    }

    pub(crate) fn parsed(&self, source: &Source) -> Option<Arc<Schema>> {
        self.schemas.get(source).cloned()
    }

    /// Returns the cached schema, which is another one if a concurrent request has parsed the source first.
    pub(crate) fn insert_parsed(&mut self, source: Source, schema: Schema) -> Arc<Schema> {
        if let Some(first) = self.parsed(&source) {
            return first;
        }
        self.text_bytes += source.text_bytes();
        while self.text_bytes > MAX_TEXT_BYTES
            && let Some((evicted, _)) = evict(&mut self.schemas)
        {
            self.text_bytes -= evicted.text_bytes();
        }
        Arc::clone(self.schemas.entry(source).or_insert(Arc::new(schema)))
    }

    pub(crate) fn insert_id(&mut self, key: Key, schema: &Arc<Schema>) {
        if self.ids.len() >= MAX_IDS {
            evict(&mut self.ids);
        }
        self.ids.insert(key, Arc::downgrade(schema));
    }

    pub(crate) fn insert_failure(&mut self, key: Key, error: Error) {
        if self.failures.len() >= MAX_FAILURES {
            self.failures.shift_remove_index(0);
        }
        self.failures.insert(key, (error, Instant::now()));
    }
}

impl Source {
    fn text_bytes(&self) -> usize {
        let minimum = if self.format == Format::Protobuf { MIN_PROTOBUF_TEXT_BYTES } else { MIN_TEXT_BYTES };
        minimum.max(self.text.len() + self.dependencies.iter().map(|each| each.text.len()).sum::<usize>())
    }
}

fn evict<K, V>(entries: &mut IndexMap<K, V>) -> Option<(K, V)> {
    entries.swap_remove_index((random::u64() as usize).checked_rem(entries.len())?)
}
