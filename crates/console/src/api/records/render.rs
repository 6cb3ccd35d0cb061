//! A record as the page receives it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use vltava_admin::records::decoding::{Decoded, schema_id};
use vltava_admin::records::scan::Decodings;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;

use crate::api::Long;

/// A list shows this much of a key or value, and of all headers together.
const PREVIEW_BYTES: usize = 8 * 1024;

pub fn preview(record: &ConsumerRecord, decodings: &Decodings) -> Value {
    encode(record, decodings, PREVIEW_BYTES)
}

pub fn whole(record: &ConsumerRecord, decodings: &Decodings) -> Value {
    encode(record, decodings, usize::MAX)
}

/// Keys, values and headers are `{base64, size}` or null. A key or value with a schema id also has `schema`, which is
/// `{id, format, json}` or `{id, error}`. In `__consumer_offsets`, the id and the format are null.
fn encode(record: &ConsumerRecord, decodings: &Decodings, max_bytes: usize) -> Value {
    let part =
        |bytes: &[u8]| json!({ "base64": STANDARD.encode(&bytes[..bytes.len().min(max_bytes)]), "size": bytes.len() });
    let mut header_bytes = 0;
    let headers = record.headers.iter().take_while(|header| {
        // The constant bounds the number of empty headers.
        header_bytes += 32 + header.key.len() + header.value.as_ref().map_or(0, Bytes::len);
        header_bytes <= max_bytes
    });
    let headers: Vec<_> = headers.map(|header| (part(&header.key), header.value.as_deref().map(part))).collect();
    let mut is_cut = headers.len() < record.headers.len();
    let [key, value] = [(Part::Key, &record.key), (Part::Value, &record.value)].map(|(slot, bytes)| {
        let bytes = bytes.as_ref()?;
        let mut content = part(bytes);
        is_cut |= bytes.len() > max_bytes;
        if let Some(outcome) = decodings.of(record, slot) {
            let id = schema_id(record, slot).map(|id| id.to_string());
            is_cut |= outcome.as_ref().is_ok_and(|decoded| decoded.json.len() > max_bytes);
            content["schema"] = match outcome {
                Ok(Decoded { schema, json }) => {
                    json!({ "id": id, "format": schema.map(|(_, format)| format), "json": part(json.as_bytes()) })
                }
                Err(error) => json!({ "id": id, "error": error.to_string() }),
            };
        }
        Some(content)
    });
    json!({
        "partition": record.partition,
        "offset": Long(record.offset.value()),
        "timestamp": Long(record.timestamp.value()),
        "key": key,
        "value": value,
        "truncated": is_cut,
        "headers": headers,
    })
}
