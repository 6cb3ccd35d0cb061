//! Connect's data model: records, values and their optional schemas.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use indexmap::IndexMap;
use vltava_protocol::batch::RecordHeader;
use vltava_types::{Offset, TimestampMs};

/// A record between a connector and the converters.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Record {
    pub topic: Arc<str>,
    /// Always known in a sink. A source leaves it out to partition by key.
    pub partition: Option<i32>,
    /// Known in a sink only.
    pub offset: Option<Offset>,
    pub timestamp: Option<TimestampMs>,
    pub key: Data,
    pub value: Data,
    /// Headers are not converted.
    pub headers: Vec<RecordHeader>,
}

/// A key or a value. Share one `Arc` among records of the same schema: converters and transforms cache by it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Data {
    pub schema: Option<Arc<Schema>>,
    pub value: Value,
}

/// The fields of a struct or the entries of a map with string keys, in order.
pub type Fields = IndexMap<Arc<str>, Value>;

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Boolean(bool),
    /// Any integer type, and the logical types of dates and times.
    Int(i64),
    Float(f64),
    /// Digits with an optional sign and decimal point.
    Decimal(String),
    String(String),
    Bytes(Bytes),
    Array(Vec<Value>),
    Object(Box<Fields>),
    /// A map whose keys are not strings.
    Map(Vec<(Value, Value)>),
}

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Schema {
    pub kind: Type,
    pub optional: bool,
    pub name: Option<String>,
    pub version: Option<i32>,
    pub doc: Option<String>,
    pub parameters: IndexMap<String, String>,
    pub default: Option<Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    String,
    Bytes,
    Array(Arc<Schema>),
    Map { keys: Arc<Schema>, values: Arc<Schema> },
    Struct(Vec<Field>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub name: Arc<str>,
    pub schema: Arc<Schema>,
}

impl Record {
    /// A record without a key.
    #[must_use]
    #[inline]
    pub fn new(topic: Arc<str>, value: Data) -> Self {
        Self { topic, partition: None, offset: None, timestamp: None, key: Data::default(), value, headers: Vec::new() }
    }

    #[must_use]
    #[inline]
    pub fn with_key(self, key: Data) -> Self {
        Self { key, ..self }
    }

    #[must_use]
    #[inline]
    pub fn with_headers(self, headers: Vec<RecordHeader>) -> Self {
        Self { headers, ..self }
    }

    #[must_use]
    pub fn with_partition(self, partition: i32) -> Self {
        Self { partition: Some(partition), ..self }
    }
}

impl Data {
    #[must_use]
    #[inline]
    pub fn new(schema: &Arc<Schema>, value: Value) -> Self {
        Self { schema: Some(Arc::clone(schema)), value }
    }
}

impl Value {
    #[must_use]
    pub fn object(fields: impl IntoIterator<Item = (Arc<str>, Self)>) -> Self {
        Self::Object(Box::new(fields.into_iter().collect()))
    }

    #[doc(hidden)]
    #[inline]
    pub fn or_default_of<'a>(&'a self, schema: Option<&'a Schema>) -> &'a Self {
        schema.and_then(|schema| schema.default.as_ref()).filter(|_| matches!(self, Self::Null)).unwrap_or(self)
    }

    /// Whether it has bytes that are not UTF-8, which its text cannot show.
    pub fn has_binary(&self) -> bool {
        match self {
            Self::Bytes(bytes) => str::from_utf8(bytes).is_err(),
            Self::Array(items) => items.iter().any(Self::has_binary),
            Self::Object(fields) => fields.values().any(Self::has_binary),
            Self::Map(entries) => entries.iter().any(|(key, value)| key.has_binary() || value.has_binary()),
            _ => false,
        }
    }

    /// The type, for messages that must not quote a record.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean(_) => "a boolean",
            Self::Int(_) => "an integer",
            Self::Float(_) => "a floating-point number",
            Self::Decimal(_) => "a decimal",
            Self::String(_) => "a string",
            Self::Bytes(_) => "bytes",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
            Self::Map(_) => "a map",
        }
    }
}

