//! Converters between the bytes of a key or value and [`Data`].

mod charset;
pub mod header;
pub mod json;
mod names;
mod number;
pub mod overrides;
mod registry;

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use vltava_connect_api::{Config, ConfigError, Data, JAVA_WORKERS, Kind, Schema, Setting, Type, Value};
use vltava_protocol::batch::RecordHeader;
use vltava_schema::Format as SchemaFormat;
use vltava_schema::wire::Part;

use charset::Charset;
use json::JsonConverter;
use names::STRING;
pub use names::{HEADER, JSON, KEY, SIMPLE_HEADER, VALUE};
use registry::RegistryConverter;
pub use registry::RegistryFailure;

const STRING_SETTINGS: &[Setting] = &[
    Setting::with_default("converter.encoding", Kind::String, "UTF-8", "The character set."),
    Setting::optional("encoding", Kind::String, "Only UTF-8. Other character sets need converter.encoding."),
];

/// Kafka's bundled converters.
pub static CLASSES: [Class; 10] = [
    Class::plain("org.apache.kafka.connect.converters.BooleanConverter", |_| Ok(number(Type::Boolean))),
    Class::plain("org.apache.kafka.connect.converters.ByteArrayConverter", |_| {
        Ok(Format::Bytes(optional(Type::Bytes)))
    }),
    Class::plain("org.apache.kafka.connect.converters.DoubleConverter", |_| Ok(number(Type::Float64))),
    Class::plain("org.apache.kafka.connect.converters.FloatConverter", |_| Ok(number(Type::Float32))),
    Class::plain("org.apache.kafka.connect.converters.IntegerConverter", |_| Ok(number(Type::Int32))),
    Class::plain("org.apache.kafka.connect.converters.LongConverter", |_| Ok(number(Type::Int64))),
    Class::plain("org.apache.kafka.connect.converters.ShortConverter", |_| Ok(number(Type::Int16))),
    Class {
        name: JSON,
        settings: json::SETTINGS,
        build: |config| Ok(Format::Json(JsonConverter::new(config)?.into())),
    },
    Class::plain(SIMPLE_HEADER, |_| Ok(Format::SimpleHeader)),
    Class { name: STRING, settings: STRING_SETTINGS, build: string },
];

/// Confluent's converters. They do not convert headers.
pub static REGISTRY_CLASSES: [(&str, SchemaFormat); 3] = [
    ("io.confluent.connect.avro.AvroConverter", SchemaFormat::Avro),
    ("io.confluent.connect.json.JsonSchemaConverter", SchemaFormat::Json),
    ("io.confluent.connect.protobuf.ProtobufConverter", SchemaFormat::Protobuf),
];
pub const REGISTRY_SETTINGS: &[Setting] = registry::SETTINGS;

pub struct Class {
    pub name: &'static str,
    pub settings: &'static [Setting],
    build: fn(&Config) -> Result<Format, ConfigError>,
}

pub struct Converter {
    /// [`KEY`], [`VALUE`] or [`HEADER`].
    setting: &'static str,
    format: Format,
    /// Reads what `format` cannot. See [`overrides`].
    fallback: Option<Box<JsonConverter>>,
}

enum Format {
    Json(Box<JsonConverter>),
    String(Arc<Schema>, Charset),
    Bytes(Arc<Schema>),
    Number(Arc<Schema>),
    SimpleHeader,
    Registry(Box<RegistryConverter>),
}

impl Class {
    const fn plain(name: &'static str, build: fn(&Config) -> Result<Format, ConfigError>) -> Self {
        Self { name, settings: &[], build }
    }
}

/// As in Kafka, `a.b.XConverter` is also found as `XConverter` and as `X`.
fn is_named(class: &str, name: &str) -> bool {
    let simple = class.rsplit('.').next().unwrap_or(class);
    class == name || simple == name || simple.strip_suffix("Converter") == Some(name)
}

impl Converter {
    /// As in Kafka, the class and all its options come from the connector if it names a class, and else from the worker.
    pub fn new(setting: &'static str, connector: &Config, worker: &Config) -> Result<Self, ConfigError> {
        Self::warn_of_ignored(setting, connector, &[]);
        Self::build(setting, connector, worker)
    }

