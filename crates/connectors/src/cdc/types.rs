//! Maps a column's type to Debezium's schema, and to the codec that reads its values.

use std::sync::Arc;

use super::catalog::{SqlType, Types};
use super::geometry::Shape;
use super::numeric::{DecimalMode, Numeric};
use super::temporal::{Temporal, TimeMode};
use crate::{Config, ConfigError, Field, Schema, Type};

pub(super) const JSON: &str = "io.debezium.data.Json";
pub(super) const UUID: &str = "io.debezium.data.Uuid";

/// The `handling.mode` settings.
#[derive(Clone, Copy)]
pub(super) struct Modes {
    decimal: DecimalMode,
    time: TimeMode,
    pub(super) binary: Binary,
    has_string_intervals: bool,
    has_hstore_maps: bool,
    money_scale: i16,
    includes_unknown: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Binary {
    Bytes,
    Base64,
    Base64UrlSafe,
    Hex,
}

pub(super) enum Codec {
    Boolean,
    Integer(Type),
    Real,
    Double,
    /// The parameter is the most characters of `text`, `varchar` and `char`.
    Characters(usize),
    /// Any other type that stays as PostgreSQL prints it, with its logical name.
    Text(Option<&'static str>),
    Enum(Vec<String>),
    Bits(i32),
    Bytea(Binary),
    /// The text of an unknown type, as bytes.
    Unknown(Binary),
    Numeric(Numeric),
    Temporal(Temporal),
    Geometry(Shape),
    HstoreJson,
    HstoreMap,
    Vector,
    HalfVector,
    SparseVector,
    Array(Box<Codec>),
}

impl Modes {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let binary = [
            ("bytes", Binary::Bytes),
            ("base64", Binary::Base64),
            ("base64-url-safe", Binary::Base64UrlSafe),
            ("hex", Binary::Hex),
        ];
        Ok(Self {
            decimal: config.choice("decimal.handling.mode", DecimalMode::NAMES)?,
            time: config.choice("time.precision.mode", TimeMode::NAMES)?,
            binary: config.choice("binary.handling.mode", &binary)?,
            has_string_intervals: config.choice("interval.handling.mode", &[("numeric", false), ("string", true)])?,
            has_hstore_maps: config.choice("hstore.handling.mode", &[("json", false), ("map", true)])?,
            money_scale: config.number::<u8>("money.fraction.digits", 0)?.into(),
            includes_unknown: config.flag("include.unknown.datatypes")?,
        })
    }

    /// `None` if the column is left out.
    pub(super) fn codec(&self, types: &Types, oid: u32, modifier: i32) -> Option<Codec> {
        // The type was dropped after the change was made. It was most likely an enum.
        let Some(found) = types.get(&oid) else { return Some(Codec::Text(None)) };
        match found {
            SqlType { base: Some(base), .. } => self.codec(types, *base, found.modifier),
            SqlType { labels: Some(labels), .. } => Some(Codec::Enum(labels.clone())),
            SqlType { element: Some(element), .. } => {
                // Only an array of boxes has another delimiter than the comma.
                let is_box = |codec: &Codec| matches!(codec, Codec::Geometry(Shape::Box));
                let element = self.codec(types, *element, modifier)?;
                if is_box(&element) { self.unknown() } else { Some(Codec::Array(Box::new(element))) }
            }
            SqlType { is_native: true, .. } => self.native(found, modifier).or_else(|| self.unknown()),
            _ => self.unknown(),
        }
    }

    fn unknown(&self) -> Option<Codec> {
        self.includes_unknown.then_some(Codec::Unknown(self.binary))
    }