impl Schema {
    /// The parameter with a decimal's digits, and what Confluent assumes without it.
    #[doc(hidden)]
    pub const PRECISION: &str = "connect.decimal.precision";
    /// The precision of a source's column. It is never written as a parameter, which would change the bytes of JSON keys.
    #[doc(hidden)]
    pub const COLUMN_PRECISION: &str = "vltava.column.precision";
    /// Holds a `TimeType` between the stages of a task. For the same reason, it is never written either.
    pub(crate) const TIME_TYPE: &str = "vltava.time.type";
    #[doc(hidden)]
    pub const DEFAULT_PRECISION: i32 = 64;
    /// The parameters of an `int64` that is a timestamp, or one without a zone. They hold the nanoseconds of its unit.
    #[doc(hidden)]
    pub const TIMESTAMP_UNIT: &str = "vltava.timestamp.unit.nanos";
    #[doc(hidden)]
    pub const LOCAL_TIMESTAMP_UNIT: &str = "vltava.local.timestamp.unit.nanos";

    /// The name of a schema of [`Value::Decimal`].
    pub const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
    /// The name of a schema of days since 1970.
    pub const DATE: &str = "org.apache.kafka.connect.data.Date";
    /// The name of a schema of milliseconds since midnight.
    pub const TIME: &str = "org.apache.kafka.connect.data.Time";
    /// The name of a schema of milliseconds since 1970.
    pub const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";

    /// A schema that does not allow null.
    #[must_use]
    pub fn new(kind: Type) -> Self {
        Self { kind, optional: false, name: None, version: None, doc: None, parameters: IndexMap::new(), default: None }
    }

    /// One of the logical types above.
    #[must_use]
    pub fn logical(kind: Type, name: &str) -> Self {
        Self { name: Some(name.to_owned()), version: Some(1), ..Self::new(kind) }
    }

    #[must_use]
    pub fn decimal(scale: i16) -> Self {
        Self {
            parameters: [("scale".to_owned(), scale.to_string())].into(),
            ..Self::logical(Type::Bytes, Self::DECIMAL)
        }
    }

    #[must_use]
    pub fn with_optional(self, optional: bool) -> Self {
        Self { optional, ..self }
    }

    #[must_use]
    pub fn with_kind(self, kind: Type) -> Self {
        Self { kind, ..self }
    }

    #[must_use]
    pub fn with_name(self, name: impl Into<Option<String>>) -> Self {
        Self { name: name.into(), ..self }
    }

    #[must_use]
    pub fn with_version(self, version: impl Into<Option<i32>>) -> Self {
        Self { version: version.into(), ..self }
    }

    #[must_use]
    pub fn with_doc(self, doc: impl Into<Option<String>>) -> Self {
        Self { doc: doc.into(), ..self }
    }

    #[must_use]
    pub fn with_default(self, default: Option<Value>) -> Self {
        Self { default, ..self }
    }

    /// The fields of a struct; none for other types.
    #[must_use]
    #[inline]
    pub fn fields(&self) -> &[Field] {
        match &self.kind {
            Type::Struct(fields) => fields,
            _ => &[],
        }
    }

    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Arc<Self>> {
        self.fields().iter().find(|field| *field.name == *name).map(|field| &field.schema)
    }

    /// The schema of a field of a struct, or of an entry of a map.
    #[inline]
    pub fn member(&self, name: &str) -> Option<&Arc<Self>> {
        match &self.kind {
            Type::Map { values, .. } => Some(values),
            _ => self.field(name),
        }
    }

    #[inline]
    pub fn is_struct(&self) -> bool {
        matches!(self.kind, Type::Struct(_))
    }

    #[doc(hidden)]
    pub fn is_logical(&self) -> bool {
        [Self::DECIMAL, Self::DATE, Self::TIME, Self::TIMESTAMP].into_iter().any(|name| self.is_named(name))
    }

    pub fn with_parameter(mut self, name: &str, value: impl ToString) -> Self {
        self.parameters.insert(name.to_owned(), value.to_string());
        self
    }

    /// The parameters that converters write.
    #[doc(hidden)]
    pub fn written_parameters(&self) -> impl Iterator<Item = (&String, &String)> {
        self.parameters.iter().filter(|(name, _)| ![Self::COLUMN_PRECISION, Self::TIME_TYPE].contains(&name.as_str()))
    }

    /// The nanoseconds of a timestamp's unit, and whether it lacks a zone.
    #[doc(hidden)]
    pub fn timestamp_unit(&self) -> Option<(i64, bool)> {
        let unit = |name, is_local| Some((self.parameters.get(name)?.parse().ok()?, is_local));
        unit(Self::TIMESTAMP_UNIT, false).or_else(|| unit(Self::LOCAL_TIMESTAMP_UNIT, true))
    }

