use expect_test::expect;
use vltava_schema::Format::Avro;

use super::*;

fn record(fields: &str) -> Schema {
    parse(Avro, &format!("{{'type':'record','name':'R','fields':[{fields}]}}"))
}

#[test]
fn the_canonical_form_keeps_defaults_and_names_its_references() {
    let text = "/* License. */ {'z':1,'a':'//','name':'shop.Order','type':'record','fields':[ // The only line comment.
        {'default':'x','type':{'type':'string'},'name':'s'}, {'name':'id','type':'shop.Id'}]}";
    let schema = parse_with(Avro, text, &[("shop.Id", "{'type':'fixed','name':'shop.Id','size':2}")]).unwrap();
    expect![[r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"s","type":"string","default":"x"},{"name":"id","type":"Id"}],"z":1,"a":"//"}"#]].assert_eq(schema.canonical());
    assert!(schema.normalized().ends_with(r#""a":"//","z":1}"#));
}

#[test]
fn invalid_schemas_name_the_cause() {
    expect![[r#"
        invalid JSON: expected value at line 2 column 8
        record R: field a: unknown type "integer": define it, or add a reference to its schema
        record R: invalid name "a-b": use letters, digits and underscores, and no digit first
        invalid default for field a of R: expected string, not null
        the union has int twice
        nested more than 128 levels deep
        the schema has 2097152 bytes, and the limit is 1048576
    "#]]
    .assert_eq(&refusals(
        Avro,
        &[
            "{'type':'record',\n'name':}",
            "{'type':'record','name':'R','fields':[{'name':'a','type':'integer'}]}",
            "{'type':'record','name':'R','fields':[{'name':'a-b','type':'int'}]}",
            "{'type':'record','name':'R','fields':[{'name':'a','type':'string','default':null}]}",
            "['int','int']",
            &format!("{}'int'{}", "{'type':'array','items':".repeat(10_000), "}".repeat(10_000)),
            &" ".repeat(2 << 20),
        ],
    ));
}

#[test]
fn values_are_exact_or_refused() {
    let one = |kind: &str, values: &[&str]| copies(&parse(Avro, kind), values);
    expect![[r#"
        -9223372036854775808
        expected a whole number in the range of i64
        expected a whole number in the range of i64
        1000
        0.1
        outside the range of f32
        outside the range of f32
        "NaN"
        "a\u0000\u009B"
        expected one character from \u0000 to \u00FF per byte
        "-1234567890123456789012.30"
        the number has more than 2 decimal places
        the number has more than 24 digits
        "1969-12-31T23:59:59.999Z"
        "2024-05-31T12:30:00Z"
        the time is more precise than its type
        9223372036854775807
        "9999-12-31"
        expected a number, or a string such as 2024-05-31
        null
        {"long":16777217}
        {"float":1.0}
        the value does not fit one of null, float, long
        {"a":"x","b":7}
        field a: it is missing and has no default
        field c: the schema has no such field
    "#]]
    .assert_eq(
        &[
            one("'long'", &["-9223372036854775808", "9223372036854775808", "1.5", "1e3"]),
            one("'float'", &["0.1", "1e39", "1e-60", "'NaN'"]),
            one("'bytes'", &[r"'a\u0000\u009b'", "'ž'"]),
            one(
                "{'type':'fixed','name':'D','size':16,'logicalType':'decimal','precision':24,'scale':2}",
                &["-1234567890123456789012.3", "'0.001'", "1e22"],
            ),
            one(
                "{'type':'long','logicalType':'timestamp-millis'}",
                &["-1", "'2024-05-31T14:30:00+02:00'", "'2024-05-31T14:30:00.0001Z'", "9223372036854775807"],
            ),
            one("{'type':'int','logicalType':'date'}", &["'9999-12-31'", "'2024-05-31T14:30'"]),
            one("['null','float','long']", &["null", "16777217", "{'float':1}", "true"]),
            copies(
                &record("{'name':'a','type':['null','string']},{'name':'b','type':'int','default':7}"),
                &["{'a':{'string':'x'}}", "{}", "{'a':null,'c':1}"],
            ),
        ]
        .concat(),
    );
}

#[test]
fn the_last_day_of_the_calendar_is_a_timestamp() {
    let schema = parse(Avro, "{'type':'long','logicalType':'timestamp-millis'}");
    let never = r#""9999-12-31T23:59:59.999Z""#;
    assert_eq!(copies(&schema, &[never, "253402300799999"]), format!("{never}\n{never}\n"));
}

#[test]
fn a_few_bytes_cannot_take_much_memory_or_stack() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0x7f];
    let failures = [
        parse(Avro, "{'type':'array','items':'null'}").decode(&huge),
        parse(Avro, "'string'").decode(&huge),
        record("{'name':'r','type':'R'}").decode(&[]),
        parse(Avro, "'int'").decode(&[0, 0, 0]),
    ];
    expect![[r#"
        the value expands to more than 64 MiB
        the record ends too early
        nested more than 128 levels deep
        2 bytes follow the end of the record
    "#]]
    .assert_eq(&failures.map(|outcome| outcome.unwrap_err().to_string() + "\n").concat());
    let deepest = format!("{}null{}", "{\"r\":".repeat(64), "}".repeat(64));
    assert_eq!(copies(&record("{'name':'r','type':['null','R']}"), &[&deepest]).trim(), deepest);
}

#[test]
fn a_break_names_its_field() {
    let nested = |kind| {
        format!(
            "{{'name':'c','type':['null',{{'type':'record','name':'C','fields':[{{'name':'zip','type':'{kind}'}}]}}]}}"
        )
    };
    expect![[r#"
        'a': the field has no default value in the new schema and is missing in the old schema (READER_FIELD_MISSING_DEFAULT_VALUE)
        compatible
        'c.zip': the type is int in the new schema and long in the old schema (TYPE_MISMATCH)
    "#]].assert_eq(&changes(
        record,
        &[("", "{'name':'a','type':'int'}"), (&nested("int"), &nested("long")), (&nested("long"), &nested("int"))],
    ));
    let old = record("{'name':'a','type':'int'}");
    let new = record("");
    assert_eq!(Level::ALL.map(|level| level.check(&new, &old).len()), [0, 0, 0, 1, 1, 1, 1]);
}

#[test]
fn an_empty_fixed_default_is_padded() {
    let schema = record("{'name':'a','type':{'type':'fixed','name':'F','size':2},'default':''}");
    assert_eq!(copies(&schema, &["{}", "{'a':''}"]), "{\"a\":\"\\u0000\\u0000\"}\nfield a: expected 2 bytes\n");
}

#[test]
fn an_invalid_default_fails_only_when_it_is_needed() {
    let text = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string","default":null}]}"#;
    let schema = Schema::parse(Avro, text, &[]).unwrap();
    assert_eq!((schema.validate(false), schema.canonical()), (Ok(()), text));
    expect![[r#"
        {"a":"x"}
        field a: it is missing, and its default does not fit its type
    "#]]
    .assert_eq(&copies(&schema, &["{'a':'x'}", "{}"]));
}

#[test]
fn a_doc_that_is_not_a_string_is_dropped() {
    let schema = parse(Avro, "{'type':'record','name':'R','doc':['a'],'fields':[{'name':'a','type':'int','doc':1}]}");
    assert_eq!(schema.canonical(), record("{'name':'a','type':'int'}").canonical());
}

#[test]
fn a_leap_second_is_refused() {
    for (logical, time) in [
        ("time-micros", "'23:59:60.5'"),
        ("timestamp-millis", "'2016-12-31T23:59:60Z'"),
        ("timestamp-millis", "'20170101T005960+0100'"),
        ("local-timestamp-millis", "'2016-12-31 23:59:60'"),
    ] {
        let schema = parse(Avro, &format!("{{'type':'long','logicalType':'{logical}'}}"));
        assert_eq!(copies(&schema, &[time]), "a leap second cannot be encoded\n");
        assert!(copies(&schema, &[&time.replace("60", "59")]).contains("23:59:59"), "{time}");
    }
}

#[test]
fn a_type_may_be_used_before_its_definition() {
    let kind = "{'type':'enum','name':'E','symbols':['A']}";
    let late = record(&format!("{{'name':'a','type':['null','E']}},{{'name':'b','type':{kind}}}"));
    let early = record(&format!("{{'name':'a','type':['null',{kind}]}},{{'name':'b','type':'E'}}"));
    assert_eq!(late.canonical(), early.canonical());
    assert_eq!(copies(&late, &["{'a':'A','b':'A'}"]), "{\"a\":\"A\",\"b\":\"A\"}\n");
}

#[test]
fn a_long_chain_of_names_does_not_overflow_the_stack() {
    let link = |n| format!("{{'type':'record','name':'R{n}','fields':[{{'name':'a','type':'R{}'}}]}}", n + 1);
    let end = "{'type':'fixed','name':'R2000','size':1}";
    let forward = format!("[{},{end}]", (0..2000).map(link).collect::<Vec<_>>().join(","));
    assert_eq!(refusals(Avro, &[&forward]), "nested more than 128 levels deep\n");
    let backward = format!("[{end},{}]", (0..2000).rev().map(link).collect::<Vec<_>>().join(","));
    assert_eq!(parse_with(Avro, "'R0'", &[("R0", &backward)]).unwrap().inlined(), None);
}

#[test]
fn references_are_inlined_if_they_agree() {
    let holder = |name, size| {
        format!(
            "{{'type':'record','name':'{name}','fields':[{{'name':'f','type':{{'type':'fixed','name':'F','size':{size}}}}}]}}"
        )
    };
    let inlined =
        |size| parse_with(Avro, "['A','B']", &[("A", &holder("A", 1)), ("B", &holder("B", size))]).unwrap().inlined();
    let whole = format!("[{},{{'type':'record','name':'B','fields':[{{'name':'f','type':'F'}}]}}]", holder("A", 1));
    assert_eq!(inlined(1), Some(whole.replace('\'', "\"")));
    assert_eq!(inlined(2), None);
}