    fn native(&self, found: &SqlType, modifier: i32) -> Option<Codec> {
        let digits = u8::try_from(modifier).unwrap_or(6);
        Some(match found.name.as_str() {
            "bool" => Codec::Boolean,
            "bit" | "varbit" if modifier == 1 => Codec::Boolean,
            "bit" | "varbit" => Codec::Bits(if modifier < 0 { i32::MAX } else { modifier }),
            "int2" => Codec::Integer(Type::Int16),
            "int4" => Codec::Integer(Type::Int32),
            "int8" | "oid" => Codec::Integer(Type::Int64),
            "float4" => Codec::Real,
            "float8" => Codec::Double,
            "numeric" => Codec::Numeric(Numeric::new(self.decimal, modifier)),
            "money" => Codec::Numeric(Numeric::money(self.decimal, self.money_scale, found.money_scale)),
            "text" | "varchar" | "bpchar" => Codec::Characters(usize::try_from(modifier - 4).unwrap_or(usize::MAX)),
            "char" | "name" | "citext" | "isbn" | "inet" | "cidr" | "macaddr" | "macaddr8" | "int4range"
            | "int8range" | "numrange" | "tsrange" | "tstzrange" | "daterange" => Codec::Text(None),
            "json" | "jsonb" => Codec::Text(Some(JSON)),
            "uuid" => Codec::Text(Some(UUID)),
            "xml" => Codec::Text(Some("io.debezium.data.Xml")),
            "ltree" => Codec::Text(Some("io.debezium.data.Ltree")),
            "tsvector" => Codec::Text(Some("io.debezium.data.Tsvector")),
            "bytea" => Codec::Bytea(self.binary),
            "date" => Codec::Temporal(self.time.date()),
            "time" => Codec::Temporal(self.time.time(digits)),
            "timestamp" => Codec::Temporal(self.time.timestamp(digits)),
            "timestamptz" => Codec::Temporal(Temporal::ZonedTimestamp { digits }),
            "timetz" => Codec::Temporal(Temporal::ZonedTime),
            "interval" if self.has_string_intervals => Codec::Temporal(Temporal::Interval),
            "interval" => Codec::Temporal(Temporal::Duration),
            "hstore" if self.has_hstore_maps => Codec::HstoreMap,
            "hstore" => Codec::HstoreJson,
            "vector" => Codec::Vector,
            "halfvec" => Codec::HalfVector,
            "sparsevec" => Codec::SparseVector,
            name => Codec::Geometry(Shape::named(name)?),
        })
    }
}

impl Codec {
    pub(super) fn schema(&self) -> Schema {
        let array = |kind| Type::Array(Arc::new(Schema::new(kind)));
        match self {
            Self::Boolean => Schema::new(Type::Boolean),
            Self::Integer(kind) => Schema::new(kind.clone()),
            Self::Real => Schema::new(Type::Float32),
            Self::Double => Schema::new(Type::Float64),
            Self::Characters(_) | Self::Text(None) => Schema::new(Type::String),
            Self::Text(Some(name)) => Schema::logical(Type::String, name),
            Self::Enum(labels) => enumeration(&labels.join(",")),
            Self::Bits(length) => {
                Schema::logical(Type::Bytes, "io.debezium.data.Bits").with_parameter("length", length)
            }
            Self::Bytea(binary) | Self::Unknown(binary) => binary.schema(),
            Self::Numeric(numeric) => numeric.schema(),
            Self::Temporal(temporal) => temporal.schema(),
            Self::Geometry(shape) => shape.schema(),
            Self::HstoreJson => Schema::logical(Type::String, JSON),
            Self::HstoreMap => Schema::new(map(Type::String, optional(Type::String))),
            Self::Vector => Schema::logical(array(Type::Float64), "io.debezium.data.DoubleVector"),
            Self::HalfVector => Schema::logical(array(Type::Float32), "io.debezium.data.FloatVector"),
            Self::SparseVector => {
                let vector = Schema::new(map(Type::Int16, Schema::new(Type::Float64)));
                let fields = [("dimensions", Schema::new(Type::Int16)), ("vector", vector)];
                documented(structure("io.debezium.data.SparseDoubleVector", fields), "Sparse double vector")
            }
            Self::Array(element) => {
                let is_optional = !matches!(**element, Self::Enum(_) | Self::Unknown(_));
                Schema::new(Type::Array(Arc::new(element.schema().with_optional(is_optional))))
            }
        }
    }
}

impl Binary {
    pub(super) fn schema(self) -> Schema {
        Schema::new(if self == Self::Bytes { Type::Bytes } else { Type::String })
    }
}

/// Version 1 of a named struct.
pub(super) fn structure<'a>(name: &str, fields: impl IntoIterator<Item = (&'a str, Schema)>) -> Schema {
    let fields = fields.into_iter().map(|(name, schema)| Field { name: name.into(), schema: Arc::new(schema) });
    Schema::logical(Type::Struct(fields.collect()), name)
}

pub(super) fn documented(schema: Schema, doc: &str) -> Schema {
    schema.with_doc(doc.to_owned())
}

pub(super) fn optional(kind: Type) -> Schema {
    Schema::new(kind).with_optional(true)
}

pub(super) fn enumeration(labels: &str) -> Schema {
    Schema::logical(Type::String, "io.debezium.data.Enum").with_parameter("allowed", labels)
}

pub(super) fn map(keys: Type, values: Schema) -> Type {
    Type::Map { keys: Arc::new(Schema::new(keys)), values: Arc::new(values) }
}