    #[inline]
    pub fn is_named(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }
}

/// The text of Java's `toString`, as Kafka's file sink and string converter write it. Bytes are shown as UTF-8.
impl fmt::Display for Data {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Text(&self.value, self.schema.as_deref()).fmt(formatter)
    }
}

/// As Java's `Double.toString` and `Float.toString`.
pub struct JavaFloat<T>(pub T);

impl<T: Copy + Into<f64> + fmt::Debug + fmt::UpperExp> fmt::Display for JavaFloat<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wide: f64 = self.0.into();
        if wide.is_infinite() {
            return formatter.write_str(if wide < 0.0 { "-Infinity" } else { "Infinity" });
        }
        if wide.is_nan() || wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
            return write!(formatter, "{:?}", self.0);
        }
        let text = format!("{:E}", self.0);
        formatter.write_str(&if text.contains('.') { text } else { text.replace('E', ".0E") })
    }
}

/// A value as [`Data`] displays it.
pub struct Text<'a>(pub &'a Value, pub Option<&'a Schema>);

impl fmt::Display for Text<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(value, schema) = *self;
        let kind = schema.map(|schema| &schema.kind);
        let entry = |(name, value): (&Arc<str>, &Value)| {
            format!("{name}={}", Text(value, schema.and_then(|schema| schema.member(name)).map(Arc::as_ref)))
        };
        match (value, kind) {
            (Value::Null, _) => formatter.write_str("null"),
            (Value::Boolean(value), _) => write!(formatter, "{value}"),
            (Value::Int(value), _) => write!(formatter, "{value}"),
            (Value::Float(value), Some(Type::Float32)) => JavaFloat(*value as f32).fmt(formatter),
            (Value::Float(value), _) => JavaFloat(*value).fmt(formatter),
            (Value::Decimal(text) | Value::String(text), _) => formatter.write_str(text),
            (Value::Bytes(bytes), _) => formatter.write_str(&String::from_utf8_lossy(bytes)),
            (Value::Array(items), _) => {
                let schema = if let Some(Type::Array(items)) = kind { Some(&**items) } else { None };
                let items: Vec<_> = items.iter().map(|item| Text(item, schema).to_string()).collect();
                write!(formatter, "[{}]", items.join(", "))
            }
            (Value::Object(fields), Some(Type::Struct(_))) => {
                let fields: Vec<_> = fields.iter().filter(|(_, value)| **value != Value::Null).map(entry).collect();
                write!(formatter, "Struct{{{}}}", fields.join(","))
            }
            (Value::Object(fields), _) => {
                write!(formatter, "{{{}}}", fields.iter().map(entry).collect::<Vec<_>>().join(", "))
            }
            (Value::Map(entries), _) => {
                let entry = |(key, value): &(Value, Value)| format!("{}={}", Text(key, None), Text(value, None));
                write!(formatter, "{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// Values derived from the schemas that are in use. Change capture alternates between those of many tables.
pub struct SchemaCache<T> {
    /// By the schema's address, which the weak reference keeps from being reused.
    entries: BTreeMap<usize, (Weak<Schema>, T)>,
}

impl<T> Default for SchemaCache<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new() }
    }
}

impl<T> SchemaCache<T> {
    /// With more schemas, all are forgotten.
    const MAX_ENTRIES: usize = 1000;

    pub fn get(&mut self, schema: &Arc<Schema>, derive: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<&T> {
        let address = Arc::as_ptr(schema).addr();
        if !self.entries.contains_key(&address) {
            let is_full = self.entries.len() >= Self::MAX_ENTRIES;
            self.entries.retain(|_, (schema, _)| !is_full && schema.strong_count() > 0);
            self.entries.insert(address, (Arc::downgrade(schema), derive()?));
        }
        Ok(&self.entries[&address].1)
    }
}

impl SchemaCache<Arc<Schema>> {
    /// Replaces a schema, if there is one, by the one derived from it.
    pub fn replace(
        &mut self,
        schema: &mut Option<Arc<Schema>>,
        derive: impl FnOnce(&Schema) -> anyhow::Result<Arc<Schema>>,
    ) -> anyhow::Result<()> {
        if let Some(schema) = schema {
            *schema = Arc::clone(self.get(schema, || derive(schema))?);
        }
        Ok(())
    }
}
