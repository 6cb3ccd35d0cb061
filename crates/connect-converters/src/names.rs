//! The names of the converters' settings and classes.

pub const KEY: &str = "key.converter";
pub const VALUE: &str = "value.converter";
pub const HEADER: &str = "header.converter";

pub const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
pub const SIMPLE_HEADER: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
pub(crate) const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
