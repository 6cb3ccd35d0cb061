//! The transform that adds a record's metadata or a constant as fields.

use std::sync::Arc;

use anyhow::ensure;
use vltava_connect_api::{Field, Kind, Record, Schema, SchemaCache, Setting, Type, Value};

use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use super::structs::{fields, with_fields};

pub(super) struct InsertField {
    target: Target,
    insertions: Vec<(Field, Content)>,
    schemas: SchemaCache<Arc<Schema>>,
}

enum Content {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Constant(String),
}

impl InsertField {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::optional("topic.field", Kind::String, "The field for the topic. A final ! makes a field required."),
        Setting::optional("partition.field", Kind::String, "The field for the partition."),
        Setting::optional("offset.field", Kind::String, "The field for the offset, in sinks."),
        Setting::optional("timestamp.field", Kind::String, "The field for the timestamp."),
        Setting::optional("static.field", Kind::String, "The field for static.value."),
        Setting::optional("static.value", Kind::String, "A constant."),
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, is_source, .. }: &Arguments<'_>) -> Built {
        if *is_source && config.get("offset.field").is_some() {
            return Err(config.invalid("offset.field", "the records of a source have no offset yet"));
        }
        let constant =
            config.get("static.field").map(|_| config.text_or_empty("static.value")).transpose()?.unwrap_or_default();
        let candidates = [
            ("topic.field", Schema::new(Type::String), Content::Topic),
            ("partition.field", Schema::new(Type::Int32), Content::Partition),
            ("offset.field", Schema::new(Type::Int64), Content::Offset),
            ("timestamp.field", Schema::logical(Type::Int64, Schema::TIMESTAMP), Content::Timestamp),
            ("static.field", Schema::new(Type::String), Content::Constant(constant.to_owned())),
        ];
        let insertions = candidates.into_iter().filter_map(|(setting, schema, content)| {
            let name = config.get(setting)?;
            let schema = Arc::new(schema.with_optional(!name.ends_with('!')));
            Some((Field { name: name.strip_suffix(['!', '?']).unwrap_or(name).into(), schema }, content))
        });
        let insertions: Vec<_> = insertions.collect();
        if insertions.is_empty() {
            return Err(config.invalid("type", "no field to insert is configured"));
        }
        Ok(Box::new(Self { target: *target, insertions, schemas: SchemaCache::default() }))
    }
}

impl Transform for InsertField {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        if self.target.with_defaults(record).value == Value::Null {
            return Ok(());
        }
        for (field, content) in &self.insertions {
            let value = match content {
                Content::Topic => Some(Value::String(record.topic.to_string())),
                Content::Partition => record.partition.map(|partition| Value::Int(partition.into())),
                Content::Offset => record.offset.map(|offset| Value::Int(offset.0)),
                Content::Timestamp => record.timestamp.map(|timestamp| Value::Int(timestamp.0)),
                Content::Constant(text) => Some(Value::String(text.clone())),
            };
            let fields = fields(&mut self.target.of(record).value, None)?;
            fields.extend(value.map(|value| (Arc::clone(&field.name), value)));
        }
        if let Some(schema) = &mut self.target.of(record).schema {
            let derive = || {
                ensure!(schema.is_struct(), "expected a struct");
                let mut fields = schema.fields().to_vec();
                for (field, _) in &self.insertions {
                    ensure!(fields.iter().all(|old| old.name != field.name), "two fields are named {:?}", field.name);
                    fields.push(field.clone());
                }
                Ok(with_fields(schema, fields).into())
            };
            *schema = Arc::clone(self.schemas.get(schema, derive)?);
        }
        Ok(())
    }
}
