//! Fuzzes the schema formats. An input has up to four parts, separated by the byte 0xFE: a schema, a JSON value, a
//! second schema and a record. A Protobuf schema that starts with a line feed is a binary descriptor.
//!
//! The text that the registry would store must parse again, and what is encoded must decode.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use vltava_schema::{Dependency, FieldFilter, Format, Json, Level, Schema, wire};

pub fn avro(data: &[u8]) {
    run(Format::Avro, data);
}

pub fn protobuf(data: &[u8]) {
    run(Format::Protobuf, data);
}

pub fn json_schema(data: &[u8]) {
    run(Format::Json, data);
}

fn run(format: Format, data: &[u8]) {
    let mut parts = data.splitn(4, |byte| *byte == 0xfe);
    let [first, json, second, record] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    let [first, second] = [first, second].map(|bytes| match (format, bytes) {
        (Format::Protobuf, [b'\n', ..]) => BASE64_STANDARD.encode(bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    });
    let Ok(schema) = Schema::parse(format, &first, &[]) else { return };
    let _ = schema.validate(true);
    let stored = Schema::parse(format, schema.canonical(), &[]).expect("the canonical form parses");
    assert_eq!(stored.canonical(), schema.canonical());
    Schema::parse(format, &schema.normalized(), &[]).expect("the normalized form parses");

    if let Ok(other) = Schema::parse(format, &second, &[Dependency { name: "first".to_owned(), text: first }]) {
        let _ = Level::Full.check(&other, &schema);
    }
    let _ = wire::split(record, Some(json));
    let decoded = schema.decode(record);
    for value in [decoded, Json::parse(&String::from_utf8_lossy(json))].iter().flatten() {
        let _ = second.parse::<FieldFilter>().map(|filter| filter.matches(value));
        // Protobuf's JSON can hold raw bytes for an `Any`, which need not be a message.
        if let Ok(bytes) = schema.encode(value, None)
            && let Err(error) = stored.decode(&bytes)
        {
            assert!(format == Format::Protobuf || error.to_string().contains("expands"), "{error}");
        }
    }
}