    fn build(setting: &'static str, connector: &Config, worker: &Config) -> Result<Self, ConfigError> {
        let prefix = format!("{setting}.");
        let config = if connector.get(setting).is_some() { connector } else { worker };
        let name = config.text(setting)?;
        let with_registry = || REGISTRY_CLASSES.iter().filter(|_| setting != HEADER);
        if let Some((_, format)) = with_registry().find(|(class, _)| is_named(class, name)) {
            let config = config.section(&prefix).declared(REGISTRY_SETTINGS, &registry::PREFIXES.map(str::to_owned))?;
            let part = if setting == KEY { Part::Key } else { Part::Value };
            let format = Format::Registry(RegistryConverter::new(*format, part, &config)?.into());
            return Ok(Self { setting, format, fallback: None });
        }
        let classes = || CLASSES.iter().filter(|class| setting == HEADER || class.name != SIMPLE_HEADER);
        let Some(class) = classes().find(|class| is_named(class.name, name)) else {
            let names = classes().map(|class| class.name).chain(with_registry().map(|(class, _)| *class));
            let names = names.filter_map(|class| class.rsplit('.').next()).collect::<Vec<_>>().join(", ");
            return Err(config.invalid(setting, format!("the available converters are {names}. {JAVA_WORKERS}")));
        };
        let format = (class.build)(&config.section(&prefix).declared(class.settings, &[])?)?;
        Ok(Self { setting, format, fallback: None })
    }

    /// Whether its bytes include the schema, or the schema's id.
    pub fn writes_schemas(&self) -> bool {
        matches!(&self.format, Format::Registry(_)) || matches!(&self.format, Format::Json(json) if json.has_envelope)
    }

    /// Whether its readers refuse bytes of another length.
    #[doc(hidden)]
    pub const fn has_fixed_size(&self) -> bool {
        matches!(self.format, Format::Number(_))
    }

