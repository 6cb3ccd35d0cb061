//! The client, and how it turns an id into a parsed schema.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_schema::wire::SchemaId;
use vltava_schema::{Reference, Resolution, Schema};

use crate::cache::{Cache, Key, Source};
use crate::transport::Transport;
use crate::{Config, Definition, Error, Version};

/// Clones share their connections, and one cache of at most 16,384 schemas with 8 MiB of text.
/// Ids and subjects with the same schema share its entry.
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
        parse(self.resolve(definition).await?).await
    }

    pub(crate) async fn load(&self, id: SchemaId, definition: &Definition) -> Result<Arc<Schema>, Error> {
        let schema = self.parsed(self.resolve(definition).await?).await?;
        self.shared.cache.lock().insert_id(self.key(id), &schema);
        Ok(schema)
    }

    pub(crate) async fn are_equivalent(&self, one: &Definition, other: &Definition) -> Result<bool, Error> {
        if one == other {
            return Ok(true);
        }
        let one = self.resolve(one).await?;
        let other = self.resolve(other).await?;
        if one.format != other.format || one.dependencies != other.dependencies {
            return Ok(false);
        }
        Ok(self.parsed(one).await?.canonical() == self.parsed(other).await?.canonical())
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.shared.transport
    }

    fn key(&self, id: SchemaId) -> Key {
        (self.subject.clone(), id)
    }

    async fn parsed(&self, source: Source) -> Result<Arc<Schema>, Error> {
        if let Some(schema) = self.shared.cache.lock().parsed(&source) {
            return Ok(schema);
        }
        let schema = parse(source.clone()).await?;
        Ok(self.shared.cache.lock().insert_parsed(source, schema))
    }

    /// Fetches the references.
    async fn resolve(&self, definition: &Definition) -> Result<Source, Error> {
        let Definition { format, text, references } = definition.clone();
        let mut resolution = Resolution::new(&references);
        while let Some(reference) = resolution.next_reference().map_err(|_| Error::TooManyReferences)? {
            let Reference { name, subject, version } = reference;
            let version = if version == -1 { Version::Latest } else { Version::Number(version) };
            let Definition { text, references, .. } = self.any_version(&subject, version).await?.definition;
            resolution.add(name, text, &references);
        }
        Ok(Source { format, text, dependencies: resolution.finish() })
    }
}

async fn parse(source: Source) -> Result<Schema, Error> {
    let Source { format, text, dependencies } = source;
    vltava_host::task::blocking(move || Schema::parse(format, &text, &dependencies)).await.map_err(Error::Schema)
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").finish_non_exhaustive()
    }
}
