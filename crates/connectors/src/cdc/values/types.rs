//! Maps a column's type to Debezium's schema, and to the codec that reads its values.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use vltava_connect_api::format::Format;
use vltava_connect_api::{Config, ConfigError, Schema, Type};

use super::geometry::Shape;
use super::numeric::{DecimalMode, Numeric};
use super::schemas::{documented, enumeration, map, optional, structure};
use super::temporal::{Temporal, TimeMode};

pub(crate) const JSON: &str = "io.debezium.data.Json";
pub(crate) const UUID: &str = "io.debezium.data.Uuid";

/// By OID. A type that has been dropped is missing.
pub(crate) type Types = BTreeMap<u32, SqlType>;

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct SqlType {
    pub(crate) oid: u32,
    pub(crate) name: String,
    /// Whether it is PostgreSQL's or an extension's, and no enum, composite or domain with the same name.
    pub(crate) is_native: bool,
    /// Of a domain.
    pub(crate) base: Option<u32>,
    pub(crate) modifier: i32,
    /// Of an array.
    pub(crate) element: Option<u32>,
    /// Of an enum.
    pub(crate) labels: Option<Vec<String>>,
    /// The decimal places that `lc_monetary` gives to `money`.
    pub(crate) money_scale: u8,
}

/// The `handling.mode` settings. The format decides where the user has not.
#[derive(Clone, Copy)]
pub(crate) struct Modes {
    pub(crate) format: Format,
    decimal: DecimalMode,
    time: TimeMode,
    pub(crate) binary: Binary,
    string_intervals: Option<bool>,
    has_hstore_maps: bool,
    money_scale: i16,
    includes_unknown: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binary {
    Bytes,
    Base64,
    Base64UrlSafe,
    Hex,
}

pub(crate) enum Codec {
    Boolean,
    Integer(Type),
    Real,
    Double,
    /// The parameter is the most characters of `text`, `varchar` and `char`.
    Characters(usize),
    /// Any other type that stays as PostgreSQL prints it, with its logical name.
    Text(Option<&'static str>),
    Enum(Vec<String>),
    Bits {
        length: i32,
        is_varying: bool,
    },
    /// A `varbit(1)`, as a boolean.
    VaryingBit,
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
    /// Of the modes that change the value of a column that can be in a key.
    pub(crate) fn checksum(self) -> u32 {
        let time = match self.time {
            TimeMode::Adaptive => 0,
            TimeMode::AdaptiveTimeMicroseconds => 1,
            TimeMode::Fixed(form) => 2 + form as u8,
        };
        crc32c::crc32c(&[self.decimal as u8, time, self.binary as u8, self.has_string_intervals().into()])
    }

    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let binary = [
            ("bytes", Binary::Bytes),
            ("base64", Binary::Base64),
            ("base64-url-safe", Binary::Base64UrlSafe),
            ("hex", Binary::Hex),
        ];
        let chosen = |name: &str, choices: &[(&str, bool)]| {
            if config.is_defaulted(name) { Ok(None) } else { config.choice(name, choices).map(Some) }
        };
        Ok(Self {
            format: Format::Compatible,
            decimal: config.choice("decimal.handling.mode", DecimalMode::NAMES)?,
            time: config.choice("time.precision.mode", TimeMode::NAMES)?,
            binary: config.choice("binary.handling.mode", &binary)?,
            string_intervals: chosen("interval.handling.mode", &[("numeric", false), ("string", true)])?,
            has_hstore_maps: config.choice("hstore.handling.mode", &[("json", false), ("map", true)])?,
            money_scale: config.number::<u8>("money.fraction.digits", 0)?.into(),
            includes_unknown: chosen("include.unknown.datatypes", &[("false", false), ("true", true)])?,
        })
    }

