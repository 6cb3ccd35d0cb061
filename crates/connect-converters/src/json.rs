//! Kafka's JSON converter. Records share few schemas, so a schema's text is written and parsed once.

mod decimal;
pub mod field_types;
mod options;
mod read;
mod write;

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::{Bytes, BytesMut};
use serde::Deserialize;
use serde_json::value::RawValue;
use vltava_connect_api::{Config, ConfigError, Data, Kind, Schema, SchemaCache, Setting, Value};
use vltava_protocol::batch::RecordHeader;

pub use decimal::unscaled_bytes;
pub(crate) use options::LOSSY;
use options::{Options, PLAIN};
pub use write::{holds, type_name};

pub(crate) const SETTINGS: &[Setting] = &[
    Setting::with_default("schemas.enable", Kind::Boolean, "true", "Whether JSON has a schema and payload envelope."),
    Setting::optional("schema.content", Kind::String, "The schema of all records, which then have no envelope."),
    Setting::with_default("decimal.format", Kind::String, "BASE64", "How JSON holds decimals: BASE64 or NUMERIC."),
    Setting::with_default(
        "replace.null.with.default",
        Kind::Boolean,
        "true",
        "Whether a schema's default replaces null.",
    ),
    Setting::with_default(LOSSY, Kind::Boolean, "false", "Whether a field that the schema lacks is dropped."),
    Setting::superseded("schemas.cache.size", "the cache has a fixed size"),
];

/// Encoded records are slices of a buffer of about this size.
const BUFFER_BYTES: usize = 64 * 1024;

const NO_SCHEMA_PREFIX: &[u8] = br#"{"schema":null,"payload":"#;

pub(crate) struct JsonConverter {
    pub(crate) has_envelope: bool,
    /// The schema of decoded records, in place of their envelope.
    fixed_schema: Option<Arc<Schema>>,
    options: Options,
    buffer: BytesMut,
    /// The envelope up to the payload, for each schema in use.
    encoded: SchemaCache<BytesMut>,
    /// The same for the schema last decoded.
    decoded: Option<(String, Option<Arc<Schema>>)>,
    /// Without an envelope, the header of [`field_types`] for each schema in use.
    field_types: SchemaCache<Option<RecordHeader>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope<'a> {
    #[serde(borrow)]
    schema: &'a RawValue,
    #[serde(borrow)]
    payload: &'a RawValue,
}

