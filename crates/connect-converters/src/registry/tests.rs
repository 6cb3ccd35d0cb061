//! The mappings of types, without a registry.

use vltava_connect_api::time::{Meaning, TimeType};
use vltava_schema::Json;

use super::*;
use crate::Converter;

const EVERY_TYPE: &str = r#"{"schema":{"type":"struct","name":"shop.Order","fields":[
  {"field":"tiny","type":"int8"}, {"field":"big","type":"int64"}, {"field":"real","type":"float"},
  {"field":"none","type":"string","optional":true}, {"field":"zero","type":"int16","optional":true},
  {"field":"bytes","type":"bytes"},
  {"field":"price","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"3"},"default":1.5},
  {"field":"round","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"-2"}},
  {"field":"day","type":"int32","name":"org.apache.kafka.connect.data.Date"},
  {"field":"time","type":"int32","name":"org.apache.kafka.connect.data.Time"},
  {"field":"at","type":"int64","name":"org.apache.kafka.connect.data.Timestamp","optional":true},
  {"field":"by_name","type":"map","keys":{"type":"string"},"values":{"type":"double"}},
  {"field":"by_id","type":"map","keys":{"type":"int32"},"values":{"type":"boolean"}},
  {"field":"items","type":"array","items":{"type":"struct","fields":[{"field":"a","type":"string"}]}},
  {"field":"before","type":"struct","name":"Row","optional":true,"fields":[{"field":"b","type":"int32"}]},
  {"field":"after","type":"struct","name":"Row","optional":true,"fields":[{"field":"b","type":"int32"}]}]},
"payload":{"tiny":-128,"big":9223372036854775807,"real":0.1,"zero":0,"bytes":"AP8=","price":-12345678901234567890.120,
  "round":1200,"day":2932896,"time":86399999,"at":-1,"by_name":{"x":1e300},"by_id":[[7,true]],"items":[{"a":"ž"}],"after":{"b":1}}}"#;

const LOSSY: &str = "vltava.allow.lossy.conversion=true";

fn converter(format: Format, settings: &str) -> RegistryConverter {
    let config = Config::parse(&format!("schema.registry.url=http://127.0.0.1:1 {settings}"));
    RegistryConverter::new(format, Part::Value, &config.with_defaults(SETTINGS).unwrap()).unwrap()
}

fn data(envelope: &'static str) -> Data {
    let mut json = Converter::new("v", &Config::parse("v=JsonConverter"), &Config::default()).unwrap();
    json.decode(Some(&envelope.into())).unwrap()
}

fn copy(format: Format, settings: &str, data: &Data) -> anyhow::Result<Data> {
    let mapping = converter(format, settings).mapping;
    let schema = data.schema.as_deref().unwrap();
    let text = describe(schema, &mapping)?;
    let json = to_json::record(&data.value, Some(schema), given::Target::Unknown, &mapping)?;
    read(format, settings, &text, &json.to_string())
}

/// Writes with a given schema, and shows what a sink reads.
fn copy_with(format: Format, settings: &str, given: &str, data: &Data) -> anyhow::Result<String> {
    let mapping = converter(format, settings).mapping;
    let parsed = vltava_schema::Schema::parse(format, given, &[])?;
    let targets = Given::new(parsed.model(), None, &mapping);
    let json = to_json::record(&data.value, data.schema.as_deref(), targets.root(parsed.model()), &mapping)?;
    Ok(read(format, settings, given, &json.to_string())?.to_string())
}

fn read(format: Format, settings: &str, schema: &str, json: &str) -> anyhow::Result<Data> {
    let schema =
        vltava_schema::Schema::parse(format, vltava_schema::Schema::parse(format, schema, &[])?.canonical(), &[])?;
    schema.validate(true)?;
    converter(format, settings).convert(
        &"t".into(),
        SchemaId::Id(1),
        schema.model(),
        &schema.encode(&Json::parse(json)?, None)?,
    )
}

