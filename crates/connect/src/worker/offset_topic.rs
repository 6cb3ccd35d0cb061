//! The records of an offset topic, in Kafka's format: the key is `["connector",{partition}]`, and the value the offset.

use std::collections::BTreeMap;

use anyhow::Context as _;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use vltava_client::{ConsumerRecord, ProducerRecord};
use vltava_connect_api::Offsets;

use super::follower::Image;

/// A Java worker ignores an offset that has an object or an array. Such a field is stored as text, under this prefix.
const NESTED_PREFIX: &str = "vltava.json.";

/// The key of a tombstone that only fences earlier producers. No connector has this name.
pub(super) const FENCE_KEY: &str = r#"["vltava\tfence",{}]"#;

/// The entries of each connector, by their partition's text.
#[derive(Default)]
pub(super) struct OffsetImage(BTreeMap<String, BTreeMap<String, Entry>>);

struct Entry {
    partition: Value,
    key: Bytes,
    /// `None` for a tombstone, which also hides an offset in a store of lower precedence.
    value: Option<Bytes>,
}

/// Writes one connector's offsets.
pub(super) struct OffsetEncoder {
    connector: String,
    /// Java finds an offset by the bytes of its key, so a partition keeps the key that it has.
    keys: BTreeMap<String, Bytes>,
    is_flat: bool,
}

impl Image for OffsetImage {
    fn replay(&mut self, record: &ConsumerRecord) {
        let key = record.key.as_deref().unwrap_or_default();
        let Ok((connector, partition)) = vltava_json::from_slice::<(String, Value)>(key) else {
            let ConsumerRecord { topic, partition, offset, .. } = record;
            return tracing::warn!("{topic}-{partition} offset {} is not a source offset, and is ignored", offset.0);
        };
        // A copy does not keep the whole fetch in memory.
        let key = Bytes::copy_from_slice(key);
        let value = record.value.as_deref().map(Bytes::copy_from_slice);
        self.0.entry(connector).or_default().insert(partition.to_string(), Entry { partition, key, value });
    }
}

impl OffsetImage {
    /// Applies the connector's entries to `offsets`, and gives their keys to `encoder`.
    pub(super) fn read(&self, encoder: &mut OffsetEncoder, offsets: &mut Offsets) -> anyhow::Result<()> {
        let mut changes = Offsets::default();
        for (text, Entry { partition, key, value }) in self.0.get(&encoder.connector).into_iter().flatten() {
            let offset = vltava_json::from_slice(value.as_deref().unwrap_or(b"null")).and_then(unflatten);
            changes.insert(partition.clone(), offset.with_context(|| format!("the offset of {text} is not JSON"))?);
            encoder.keys.insert(text.clone(), key.clone());
        }
        offsets.apply(changes);
        Ok(())
    }
}

impl OffsetEncoder {
    /// With `is_flat`, a Java worker can read every offset.
    pub(super) fn new(connector: &str, is_flat: bool) -> Self {
        Self { connector: connector.to_owned(), keys: BTreeMap::new(), is_flat }
    }

    pub(super) fn records(&self, topic: &str, offsets: &Offsets) -> Vec<ProducerRecord> {
        let record = |(partition, offset): (&Value, &Value)| {
            let known = self.keys.get(&partition.to_string()).cloned();
            let key = known.unwrap_or_else(|| json!([self.connector, partition]).to_string().into());
            let value = match offset {
                Value::Null => None,
                Value::Object(fields) if self.is_flat => Some(flatten(fields).to_string().into()),
                offset => Some(offset.to_string().into()),
            };
            ProducerRecord { topic: topic.to_owned(), key: Some(key), value, ..ProducerRecord::default() }
        };
        offsets.iter().map(record).collect()
    }
}

fn flatten(fields: &Map<String, Value>) -> Value {
    let field = |(name, value): (&String, &Value)| match value {
        Value::Object(_) | Value::Array(_) => (format!("{NESTED_PREFIX}{name}"), Value::String(value.to_string())),
        _ => (name.clone(), value.clone()),
    };
    fields.iter().map(field).collect()
}

fn unflatten(offset: Value) -> serde_json::Result<Value> {
    let Value::Object(fields) = offset else { return Ok(offset) };
    let field = |(name, value): (String, Value)| match name.strip_prefix(NESTED_PREFIX).zip(value.as_str()) {
        Some((name, text)) => Ok((name.to_owned(), vltava_json::from_str::<Value>(text)?)),
        None => Ok((name, value)),
    };
    fields.into_iter().map(field).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::follower::consumed;

    #[test]
    fn an_offset_keeps_javas_key_and_has_only_primitive_fields() {
        let mut image = OffsetImage::default();
        let mut encoder = OffsetEncoder::new("a-b", true);
        let key = r#"["a-b",{"z":1,"a":2}]"#;
        image.replay(&consumed(0, "junk", Some("{}")));
        image.replay(&consumed(1, key, Some(r#"{"position":1}"#)));
        image.read(&mut encoder, &mut Offsets::default()).unwrap();
        let mut offsets = Offsets::default();
        offsets.insert(json!({"a": 2, "z": 1}), json!({"position": 2, "previous": {"position": 9}}));
        let [record] = &encoder.records("t", &offsets)[..] else { panic!("one record") };
        let value = r#"{"position":2,"vltava.json.previous":"{\"position\":9}"}"#;
        assert_eq!((record.key.as_deref(), record.value.as_deref()), (Some(key.as_bytes()), Some(value.as_bytes())));

        image.replay(&consumed(2, key, Some(value)));
        let mut read = Offsets::default();
        image.read(&mut encoder, &mut read).unwrap();
        assert_eq!(read, offsets);
        image.replay(&consumed(3, key, None));
        image.read(&mut encoder, &mut read).unwrap();
        assert!(read.is_empty());
        image.replay(&consumed(4, key, Some("{")));
        assert!(image.read(&mut encoder, &mut read).is_err());
    }
}