impl JsonConverter {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let has_envelope = config.flag("schemas.enable")?;
        let options = Options {
            numeric_decimals: config.choice("decimal.format", &[("BASE64", false), ("NUMERIC", true)])?,
            replace_null_with_default: config.flag("replace.null.with.default")?,
            keeps_captured_nulls: config.is_defaulted("replace.null.with.default"),
            is_captured: false,
            drops_undeclared: config.flag(LOSSY)?,
        };
        let fixed_schema = config.get("schema.content").map(|text| read::schema(text, options, 0)).transpose();
        let fixed_schema = fixed_schema.map_err(|error| config.invalid("schema.content", format!("{error:#}")))?;
        if fixed_schema.is_some() && !has_envelope {
            config.warn("schema.content", "schemas.enable is false");
        }
        Ok(Self {
            has_envelope,
            fixed_schema: fixed_schema.filter(|_| has_envelope),
            options,
            buffer: BytesMut::new(),
            encoded: SchemaCache::default(),
            decoded: None,
            field_types: SchemaCache::default(),
        })
    }

    pub(crate) const fn has_envelope(&self) -> bool {
        self.has_envelope
    }

    pub(crate) const fn set_captured(&mut self, is_captured: bool) {
        self.options.is_captured = is_captured;
    }

    /// The header that explains JSON without a schema, if it needs one.
    pub(crate) fn field_types(&mut self, data: &Data, is_key: bool) -> anyhow::Result<Option<RecordHeader>> {
        match &data.schema {
            Some(schema) if !self.has_envelope => {
                self.field_types.get(schema, || field_types::header(schema, is_key)).cloned()
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn encode(&mut self, data: &Data) -> anyhow::Result<Option<Bytes>> {
        if data.schema.is_none() && matches!(data.value, Value::Null) {
            return Ok(None);
        }
        let out = &mut self.buffer;
        let options = self.options;
        out.clear();
        if out.capacity() < BUFFER_BYTES / 8 {
            out.reserve(BUFFER_BYTES);
        }
        match &data.schema {
            _ if !self.has_envelope => {}
            None => out.extend_from_slice(NO_SCHEMA_PREFIX),
            Some(schema) => {
                out.extend_from_slice(self.encoded.get(schema, || write::envelope_prefix(schema, options))?)
            }
        }
        write::value(out, &data.value, data.schema.as_deref(), options)?;
        if self.has_envelope {
            out.extend_from_slice(b"}");
        }
        Ok(Some(out.split().freeze()))
    }

    pub(crate) fn decode(&mut self, bytes: &[u8], setting: &str) -> anyhow::Result<Data> {
        let not_json = || match bytes {
            [0, _, _, _, _, ..] => format!(
                "not JSON; if it starts with a schema id, set {setting} to AvroConverter, ProtobufConverter or JsonSchemaConverter"
            ),
            _ => format!("not JSON; for plain text, set {setting}={}", crate::names::STRING),
        };
        let text = str::from_utf8(bytes).with_context(not_json)?;
        if let Some((prefix, schema)) = &self.decoded
            && let Some(payload) = text.strip_prefix(prefix).and_then(|rest| rest.strip_suffix('}'))
            && let Ok(value) = read::value(payload, schema.as_deref(), self.options, 0)
        {
            return Ok(Data { schema: schema.clone(), value });
        }
        let text = serde_json::from_str::<&RawValue>(text).with_context(not_json)?.get();
        if !self.has_envelope || self.fixed_schema.is_some() {
            let schema = self.fixed_schema.clone();
            return Ok(Data { value: read::value(text, schema.as_deref(), self.options, 0)?, schema });
        }
        let Some(envelope) = serde_json::from_str::<Envelope<'_>>(text).ok().filter(|_| text.starts_with('{')) else {
            bail!(
                "expected only the fields \"schema\" and \"payload\"; for plain JSON, set {setting}.schemas.enable=false next to {setting}=JsonConverter"
            );
        };
        let prefix = format!(r#"{{"schema":{},"payload":"#, envelope.schema.get());
        let schema = match (self.decoded.take(), envelope.schema.get()) {
            (Some((cached, schema)), _) if cached == prefix => schema,
            (_, "null") => None,
            (_, text) => Some(read::schema(text, self.options, 0).context("invalid schema")?),
        };
        self.decoded = Some((prefix, schema.clone()));
        Ok(Data { value: read::value(envelope.payload.get(), schema.as_deref(), self.options, 0)?, schema })
    }
}

/// Whether the JSON is an object of `schema` and `payload`, whatever the payload holds.
pub(crate) fn is_envelope(bytes: &[u8]) -> bool {
    let has_schema = |envelope: Envelope<'_>| envelope.schema.get().starts_with(['{', 'n']);
    bytes.trim_ascii_start().starts_with(b"{") && serde_json::from_slice::<Envelope<'_>>(bytes).is_ok_and(has_schema)
}

/// A value as JSON without a schema.
pub fn to_text(value: &Value, schema: Option<&Schema>) -> anyhow::Result<BytesMut> {
    let mut out = BytesMut::new();
    write::value(&mut out, value, schema, PLAIN)?;
    Ok(out)
}

/// Reads what [`to_text`] writes.
pub fn from_text(text: &str, schema: Option<&Schema>) -> anyhow::Result<Value> {
    read::value(text, schema, PLAIN, 0)
}

/// As [`from_text`], but drops the fields that the schema lacks.
pub fn declared_fields(text: &str, schema: &Schema) -> anyhow::Result<Value> {
    read::value(text, Some(schema), Options { drops_undeclared: true, ..PLAIN }, 0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use vltava_connect_api::Type;

    fn converter(settings: &str) -> JsonConverter {
        JsonConverter::new(&Config::parse(settings).with_defaults(SETTINGS).unwrap()).unwrap()
    }

    /// Decodes twice, to cover the cached path, and encodes again.
    fn copy(settings: &str, text: &str) -> Result<String, String> {
        let mut converter = converter(settings);
        let mut decode = || converter.decode(text.as_bytes(), "v").map_err(|error| format!("{error:#}"));
        let data = decode();
        assert_eq!(format!("{data:?}"), format!("{:?}", decode()));
        Ok(String::from_utf8(converter.encode(&data?).unwrap().unwrap().to_vec()).unwrap())
    }

    fn envelope(schema: &str, payload: &str) -> String {
        format!(r#"{{"schema":{schema},"payload":{payload}}}"#)
    }

    const DECIMAL: &str = r#"{"type":"bytes","optional":false,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2"}}"#;
    const INT8: &str = r#"{"type":"int8","optional":false}"#;

    #[test]
    fn every_type_keeps_its_bytes() {
        let fields = r#"{"type":"struct","fields":[{"type":"int64","optional":false,"field":"z"},{"type":"float","optional":true,"doc":"d","default":0.1,"field":"a"}],"optional":false,"name":"row"}"#;
        let map = |keys: &str| format!(r#"{{"type":"map","keys":{keys},"values":{INT8},"optional":false}}"#);
        for (schema, payload) in [
            (fields, r#"{"z":9223372036854775807,"a":0.3}"#),
            (r#"{"type":"array","items":{"type":"double","optional":true},"optional":false}"#, r#"[1.5,null,"NaN"]"#),
            (r#"{"type":"bytes","optional":false}"#, r#""/wA=""#),
            (r#"{"type":"string","optional":true}"#, r#""\"\\\n\u001Fž\uD83D\uDE00""#),
            (&map(INT8), "[[1,2]]"),
            (&map(r#"{"type":"string","optional":false}"#), r#"{"b":1,"a":2}"#),
            (DECIMAL, r#""z8c=""#),
            ("null", r#"{"b":true,"a":[123456789012345678901234567890,0.5]}"#),
        ] {
            let text = envelope(schema, payload);
            assert_eq!(copy("", &text), Ok(text));
        }
        assert_eq!(copy("", &envelope(fields, r#"{ "z": 1 }"#)), Ok(envelope(fields, r#"{"z":1,"a":0.1}"#)));
        assert_eq!(copy("decimal.format=numeric", &envelope(DECIMAL, r#""z8c=""#)), Ok(envelope(DECIMAL, "-123.45")));
        assert_eq!(copy("", &envelope(DECIMAL, "-1.2345e2")), Ok(envelope(DECIMAL, r#""z8c=""#)));
    }

    #[test]
    fn numbers_without_a_schema_keep_their_digits() {
        for (text, expected) in [
            ("0.1", "0.1"),
            ("0.10000000000000001", "0.10000000000000001"),
            ("1e10", "1.0E10"),
            ("-0.0", "-0.0"),
            ("1234567890123456.7", "1234567890123456.7"),
            ("1.2345678901234567890123e2", "123.45678901234567890123"),
        ] {
            assert_eq!(copy("schemas.enable=false", text).unwrap(), expected);
        }
        assert!(copy("schemas.enable=false", "1e-400").is_err());
    }

    #[test]
    fn errors_name_the_cause_or_the_setting() {
        for (text, expected) in [
            ("hello".to_owned(), "for plain text, set v="),
            (r#"{"a":1}"#.to_owned(), "set v.schemas.enable=false"),
            ("[null,1]".to_owned(), "set v.schemas.enable=false"),
            (envelope(INT8, r#"1,"more":2"#), "set v.schemas.enable=false"),
            (envelope(INT8, "128"), "expected int8"),
            (envelope(INT8, r#""1""#), "expected int8"),
            (envelope(INT8, "null"), "not optional"),
            (envelope(DECIMAL, "1.234"), "more than 2 decimal places"),
            (envelope(DECIMAL, "1e999999999"), "not a decimal"),
            (envelope(r#"{"type":"date"}"#, "1"), "unknown type"),
            (envelope("null", &("[".repeat(100) + &"]".repeat(100))), "nested"),
        ] {
            let error = copy("", &text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_field_that_the_schema_lacks_is_dropped_only_on_request() {
        let schema = r#"{"type":"struct","fields":[{"type":"int8","optional":false,"field":"a"}],"optional":false}"#;
        let wide = r#"{"a":1,"b":2}"#;
        let narrow = Ok(envelope(schema, r#"{"a":1}"#));
        assert_eq!(copy("", &envelope(schema, r#"{"a":1,"b":null}"#)), narrow);
        for (settings, text) in
            [(String::new(), envelope(schema, wide)), (format!("schema.content={schema}"), wide.to_owned())]
        {
            assert!(copy(&settings, &text).unwrap_err().contains(LOSSY));
            assert_eq!(copy(&format!("{settings} {LOSSY}=true"), &text), narrow);
        }
    }

    #[test]
    fn invalid_json_is_rejected_even_with_a_cached_schema() {
        let mut converter = converter("");
        for (schema, invalid) in [(INT8, ["01", "+1", "1,\"x\":2"]), ("null", ["\"a\"b\"", "\"\n\"", "inf"])] {
            converter.decode(envelope(schema, "1").as_bytes(), "v").unwrap();
            for payload in invalid {
                assert!(converter.decode(envelope(schema, payload).as_bytes(), "v").is_err(), "{payload}");
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn values_survive_a_round_trip(text in "(?s).*", float in -1e300..1e300, decimal in "-?[1-9][0-9]{0,40}\\.[0-9]{3}") {
            let mut converter = converter("");
            for (schema, value) in [
                (Schema::new(Type::String), Value::String(text)),
                (Schema::new(Type::Float64), Value::Float(float)),
                (Schema::decimal(3), Value::Decimal(decimal)),
            ] {
                let data = Data::new(&Arc::new(schema), value);
                let bytes = converter.encode(&data).unwrap().unwrap();
                prop_assert_eq!(converter.decode(&bytes, "v").unwrap(), data);
            }
        }
    }
}
