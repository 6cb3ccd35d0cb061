//! A JSON object in a string of an offset. A large one is compressed.

use std::io::{Read as _, Write as _};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::Serialize;
use serde::de::DeserializeOwned;

const MAX_PLAIN_BYTES: usize = 1024;
const MAX_DECOMPRESSED_BYTES: u64 = 256 << 20;

pub(crate) fn encode(value: &impl Serialize) -> String {
    let plain = serde_json::to_string(value).expect("keys are numbers or strings");
    if plain.len() <= MAX_PLAIN_BYTES {
        return plain;
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    BASE64_STANDARD.encode(encoder.write_all(plain.as_bytes()).and_then(|()| encoder.finish()).expect("a vector grows"))
}

pub(crate) fn decode<T: DeserializeOwned>(text: &str) -> anyhow::Result<T> {
    if text.starts_with('{') {
        return Ok(vltava_json::from_str(text)?);
    }
    let compressed = BASE64_STANDARD.decode(text)?;
    let mut plain = String::new();
    DeflateDecoder::new(&compressed[..]).take(MAX_DECOMPRESSED_BYTES).read_to_string(&mut plain)?;
    Ok(vltava_json::from_str(&plain)?)
}
