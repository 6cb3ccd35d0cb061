//! The client, and how it turns an id into a parsed schema.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_schema::wire::SchemaId;
use vltava_schema::{Reference, Resolution, Schema};

use crate::cache::{Cache, Key};
use crate::transport::Transport;
use crate::{Config, Definition, Error, Version};

/// Clones share their connections, and one cache of at most 16,384 schemas with 8 MiB of text.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// See [`Client::for_subject`].
    pub(crate) subject: Option<Arc<str>>,
}

struct Shared {
    transport: Transport,
    cache: Mutex<Cache>,
}

impl Client {
    /// Sends no request.
    pub fn new(config: Config) -> Result<Self, Error> {
        let shared = Arc::new(Shared { transport: Transport::new(config)?, cache: Mutex::default() });
        Ok(Self { shared, subject: None })
    }

    /// A clone that reads ids as the readers of this subject do, such as `orders-value` for the values of `orders`.
    /// An id can mean another schema in each context, and the registry selects the context by the subject.
    #[must_use]
    pub fn for_subject(&self, subject: &str) -> Self {
        Self { shared: Arc::clone(&self.shared), subject: Some(subject.into()) }
    }

    /// The schema with this id, from the cache if possible. A refusal is remembered for five seconds.
    pub async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>, Error> {
        if let Some(known) = self.cached(id) {
            return known;
        }
        let outcome = Box::pin(async { self.load(id, &self.definition(id).await?).await }).await;
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is_retriable()) {
            self.shared.cache.lock().insert_failure(self.key(id), error.clone());
        }
        outcome
    }

    /// What [`Client::schema`] would return without a request.
    #[must_use]
    pub fn cached(&self, id: SchemaId) -> Option<Result<Arc<Schema>, Error>> {
        self.shared.cache.lock().get(&self.key(id))
    }

    /// Parses a schema, with its references from the registry.
    pub async fn parse(&self, definition: &Definition) -> Result<Schema, Error> {
        Ok(self.resolve(definition).await?.0)
    }

    pub(crate) async fn load(&self, id: SchemaId, definition: &Definition) -> Result<Arc<Schema>, Error> {
        let (schema, text_bytes) = self.resolve(definition).await?;
        let schema = Arc::new(schema);
        self.shared.cache.lock().insert(self.key(id), Arc::clone(&schema), text_bytes);
        Ok(schema)
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.shared.transport
    }

    fn key(&self, id: SchemaId) -> Key {
        (self.subject.clone(), id)
    }

    /// The schema, and the size of its text with that of its references.
    async fn resolve(&self, definition: &Definition) -> Result<(Schema, usize), Error> {
        let Definition { format, text, references } = definition.clone();
        let (mut resolution, mut bytes) = (Resolution::new(&references), text.len());
        while let Some(reference) = resolution.next_reference().map_err(|_| Error::TooManyReferences)? {
            let Reference { name, subject, version } = reference;
            let version = if version == -1 { Version::Latest } else { Version::Number(version) };
            let Definition { text, references, .. } = self.any_version(&subject, version).await?.definition;
            bytes += text.len();
            resolution.add(name, text, &references);
        }
        let dependencies = resolution.finish();
        let parsed = vltava_host::task::blocking(move || Schema::parse(format, &text, &dependencies)).await;
        Ok((parsed.map_err(Error::Schema)?, bytes))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").finish_non_exhaustive()
    }
}
