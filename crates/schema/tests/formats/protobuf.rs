use expect_test::expect;
use vltava_schema::Format::Protobuf;

use super::*;

fn message(fields: &str) -> Schema {
    let imports = ["any", "duration", "field_mask", "struct", "timestamp", "wrappers"]
        .map(|name| format!("import 'google/protobuf/{name}.proto';"));
    parse(
        Protobuf,
        &format!(
            "syntax = 'proto3'; {} import 'confluent/type/decimal.proto'; message M {{ {fields} }}",
            imports.concat()
        ),
    )
}

#[test]
fn every_construct_is_printed() {
    let text = r"package p; import public 'other.proto'; option java_package = 'x'; // A comment.
        message M { reserved 9, 20 to 30; reserved 'old'; extensions 100 to max; message First {}
          map<string, Other> by_name = 2; required bytes b = 1 [default = '\001\377', json_name = 'B'];
          oneof choice { E e = 4 [(confluent.field_meta).tags = 'PII']; group G = 5 { optional double d = 1 [default = -inf]; } }
          enum E { option allow_alias = true; B = 1; A = -1; C = 1 [deprecated = true]; } message Last {} }
        extend M { repeated int32 more = 100 [packed = true]; } service S { rpc Get (M) returns (stream M); }";
    expect![[r#"
        syntax = "proto2";
        package p;

        import public "other.proto";
        import "confluent/meta.proto";

        option java_package = "x";

        message M {
          reserved 9;
          reserved 20 to 30;
          reserved "old";

          message First {}
          map<string, Other> by_name = 2;
          required bytes b = 1 [default = "\001\377", json_name = "B"];

          oneof choice {
            E e = 4 [(confluent.field_meta) = { tags: ["PII"] }];
            group G = 5 {
              optional double d = 1 [default = -inf];
            }
          }

          extensions 100 to max;

          message Last {}
          enum E {
            option allow_alias = true;

            B = 1;
            A = -1;
            C = 1 [deprecated = true];
          }
        }

        extend .p.M {
          repeated int32 more = 100 [packed = true];
        }

        service S {
          rpc Get (.p.M) returns (stream .p.M);
        }
    "#]]
    .assert_eq(parse_with(Protobuf, text, &[("other.proto", "message Other {}")]).unwrap().canonical());
}

#[test]
fn a_map_as_javas_serializer_writes_it_is_a_map() {
    let java = "repeated .M.TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; int32 value = 2; }";
    assert_eq!(message(java).canonical(), message("map<string, int32> tags = 1;").canonical());
}

#[test]
fn invalid_schemas_name_the_cause() {
    expect![[r#"
        line 2:25: expected ';' or '[', but found '}'
        name 'Missing' is not defined
        import 'Cargo.toml' not found: add a reference with this name; URLs and files are never opened
        Protobuf editions are not supported: use the syntax proto2 or proto3
        the schema is neither Protobuf source text nor a file descriptor in base64
        line 1:342: reached maximum recursion limit for nested messages
        an option is nested more than 16 levels deep
    "#]]
    .assert_eq(&refusals(
        Protobuf,
        &[
            "syntax = 'proto3';\nmessage M { int32 a = 1 }",
            "syntax = 'proto3';\nmessage M { Missing a = 1; }",
            "syntax = 'proto3'; import 'Cargo.toml';",
            "edition = '2023';",
            "abcd",
            &"message M {".repeat(10_000),
            &format!("option (a) = {}{};", "{a:".repeat(10_000), "}".repeat(10_000)),
        ],
    ));
}

#[test]
fn source_that_would_multiply_in_memory_is_refused() {
    expect![[r#"
        a full name has more than 1024 bytes
        more than 4 extension ranges share their options
        two ranges of M have the number 5
    "#]]
    .assert_eq(&refusals(
        Protobuf,
        &[
            &format!("extend {}M {{ optional int32 a = 1; }}", "a /* { */ .".repeat(600)),
            "message M { extensions 1, 2, // ;\n 3, 4, 5 to 6 [(a) = 1]; }",
            "message M { reserved 1 to 5, 5 to max; }",
        ],
    ));
}

#[test]
fn values_are_exact_or_refused() {
    let known = "google.protobuf.Timestamp t = 1; google.protobuf.Duration d = 2; google.protobuf.Struct s = 3;
        google.protobuf.Any a = 4; google.protobuf.Int64Value w = 5; confluent.type.Decimal n = 6;";
    expect![[r#"
        {"big_id":18446744073709551615,"a":"AP8=","m":{"9":"NaN","10":0.1}}
        field big_id: expected a whole number in the range of u64
        field b: the oneof o already has a value
        field c: the schema has no such field
        {"big_id":0,"m":{},"@unknown":"SAE="}
        {"t":"1969-12-31T23:59:59.000000001Z","d":"-0.500s","s":{"x":[1.0,null]},"w":0,"n":"-12345678901234567890.10"}
        {"t":{"seconds":0,"nanos":-1},"a":{"@type":"x/M","w":1}}
    "#]].assert_eq(&[
        copies(&message("uint64 big_id = 1; oneof o { bytes a = 2; bool b = 3; } map<int32, float> m = 4;"),
            &["{'bigId':'18446744073709551615','a':'AP8','m':{'10':0.1,'9':'NaN'}}", "{'big_id':-1}", "{'a':'','b':true}", "{'c':1}", "{'@unknown':'SAE='}"]),
        copies(&message(known), &[
            "{'t':'1969-12-31T23:59:59.000000001Z','d':'-0.5s','s':{'x':[1,null]},'w':0,'n':-12345678901234567890.10}",
            "{'a':{'@type':'x/M','w':1},'t':{'nanos':-1}}",
        ]),
    ].concat());
}

#[test]
fn indexes_select_the_message() {
    let schema = parse(
        Protobuf,
        "syntax = 'proto3'; package p; message A {} message B { map<bool, bool> m = 1; message C { int32 n = 1; } }",
    );
    let value = Json::parse(r#"{"n":5}"#).unwrap();
    assert_eq!(schema.encode(&value, Some("B.C")).unwrap(), [4, 2, 2, 8, 5]);
    assert_eq!([2, 0].map(|index| schema.decode(&[4, 2, index, 8, 5]).unwrap()), [value.clone(), value]);
    assert_eq!(schema.decode(&[2, 4]).unwrap_err().to_string(), "the schema has no message at index 2");
}

#[test]
fn a_record_cannot_take_much_memory_or_stack() {
    let schema = message("repeated M m = 1; M next = 2;");
    let failures = [[10, 0].repeat(200_000), vec![27; 100_000]].map(|bytes| schema.decode(&[vec![0], bytes].concat()));
    expect![[r#"
        the value expands to more than 64 MiB
        nested more than 128 levels deep
    "#]]
    .assert_eq(&failures.map(|outcome| outcome.unwrap_err().to_string() + "\n").concat());
    let deep = format!("{}{{}}{}", "{'next':".repeat(99), "}".repeat(99));
    assert_eq!(copies(&schema, &[&deep]).matches("next").count(), 99);
}

#[test]
fn a_break_names_its_field() {
    expect![[r#"
        compatible
        'M.a': field 1 is sint32 in the new schema and int32 in the old schema (FIELD_SCALAR_KIND_CHANGED)
        'M.a': field 1 is int32 in the new schema and repeated int32 in the old schema (FIELD_NUMERIC_LABEL_CHANGED)
        'M.N': the new schema lacks this message, which the old schema has (MESSAGE_REMOVED)
        'M.b': the new schema lacks this member of the oneof o, which the old schema has (ONEOF_FIELD_REMOVED)
        'M.a': it shares the oneof o with b in the new schema, and the old schema can set both (FIELD_MOVED_TO_EXISTING_ONEOF)
    "#]].assert_eq(&changes(
        message,
        &[
            (
                "int32 a = 1; string b = 2; map<bool, int32> m = 4;",
                "optional uint64 c = 1; bool d = 3; map<bool, int64> n = 4;",
            ),
            ("int32 a = 1;", "sint32 a = 1;"),
            ("repeated int32 a = 1;", "int32 a = 1;"),
            ("message N {}", ""),
            ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }"),
            ("int32 a = 1; oneof o { int32 b = 2; }", "oneof o { int32 a = 1; int32 b = 2; }"),
        ],
    ));
}

#[test]
fn a_comment_may_list_extensions() {
    assert_eq!(
        message("// File extensions gif, jpg, png, svg, webp [optional]\n").canonical(),
        message("").canonical()
    );
}

#[test]
fn null_selects_a_null_value_in_a_oneof() {
    let schema = message("oneof o { google.protobuf.NullValue n = 1; int32 i = 2; }");
    assert_eq!(copies(&schema, &["{'n':null}", "{'i':null}"]), "{\"n\":\"NULL_VALUE\"}\n{}\n");
}

#[test]
fn negative_zero_keeps_its_sign() {
    let schema = message(
        "double d = 1; map<bool, float> f = 2; map<bool, N> m = 3; repeated N r = 4;
        google.protobuf.DoubleValue w = 5; google.protobuf.Any a = 6; message N { float f = 1; }",
    );
    let value = r#"{"d":-0.0,"f":{"false":-0.0,"true":0.0},"m":{"true":{"f":-0.0}},"r":[{"f":-0.0}],"w":-0.0,"a":{"@type":"x/M.N","f":-0.0}}"#;
    assert_eq!(copies(&schema, &[value]).trim(), value);
}

#[test]
fn groups_and_extensions_are_encoded() {
    let schema = parse(
        Protobuf,
        "message M { repeated group G = 1 { optional int32 a = 1; } extensions 5 to 6; }
        extend M { optional M m = 5; optional int32 n = 6; }",
    );
    let value = Json::parse(r#"{"g":[{"a":0}],"[m]":{},"[n]":7}"#).unwrap();
    assert_eq!(schema.encode(&value, None).unwrap(), [0, 11, 8, 0, 12, 42, 0, 48, 7]);
}

#[test]
fn a_map_is_encoded_in_the_order_of_its_keys() {
    let value = Json::object([("m", Json::object((1..20).rev().map(|key| (key.to_string(), Json::Bool(true)))))]);
    let entries: Vec<u8> = (1..20).flat_map(|key| [10, 4, 8, key, 16, 1]).collect();
    assert_eq!(message("map<int32, bool> m = 1;").encode(&value, None).unwrap()[1..], entries);
}

#[test]
fn a_leap_second_is_refused() {
    let outcome = copies(&message("google.protobuf.Timestamp t = 1;"), &["{'t':'2016-12-31T23:59:60Z'}"]);
    assert_eq!(outcome, "field t: a leap second cannot be encoded\n");
}

#[test]
fn a_field_mask_is_a_string_if_that_keeps_its_paths() {
    expect![[r#"
        {"m":"user.displayName,id"}
        {"m":""}
        {"m":"aB"}
        {"m":{"paths":["aB"]}}
    "#]]
    .assert_eq(&copies(
        &message("google.protobuf.FieldMask m = 1;"),
        &["{'m':'user.displayName,id'}", "{'m':''}", "{'m':{'paths':['a_b']}}", "{'m':{'paths':['aB']}}"],
    ));
}

#[test]
fn only_proto2_fields_may_share_their_json_name() {
    let fields = "optional int32 foo_bar = 1 [(confluent.field_meta).doc = 'kept']; optional int32 fooBar = 2;";
    let text = format!("message M {{ {fields} message N {{ {fields} }} }}");
    let schema = parse(Protobuf, &text);
    assert!(schema.canonical().contains("kept") && !schema.canonical().contains("json_name"));
    assert_eq!(copies(&schema, &["{'fooBar':2,'foo_bar':1}"]), "{\"foo_bar\":1,\"fooBar\":2}\n");
    assert!(refusals(Protobuf, &[&format!("syntax = 'proto3'; {text}")]).contains("fooBar"));
}

#[test]
fn a_fully_qualified_meta_option_needs_no_import() {
    let with = |name: &str| message(&format!("int32 a = 1 [({name}).doc = 'x'];"));
    assert_eq!(with(".confluent.field_meta").canonical(), with("confluent.field_meta").canonical());
}

#[test]
fn a_single_extension_number_may_have_options() {
    let schema = parse(Protobuf, "message M {\n  extensions 5 [verification = UNVERIFIED];\n}");
    assert!(schema.canonical().contains("extensions 5"));
}

#[test]
fn the_fields_decide_between_two_readings_of_an_index() {
    let schema = message("map<bool, bool> m = 1; message A { int32 a = 1; } message B { int32 b = 2; string s = 1; }");
    assert!(schema.hides_map_entries() && !parse(Protobuf, &schema.serialized().unwrap()).hides_map_entries());
    let shown = [&[4, 0, 2, 8, 5][..], &[4, 0, 2, 16, 5], &[4, 0, 2, 10, 1, b'x'], &[4, 0, 4, 16, 5]];
    expect![[r#"
        {"a":5}
        {"s":"","b":5}
        {"s":"x","b":0}
        {"s":"","b":5}
    "#]]
    .assert_eq(&shown.map(|record| format!("{}\n", schema.decode(record).unwrap())).concat());
}

#[test]
fn a_record_is_ambiguous_if_it_parses_as_two_messages() {
    let hiding = message(
        "map<bool, bool> m = 1; message A { int32 a = 1; A inner = 2; } message B { int32 b = 1; C inner = 2; } \
         message C { int32 c = 3; }",
    );
    let spelling = parse(Protobuf, &hiding.serialized().unwrap());
    let conflicts = |schema: &Schema, record: &[u8]| {
        let vltava_schema::Model::Protobuf(file) = schema.model() else { unreachable!() };
        file.ambiguity(record).map(|both| format!("{} or {}", both.compiled, both.declared))
    };
    for (record, read, expected) in [
        (&[0][..], r#"{"m":{}}"#, None),
        (&[4, 0, 0, 8, 5], r#"{"a":5}"#, None),
        (&[4, 0, 6, 24, 5], r#"{"c":5}"#, None),
        (&[4, 0, 2, 8, 5], r#"{"a":5}"#, Some("M.A or M.B")),
        (&[4, 0, 2, 18, 2, 24, 5], r#"{"b":0,"inner":{"c":5}}"#, Some("M.A or M.B")),
        (&[4, 0, 2, 72, 5], r#"{"a":0,"@unknown":"SAU="}"#, Some("M.A or M.B")),
    ] {
        assert_eq!(hiding.decode(record).unwrap().to_string(), read);
        assert_eq!(
            (conflicts(&hiding, record).as_deref(), conflicts(&spelling, record)),
            (expected, None),
            "{record:?}"
        );
    }
}

#[test]
fn undeclared_options_are_kept_in_the_text() {
    let text = r#"syntax = "proto3"; package p; option (z) = -1e999; option (a.b).c = -2; option java_package = "x";
        message M { option (m) = {a: "x\" , - \n" b: [1, 2] c {d: -1.5}}; int32 n = 1 [(validate.rules).int32.gt = 0, deprecated = true];
          oneof o { option (o) = true; E e = 2 [doc = "\001"]; } }
        enum E { option (e) = 2; option (e) = 1; A = 0 [(v) = B]; }
        service S { option (s) = 0.5; rpc Get (M) returns (M) { option (google.api.http) = { get: "/m" }; } }"#;
    let schema = Schema::parse(Protobuf, text, &[]).unwrap();
    expect![[r#"
        syntax = "proto3";
        package p;

        option java_package = "x";
        option (a.b).c = -2;
        option (z) = -1e999;

        message M {
          option (m) = { a: "x\" , - \n" b: [1, 2] c { d: -1.5 } };

          int32 n = 1 [deprecated = true, (validate.rules).int32.gt = 0];

          oneof o {
            option (o) = true;

            E e = 2 [doc = "\001"];
          }
        }
        enum E {
          option (e) = 2;
          option (e) = 1;

          A = 0 [(v) = B];
        }

        service S {
          option (s) = 0.5;

          rpc Get (.p.M) returns (.p.M) {
            option (google.api.http) = { get: "/m" };
          }
        }
    "#]]
    .assert_eq(schema.canonical());
    assert_eq!(Schema::parse(Protobuf, schema.canonical(), &[]).unwrap().canonical(), schema.canonical());
    parse_with(Protobuf, "import 'm.proto'; message N { optional p.M m = 1; }", &[("m.proto", text)]).unwrap();
    assert!(refusals(Protobuf, &["option java_package = 1;"]).contains("java_package"));
}
