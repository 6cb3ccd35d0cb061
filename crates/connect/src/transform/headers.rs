//! The transforms that add and remove headers. `header.converter` encodes the added values.

use std::sync::Arc;

use bytes::Bytes;
use vltava_connect_api::{Data, Kind, Record, Schema, SchemaCache, Setting, Type, Value};
use vltava_connect_converters::Converter;
use vltava_protocol::batch::RecordHeader;

use super::interface::{Arguments, Built, REPLACE_NULL, Target, Transform};
use super::structs::{fields, with_fields};

pub(super) struct InsertHeader(RecordHeader);

pub(super) struct DropHeaders(Vec<String>);

pub(super) struct HeaderFrom {
    target: Target,
    /// Each field with its header.
    pairs: Vec<(String, Bytes)>,
    is_move: bool,
    converter: Converter,
    schemas: SchemaCache<Arc<Schema>>,
}

impl InsertHeader {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("header", Kind::String, "The name of the header."),
        Setting::optional("value.literal", Kind::String, "The value of the header. Required, but may be empty."),
    ];

    pub(super) fn build(arguments: &Arguments<'_>) -> Built {
        let config = &arguments.config;
        let value = arguments.header_converter()?.encode(literal(config.text_or_empty("value.literal")?));
        let value = value.map_err(|error| config.invalid("value.literal", format!("{error:#}")))?;
        Ok(Box::new(Self(RecordHeader { key: config.text("header")?.to_owned().into(), value })))
    }
}

impl Transform for InsertHeader {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        record.headers.push(self.0.clone());
        Ok(())
    }
}

impl DropHeaders {
    pub(super) const SETTINGS: &[Setting] = &[Setting::required("headers", Kind::List, "The headers to remove.")];

    pub(super) fn build(arguments: &Arguments<'_>) -> Built {
        Ok(Box::new(Self(arguments.config.items("headers")?)))
    }
}

impl Transform for DropHeaders {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        record.headers.retain(|header| self.0.iter().all(|name| header.key != name.as_bytes()));
        Ok(())
    }
}

impl HeaderFrom {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("fields", Kind::List, "The fields to put into headers."),
        Setting::required("headers", Kind::List, "The names of the headers, in the order of the fields."),
        Setting::required("operation", Kind::String, "move or copy."),
        REPLACE_NULL,
    ];

    pub(super) fn build(arguments: &Arguments<'_>) -> Built {
        let config = &arguments.config;
        let fields = config.items("fields")?;
        let headers = config.items("headers")?;
        if fields.len() != headers.len() {
            return Err(config.invalid("headers", "it must have as many names as fields has"));
        }
        Ok(Box::new(Self {
            target: arguments.target,
            pairs: fields.into_iter().zip(headers.into_iter().map(Bytes::from)).collect(),
            is_move: config.choice("operation", &[("move", true), ("copy", false)])?,
            converter: arguments.header_converter()?,
            schemas: SchemaCache::default(),
        }))
    }
}

impl Transform for HeaderFrom {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        if self.target.of(record).value == Value::Null {
            return Ok(());
        }
        for (name, header) in &self.pairs {
            let value = self.converter.encode(self.target.copy_field(record, name)?)?;
            record.headers.push(RecordHeader { key: header.clone(), value });
        }
        if !self.is_move {
            return Ok(());
        }
        let data = self.target.with_defaults(record);
        let stays = |name: &str| self.pairs.iter().all(|(moved, _)| moved != name);
        fields(&mut data.value, data.schema.as_deref())?.retain(|name, _| stays(name));
        self.schemas.replace(&mut data.schema, |schema| {
            Ok(with_fields(schema, schema.fields().iter().filter(|field| stays(&field.name)).cloned().collect()).into())
        })
    }
}

/// A boolean or a number of the narrowest type, if that is written exactly like this. So `007` stays a string.
fn literal(text: &str) -> Data {
    let candidates = [
        (Type::Boolean, text.parse().ok().map(Value::Boolean)),
        (Type::Int8, text.parse::<i8>().ok().map(|number| Value::Int(number.into()))),
        (Type::Int16, text.parse::<i16>().ok().map(|number| Value::Int(number.into()))),
        (Type::Int32, text.parse::<i32>().ok().map(|number| Value::Int(number.into()))),
        (Type::Int64, text.parse().ok().map(Value::Int)),
        (
            Type::Float32,
            text.parse::<f32>().ok().filter(|number| number.is_finite()).map(|number| Value::Float(number.into())),
        ),
        (Type::Float64, text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::Float)),
    ];
    let data = |kind, value| Data::new(&Arc::new(Schema::new(kind)), value);
    let mut parsed = candidates.into_iter().filter_map(|(kind, value)| Some(data(kind, value?)));
    parsed.find(|data| data.to_string() == text).unwrap_or_else(|| data(Type::String, Value::String(text.to_owned())))
}
