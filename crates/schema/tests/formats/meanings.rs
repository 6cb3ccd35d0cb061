//! Changes of logical types and of Connect's annotations. Each case has the writer's type, the reader's, and whether
//! every value is kept.

use vltava_schema::Format::{Avro, Json, Protobuf};

use super::*;

fn check(parse: impl Fn(&str) -> Schema, cases: &[(String, String, bool)]) {
    for (writer, reader, is_kept) in cases {
        let problems = Level::Backward.check(&parse(reader), &parse(writer));
        assert_eq!(problems.is_empty(), *is_kept, "{writer} to {reader}: {problems:?}");
        assert_eq!(problems.iter().any(|problem| problem.changes_meaning()), !is_kept, "{writer} to {reader}");
    }
}

fn logical(kind: &str, name: &str) -> String {
    format!("{{'type':'{kind}','logicalType':'{name}'}}")
}

fn decimal(precision: u32, scale: u32) -> String {
    format!("{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}")
}

#[test]
fn avro_values_keep_their_meaning_at_any_depth() {
    let plain = |kind: &str| format!("'{kind}'");
    let long = |name: &str| logical("long", name);
    let debezium = |name: &str| format!("{{'type':'long','connect.name':'io.debezium.time.{name}'}}");
    let connect = |scale: u32, more: &str| {
        let name = "'connect.name':'org.apache.kafka.connect.data.Decimal'";
        format!("{{'type':'bytes',{name},'connect.parameters':{{'scale':'{scale}'}}{more}}}")
    };
    let fixed = |scale: u32| {
        format!("{{'type':'fixed','name':'F','size':8,'logicalType':'decimal','precision':9,'scale':{scale}}}")
    };
    let cases = [
        (decimal(12, 2), decimal(12, 4), false),
        (decimal(12, 2), decimal(14, 2), true),
        (decimal(12, 2), decimal(10, 2), false),
        (fixed(2), fixed(3), false),
        (plain("string"), decimal(12, 2), false),
        (decimal(12, 2), plain("bytes"), false),
        (decimal(12, 2), logical("bytes", "big-decimal"), false),
        (connect(2, ""), connect(4, ""), false),
        (connect(2, ""), decimal(12, 2), true),
        (connect(2, ",'logicalType':'decimal','precision':64,'scale':2"), decimal(12, 2), true),
        (long("timestamp-millis"), long("timestamp-micros"), false),
        (long("timestamp-millis"), long("local-timestamp-millis"), false),
        (logical("int", "time-millis"), long("time-micros"), false),
        (logical("int", "date"), long("timestamp-millis"), false),
        (plain("int"), long("timestamp-millis"), true),
        (long("timestamp-millis"), plain("long"), true),
        (plain("string"), logical("string", "uuid"), true),
        (debezium("Timestamp"), debezium("MicroTimestamp"), false),
        (debezium("Timestamp"), long("timestamp-millis"), true),
        (debezium("MicroTimestamp"), long("local-timestamp-micros"), true),
    ];
    for wrapper in [
        "@",
        "['null',@]",
        "{'type':'array','items':@}",
        "{'type':'map','values':@}",
        "{'type':'record','name':'R','fields':[{'name':'next','type':['null','R']},{'name':'a','type':@}]}",
    ] {
        check(|text| parse(Avro, &wrapper.replace('@', text)), &cases);
    }
    check(|text| parse_with(Avro, "['null','F']", &[("F", text)]).unwrap(), &[(fixed(2), fixed(3), false)]);
    let millis = long("timestamp-millis");
    check(
        |text| parse(Avro, text),
        &[
            (millis.clone(), format!("['double',{}]", long("timestamp-micros")), false),
            (millis.clone(), format!("['double',{millis}]"), true),
            (decimal(9, 2), format!("['string',{}]", decimal(9, 2)), true),
        ],
    );
}

#[test]
fn protobuf_values_keep_their_meaning() {
    let field = |kind: &str, key: &str, value: &str| {
        format!("{kind} a = 1 [(confluent.field_meta) = {{ params: [{{ key: '{key}', value: '{value}' }}] }}];")
    };
    let time = |kind: &str, name: &str| field(kind, "connect.name", &format!("io.debezium.time.{name}"));
    let decimal = |scale: &str| field("confluent.type.Decimal", "scale", scale);
    let imports = "import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';";
    check(
        |field| parse(Protobuf, &format!("syntax = 'proto3'; {imports} message M {{ {field} }}")),
        &[
            (time("int64", "Timestamp"), time("int64", "MicroTimestamp"), false),
            (time("map<string, int64>", "Time"), time("map<string, int64>", "NanoTime"), false),
            ("int64 a = 1;".to_owned(), time("int64", "Timestamp"), true),
            (decimal("2"), decimal("4"), true),
            (decimal("4"), decimal("2"), false),
        ],
    );
}

#[test]
fn json_values_keep_their_meaning() {
    let time = |name: &str| format!("{{'type':'integer','title':'io.debezium.time.{name}'}}");
    let decimal = |kind: &str, scale: u32| {
        let title = "'title':'org.apache.kafka.connect.data.Decimal'";
        format!("{{'type':'{kind}',{title},'connect.parameters':{{'scale':'{scale}'}}}}")
    };
    let cases = [
        (time("Timestamp"), time("MicroTimestamp"), false),
        (time("Timestamp"), time("Timestamp"), true),
        ("{'type':'integer'}".to_owned(), time("Timestamp"), true),
        (decimal("string", 2), decimal("string", 4), false),
        (decimal("string", 2), decimal("string", 2), true),
        (decimal("string", 2), "{'type':'string'}".to_owned(), false),
        (decimal("number", 2), decimal("number", 4), true),
        (decimal("number", 4), decimal("number", 2), false),
    ];
    let optional = "{'oneOf':[{'type':'null'},@]}";
    for wrapper in
        ["@", optional, "{'type':'array','items':@}", "{'properties':{'a':{'$ref':'#/$defs/a'}},'$defs':{'a':@}}"]
    {
        check(|text| parse(Json, &wrapper.replace('@', text)), &cases);
    }
    let made_optional = cases.map(|(writer, reader, is_kept)| (writer, optional.replace('@', &reader), is_kept));
    check(|text| parse(Json, text), &made_optional);
}
