//! The transform that lifts nested fields to the top.

use std::sync::Arc;

use anyhow::{bail, ensure};
use vltava_connect_api::change_event::is_row;
use vltava_connect_api::{Field, Fields, Kind, Record, Schema, SchemaCache, Setting, Type, Value, text_fields};
use vltava_connect_converters::json::field_types;

use super::interface::{Arguments, Built, Target, Transform};
use super::structs::{fields, with_fields};

pub(super) struct Flatten {
    target: Target,
    delimiter: Delimiter,
    schemas: SchemaCache<Arc<Schema>>,
}

struct Delimiter(String);

impl Flatten {
    pub(super) const SETTINGS: &[Setting] =
        &[Setting::optional("delimiter", Kind::String, "Joins the names of nested fields. By default, a dot.")];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let delimiter = Delimiter(config.get_or_empty("delimiter").unwrap_or(".").to_owned());
        Ok(Box::new(Self { target: *target, delimiter, schemas: SchemaCache::default() }))
    }
}

impl Transform for Flatten {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let is_captured = self.target.is_captured(record);
        if is_captured && let Value::Object(envelope) = &record.value.value {
            let mut renames = Vec::new();
            for part in ["before", "after"] {
                if let Some(Value::Object(row)) = envelope.get(part) {
                    renames.extend(row.keys().map(|name| (Arc::clone(name), self.delimiter.join(part, name))));
                }
            }
            text_fields::rename(record, &renames);
            field_types::rename(record, &renames);
        }
        let data = self.target.of(record);
        if data.value == Value::Null {
            return Ok(());
        }
        let flat = fields(&mut data.value, data.schema.as_deref())?;
        self.delimiter.values(Some(std::mem::take(flat)), data.schema.as_deref(), "", is_captured, flat)?;
        self.schemas.replace(&mut data.schema, |schema| {
            let mut flat = Vec::new();
            self.delimiter.schemas(schema, "", &mut flat)?;
            Ok(with_fields(schema, flat).into())
        })
    }
}

impl Delimiter {
    fn join(&self, prefix: &str, name: &Arc<str>) -> Arc<str> {
        if prefix.is_empty() { Arc::clone(name) } else { format!("{prefix}{}{name}", self.0).into() }
    }

    /// `nested` is `None` for a null struct, whose fields all become null.
    fn values(
        &self,
        nested: Option<Fields>,
        schema: Option<&Schema>,
        prefix: &str,
        keeps_nulls: bool,
        flat: &mut Fields,
    ) -> anyhow::Result<()> {
        let keeps_nulls = keeps_nulls || schema.is_some_and(is_row);
        let mut add = |name: &Arc<str>, value: Value, schema: Option<&Schema>| {
            let name = self.join(prefix, name);
            match value {
                Value::Object(nested) if schema.is_none_or(Schema::is_struct) => {
                    self.values(Some(*nested), schema, &name, keeps_nulls, flat)
                }
                Value::Null if schema.is_some_and(Schema::is_struct) => {
                    self.values(None, schema, &name, keeps_nulls, flat)
                }
                value => {
                    ensure!(flat.insert(Arc::clone(&name), value).is_none(), "two fields are named {name:?}");
                    Ok(())
                }
            }
        };
        match (nested, schema) {
            (nested, None) => nested.into_iter().flatten().try_for_each(|(name, value)| add(&name, value, None)),
            (None, Some(of)) => {
                of.fields().iter().try_for_each(|field| add(&field.name, Value::Null, Some(&field.schema)))
            }
            (Some(mut nested), Some(of)) => of.fields().iter().try_for_each(|Field { name, schema }| {
                let value =
                    nested.swap_remove(name).filter(|value| *value != Value::Null || (keeps_nulls && schema.optional));
                add(name, value.or_else(|| schema.default.clone()).unwrap_or_default(), Some(schema))
            }),
        }
    }

    /// A field is optional if its parent is, and takes its parent's default if it has none.
    fn schemas(&self, parent: &Schema, prefix: &str, flat: &mut Vec<Field>) -> anyhow::Result<()> {
        for field in parent.fields() {
            let name = self.join(prefix, &field.name);
            let mut schema = Schema::clone(&field.schema);
            schema.optional |= parent.optional;
            if let (None, Some(Value::Object(defaults))) = (&schema.default, &parent.default) {
                schema.default = defaults.get(&field.name).filter(|value| **value != Value::Null).cloned();
            }
            match schema.kind {
                Type::Struct(_) => self.schemas(&schema, &name, flat)?,
                Type::Map { .. } => bail!("cannot flatten the map {name:?}, whose keys are not in the schema"),
                _ => flat.push(Field { name, schema: schema.into() }),
            }
        }
        Ok(())
    }
}
