//! The three formats through the public API. `tests/schemas` in the repository compares them with other implementations.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod avro;
mod json_schema;
mod meanings;
mod protobuf;
mod values;

use vltava_schema::{Dependency, Format, Json, Level, Schema};

/// Single quotes stand for double quotes. Both printed forms must be stable.
fn parse_with(format: Format, text: &str, references: &[(&str, &str)]) -> Result<Schema, String> {
    let dependency = |(name, text): &(&str, &str)| Dependency { name: (*name).into(), text: text.replace('\'', "\"") };
    let dependencies: Vec<_> = references.iter().map(dependency).collect();
    let parse = |text: &str| Schema::parse(format, text, &dependencies).map_err(|error| error.to_string());
    let schema = parse(&text.replace('\'', "\""))?;
    schema.validate(true).map_err(|error| error.to_string())?;
    assert_eq!(parse(schema.canonical()).unwrap().canonical(), schema.canonical());
    assert_eq!(parse(&schema.normalized()).unwrap().normalized(), schema.normalized());
    for same in schema.serialized().into_iter().chain(schema.with_map_entries_spelled(false)) {
        assert_eq!(Some(parse(&same).unwrap().normalized()), schema.with_map_entries_spelled(true));
    }
    Ok(schema)
}

fn parse(format: Format, text: &str) -> Schema {
    parse_with(format, text, &[]).unwrap()
}

/// One line for each text.
fn refusals(format: Format, texts: &[&str]) -> String {
    texts.iter().map(|text| parse_with(format, text, &[]).map(drop).unwrap_err() + "\n").collect()
}

/// One line for each value: what it decodes to after encoding, or the error.
fn copies(schema: &Schema, values: &[&str]) -> String {
    let copy = |value: &str| schema.decode(&schema.encode(&Json::parse(&value.replace('\'', "\""))?, None)?);
    values
        .iter()
        .map(|value| copy(value).map_or_else(|error| format!("{error}\n"), |json| format!("{json}\n")))
        .collect()
}

/// One line for each problem of each change from an old schema to a new one.
fn changes(parse: impl Fn(&str) -> Schema, pairs: &[(&str, &str)]) -> String {
    let lines = |(old, new): &(&str, &str)| match &*Level::Backward.check(&parse(new), &parse(old)) {
        [] => "compatible\n".to_owned(),
        problems => problems.iter().map(|problem| problem.to_string() + "\n").collect(),
    };
    pairs.iter().map(lines).collect()
}
