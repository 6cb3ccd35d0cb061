//! Uses every released path of this crate, and every released member of the items that it re-exports from
//! `vltava-connect-api`. cargo-semver-checks does not follow re-exports into another crate.

use std::fmt::{Debug, Display};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use vltava_connect::rest::{Server, SetLogFilter};
use vltava_connect::{
    Config, ConfigError, Data, Field, Fields, FileAccess, InvalidRecord, JAVA_WORKERS, Kind, NewConnector, Offsets,
    Origin, Plugins, Position, Properties, ReadProperties, Record, Schema, Setting, Sink, SinkError, Source,
    SourceBatch, TargetState, Type, Value, Worker, WorkerConfig, WorkerError,
};

/// Implements only what the traits require.
struct Minimal;

impl Source for Minimal {
    const SETTINGS: &[Setting] = &[
        Setting::required("a", Kind::String, ""),
        Setting::optional("b", Kind::Password, ""),
        Setting::optional("c", Kind::Boolean, ""),
        Setting::optional("d", Kind::List, ""),
        Setting::with_default("e", Kind::Long, "1", ""),
        Setting::superseded("f", ""),
        Setting::unsupported("g", "", ""),
    ];

    fn new(_: &Config) -> Result<Self, ConfigError> {
        Ok(Self)
    }

    fn resume(&mut self, _: &Offsets) -> anyhow::Result<()> {
        Ok(())
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        Ok(SourceBatch::default())
    }
}

impl Sink for Minimal {
    const SETTINGS: &[Setting] = &[];

    fn new(_: &Config) -> Result<Self, ConfigError> {
        Ok(Self)
    }

    async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
        Err(SinkError::Rejected { index: records.len(), cause: InvalidRecord("invalid".to_owned()).into() })
    }
}

#[tokio::test]
async fn a_connector_needs_only_the_released_methods() -> anyhow::Result<()> {
    let plugins = Plugins::built_in().with_source::<Minimal>("a.In").with_sink::<Minimal>("a.Out");
    assert!(plugins.describe().ends_with("In, Out."));

    let mut offsets = Offsets::default();
    offsets.insert(json!({"file": "a"}), json!(1));
    assert_eq!((offsets.get(&json!({"file": "a"})), offsets.iter().count()), (Some(&json!(1)), 1));
    Minimal.on_commit(&offsets);
    let mut batch = Minimal.poll().await?;
    let Position { description, resume, .. } = Position::new("line 1", Some(offsets));
    batch.reject(Position::new(description, resume), "invalid");
    batch.report_gap("lost");
    batch.set_positions(|index: usize| Position::new(format!("{index} of {}", SourceBatch::MAX_BYTES), None));
    assert!(batch.offsets.is_empty());

    Minimal.start().await?;
    match Minimal.put(&batch.records).await {
        Err(SinkError::Rejected { index, cause }) => assert_eq!((index, cause.to_string()), (0, "invalid".to_owned())),
        Err(SinkError::Failed(_)) | Ok(()) => panic!("the record is rejected"),
    }
    Minimal.flush().await?;
    assert_eq!(Minimal.take_gaps(), [""; 0]);
    assert_eq!(SinkError::from(anyhow::anyhow!("failed")).to_string(), "failed");
    Ok(())
}

#[test]
fn settings_are_read_as_released() -> Result<(), ConfigError> {
    let properties: Properties = [("n", "5"), ("on", "true")].map(|(name, value)| (name.into(), value.into())).into();
    let config = Config::new(properties);
    assert_eq!((config.get("n"), config.text("n")?, config.number("n", 1_u8)?), (Some("5"), "5", 5));
    assert_eq!((config.millis("n", 1)?, config.choice("n", &[("5", 'a')])?), (Duration::from_millis(5), 'a'));
    assert_eq!((config.list("n"), config.path("n")?), (vec!["5".to_owned()], PathBuf::from("5")));
    assert!(config.flag("on")? && config.pattern("n")?.is_match("5"));
    assert!(FileAccess::check(config.files(), Path::new("a")).is_ok());
    let ConfigError { name, message, .. } = config.invalid("n", JAVA_WORKERS);
    assert!(name == "n" && message.ends_with(JAVA_WORKERS));
    Ok(())
}