#[test]
fn a_time_of_debezium_keeps_its_unit() {
    let micros = data(
        r#"{"schema":{"type":"struct","name":"Row","fields":[
        {"field":"v","type":"int64","name":"io.debezium.time.MicroTimestamp"}]},"payload":{"v":3000}}"#,
    );
    let time = |data: &Data| TimeType::of(data.schema.as_ref()?.field("v").map(Arc::as_ref));
    for format in Format::ALL {
        assert_eq!(time(&copy(format, "", &micros).unwrap()), Some(Meaning::Utc.counted_in(1000)), "{format}");
    }
    let millis = r#"syntax = "proto3"; import "confluent/meta.proto"; message Row { int64 v = 1
        [(confluent.field_meta) = { params: [{ key: "connect.name", value: "io.debezium.time.Timestamp" }] }]; }"#;
    assert_eq!(copy_with(Format::Protobuf, "", millis, &micros).unwrap(), "Struct{v=3}");
}

#[test]
fn every_type_survives_every_format() {
    let types = |data: &Data| -> Vec<_> {
        let fields = data.schema.as_ref().unwrap().fields().iter();
        fields.map(|field| (std::mem::discriminant(&field.schema.kind), field.schema.is_logical())).collect()
    };
    for original in [EVERY_TYPE, r#"{"schema":{"type":"string","optional":true},"payload":"key"}"#].map(data) {
        for format in Format::ALL {
            for settings in ["", "wrapper.for.nullables=true decimal.format=BASE64 object.additional.properties=false"]
            {
                let copied = copy(format, settings, &original).unwrap();
                assert_eq!((&copied.value, types(&copied)), (&original.value, types(&original)), "{format} {settings}");
            }
        }
    }
}

