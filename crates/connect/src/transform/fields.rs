//! The transforms that select and rename fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::ensure;
use vltava_connect_api::{Data, Field, Fields, Kind, Record, Schema, SchemaCache, Setting, Type, Value, text_fields};
use vltava_connect_converters::json::field_types;

use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use super::structs::{fields, member, with_fields};

/// Replaces an object by one of its fields.
pub(super) struct ExtractField {
    target: Target,
    path: Vec<String>,
}

/// Wraps a key or value in an object with one field.
pub(super) struct HoistField {
    target: Target,
    name: Arc<str>,
    schemas: SchemaCache<Arc<Schema>>,
}

/// Drops and renames fields.
pub(super) struct ReplaceField {
    target: Target,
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
    target: Target,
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
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let field = config.text("field")?;
        let path = match config.choice("field.syntax.version", &[("V1", false), ("V2", true)])? {
            true => nested_path(field).ok_or_else(|| config.invalid("field", "a backtick is not closed"))?,
            false => vec![field.to_owned()],
        };
        Ok(Box::new(Self { target: *target, path }))
    }
}

impl Transform for ExtractField {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let data = self.target.of(record);
        for (index, name) in self.path.iter().enumerate() {
            let field = data.schema.take().map(|schema| member(&schema, name)).transpose()?;
            if data.value == Value::Null {
                // The field of a null struct is null, whatever its own schema says.
                data.schema = field.map(|field| Arc::new(Schema::clone(&field).with_optional(true)));
                continue;
            }
            data.value = fields(&mut data.value, None)?.swap_remove(name.as_str()).unwrap_or_default();
            if data.value == Value::Null && (self.target.replaces_null || index + 1 < self.path.len()) {
                data.value = Value::Null.or_default_of(field.as_deref()).clone();
            }
            data.schema = field;
        }
        Ok(())
    }
}

/// The steps between dots (KIP-821). A step in backticks ends at the backtick before a dot, unless that is escaped.
fn nested_path(mut rest: &str) -> Option<Vec<String>> {
    let mut path = Vec::new();
    loop {
        let (step, after) = match rest.strip_prefix('`') {
            Some(quoted) => {
                let is_end = |&at: &usize| {
                    !quoted[..at].ends_with('\\') && matches!(quoted.as_bytes().get(at + 1), None | Some(b'.'))
                };
                let end = quoted.match_indices('`').map(|(at, _)| at).find(is_end)?;
                (quoted[..end].replace("\\`.", "`."), quoted.get(end + 2..))
            }
            None => {
                rest.split_once('.').map_or((rest.to_owned(), None), |(step, after)| (step.to_owned(), Some(after)))
            }
        };
        path.push(step);
        let Some(after) = after else { return Some(path) };
        rest = after;
    }
}

impl HoistField {
    pub(super) const SETTINGS: &[Setting] = &[Setting::required("field", Kind::String, "The name of the only field.")];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        Ok(Box::new(Self { target: *target, name: config.text("field")?.into(), schemas: SchemaCache::default() }))
    }
}

impl Transform for HoistField {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let data = self.target.of(record);
        data.value = Value::object([(Arc::clone(&self.name), std::mem::take(&mut data.value))]);
        self.schemas.replace(&mut data.schema, |schema| {
            let field = Field { name: Arc::clone(&self.name), schema: schema.clone().into() };
            Ok(Schema::new(Type::Struct(vec![field])).into())
        })
    }
}

impl ReplaceField {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::optional("include", Kind::List, "The only fields to keep."),
        Setting::optional("exclude", Kind::List, "The fields to drop."),
        Setting::optional("whitelist", Kind::List, "The old name of include."),
        Setting::optional("blacklist", Kind::List, "The old name of exclude."),
        Setting::optional("renames", Kind::List, "Pairs written old:new."),
        REPLACE_NULL,
    ];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let rename = |pair: String| match pair.split_once(':') {
            Some((old, new)) if !old.is_empty() && !new.is_empty() => Ok((old.to_owned(), new.into())),
            _ => Err(config.invalid("renames", "write each pair old:new")),
        };
        let rules = Rules {
            include: [config.list("include"), config.list("whitelist")].concat(),
            exclude: [config.list("exclude"), config.list("blacklist")].concat(),
            renames: config.list("renames").into_iter().map(rename).collect::<Result<_, _>>()?,
        };
        Ok(Box::new(Self { target: *target, rules, schemas: SchemaCache::default() }))
    }
}

impl Transform for ReplaceField {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let data = self.target.with_defaults(record);
        if data.value == Value::Null {
            return Ok(());
        }
        let fields = fields(&mut data.value, None)?;
        let mut renames = Vec::new();
        for (old, value) in std::mem::take(fields) {
            if let Some(name) = self.rules.new_name(&old) {
                ensure!(fields.insert(Arc::clone(&name), value).is_none(), "two fields are named {name:?}");
                renames.extend((name != old).then_some((old, name)));
            }
        }
        if let Some(schema) = data.schema.as_mut().filter(|schema| schema.is_struct()) {
            let replace = |field: &Field| Some(Field { name: self.rules.new_name(&field.name)?, ..field.clone() });
            let derive = || Ok(with_fields(schema, schema.fields().iter().filter_map(replace).collect()).into());
            *schema = Arc::clone(self.schemas.get(schema, derive)?);
        }
        text_fields::rename(record, &renames);
        field_types::rename(record, &renames);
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
    pub(super) const SETTINGS: &[Setting] =
        &[Setting::required("fields", Kind::List, "The fields of the new key."), REPLACE_NULL];

    pub(super) fn build(Arguments { config, target, .. }: &Arguments<'_>) -> Built {
        let fields = config.items("fields")?.into_iter().map(Into::into).collect();
        Ok(Box::new(Self { target: *target, fields, schemas: SchemaCache::default() }))
    }
}

impl Transform for ValueToKey {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let copy = |name: &Arc<str>| anyhow::Ok((Arc::clone(name), self.target.copy_field(record, name)?.value));
        let key: Fields = self.fields.iter().map(copy).collect::<Result<_, _>>()?;
        record.key = Data { schema: record.value.schema.clone(), value: Value::Object(key.into()) };
        self.schemas.replace(&mut record.key.schema, |schema| {
            let field = |name: &Arc<str>| anyhow::Ok(Field { name: Arc::clone(name), schema: member(schema, name)? });
            Ok(Schema::new(Type::Struct(self.fields.iter().map(field).collect::<Result<_, _>>()?)).into())
        })
    }
}