    /// `None` if the column is left out.
    pub(crate) fn codec(&self, types: &Types, oid: u32, modifier: i32) -> Option<Codec> {
        // The type was dropped after the change was made. It was most likely an enum.
        let Some(found) = types.get(&oid) else { return Some(Codec::Text(None)) };
        match found {
            SqlType { base: Some(base), .. } => self.codec(types, *base, found.modifier),
            SqlType { labels: Some(labels), .. } => Some(Codec::Enum(labels.clone())),
            SqlType { element: Some(element), .. } => {
                // Only an array of boxes has another delimiter than the comma.
                let compatible = Self { format: Format::Compatible, ..*self };
                if matches!(compatible.codec(types, *element, modifier), Some(Codec::Geometry(Shape::Box))) {
                    return self.unknown();
                }
                let element = match self.codec(types, *element, modifier)? {
                    // Debezium's schema allows no null in an array of enums.
                    Codec::Enum(_) if self.is_exact() => Codec::Text(None),
                    element => element,
                };
                Some(Codec::Array(Box::new(element)))
            }
            SqlType { is_native: true, .. } => self.native(found, modifier).or_else(|| self.unknown()),
            _ => self.unknown(),
        }
    }

    /// Whether the user has chosen to leave out the columns that have no codec.
    pub(crate) fn omits_unknown(self) -> bool {
        self.includes_unknown == Some(false)
    }

    fn is_exact(self) -> bool {
        self.format == Format::Exact
    }

    fn has_string_intervals(self) -> bool {
        self.string_intervals.unwrap_or(self.is_exact())
    }

    fn unknown(&self) -> Option<Codec> {
        match self.includes_unknown {
            Some(true) => Some(Codec::Unknown(self.binary)),
            None if self.is_exact() => Some(Codec::Text(None)),
            _ => None,
        }
    }

    fn native(&self, found: &SqlType, modifier: i32) -> Option<Codec> {
        let digits = u8::try_from(modifier).unwrap_or(6);
        Some(match found.name.as_str() {
            "bool" => Codec::Boolean,
            "bit" if modifier == 1 => Codec::Boolean,
            // Not every converter keeps the length of bits, and the schema of these shapes does not tell them apart.
            "bit" | "varbit" | "box" | "lseg" | "path" | "polygon" if self.is_exact() => Codec::Text(None),
            "bit" if modifier > 1 => Codec::Bits { length: modifier, is_varying: false },
            "varbit" if modifier == 1 => Codec::VaryingBit,
            "bit" | "varbit" => {
                Codec::Bits { length: if modifier < 0 { i32::MAX } else { modifier }, is_varying: true }
            }
            "int2" => Codec::Integer(Type::Int16),
            "int4" => Codec::Integer(Type::Int32),
            "int8" | "oid" => Codec::Integer(Type::Int64),
            "float4" => Codec::Real,
            "float8" => Codec::Double,
            "numeric" => Codec::Numeric(Numeric::new(self.decimal, modifier, self.is_exact())),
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
            "timetz" => Codec::Temporal(Temporal::ZonedTime { keeps_offset: self.is_exact() }),
            "interval" if self.has_string_intervals() => Codec::Temporal(Temporal::Interval),
            "interval" => Codec::Temporal(Temporal::Duration { is_chosen: self.string_intervals.is_some() }),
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
    pub(crate) fn is_text(&self) -> bool {
        matches!(self, Self::Characters(_) | Self::Text(None) | Self::Enum(_))
            || matches!(self, Self::Array(item) if item.is_text())
    }

    pub(crate) fn schema(&self) -> Schema {
        let array = |kind| Type::Array(Arc::new(Schema::new(kind)));
        match self {
            Self::Boolean | Self::VaryingBit => Schema::new(Type::Boolean),
            Self::Integer(kind) => Schema::new(kind.clone()),
            Self::Real => Schema::new(Type::Float32),
            Self::Double => Schema::new(Type::Float64),
            Self::Characters(_) | Self::Text(None) => Schema::new(Type::String),
            Self::Text(Some(name)) => Schema::logical(Type::String, name),
            Self::Enum(labels) => enumeration(&labels.join(",")),
            Self::Bits { length, .. } => {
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
    pub(crate) fn schema(self) -> Schema {
        Schema::new(if self == Self::Bytes { Type::Bytes } else { Type::String })
    }
}
