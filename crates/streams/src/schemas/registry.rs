//! The process's schema registry. A codec has no context and cannot await, so the registry is global and blocks.

use std::any::TypeId;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use vltava_client::SettingError;
use vltava_schema::wire::SchemaId;
use vltava_schema::{Json, Reference, Schema};
use vltava_schema_client::{Ambiguity, Client, Config, Definition, Error, Serializer, Version};

use super::Registered;
use crate::{CodecError, Settings};

static REGISTRY: OnceLock<Registry> = OnceLock::new();

pub(super) struct Registry {
    options: Options,
    /// `None` for `mock://`.
    client: Option<Client>,
    serializers: Mutex<HashMap<TypeId, Arc<Serializer>>>,
    logged_ambiguities: Mutex<HashSet<Ambiguity>>,
}

#[derive(Clone, PartialEq)]
struct Options {
    connection: BTreeMap<String, String>,
    registers: bool,
    normalizes: bool,
}

/// Takes `schema.registry.url` and the registry's other settings out of `settings`, and applies them to every
/// [`Framed`](super::Framed) value of this process. It sends no request. A later call must have the same settings.
///
/// The URL `mock://` keeps schemas in memory, for a [`TestDriver`](crate::TestDriver).
pub fn use_registry(settings: &mut Settings) -> crate::Result<()> {
    let url = settings.get(Config::URL).ok_or_else(|| SettingError::Missing(Config::URL.to_owned()))?;
    let connect = || Client::new(Config::from_settings(&|name| settings.get(name).map(str::to_owned))?);
    let client = (!url.starts_with("mock://")).then(connect).transpose();
    let client = client.map_err(|error| SettingError::Conflict(error.to_string()))?;
    let names: Vec<_> = settings.names().filter(|name| Config::is_setting(name)).map(str::to_owned).collect();
    let options = Options {
        connection: names.into_iter().filter_map(|name| settings.take(&name).map(|value| (name, value))).collect(),
        registers: settings.flag("auto.register.schemas", true)?,
        normalizes: settings.flag("normalize.schemas", false)?,
    };
    let registry = REGISTRY.get_or_init(|| Registry {
        options: options.clone(),
        client,
        serializers: Mutex::default(),
        logged_ambiguities: Mutex::default(),
    });
    if registry.options != options {
        return Err(SettingError::Conflict(
            "this process already uses a schema registry with other settings".to_owned(),
        )
        .into());
    }
    Ok(())
}

pub(super) fn current() -> Result<&'static Registry, Error> {
    REGISTRY.get().ok_or_else(|| Error::Config("call schemas::use_registry before the application starts".to_owned()))
}

impl Registry {
    pub(super) fn decode(&self, subject: &str, id: SchemaId, payload: &[u8]) -> Result<Json, CodecError> {
        let schema = self.schema(subject, id)?;
        if let Some(ambiguity) = Ambiguity::of(id, &schema, payload)
            && self.logged_ambiguities.lock().insert(ambiguity.clone())
        {
            tracing::warn!(subject, "{ambiguity}");
        }
        Ok(schema.decode(payload)?)
    }

    fn schema(&self, subject: &str, id: SchemaId) -> Result<Arc<Schema>, Error> {
        let Some(client) = &self.client else {
            let serializers = self.serializers.lock();
            let writer = serializers.values().find(|serializer| SchemaId::Id(serializer.id()) == id);
            return writer.map(|serializer| Arc::clone(serializer.schema())).ok_or(Error::UnknownId(id));
        };
        let client = client.for_subject(subject);
        client.cached(id).unwrap_or_else(|| wait(client.schema(id)))
    }

    pub(super) fn serializer<T: Registered>(&self) -> Result<Arc<Serializer>, Error> {
        // Held during the request, so that all threads write a type with one version.
        let mut serializers = self.serializers.lock();
        if let Some(known) = serializers.get(&TypeId::of::<T>()) {
            return Ok(Arc::clone(known));
        }
        let serializer = match (&self.client, T::SCHEMA) {
            (Some(client), _) => wait(self.fetch::<T>(client))?,
            (None, Some((format, text))) if T::REFERENCES.is_empty() => Serializer::new(
                serializers.len() as i32 + 1,
                Schema::parse(format, text, &[]).map_err(Error::Schema)?.into(),
            ),
            (None, _) => {
                return Err(Error::Config(format!("with mock://, {} needs a SCHEMA without references", T::SUBJECT)));
            }
        };
        let serializer =
            Arc::new(if let Some(message) = T::MESSAGE { serializer.with_message(message)? } else { serializer });
        serializers.insert(TypeId::of::<T>(), Arc::clone(&serializer));
        Ok(serializer)
    }

    pub(super) fn check_readers<T: Registered>(&self, readers: &str) -> Result<(), Error> {
        let Some(client) = &self.client else { return Ok(()) };
        wait(client.check_readers(self.serializer::<T>()?.id(), T::SUBJECT, readers))
    }

    async fn fetch<T: Registered>(&self, client: &Client) -> Result<Serializer, Error> {
        let Some((format, text)) = T::SCHEMA else { return client.serializer(T::SUBJECT, Version::Latest).await };
        let reference = |&(name, subject, version): &(&str, &str, i32)| Reference {
            name: name.into(),
            subject: subject.into(),
            version,
        };
        let definition =
            Definition { format, text: text.to_owned(), references: T::REFERENCES.iter().map(reference).collect() };
        let id = match self.options {
            Options { registers: true, normalizes, .. } => client.register(T::SUBJECT, &definition, normalizes).await?,
            Options { normalizes, .. } => client.lookup(T::SUBJECT, &definition, normalizes).await?.id,
        };
        let schema = client.parse(&definition).await?;
        // With `messageIndexes`, the registry may serve the id with other indexes than this text has.
        if schema.hides_map_entries() {
            return client.for_subject(T::SUBJECT).serializer_by_id(id).await;
        }
        Ok(Serializer::new(id, schema.into()))
    }
}

/// Runs a request on a thread of its own, because the caller may be inside a runtime.
fn wait<T: Send>(request: impl Future<Output = Result<T, Error>> + Send) -> Result<T, Error> {
    let cannot_start = |error| Error::Config(format!("cannot start a thread for the schema registry: {error}"));
    let run =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?.block_on(request);
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("streams-schemas".to_owned()).spawn_scoped(scope, run);
        thread.map_err(cannot_start)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
