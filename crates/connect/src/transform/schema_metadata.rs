//! The transform that names a schema.

use std::sync::Arc;

use anyhow::ensure;
use vltava_connect_api::{Kind, Record, Schema, SchemaCache, Setting, Value};

use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};

pub(super) struct SetSchemaMetadata {
    target: Target,
    name: Option<String>,
    version: Option<i32>,
    schemas: SchemaCache<Arc<Schema>>,
}

impl SetSchemaMetadata {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::optional("schema.name", Kind::String, "The new name."),
        Setting::optional("schema.version", Kind::Long, "The new version."),
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let name = config.get("schema.name").map(str::to_owned);
        let version = config.get("schema.version").map(|_| config.number("schema.version", i32::MIN)).transpose()?;
        if name.is_none() && version.is_none() {
            return Err(config.invalid("type", "neither schema.name nor schema.version is configured"));
        }
        Ok(Box::new(Self { target: *target, name, version, schemas: SchemaCache::default() }))
    }
}

impl Transform for SetSchemaMetadata {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let data = self.target.with_defaults(record);
        ensure!(data.schema.is_some() || data.value == Value::Null, "the record has no schema");
        self.schemas.replace(&mut data.schema, |schema| {
            let name = self.name.clone().or_else(|| schema.name.clone());
            Ok(Arc::new(schema.clone().with_name(name).with_version(self.version.or(schema.version))))
        })
    }
}
