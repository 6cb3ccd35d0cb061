//! The transform that sends the changes of several tables, such as shards, to one topic.

use std::sync::Arc;

use anyhow::ensure;
use vltava_connect_api::{Data, Field, Kind, Record, Schema, SchemaCache, Setting, Type, Value};

use super::is_envelope;
use crate::transform::interface::{Arguments, Built, Transform};
use crate::transform::routing::{Renaming, Routing};
use crate::transform::structs::fields;

const CACHE: &str = "the cache has a fixed size";

pub(crate) struct LogicalTopicRouter {
    topics: Renaming,
    /// The field of the key that tells the tables apart.
    key_field: Option<Arc<str>>,
    /// Derives that field from the old topic.
    identifiers: Option<Renaming>,
    /// The topic to which the cached schemas belong.
    topic: Arc<str>,
    keys: SchemaCache<Arc<Schema>>,
    envelopes: SchemaCache<Arc<Schema>>,
}

impl LogicalTopicRouter {
    pub(crate) const SETTINGS: &[Setting] = &[
        Setting::required("topic.regex", Kind::String, "Matches the whole topic name."),
        Setting::required("topic.replacement", Kind::String, "The new name, with $1 or ${name} for groups."),
        Setting::with_default("key.enforce.uniqueness", Kind::Boolean, "true", "Whether the key names the old topic."),
        Setting::optional("key.field.name", Kind::String, "The field of the key that does so."),
        Setting::optional("key.field.regex", Kind::String, "Matches the old topic, to derive that field."),
        Setting::optional("key.field.replacement", Kind::String, "The value of that field, with groups."),
        Setting::unsupported("schema.name.adjustment.mode", "none", "set the converter's scrub.invalid.names"),
        Setting::superseded("logical.table.cache.size", CACHE),
        Setting::superseded("logical.destination.cache.size", CACHE),
    ];

    pub(crate) fn build(arguments: &Arguments<'_>) -> Built {
        Self::with_key_field(arguments, "__dbz__sourceIdentifier")
    }

    /// Under the older name of the class.
    pub(crate) fn build_by_table(arguments: &Arguments<'_>) -> Built {
        Self::with_key_field(arguments, "__dbz__physicalTableIdentifier")
    }

    fn with_key_field(Arguments { config, .. }: &Arguments<'_>, default: &str) -> Built {
        let identifiers =
            config.get("key.field.regex").map(|_| Renaming::new(config, "key.field.regex", "key.field.replacement"));
        let key_field = config.get("key.field.name").unwrap_or(default);
        Ok(Box::new(Self {
            topics: Renaming::new(config, "topic.regex", "topic.replacement")?,
            key_field: config.flag("key.enforce.uniqueness")?.then(|| key_field.into()),
            identifiers: identifiers.transpose()?,
            topic: "".into(),
            keys: SchemaCache::default(),
            envelopes: SchemaCache::default(),
        }))
    }

    fn change_key(&mut self, key: &mut Data, old_topic: &Arc<str>) -> anyhow::Result<()> {
        if key.value == Value::Null {
            key.schema = None;
            return Ok(());
        }
        let values = fields(&mut key.value, key.schema.as_deref())?;
        if let Some(name) = &self.key_field {
            let identifier = self.identifiers.as_mut().map_or(Ok(Arc::clone(old_topic)), |it| it.apply(old_topic))?;
            let replaced = values.insert(Arc::clone(name), Value::String(identifier.to_string()));
            ensure!(replaced.is_none(), "the key already has a field {name:?}; change key.field.name");
        }
        self.keys.replace(&mut key.schema, |schema| {
            let added = self.key_field.clone().map(|name| Field { name, schema: Schema::new(Type::String).into() });
            Ok(renamed(schema, &self.topic, "Key", schema.fields().iter().cloned().chain(added).collect()))
        })
    }
}

impl Transform for LogicalTopicRouter {
    fn routing(&self) -> Routing<'_> {
        Routing::ByName(&self.topics)
    }

    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let Some(topic) = self.topics.matched(&record.topic)?.filter(|topic| !topic.is_empty()) else { return Ok(()) };
        if topic != self.topic {
            (self.topic, self.keys, self.envelopes) = (Arc::clone(&topic), Default::default(), Default::default());
        }
        let old_topic = std::mem::replace(&mut record.topic, topic);
        self.change_key(&mut record.key, &old_topic)?;
        if record.value.value == Value::Null || !is_envelope(&record.value) {
            return Ok(());
        }
        self.envelopes.replace(&mut record.value.schema, |envelope| {
            let rename = |Field { name, schema }: &Field| {
                let schema = match &**name {
                    "before" | "after" => renamed(schema, &self.topic, "Value", schema.fields().to_vec()),
                    _ => Arc::clone(schema),
                };
                Field { name: Arc::clone(name), schema }
            };
            Ok(renamed(envelope, &self.topic, "Envelope", envelope.fields().iter().map(rename).collect()))
        })
    }
}

fn renamed(schema: &Schema, topic: &str, suffix: &str, fields: Vec<Field>) -> Arc<Schema> {
    let name = Some(format!("{topic}.{suffix}"));
    schema.clone().with_kind(Type::Struct(fields)).with_name(name).with_default(None).into()
}
