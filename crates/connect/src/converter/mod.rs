//! Converters between the bytes of a key or value and [`Data`].

pub(crate) mod json;

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;

use crate::{Config, ConfigError, Data, JAVA_WORKERS, Kind, Schema, Setting, Type, Value};
use json::JsonConverter;

pub(crate) const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
const BYTES: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";
pub(crate) const CLASSES: [&str; 3] = [JSON, STRING, BYTES];

/// One list for all classes, since configs often keep `schemas.enable` when they change the class.
pub(crate) const SETTINGS: &[Setting] = &[
    Setting::with_default("schemas.enable", Kind::Boolean, "true", "Whether JSON has a schema and payload envelope."),
    Setting::with_default("decimal.format", Kind::String, "BASE64", "How JSON holds decimals: BASE64 or NUMERIC."),
    Setting::with_default(
        "replace.null.with.default",
        Kind::Boolean,
        "true",
        "Whether a schema's default replaces null.",
    ),
    Setting::with_default("encoding", Kind::String, "UTF-8", "The encoding of strings. Only UTF-8 is supported."),
    Setting::optional("schemas.cache.size", Kind::Long, "Accepted for compatibility; the cache has a fixed size."),
];

pub(crate) struct Converter {
    /// `key.converter` or `value.converter`.
    setting: &'static str,
    format: Format,
}

enum Format {
    Json(Box<JsonConverter>),
    String(Arc<Schema>),
    Bytes(Arc<Schema>),
}

impl Converter {
    /// A connector that names a converter configures it alone, as in Kafka. Otherwise it overrides the worker's options.
    pub(crate) fn new(setting: &'static str, connector: &Config, worker: &Config) -> Result<Self, ConfigError> {
        let prefix = format!("{setting}.");
        let config = match connector.get(setting) {
            Some(_) => connector.clone(),
            None => {
                let mut values = worker.values().clone();
                values.extend(connector.values().clone().into_iter().filter(|(name, _)| name.starts_with(&prefix)));
                Config::new(values)
            }
        };
        let class = config.text(setting)?;
        let is_class = |full: &&str| *full == class || full.rsplit('.').next() == Some(class);
        let Some(class) = CLASSES.into_iter().find(is_class) else {
            return Err(
                config.invalid(setting, format!("the available converters are {}. {JAVA_WORKERS}", CLASSES.join(", ")))
            );
        };
        let options = config.section(&prefix).declared(SETTINGS, &[])?;
        options.choice("encoding", &[("UTF-8", ()), ("UTF8", ())])?;
        let optional = |kind| Arc::new(Schema::new(kind).with_optional(true));
        let format = match class {
            JSON => Format::Json(Box::new(JsonConverter::new(&options)?)),
            STRING => Format::String(optional(Type::String)),
            _ => Format::Bytes(optional(Type::Bytes)),
        };
        Ok(Self { setting, format })
    }

    /// `None` is a null key or value.
    pub(crate) fn encode(&mut self, data: Data) -> anyhow::Result<Option<Bytes>> {
        let encoded = match (&mut self.format, data) {
            (Format::Json(converter), data) => converter.encode(&data).context(self.setting)?,
            (_, Data { value: Value::Null, .. }) => None,
            (_, Data { value: Value::Bytes(bytes), .. }) => Some(bytes),
            (Format::String(_), Data { value: Value::String(text), .. }) => Some(text.into()),
            (Format::String(_), data) => Some(data.to_string().into()),
            (Format::Bytes(_), data) => {
                bail!("{}: ByteArrayConverter needs bytes, not {}", self.setting, data.value.type_name())
            }
        };
        Ok(encoded)
    }

    pub(crate) fn decode(&mut self, bytes: Option<&Bytes>) -> anyhow::Result<Data> {
        let setting = self.setting;
        match (&mut self.format, bytes) {
            (Format::Json(_), None) => Ok(Data::default()),
            (Format::Json(converter), Some(bytes)) => converter.decode(bytes, setting).context(setting),
            (Format::String(schema) | Format::Bytes(schema), None) => Ok(Data::new(schema, Value::Null)),
            (Format::String(schema), Some(bytes)) => {
                let text =
                    str::from_utf8(bytes).with_context(|| format!("{setting}: not text; use ByteArrayConverter"))?;
                Ok(Data::new(schema, Value::String(text.to_owned())))
            }
            (Format::Bytes(schema), Some(bytes)) => Ok(Data::new(schema, Value::Bytes(bytes.clone()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(from: &str, to: &str, bytes: &'static [u8]) -> Result<Bytes, String> {
        let worker = Config::parse("value.converter=JsonConverter value.converter.schemas.enable=false");
        let converter = |config| Converter::new("value.converter", &Config::parse(config), &worker).unwrap();
        let data = converter(from).decode(Some(&Bytes::from_static(bytes)));
        data.and_then(|data| converter(to).encode(data)).map(Option::unwrap).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn connectors_override_the_workers_converter() {
        let (string, bytes) = ("value.converter=StringConverter", "value.converter=ByteArrayConverter");
        assert_eq!(copy("", string, br#"{"a":[1,"b"]}"#).unwrap(), "{a=[1, b]}");
        assert_eq!(copy(bytes, bytes, b"\xff").unwrap(), &b"\xff"[..]);
        assert_eq!(copy(string, "", b"a").unwrap(), r#""a""#);
        let envelope = r#"{"schema":{"type":"string","optional":true},"payload":"a"}"#;
        assert_eq!(copy(string, "value.converter=JsonConverter", b"a").unwrap(), envelope);
        assert_eq!(copy(string, "value.converter.schemas.enable=true", b"a").unwrap(), envelope);
        assert!(copy(string, string, b"\xff").unwrap_err().starts_with("value.converter: not text"));
        assert!(copy(string, bytes, b"a").unwrap_err().ends_with("needs bytes, not a string"));
    }
}
