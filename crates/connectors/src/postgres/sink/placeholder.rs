//! Recognizes what change capture writes for a value that PostgreSQL has stored out of line (TOAST) and has left out
//! of its log, because the update did not change it.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use md5::{Digest as _, Md5};
use vltava_connect_api::{Config, ConfigError, Kind, Setting, Value};

use crate::{cdc, hex};

pub(crate) const SETTING: Setting = Setting::with_default(
    "unavailable.value.placeholder",
    Kind::String,
    "__debezium_unavailable_value",
    "What the source writes for an unchanged large value. A column keeps its value then.",
);

pub(crate) struct Placeholder {
    bytes: Vec<u8>,
    text: String,
    /// The text, the bytes in base64, an `hstore` as JSON, and the element of a `uuid[]`.
    strings: [String; 5],
}

impl Placeholder {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let bytes = cdc::placeholder(config)?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let hstore = serde_json::json!({ text.as_str(): text }).to_string();
        let uuid = hex::uuid(Md5::digest(&bytes).into(), 3);
        let strings = [text.clone(), BASE64_STANDARD.encode(&bytes), BASE64_URL_SAFE.encode(&bytes), hstore, uuid];
        Ok(Self { bytes, text, strings })
    }

    pub(crate) fn matches(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => self.strings.contains(text),
            Value::Bytes(bytes) => *bytes == self.bytes,
            // An `hstore`, or a geometry.
            Value::Object(entries) => {
                let name = if entries.len() == 1 { self.text.as_str() } else { "wkb" };
                entries.get(name).is_some_and(|value| self.matches(value))
            }
            Value::Array(items) => match &items[..] {
                [only @ (Value::String(_) | Value::Bytes(_) | Value::Object(_))] => self.matches(only),
                numbers => {
                    let is_byte = |(number, byte): (&Value, &u8)| {
                        let byte = byte.cast_signed();
                        *number == Value::Int(byte.into()) || *number == Value::Float(byte.into())
                    };
                    numbers.len() == self.bytes.len() && numbers.iter().zip(&self.bytes).all(is_byte)
                }
            },
            _ => false,
        }
    }
}
