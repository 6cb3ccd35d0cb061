//! The client, and how it turns an id into a parsed schema.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_schema::limits::{MAX_REFERENCES, MAX_TOTAL_BYTES};
use vltava_schema::wire::SchemaId;
use vltava_schema::{Dependency, Reference, Schema};

use crate::cache::Cache;
use crate::transport::Transport;
use crate::{Config, Definition, Error, Version};

/// Clones share one cache of at most 1,000 schemas.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    transport: Transport,
    cache: Mutex<Cache>,
}

/// A step of the depth-first walk through references.
enum Step {
    Fetch(Reference),
    Finish(Dependency),
}

impl Client {
    /// Sends no request.
    pub fn new(config: Config) -> Result<Self, Error> {
        Ok(Self(Arc::new(Shared { transport: Transport::new(config)?, cache: Mutex::default() })))
    }

    /// The schema with this id, from the cache if possible. A refusal is remembered for five seconds.
    pub async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>, Error> {
        if let Some(known) = self.cached(id) {
            return known;
        }
        let outcome = Box::pin(async { self.load(id, &self.definition(id).await?).await }).await;
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is_retriable()) {
            self.0.cache.lock().insert_failure(id, error.clone());
        }
        outcome
    }

    /// What [`Client::schema`] would return without a request.
    #[must_use]
    pub fn cached(&self, id: SchemaId) -> Option<Result<Arc<Schema>, Error>> {
        self.0.cache.lock().get(id)
    }

    /// Parses a schema, with its references from the registry.
    pub async fn parse(&self, definition: &Definition) -> Result<Schema, Error> {
        Ok(self.resolve(definition).await?.0)
    }

    pub(crate) async fn load(&self, id: SchemaId, definition: &Definition) -> Result<Arc<Schema>, Error> {
        let (schema, text_bytes) = self.resolve(definition).await?;
        let schema = Arc::new(schema);
        self.0.cache.lock().insert(id, Arc::clone(&schema), text_bytes);
        Ok(schema)
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.0.transport
    }

    /// The schema, and the size of its text with that of its references.
    async fn resolve(&self, definition: &Definition) -> Result<(Schema, usize), Error> {
        let Definition { format, text, references } = definition.clone();
        let mut steps: Vec<_> = references.into_iter().rev().map(Step::Fetch).collect();
        let (mut seen, mut dependencies, mut bytes) = (HashSet::new(), Vec::new(), text.len());
        while let Some(step) = steps.pop() {
            match step {
                Step::Finish(dependency) => dependencies.push(dependency),
                // The parser reports the excess.
                Step::Fetch(reference) if bytes > MAX_TOTAL_BYTES || !seen.insert(reference.clone()) => {}
                Step::Fetch(Reference { name, subject, version }) => {
                    let version = if version == -1 { Version::Latest } else { Version::Number(version) };
                    let Definition { text, references, .. } = self.any_version(&subject, version).await?.definition;
                    if seen.len().max(references.len()) > MAX_REFERENCES {
                        return Err(Error::TooManyReferences);
                    }
                    bytes += text.len();
                    steps.push(Step::Finish(Dependency { name, text }));
                    steps.extend(references.into_iter().rev().map(Step::Fetch));
                }
            }
        }
        let parsed = vltava_host::task::blocking(move || Schema::parse(format, &text, &dependencies)).await;
        Ok((parsed.map_err(Error::Schema)?, bytes))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").finish_non_exhaustive()
    }
}
