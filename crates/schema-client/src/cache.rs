//! The parsed schemas of a client, and the ids that recently had none. The oldest entry leaves first.

use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use tokio::time::Instant;
use vltava_schema::Schema;
use vltava_schema::wire::SchemaId;

use crate::Error;

const MAX_ENTRIES: usize = 1000;
/// The text of the cached schemas with their references. A parsed schema takes several times as much.
const MAX_TEXT_BYTES: usize = 8 << 20;
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Cache {
    schemas: IndexMap<SchemaId, (Arc<Schema>, usize)>,
    /// Kept apart, so that records with random ids evict no schema.
    failures: IndexMap<SchemaId, (Error, Instant)>,
}

impl Cache {
    pub(crate) fn get(&self, id: SchemaId) -> Option<Result<Arc<Schema>, Error>> {
        if let Some((schema, _)) = self.schemas.get(&id) {
            return Some(Ok(Arc::clone(schema)));
        }
        self.failures
            .get(&id)
            .filter(|(_, time)| time.elapsed() < FAILURE_LIFETIME)
            .map(|(error, _)| Err(error.clone()))
    }

    pub(crate) fn insert(&mut self, id: SchemaId, schema: Arc<Schema>, text_bytes: usize) {
        let mut total = text_bytes + self.schemas.values().map(|(_, bytes)| bytes).sum::<usize>();
        while (self.schemas.len() >= MAX_ENTRIES || total > MAX_TEXT_BYTES)
            && let Some((_, (_, bytes))) = self.schemas.shift_remove_index(0)
        {
            total -= bytes;
        }
        self.schemas.insert(id, (schema, text_bytes));
    }

    pub(crate) fn insert_failure(&mut self, id: SchemaId, error: Error) {
        if self.failures.len() >= MAX_ENTRIES {
            self.failures.shift_remove_index(0);
        }
        self.failures.insert(id, (error, Instant::now()));
    }
}
