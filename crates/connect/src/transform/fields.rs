//! The transforms that select and rename fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};

use crate::data::SchemaCache;
use crate::{Config, ConfigError, Data, Field, Fields, Kind, Record, Schema, Setting, Type, Value};

/// Replaces an object by one of its fields.
pub(super) struct ExtractField {
    path: Vec<String>,
}

/// Drops and renames fields.
pub(super) struct ReplaceField {
    rules: Rules,
    schemas: SchemaCache<Arc<Schema>>,
}

struct Rules {
    include: Vec<String>,
    exclude: Vec<String>,
    renames: BTreeMap<String, Arc<str>>,
}

/// Builds the key from fields of the value.
pub(super) struct ValueToKey {
    fields: Vec<Arc<str>>,
    schemas: SchemaCache<Arc<Schema>>,
}

impl ExtractField {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("field", Kind::String, "The field to extract."),
        Setting::with_default(
            "field.syntax.version",
            Kind::String,
            "V1",
            "In V2, dots outside backticks select nested fields.",
        ),
    ];

    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let field = config.text("field")?;
        if !config.choice("field.syntax.version", &[("V1", false), ("V2", true)])? {
            return Ok(Self { path: vec![field.to_owned()] });
        }
        let mut is_quoted = false;
        let steps = field.split(|character| {
            is_quoted ^= character == '`';
            character == '.' && !is_quoted
        });
        let path = steps.map(|step| step.trim_matches('`').to_owned()).collect();
        if is_quoted { Err(config.invalid("field", "a backtick is not closed")) } else { Ok(Self { path }) }
    }

    pub(super) fn apply(&self, data: &mut Data) -> anyhow::Result<()> {
        for name in &self.path {
            if let Some(schema) = data.schema.take() {
                let field = member(&schema, name)?;
                // The field of a null struct is null, whatever its own schema says.
                let becomes_optional = data.value == Value::Null && !field.optional;
                data.schema =
                    Some(if becomes_optional { Arc::new(Schema::clone(&field).with_optional(true)) } else { field });
            }
            if data.value != Value::Null {
                data.value = fields(&mut data.value)?.swap_remove(name.as_str()).unwrap_or_default();
            }
        }
        Ok(())
    }
}

impl ReplaceField {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::optional("include", Kind::List, "The only fields to keep."),
        Setting::optional("exclude", Kind::List, "The fields to drop."),
        Setting::optional("whitelist", Kind::List, "The old name of include."),
        Setting::optional("blacklist", Kind::List, "The old name of exclude."),
        Setting::optional("renames", Kind::List, "Pairs written old:new."),
    ];

    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let rename = |pair: String| match pair.split_once(':') {
            Some((old, new)) if !old.is_empty() && !new.is_empty() => Ok((old.to_owned(), new.into())),
            _ => Err(config.invalid("renames", "write each pair old:new")),
        };
        let rules = Rules {
            include: [config.list("include"), config.list("whitelist")].concat(),
            exclude: [config.list("exclude"), config.list("blacklist")].concat(),
            renames: config.list("renames").into_iter().map(rename).collect::<Result<_, _>>()?,
        };
        Ok(Self { rules, schemas: SchemaCache::default() })
    }

    pub(super) fn apply(&mut self, data: &mut Data) -> anyhow::Result<()> {
        if data.value == Value::Null {
            return Ok(());
        }
        let fields = fields(&mut data.value)?;
        for (name, value) in std::mem::take(fields) {
            if let Some(name) = self.rules.new_name(&name) {
                ensure!(fields.insert(Arc::clone(&name), value).is_none(), "two fields are named {name:?}");
            }
        }
        if let Some(schema) = data.schema.as_mut().filter(|schema| schema.is_struct()) {
            let replace = |field: &Field| Some(Field { name: self.rules.new_name(&field.name)?, ..field.clone() });
            let derive = || Ok(with_fields(schema, schema.fields().iter().filter_map(replace).collect()));
            *schema = Arc::clone(self.schemas.get(schema, derive)?);
        }
        Ok(())
    }
}

impl Rules {
    fn new_name(&self, name: &Arc<str>) -> Option<Arc<str>> {
        let is_in = |list: &[String]| list.iter().any(|listed| *listed == **name);
        let is_kept = !is_in(&self.exclude) && (self.include.is_empty() || is_in(&self.include));
        is_kept.then(|| Arc::clone(self.renames.get(&**name).unwrap_or(name)))
    }
}

impl ValueToKey {
    pub(super) const SETTINGS: &[Setting] = &[Setting::required("fields", Kind::List, "The fields of the new key.")];

    pub(super) fn new(config: &Config) -> Self {
        Self { fields: config.list("fields").into_iter().map(Into::into).collect(), schemas: SchemaCache::default() }
    }

    pub(super) fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let values = fields(&mut record.value.value)?;
        let key = self.fields.iter().map(|name| (Arc::clone(name), values.get(name).cloned().unwrap_or_default()));
        record.key = Data { schema: None, value: Value::object(key) };
        if let Some(schema) = &record.value.schema {
            let field = |name: &Arc<str>| anyhow::Ok(Field { name: Arc::clone(name), schema: member(schema, name)? });
            let derive =
                || Ok(Arc::new(Schema::new(Type::Struct(self.fields.iter().map(field).collect::<Result<_, _>>()?))));
            record.key.schema = Some(Arc::clone(self.schemas.get(schema, derive)?));
        }
        Ok(())
    }
}

pub(super) fn fields(value: &mut Value) -> anyhow::Result<&mut Fields> {
    match value {
        Value::Object(fields) => Ok(fields),
        other => bail!("expected a struct or a JSON object, not {}", other.type_name()),
    }
}

pub(super) fn with_fields(schema: &Schema, fields: Vec<Field>) -> Arc<Schema> {
    Arc::new(Schema { kind: Type::Struct(fields), default: None, ..schema.clone() })
}

fn member(schema: &Schema, name: &str) -> anyhow::Result<Arc<Schema>> {
    schema.member(name).cloned().with_context(|| format!("the schema has no field {name:?}"))
}