#[test]
fn records_are_built_as_released() {
    let decimal = Arc::new(Schema::decimal(2).with_optional(true));
    let Schema { kind, optional, name, version, doc, parameters, default, .. } = Schema::clone(&decimal);
    assert_eq!((kind, optional, name.as_deref(), version), (Type::Bytes, true, Some(Schema::DECIMAL), Some(1)));
    assert_eq!((doc, parameters["scale"].as_str(), default), (None::<String>, "2", None::<Value>));
    for name in [Schema::DATE, Schema::TIME, Schema::TIMESTAMP] {
        assert_eq!(Schema::logical(Type::Int32, name).name.as_deref(), Some(name));
    }

    let row = Arc::new(Schema::new(Type::Struct(vec![Field { name: "a".into(), schema: Arc::clone(&decimal) }])));
    assert_eq!((row.fields().len(), row.field("a")), (1, Some(&decimal)));
    let fields: Fields = [("a".into(), Value::Decimal("1.50".to_owned()))].into();
    let record = Record::new("t".into(), Data::new(&row, Value::object(fields)));
    let Record { topic, partition, offset, timestamp, key, value, headers, .. } = record;
    assert_eq!((&*topic, partition, offset, timestamp, headers.len()), ("t", None::<i32>, None, None, 0));
    assert_eq!((key, value.to_string()), (Data { schema: None, value: Value::Null }, "Struct{a=1.50}".to_owned()));
}

/// These enums are exhaustive.
const _: fn(Value, Type) = |value, kind| {
    match value {
        Value::Null | Value::Boolean(true | false) | Value::Int(i64::MIN..) => {}
        Value::Float(number) => _ = f64::to_bits(number),
        Value::Decimal(text) | Value::String(text) => drop::<String>(text),
        Value::Bytes(bytes) => drop::<bytes::Bytes>(bytes),
        Value::Array(items) => drop::<Vec<Value>>(items),
        Value::Object(fields) => drop::<Box<Fields>>(fields),
        Value::Map(entries) => drop::<Vec<(Value, Value)>>(entries),
    }
    match kind {
        Type::Boolean | Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => {}
        Type::Float32 | Type::Float64 | Type::String | Type::Bytes => {}
        Type::Array(items) => drop::<Arc<Schema>>(items),
        Type::Map { keys, values } => drop::<[Arc<Schema>; 2]>([keys, values]),
        Type::Struct(fields) => drop::<Vec<Field>>(fields),
    }
};

/// The traits that each type implements.
const _: () = {
    macro_rules! implement {
        ([$($bounds:tt)*] for $($kind:ty),*) => {{
            const fn check<T: Send + Sync + Unpin + $($bounds)*>() {}
            $(check::<$kind>();)*
        }};
    }
    implement!([Clone + Debug + PartialEq] for Record, Data, Value, Schema, Type, Field);
    implement!([Clone + Debug + Eq] for ConfigError, Kind, Offsets);
    implement!([Clone + Debug] for FileAccess, Position);
    implement!([Clone] for Config);
    implement!([Copy + Debug] for Kind, Setting);
    implement!([Debug] for SourceBatch);
    implement!([Default] for Config, Data, FileAccess, Offsets, SourceBatch, Value);
    implement!([Display] for Data);
    implement!([Serialize + DeserializeOwned] for Offsets);
    implement!([std::error::Error] for ConfigError, InvalidRecord, SinkError);
    implement!([UnwindSafe + RefUnwindSafe] for Config, ConfigError, FileAccess, Offsets, Position, Record, SourceBatch);
    // cargo-semver-checks compares the members of these.
    implement!([] for NewConnector, Origin, ReadProperties, Server, SetLogFilter, TargetState);
    implement!([] for Worker, WorkerConfig, WorkerError);
};
