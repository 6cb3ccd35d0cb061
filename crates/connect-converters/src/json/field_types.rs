//! The header that says what the fields of JSON without a schema mean, where the JSON itself does not.
//!
//! Such JSON has a decimal as base64 and a date as a count. The header maps the names of these fields to their schemas.
//! The key and the value each have one. It has the envelope of Kafka's converter, so every header converter reads it.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use vltava_connect_api::change_event::is_envelope;
use vltava_connect_api::{Record, Schema, Type};
use vltava_protocol::batch::RecordHeader;

use super::options::PLAIN;
use super::{read, write};

const HEADER: &str = "__vltava.fieldTypes";

/// The name of a key that is no struct.
pub const WHOLE_KEY: &str = "";

const MAX_CACHED_HEADERS: usize = 1024;

/// Schemas by the names of their fields. All allow null.
pub type FieldTypes = HashMap<String, Arc<Schema>>;

/// Parses each distinct header once.
#[derive(Default)]
pub struct Reader(HashMap<Vec<u8>, Arc<FieldTypes>>);

#[derive(Serialize, Deserialize)]
struct Content {
    schema: (),
    payload: IndexMap<String, Box<RawValue>>,
}

impl Reader {
    /// Leaves out what is malformed.
    pub fn read(&mut self, record: &Record) -> Vec<Arc<FieldTypes>> {
        let headers = record.headers.iter().filter(|header| header.key == HEADER.as_bytes());
        headers.filter_map(|header| self.parse(header.value.as_deref()?)).collect()
    }

    fn parse(&mut self, bytes: &[u8]) -> Option<Arc<FieldTypes>> {
        if let Some(types) = self.0.get(bytes) {
            return Some(Arc::clone(types));
        }
        let fields = serde_json::from_slice::<Content>(bytes).ok()?.payload.into_iter();
        let types = fields.filter_map(|(name, text)| Some((name, read::schema(text.get(), PLAIN, 0).ok()?)));
        let types = Arc::new(types.collect());
        if self.0.len() >= MAX_CACHED_HEADERS {
            self.0.clear();
        }
        self.0.insert(bytes.to_vec(), Arc::clone(&types));
        Some(types)
    }
}

/// Gives each new name the type of its old one. An old name stays listed, because the key may still have it.
pub fn rename(record: &mut Record, renames: &[(Arc<str>, Arc<str>)]) {
    if renames.is_empty() {
        return;
    }
    let headers = record.headers.iter_mut().filter(|header| header.key == HEADER.as_bytes());
    for value in headers.filter_map(|header| header.value.as_mut()) {
        let Ok(Content { payload: listed, .. }) = serde_json::from_slice(value) else { continue };
        let mut renamed = listed.clone();
        for (old, new) in renames {
            match listed.get(&**old) {
                Some(schema) => renamed.insert(new.to_string(), schema.clone()),
                None => renamed.swap_remove(&**new),
            };
        }
        *value = encode(renamed);
    }
}

/// `None` if the JSON needs no explanation. For a change event, it describes the row.
pub(super) fn header(schema: &Schema, is_key: bool) -> anyhow::Result<Option<RecordHeader>> {
    let row = match schema.field("after") {
        Some(row) if is_envelope(schema) => &**row,
        _ => schema,
    };
    let mut fields = Vec::from_iter(row.fields().iter().map(|field| (&*field.name, &*field.schema)));
    if is_key && !schema.is_struct() {
        fields.push((WHOLE_KEY, schema));
    }
    let mut listed = IndexMap::new();
    for (name, schema) in fields.into_iter().filter(|(_, schema)| is_encoded(schema)) {
        let bare = schema.clone().with_optional(true).with_default(None).with_doc(None).with_version(None);
        let mut text = BytesMut::new();
        write::schema(&mut text, &bare, None, PLAIN)?;
        listed.insert(name.to_owned(), serde_json::from_slice(&text)?);
    }
    if listed.is_empty() {
        return Ok(None);
    }
    Ok(Some(RecordHeader { key: Bytes::from_static(HEADER.as_bytes()), value: Some(encode(listed)) }))
}

/// Whether the JSON of a value can mean something else than it shows.
fn is_encoded(schema: &Schema) -> bool {
    match &schema.kind {
        Type::Bytes | Type::Array(_) | Type::Map { .. } => true,
        _ => schema.name.is_some() && !schema.is_named("io.debezium.data.Enum"),
    }
}

fn encode(payload: IndexMap<String, Box<RawValue>>) -> Bytes {
    serde_json::to_vec(&Content { schema: (), payload }).expect("the keys are strings").into()
}