    /// Bytes that its readers take for null, if there are any.
    #[doc(hidden)]
    pub const fn null_bytes(&self) -> Option<Bytes> {
        match &self.format {
            Format::Json(json) if json.has_envelope => Some(Bytes::from_static(br#"{"schema":null,"payload":null}"#)),
            Format::Json(_) => Some(Bytes::from_static(b"null")),
            _ => None,
        }
    }

    /// Encodes the key or value of a record for `topic`. `None` is null.
    pub async fn encode_part(
        &mut self,
        topic: &Arc<str>,
        data: Data,
        headers: &mut Vec<RecordHeader>,
    ) -> anyhow::Result<Option<Bytes>> {
        self.note_capture(headers);
        if let Format::Json(converter) = &mut self.format {
            headers.extend(converter.field_types(&data, self.setting == KEY).context(self.setting)?);
        }
        let Format::Registry(converter) = &mut self.format else { return self.encode(data) };
        converter.remove_schema_header(headers);
        converter.encode(topic, data).await.context(self.setting)
    }

    /// Decodes the key or value of a record of `topic` with these headers.
    pub async fn decode_part(
        &mut self,
        topic: &Arc<str>,
        bytes: Option<&Bytes>,
        headers: &[RecordHeader],
    ) -> anyhow::Result<Data> {
        self.note_capture(headers);
        let Format::Registry(converter) = &mut self.format else { return self.decode(bytes) };
        converter.decode(topic, bytes, headers).await.context(self.setting)
    }

    /// A captured value keeps its nulls even if a transform has renamed its schema.
    fn note_capture(&mut self, headers: &[RecordHeader]) {
        let is_captured = self.setting == VALUE && vltava_connect_api::text_fields::is_captured(headers);
        match &mut self.format {
            Format::Json(converter) => converter.set_captured(is_captured),
            Format::Registry(converter) => converter.set_captured(is_captured),
            _ => {}
        }
        self.fallback.iter_mut().for_each(|converter| converter.set_captured(is_captured));
    }

    /// For the converters that need no registry, which include all converters of headers.
    pub fn encode(&mut self, data: Data) -> anyhow::Result<Option<Bytes>> {
        self.format.encode(data).context(self.setting)
    }

    pub fn decode(&mut self, bytes: Option<&Bytes>) -> anyhow::Result<Data> {
        let decoded = self.format.decode(bytes, self.setting).or_else(|error| {
            let (Some(fallback), Some(bytes)) = (&mut self.fallback, bytes) else { return Err(error) };
            // An invalid envelope is not plain data.
            if !fallback.has_envelope() && json::is_envelope(bytes) {
                return Err(error);
            }
            fallback.decode(bytes, self.setting).ok().ok_or(error)
        });
        decoded.context(self.setting)
    }
}

impl Format {
    fn encode(&mut self, data: Data) -> anyhow::Result<Option<Bytes>> {
        const UNFIT: &str = "the text has a character that converter.encoding lacks";
        Ok(Some(match (self, data) {
            (Self::Registry(_), _) => unreachable!("keys and values go through encode_part"),
            (Self::Json(converter), data) => return converter.encode(&data),
            (_, Data { value: Value::Null, .. }) => return Ok(None),
            (Self::SimpleHeader, data) => header::text(&data.value, data.schema.as_deref())?.into(),
            (Self::Number(schema), data) => number::encode(&schema.kind, &data.value)?,
            (_, Data { value: Value::Bytes(bytes), .. }) => bytes,
            (Self::String(_, charset), Data { value: Value::String(text), .. }) => {
                charset.encode(text).context(UNFIT)?
            }
            (Self::String(..), data) if data.value.has_binary() => bail!("a field is not text; use JsonConverter"),
            (Self::String(_, charset), data) => charset.encode(data.to_string()).context(UNFIT)?,
            (Self::Bytes(_), data) => bail!("ByteArrayConverter needs bytes, not {}", data.value.type_name()),
        }))
    }

    fn decode(&mut self, bytes: Option<&Bytes>, setting: &str) -> anyhow::Result<Data> {
        Ok(match (self, bytes) {
            (Self::SimpleHeader, _) => unreachable!("headers are passed on as bytes"),
            (Self::Registry(_), _) => unreachable!("keys and values go through decode_part"),
            (Self::Json(_), None) => Data::default(),
            (Self::Json(converter), Some(bytes)) => converter.decode(bytes, setting)?,
            (Self::String(schema, _) | Self::Bytes(schema) | Self::Number(schema), None) => {
                Data::new(schema, Value::Null)
            }
            (Self::String(schema, charset), Some(bytes)) => match charset.decode(bytes) {
                Some(text) => Data::new(schema, Value::String(text)),
                // Sinks that ignore keys often run with this converter. A sink that uses the key gets it intact.
                None if setting == KEY => Data::new(&optional(Type::Bytes), Value::Bytes(bytes.clone())),
                None => bail!("not text; use ByteArrayConverter, or set {setting}.converter.encoding"),
            },
            (Self::Bytes(schema), Some(bytes)) => Data::new(schema, Value::Bytes(bytes.clone())),
            (Self::Number(schema), Some(bytes)) => Data::new(schema, number::decode(&schema.kind, bytes)?),
        })
    }
}

fn string(config: &Config) -> Result<Format, ConfigError> {
    if config.get("encoding").is_some() && config.choice("encoding", Charset::NAMES) != Ok(Charset::Utf8) {
        return Err(config.invalid("encoding", "the character set is chosen by the converter's converter.encoding"));
    }
    Ok(Format::String(optional(Type::String), config.choice("converter.encoding", Charset::NAMES)?))
}

fn number(kind: Type) -> Format {
    Format::Number(optional(kind))
}

fn optional(kind: Type) -> Arc<Schema> {
    Arc::new(Schema::new(kind).with_optional(true))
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
        let string = "value.converter=StringConverter";
        let bytes = "value.converter=ByteArrayConverter";
        assert_eq!(copy("", string, br#"{"a":[1,"b"]}"#).unwrap(), "{a=[1, b]}");
        assert_eq!(copy(bytes, bytes, b"\xff").unwrap(), &b"\xff"[..]);
        assert_eq!(copy(string, "", b"a").unwrap(), r#""a""#);
        let envelope = r#"{"schema":{"type":"string","optional":true},"payload":"a"}"#;
        assert_eq!(copy(string, "value.converter=JsonConverter", b"a").unwrap(), envelope);
        assert_eq!(copy(string, "value.converter.schemas.enable=true", b"a").unwrap(), r#""a""#);
        assert!(copy(string, string, b"\xff").unwrap_err().starts_with("value.converter: not text"));
        assert!(copy(string, bytes, b"a").unwrap_err().ends_with("needs bytes, not a string"));
    }
}
