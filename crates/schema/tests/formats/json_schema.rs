use expect_test::expect;

use super::*;

fn schema(text: &str) -> Schema {
    parse(Format::Json, text)
}

#[test]
fn references_resolve_by_name_and_by_id() {
    let text = "{'$id':'https://example.com/a/order.json','properties':{'a':{'$ref':'./money.json#/$defs/a~1b'},'b':{'$ref':'../id.json#it'}}}";
    let references = [
        ("money.json", "{'$defs':{'a/b':{'multipleOf':0.01}}}"),
        ("any name", "{'$id':'https://example.com/id.json','$defs':{'x':{'$anchor':'it','maximum':9007199254740992}}}"),
    ];
    let schema = parse_with(Format::Json, text, &references).unwrap();
    expect![[r#"
        {"a":19.990}
        field a: expected a multiple of 0.01
        field b: expected at most 9007199254740992
    "#]]
    .assert_eq(&copies(&schema, &["{'a':19.990}", "{'a':0.001}", "{'b':9007199254740993}"]));
}

#[test]
fn invalid_schemas_name_the_cause() {
    expect![[r##"
        $ref "Cargo.toml" is not among the schema's references; URLs and files are never opened
        $ref "#/nothing" points to nothing
        in "a": "type" must be null, boolean, integer, number, string, array or object
        invalid pattern "(": unclosed group
        a schema must be an object or a boolean, not an array
    "##]]
    .assert_eq(&refusals(
        Format::Json,
        &[
            "{'$ref':'Cargo.toml'}",
            "{'$ref':'#/nothing'}",
            "{'properties':{'a':{'type':'int'}}}",
            "{'pattern':'('}",
            "[]",
        ],
    ));
}

#[test]
fn endless_work_is_abandoned() {
    let chain = |count, step: &str| {
        let link = |index: usize| step.replace("NEXT", &format!("{{'$ref':'#/chain/{}'}}", index + 1)) + ",";
        schema(&format!(
            "{{'$ref':'#/chain/0','chain':[{}{{'type':'integer'}}]}}",
            (0..count).map(link).collect::<String>()
        ))
    };
    for endless in [schema("{'anyOf':[{'$ref':'#'}]}"), chain(60, "{'allOf':[NEXT,NEXT]}")] {
        assert!(copies(&endless, &["1"]).starts_with("validation needs more than"));
    }
    let deep = chain(1000, "{'properties':{'a':NEXT}}");
    assert_eq!(Level::Backward.check(&deep, &deep)[0].kind, "TOO_COMPLEX");
}

#[test]
fn patterns_have_limits() {
    let large: Vec<_> = (0..200).map(|index| format!("{{'pattern':'{index}.{{5000}}'}}")).collect();
    assert!(refusals(Format::Json, &[&format!("{{'anyOf':[{}]}}", large.join(","))]).starts_with("invalid pattern"));
    let outcomes = copies(&schema("{'pattern':'^(a|a(?=a))*b$'}"), &["'ab'", &format!("'{}bc'", "a".repeat(60))]);
    assert!(outcomes.starts_with("\"ab\"\npattern "), "{outcomes}");
}

#[test]
fn a_schema_may_only_loosen() {
    let nullable =
        |kind| format!("{{'oneOf':[{{'type':'null'}},{{'type':'object','properties':{{'a':{{'type':'{kind}'}}}}}}]}}");
    expect![[r#"
        compatible
        'a': only the new schema declares the property, and the old schema allows any value there because additionalProperties is not false (PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL)
        'a': the new schema does not allow the property, and the old schema does (PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL)
        'b': the property is required without a default in the new schema and not required in the old schema (REQUIRED_ATTRIBUTE_ADDED)
        '[]': the new schema lacks the value "x", which the old schema has (ENUM_ARRAY_NARROWED)
        compatible
        compatible
        'a': the type is integer in the new schema and number in the old schema (TYPE_NARROWED)
        the keyword minimum of the new schema rejects values that the old schema allows (MINIMUM_INCREASED)
    "#]].assert_eq(&changes(
        schema,
        &[
            ("{'additionalProperties':false}", "{'properties':{'a':{'type':'string'}},'additionalProperties':false}"),
            ("{'type':'object'}", "{'type':'object','properties':{'a':{'type':'string'}}}"),
            ("{'properties':{'a':true},'additionalProperties':false}", "{'additionalProperties':false}"),
            ("{'properties':{'a':{'default':1}}}", "{'properties':{'a':{'default':1}},'required':['a','b']}"),
            ("{'items':{'enum':[1,'x']}}", "{'items':{'enum':[1.0]}}"),
            ("{'type':['string','null'],'maxLength':3}", "{'oneOf':[{'type':'null'},{'type':'string','maxLength':4}]}"),
            (&nullable("integer"), &nullable("number")),
            (&nullable("number"), &nullable("integer")),
            ("{'minimum':0}", "{'exclusiveMinimum':0}"),
        ],
    ));
}

#[test]
fn references_into_values_cannot_multiply_them() {
    for keyword in ["default", "const"] {
        let reference = |depth: usize| format!("{{'$ref':'#/x{}'}}", format!("/{keyword}").repeat(depth));
        let references = (0..40).map(reference).collect::<Vec<_>>().join(",");
        let open = format!("{{'{keyword}':").repeat(40);
        let items = "null,".repeat(20_000);
        let close = "}".repeat(40);
        let text = format!("{{'allOf':[{references}],'x':{open}[{items}null]{close}}}");
        assert_eq!(refusals(Format::Json, &[&text]), "the value expands to more than 64 MiB\n");
    }
}

#[test]
fn a_failed_alternative_does_not_hide_a_break_in_a_recursive_type() {
    let text =
        "{'properties':{'p':{'anyOf':[{'$ref':'#/$defs/A'},{'type':'object'}]},'q':{'$ref':'#/$defs/B'}},'$defs':{
        'A':{'type':'object','properties':{'b':{'$ref':'#/$defs/B'},'x':{'type':'string'}}},
        'B':{'type':'object','properties':{'a':{'$ref':'#/$defs/A'}}}}}";
    let old = schema(text);
    let new = schema(&text.replace("string", "integer"));
    assert!(Level::Backward.check(&old, &old).is_empty());
    assert!(Level::Backward.check(&new, &old)[0].path.starts_with("q.a"));
}

#[test]
fn plain_patterns_leave_room_for_a_unicode_class() {
    let plain = (0..20).map(|index| format!("{{'pattern':'a{index}'}}")).collect::<Vec<_>>().join(",");
    let names = schema(&[r"{'anyOf':[{'pattern':'^[\\p{L} ]{1,100}$'},", plain.as_str(), "]}"].concat());
    assert_eq!(copies(&names, &["'Žofie'"]), "\"Žofie\"\n");
}

#[test]
fn a_unicode_class_may_repeat_thousands_of_times() {
    for pattern in [r"^[\\p{L} ]{1,5000}$", r"^(?!\\s)(\\p{L}\\p{M}*){1,5000}$"] {
        let schema = schema(&format!("{{'pattern':'{pattern}'}}"));
        let accepts = |text: String| schema.encode(&Json::String(text), None).is_ok();
        assert_eq!(["ž".repeat(5000), "ž".repeat(5001), "ž1".into()].map(accepts), [true, false, false]);
    }
}

#[test]
fn a_backtracking_pattern_cannot_require_endless_repetitions() {
    let refusal = refusals(Format::Json, &["{'pattern':'(((?>|a)){1000}b?){1000}'}"]);
    assert!(refusal.ends_with("it requires more than 4096 repetitions\n"), "{refusal}");
}
