//! Reads a record from a line of `vltava consume --output json`, or of the console's export.

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use vltava_client::{ProducerRecord, RecordHeader, TimestampMs};
use vltava_schema::Json;

use crate::commands::consume::encoding::from_hex;
use crate::text_file::UTF8_BOM;

const FIELDS: [&str; 5] = ["key", "value", "headers", "timestamp", "partition"];
const ENCODING_FIELDS: [&str; 3] = ["key_encoding", "value_encoding", "header_encodings"];
const IGNORED_FIELDS: [&str; 5] = ["topic", "offset", "time", "key_schema_id", "value_schema_id"];

const ONE_PER_LINE: &str =
    "each line must be one JSON object; `jq -c .` joins indented ones, and `jq -c '.[]'` splits an array";

/// Whether keys and values will be encoded with a schema.
#[derive(Clone, Copy, Default)]
pub struct Schemas {
    pub key: bool,
    pub value: bool,
}

/// The record has no topic. `None` for a blank line.
pub fn parse(line: &[u8], schemas: Schemas) -> anyhow::Result<Option<ProducerRecord>> {
    // Files that were joined have a byte order mark in later lines too.
    let line = line.strip_prefix(UTF8_BOM).unwrap_or(line).trim_ascii_end();
    if line.is_empty() {
        return Ok(None);
    }
    let text = str::from_utf8(line).ok().context("it is not valid UTF-8; save the file as UTF-8")?;
    // The caller names the line.
    let invalid = |error: String| anyhow!("{}; {ONE_PER_LINE}", error.replace(" at line 1 column ", " at column "));
    let json = Json::parse(text).map_err(|error| invalid(error.to_string()))?;
    let members = json.as_object().context(ONE_PER_LINE)?;
    let is_known =
        |name: &str| FIELDS.iter().chain(&ENCODING_FIELDS).chain(&IGNORED_FIELDS).any(|known| *known == name);
    if let Some(name) = members.keys().find(|name| !is_known(name)) {
        bail!(
            "{name:?} is not a field of a record ({}); to write lines as values, leave out --input",
            FIELDS.join(", ")
        );
    }
    ensure!(members.contains_key("value"), "the field \"value\" is missing; for a tombstone, set it to null");
    let field = |name: &str| json.get(name).unwrap_or(&Json::Null);
    Ok(Some(ProducerRecord {
        topic: String::new(),
        partition: integer(field("partition"), 0).context("partition")?,
        timestamp: integer(field("timestamp"), -1).context("timestamp in milliseconds")?.map(TimestampMs),
        key: part(field("key"), field("key_encoding"), schemas.key, "--key-schema").context("key")?,
        value: part(field("value"), field("value_encoding"), schemas.value, "--schema").context("value")?,
        headers: headers(field("headers"), field("header_encodings")).context("headers")?,
    }))
}

/// Whether a line that is about to become a value is an exported record.
pub fn is_exported(line: &[u8]) -> bool {
    let json = str::from_utf8(line).ok().and_then(|text| Json::parse(text).ok());
    json.is_some_and(|json| FIELDS.iter().chain(&["topic", "offset"]).all(|name| json.get(name).is_some()))
}

/// The console writes 64-bit numbers as strings.
fn integer<T: TryFrom<i64>>(json: &Json, least: i64) -> anyhow::Result<Option<T>> {
    let number = match json {
        Json::Null => return Ok(None),
        Json::String(text) => text.parse().ok(),
        _ => json.to_integer::<i64>().ok(),
    };
    let number = number.filter(|number| *number >= least).and_then(|number| T::try_from(number).ok());
    number.map(Some).with_context(|| format!("expected a whole number from {least}, not {json}"))
}

/// A key or a value. The JSON of a decoded one does not determine its bytes, so it is encoded only on request.
fn part(json: &Json, encoding: &Json, has_schema: bool, option: &str) -> anyhow::Result<Option<Bytes>> {
    match encoding.as_str() {
        Some("avro" | "protobuf" | "json") if has_schema && *json != Json::Null => Ok(Some(json.to_string().into())),
        Some("avro" | "protobuf" | "json" | "group") => bail!(
            "it was decoded; export its bytes with `vltava consume --raw --output json`, or encode it again with {option}"
        ),
        _ => bytes(json, encoding),
    }
}

fn headers(json: &Json, encodings: &Json) -> anyhow::Result<Vec<RecordHeader>> {
    const SHAPE: &str = "expected a list of pairs, such as [[\"name\", \"value\"]]";
    if *json == Json::Null {
        return Ok(vec![]);
    }
    let pairs = json.as_array().context(SHAPE)?;
    let encodings = encodings.as_array().unwrap_or_default();
    // After an edit of the headers alone, it is unknown which of them were binary.
    let encodings = if encodings.len() == pairs.len() || pairs.is_empty() {
        encodings
    } else {
        let mut all = encodings.iter().filter_map(Json::as_array).flatten();
        ensure!(
            all.all(|encoding| encoding.as_str() != Some("hex")),
            "header_encodings must have a pair for each header"
        );
        &[]
    };
    let header = |(index, pair): (usize, &Json)| {
        let Some([name, value]) = pair.as_array() else { bail!(SHAPE) };
        let encoding =
            |at: usize| encodings.get(index).and_then(|pair| pair.as_array()?.get(at)).unwrap_or(&Json::Null);
        Ok(RecordHeader {
            key: bytes(name, encoding(0))?.context("a name is null")?,
            value: bytes(value, encoding(1))?,
        })
    };
    pairs.iter().enumerate().map(header).collect()
}

fn bytes(json: &Json, encoding: &Json) -> anyhow::Result<Option<Bytes>> {
    let name = if *encoding == Json::Null { Some("utf8") } else { encoding.as_str() };
    let bytes = match (json, name) {
        (Json::Null, _) => return Ok(None),
        (Json::String(text), Some("utf8")) => text.clone().into_bytes(),
        (Json::String(text), Some("hex")) => {
            from_hex(text).context("its encoding is hex, but it is not 0x and pairs of hexadecimal digits")?
        }
        (Json::String(_), _) => bail!("the encoding must be \"utf8\" or \"hex\", not {encoding}"),
        _ => {
            // The console writes binary and decoded data as an object of only these fields.
            let is_own = |name: &String| name == "base64" || name == "json";
            let object = json.as_object().filter(|members| members.keys().all(is_own));
            let base64 = object.and_then(|members| members.get("base64")?.as_str());
            let base64 = base64.context("expected a string or null; jq's `tojson` turns JSON into a string")?;
            BASE64_STANDARD.decode(base64).context("invalid Base64")?
        }
    };
    Ok(Some(bytes.into()))
}
