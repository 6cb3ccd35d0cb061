//! What a transform implements, and what it is built from.

use vltava_connect_api::{Config, ConfigError, Data, Kind, Record, Setting, Value, change_event, text_fields};
use vltava_connect_converters::{self as converter, Converter};

use super::routing::Routing;
use super::structs;

pub(super) const PLUGIN_VERSION: Setting = Setting::superseded("plugin.version", "the plugins are built in");

pub(super) const REPLACE_NULL: Setting = Setting::with_default(
    "replace.null.with.default",
    Kind::Boolean,
    "true",
    "Whether a field's default replaces null.",
);

pub(super) trait Transform: Send + Sync {
    /// Whether the record goes on to [`Transform::apply`]. Otherwise it is dropped.
    fn keeps(&mut self, _: &Record) -> anyhow::Result<bool> {
        Ok(true)
    }

    /// How it routes records that keep their keys.
    fn routing(&self) -> Routing<'_> {
        Routing::Unchanged
    }

    /// After an error, the record is not used any more.
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()>;
}

pub(super) type Built = Result<Box<dyn Transform>, ConfigError>;

/// What a transform is built from.
pub(super) struct Arguments<'a> {
    /// The transform's own settings.
    pub(super) config: Config,
    pub(super) target: Target,
    pub(super) is_source: bool,
    pub(super) connector: &'a Config,
    pub(super) worker: &'a Config,
}

/// What a transform works on.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) part: Part,
    pub(super) replaces_null: bool,
    /// In a captured row, a null is replaced only on request.
    pub(super) replaces_captured_null: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Part {
    Key,
    Value,
}

impl Arguments<'_> {
    /// Built only for the transforms that add headers, so that any other connector may name any class.
    pub(super) fn header_converter(&self) -> Result<Converter, ConfigError> {
        Converter::new(converter::HEADER, self.connector, self.worker)
    }
}

impl Target {
    pub(super) const fn of(self, record: &mut Record) -> &mut Data {
        match self.part {
            Part::Key => &mut record.key,
            Part::Value => &mut record.value,
        }
    }

    /// Whether it is a value of Vltava's change capture, whatever its schema is named.
    pub(super) fn is_captured(self, record: &Record) -> bool {
        matches!(self.part, Part::Value) && text_fields::is_captured(&record.headers)
    }

    /// As [`Target::of`], after `replace.null.with.default` was applied to the fields of a struct.
    pub(super) fn with_defaults(self, record: &mut Record) -> &mut Data {
        let is_captured = self.is_captured(record);
        let data = self.of(record);
        if let (true, Some(schema), Value::Object(values)) = (self.replaces_null, &data.schema, &mut data.value)
            && (self.replaces_captured_null || !(is_captured || change_event::is_row(schema)))
        {
            for field in schema.fields() {
                if let Some(default) = &field.schema.default
                    && let value @ Value::Null = values.entry(field.name.clone()).or_default()
                {
                    value.clone_from(default);
                }
            }
        }
        data
    }

    /// Without a schema, a missing field is null.
    pub(super) fn copy_field(self, record: &mut Record, name: &str) -> anyhow::Result<Data> {
        let data = self.of(record);
        let value = structs::fields(&mut data.value, None)?.get(name).unwrap_or(&Value::Null);
        let schema = data.schema.as_deref().map(|schema| structs::member(schema, name)).transpose()?;
        Ok(Data { value: value.or_default_of(schema.as_deref().filter(|_| self.replaces_null)).clone(), schema })
    }
}