#[test]
fn a_given_schema_keeps_a_value_or_refuses_it() {
    let one = |schema: Schema, value| {
        let field = vltava_connect_api::Field { name: "v".into(), schema: schema.with_optional(true).into() };
        Data::new(&Schema::new(Type::Struct(vec![field])).into(), Value::object([("v".into(), value)]))
    };
    let day = one(Schema::logical(Type::Int32, Schema::DATE), Value::Int(2));
    let micros = one(Meaning::Instant.counted_in(1000).mark(Schema::new(Type::Int64)), Value::Int(3000));
    let big = one(Schema::new(Type::Int64), Value::Int((1 << 53) + 1));
    let word = one(Schema::new(Type::Bytes), Value::Bytes("café".into()));
    let binary = one(Schema::new(Type::Bytes), Value::Bytes(vec![0xff].into()));
    let text = one(Schema::new(Type::String), Value::String("café".to_owned()));
    let null = one(Schema::new(Type::Int32), Value::Null);
    let millis = r#"{"type":"long","logicalType":"timestamp-millis"}"#;
    let union = format!(r#"["null","double","string",{millis}]"#);
    let json_millis = format!(r#"{{"type":"integer","title":"{}"}}"#, Schema::TIMESTAMP);
    for (format, kind, data, expected) in [
        (Format::Avro, millis, &day, Some("172800000")),
        (Format::Avro, millis, &micros, Some("3")),
        (Format::Avro, r#"{"type":"int","logicalType":"date"}"#, &micros, None),
        (Format::Avro, r#"{"type":"int","logicalType":"time-millis"}"#, &day, None),
        (Format::Avro, r#"{"type":"long","logicalType":"local-timestamp-micros"}"#, &micros, None),
        (Format::Avro, r#""string""#, &day, Some("1970-01-03")),
        (Format::Avro, r#""double""#, &big, None),
        (Format::Avro, r#""string""#, &word, Some("café")),
        (Format::Avro, r#""string""#, &binary, None),
        (Format::Avro, r#""bytes""#, &text, Some("café")),
        (Format::Avro, &union, &day, Some("Struct{long=172800000}")),
        (Format::Avro, r#"["int","double","long"]"#, &big, Some("Struct{long=9007199254740993}")),
        (Format::Avro, r#"["int","double"]"#, &big, None),
        (Format::Avro, r#"["bytes","string"]"#, &text, Some("Struct{string=café}")),
        (Format::Protobuf, "google.protobuf.Timestamp", &day, Some("172800000")),
        (Format::Protobuf, "google.protobuf.Duration", &micros, None),
        (Format::Protobuf, "double", &big, None),
        (Format::Protobuf, "string", &word, Some("café")),
        (Format::Protobuf, "bytes", &text, Some("café")),
        (Format::Protobuf, "int32", &null, None),
        (Format::Json, &json_millis, &day, Some("172800000")),
        (Format::Json, r#"{"type":"string","connect.type":"bytes"}"#, &text, Some("café")),
    ] {
        let given = match format {
            Format::Avro => format!(r#"{{"type":"record","name":"R","fields":[{{"name":"v","type":{kind}}}]}}"#),
            Format::Protobuf => format!(
                "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto';
                 message R {{ {kind} v = 1; }}"
            ),
            Format::Json => format!(r#"{{"properties":{{"v":{kind}}}}}"#),
        };
        let copied = copy_with(format, "", &given, data);
        assert_eq!(copied.as_ref().ok(), expected.map(|v| format!("Struct{{v={v}}}")).as_ref(), "{kind}: {copied:?}");
    }
    assert_eq!(
        copy_with(Format::Protobuf, LOSSY, "message R { optional float v = 1; }", &big).unwrap(),
        "Struct{v=9.007199E15}"
    );
}

#[test]
fn invalid_names_are_refused_or_scrubbed() {
    let original =
        data(r#"{"schema":{"type":"struct","fields":[{"field":"1st name","type":"int32"}]},"payload":{"1st name":1}}"#);
    for format in [Format::Avro, Format::Protobuf] {
        assert!(copy(format, "", &original).unwrap_err().to_string().ends_with("set scrub.invalid.names=true"));
        assert_eq!(copy(format, "scrub.invalid.names=true", &original).unwrap().to_string(), "Struct{x1st_name=1}");
    }
}

#[test]
fn types_that_connect_lacks_keep_their_values() {
    let shown = |format, settings, schema, json| {
        read(format, settings, schema, json).map_or_else(|error| error.to_string(), |data| data.to_string())
    };
    assert_eq!(
        shown(Format::Avro, "", r#"["null","int",{"type":"enum","name":"a.E","symbols":["X"]}]"#, r#""X""#),
        "Struct{E=X}"
    );
    let list = r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#;
    assert_eq!(shown(Format::Avro, "", list, r#"{"next":{"next":null}}"#), r#"Struct{next={"next":null}}"#);
    assert_eq!(
        shown(Format::Protobuf, "", "message L { optional L next = 1; }", r#"{"next":{"next":{}}}"#),
        r#"Struct{next={"next":{}}}"#
    );
    let deep = format!(r#"{}"int"{}"#, r#"{"type":"array","items":"#.repeat(50), "}".repeat(50));
    let error = read(Format::Avro, "", &deep, "[]").map(drop).unwrap_err();
    assert!(error.is::<super::RegistryFailure>() && format!("{error:#}").contains("levels deep"), "{error:#}");

    let message = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto';
        message M { uint64 u = 1; google.protobuf.Timestamp t = 2; oneof o { string a = 3; bool b = 4; } }";
    let json = r#"{"u":18446744073709551615,"t":"1970-01-01T00:00:01.000000001Z","b":false}"#;
    assert_eq!(
        shown(Format::Protobuf, LOSSY, message, json),
        "Struct{u=18446744073709551615,t=1000,o_0=Struct{b=false}}"
    );
    assert_eq!(
        shown(Format::Protobuf, "flatten.unions=true vltava.timestamps.as.strings=true", message, json),
        "Struct{u=18446744073709551615,t=1970-01-01T00:00:01.000000001Z,b=false}"
    );

    let open = r##"{"allOf":[{"properties":{"a":{"type":["string","integer"]}}},{"properties":{"b":{"$ref":"#"},"c":{"enum":["x"],"default":"x"}}}]}"##;
    assert_eq!(shown(Format::Json, "", open, r#"{"a":"1","b":{"a":1}}"#), r#"Struct{a="1",b={"a":1},c=x}"#);
}

#[test]
fn every_declared_property_of_a_json_schema_is_read() {
    let expand = |text: &str| {
        text.replace('<', "{'properties':{").replace('>', "}}").replace('I', "{'type':'integer'}").replace('\'', "\"")
    };
    for (schema, record, expected) in [
        ("{'properties':{'k':I},'anyOf':[<'a':I>,<'b':I>]}", "{'k':1,'b':2}", "Struct{k=1,b=2}"),
        ("{'properties':{'k':I},'oneOf':[<'a':I>,<'a':<'b':I>>]}", "{'a':{'b':2}}", r#"Struct{a={"b":2}}"#),
        ("{'allOf':[<'d':<'a':I>>,<'d':<'b':I>>]}", "{'d':{'a':1,'b':2}}", "Struct{d=Struct{a=1,b=2}}"),
        ("{'allOf':[<'k':I>,{'if':true,'then':<'a':I>,'else':<'b':I>}]}", "{'a':1,'b':2}", "Struct{a=1,b=2}"),
        ("{'properties':{'k':I},'dependencies':{'k':<'a':{'$ref':'#'}>}}", "{'a':{}}", "Struct{a={}}"),
        ("<'a':I,'b':{'type':'string','connect.index':1}>", "{'a':1}", "Struct{a=1}"),
    ] {
        let data = read(Format::Json, "use.optional.for.nonrequired=true", &expand(schema), &expand(record));
        assert_eq!(data.unwrap().to_string(), expected, "{schema}");
    }
}

#[test]
fn a_loss_is_an_error_unless_it_is_allowed() {
    let double = r#"{"type":"number"}"#;
    let float = r#"{"type":"number","connect.type":"float32"}"#;
    let time = "import 'google/protobuf/timestamp.proto'; message M { optional google.protobuf.Timestamp t = 1; }";
    for (format, schema, json) in [
        (Format::Json, double, "9007199254740993"),
        (Format::Json, double, "1152921504606846976"),
        (Format::Json, float, "16777217"),
        (Format::Json, r#"{"properties":{"a":{"type":"string"}}}"#, r#"{"b":1}"#),
        (Format::Protobuf, time, r#"{"t":"1970-01-01T00:00:00.000001Z"}"#),
    ] {
        let error = read(format, "", schema, json).map(drop).unwrap_err();
        assert!(!error.is::<RegistryFailure>() && format!("{error:#}").ends_with(LOSSY), "{error:#}");
        read(format, LOSSY, schema, json).unwrap();
    }
    for exact in ["0", "-0.0", "100", "1.50", "1E+30", "0.1", "0.10000000149011612"] {
        assert!(
            read(Format::Json, "", double, exact).is_ok() && read(Format::Json, "", float, exact).is_ok(),
            "{exact}"
        );
    }
    read(Format::Json, "", double, "0.10000000000000001").unwrap();

    let empty = vltava_schema::Schema::parse(Format::Protobuf, "message M {}", &[]).unwrap();
    let undeclared = |settings| {
        converter(Format::Protobuf, settings).convert(&"t".into(), SchemaId::Id(1), empty.model(), &[0, 8, 1])
    };
    assert!(undeclared("").is_err() && undeclared(LOSSY).is_ok());

    let null_array = data(
        r#"{"schema":{"type":"struct","fields":[{"field":"a","type":"array","optional":true,"items":{"type":"int32"}}]},"payload":{}}"#,
    );
    assert!(copy(Format::Protobuf, "", &null_array).is_err_and(|error| error.is::<RegistryFailure>()));
    copy(Format::Protobuf, LOSSY, &null_array).unwrap();
}
