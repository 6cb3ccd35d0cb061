//! The meta-schemas of drafts 4 to 2020-12, for a `$ref` that describes a value which is itself a schema.
//!
//! Each is one document with the published names of its definitions. It has no annotations and no `format`.

use std::ops::RangeInclusive;
use std::sync::OnceLock;

use crate::{Json, Members};

const DRAFTS: [(u16, &str); 5] =
    [(4, "draft-04"), (6, "draft-06"), (7, "draft-07"), (2019, "draft/2019-09"), (2020, "draft/2020-12")];

/// The drafts, the keywords, and the schema of their values. `SCHEMA` is any schema, and `@name` is a definition.
const KEYWORDS: &[(RangeInclusive<u16>, &str, &str)] = &[
    (4..=2020, "$schema title description pattern format", "{'type':'string'}"),
    (4..=4, "id", "{'type':'string'}"),
    (6..=7, "$id", "{'type':'string'}"),
    (2019..=2020, "$id", "{'type':'string','pattern':'^[^#]*#?$'}"),
    (6..=2020, "$ref", "{'type':'string'}"),
    (7..=2020, "$comment contentMediaType contentEncoding", "{'type':'string'}"),
    (2019..=2019, "$anchor", "{'type':'string','pattern':'^[A-Za-z][-A-Za-z0-9.:_]*$'}"),
    (
        2020..=2020,
        "$anchor $dynamicAnchor $recursiveAnchor",
        "{'type':'string','pattern':'^[A-Za-z_][-A-Za-z0-9._]*$'}",
    ),
    (2019..=2020, "$recursiveRef", "{'type':'string'}"),
    (2020..=2020, "$dynamicRef", "{'type':'string'}"),
    (2019..=2019, "$recursiveAnchor", "{'type':'boolean'}"),
    (2019..=2020, "$vocabulary", "{'type':'object','additionalProperties':{'type':'boolean'}}"),
    (4..=2020, "default", "{}"),
    (6..=2020, "const", "{}"),
    (6..=2020, "examples", "{'type':'array'}"),
    (4..=4, "enum", "{'type':'array','minItems':1,'uniqueItems':true}"),
    (6..=2020, "enum", "{'type':'array'}"),
    (
        4..=2020,
        "type",
        "{'anyOf':[@simpleTypes,{'type':'array','items':@simpleTypes,'minItems':1,'uniqueItems':true}]}",
    ),
    (4..=2020, "uniqueItems", "{'type':'boolean'}"),
    (7..=2020, "readOnly writeOnly", "{'type':'boolean'}"),
    (2019..=2020, "deprecated", "{'type':'boolean'}"),
    (4..=2020, "minimum maximum", "{'type':'number'}"),
    (4..=4, "exclusiveMinimum exclusiveMaximum", "{'type':'boolean'}"),
    (6..=2020, "exclusiveMinimum exclusiveMaximum", "{'type':'number'}"),
    (4..=2020, "multipleOf", "{'type':'number','exclusiveMinimum':0}"),
    (4..=2020, "minLength maxLength minItems maxItems minProperties maxProperties", COUNT),
    (2019..=2020, "minContains maxContains", COUNT),
    (4..=2020, "required", "@stringArray"),
    (4..=2020, "not", "SCHEMA"),
    (6..=2020, "contains propertyNames", "SCHEMA"),
    (7..=2020, "if then else", "SCHEMA"),
    (2019..=2020, "unevaluatedItems unevaluatedProperties contentSchema", "SCHEMA"),
    (4..=4, "additionalItems additionalProperties", "{'anyOf':[{'type':'boolean'},SCHEMA]}"),
    (6..=2019, "additionalItems", "SCHEMA"),
    (6..=2020, "additionalProperties", "SCHEMA"),
    (4..=2019, "items", "{'anyOf':[SCHEMA,@schemaArray]}"),
    (2020..=2020, "items", "SCHEMA"),
    (2020..=2020, "prefixItems", "@schemaArray"),
    (4..=2020, "allOf anyOf oneOf", "@schemaArray"),
    (4..=2020, "definitions properties patternProperties", "{'type':'object','additionalProperties':SCHEMA}"),
    (2019..=2020, "$defs dependentSchemas", "{'type':'object','additionalProperties':SCHEMA}"),
    (4..=2020, "dependencies", "{'type':'object','additionalProperties':{'anyOf':[SCHEMA,@stringArray]}}"),
    (2019..=2020, "dependentRequired", "{'type':'object','additionalProperties':@stringArray}"),
];

const DEFINITIONS: &[(RangeInclusive<u16>, &str, &str)] = &[
    (4..=2020, "schemaArray", "{'type':'array','minItems':1,'items':SCHEMA}"),
    (4..=2020, "simpleTypes", "{'enum':['array','boolean','integer','null','number','object','string']}"),
    (4..=4, "stringArray", "{'type':'array','items':{'type':'string'},'uniqueItems':true,'minItems':1}"),
    (6..=2020, "stringArray", "{'type':'array','items':{'type':'string'},'uniqueItems':true}"),
    (4..=4, "positiveInteger positiveIntegerDefault0", COUNT),
    (6..=2020, "nonNegativeInteger nonNegativeIntegerDefault0", COUNT),
];

const COUNT: &str = "{'type':'integer','minimum':0}";

/// `uri` has no fragment.
pub(super) fn find(uri: &str) -> Option<&'static Json> {
    static BUILT: [OnceLock<Json>; DRAFTS.len()] = [const { OnceLock::new() }; DRAFTS.len()];
    let address = uri.strip_prefix("http://").or_else(|| uri.strip_prefix("https://"))?;
    let path = address.strip_prefix("json-schema.org/")?.strip_suffix("/schema")?;
    let index = DRAFTS.iter().position(|(_, known)| *known == path)?;
    Some(BUILT[index].get_or_init(|| build(DRAFTS[index].0)))
}

fn build(draft: u16) -> Json {
    let members = |table: &[(RangeInclusive<u16>, &str, &str)]| {
        let mut members = Members::new();
        for (_, names, text) in table.iter().filter(|(drafts, ..)| drafts.contains(&draft)) {
            members.extend(names.split(' ').map(|name| (name.to_owned(), expand(text))));
        }
        Json::Object(members)
    };
    let (types, dependencies) = match draft {
        4 => ("'object'", "{'exclusiveMinimum':['minimum'],'exclusiveMaximum':['maximum']}"),
        _ => ("['object','boolean']", "{}"),
    };
    Json::object([
        ("type", expand(types)),
        ("dependencies", expand(dependencies)),
        ("properties", members(KEYWORDS)),
        ("definitions", members(DEFINITIONS)),
    ])
}

fn expand(text: &str) -> Json {
    let mut text = text.replace("SCHEMA", "{'$ref':'#'}");
    for name in ["schemaArray", "simpleTypes", "stringArray"] {
        text = text.replace(&format!("@{name}"), &format!("{{'$ref':'#/definitions/{name}'}}"));
    }
    Json::parse(&text.replace('\'', "\"")).expect("the tables hold JSON")
}
