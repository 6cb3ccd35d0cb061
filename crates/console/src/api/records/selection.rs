//! Which records a read wants, how many, and how much of each.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use vltava_client::ConsumerRecord;

use super::decoding::{Decoding, Decodings};
use super::filter::{self, Filter};
use super::search::Search;
use super::{Long, Wanted};
use crate::Error;

/// Records in one response; for a tail, in one progress interval.
const MAX_LIMIT: usize = 500;
const MAX_QUERY_BYTES: usize = 1024;

/// A list shows this much of a key or value, and of all headers together.
const PREVIEW_BYTES: usize = 8 * 1024;

pub struct Selection {
    pub limit: usize,
    search: Option<Search>,
    filter: Option<Filter>,
    preview_bytes: usize,
}

impl Selection {
    pub fn new(wanted: &Wanted) -> Result<Self, Error> {
        let max_limit = if wanted.whole { 1 } else { MAX_LIMIT };
        if !(1..=max_limit).contains(&wanted.limit) {
            return Err(Error::invalid(format!("the limit must be between 1 and {max_limit}")));
        }
        for (name, text) in [("search text", &wanted.query), ("filter", &wanted.filter)] {
            if text.len() > MAX_QUERY_BYTES {
                return Err(Error::invalid(format!("the {name} is longer than {MAX_QUERY_BYTES} bytes")));
            }
        }
        let search = (!wanted.query.is_empty()).then(|| Search::new(&wanted.query)).transpose();
        let filter = (!wanted.filter.trim().is_empty()).then(|| filter::parse(&wanted.filter)).transpose();
        Ok(Self {
            limit: wanted.limit,
            search: search.map_err(|error| Error::invalid(error.to_string()))?,
            filter: filter.map_err(Error::invalid)?,
            preview_bytes: if wanted.whole { usize::MAX } else { PREVIEW_BYTES },
        })
    }

    pub fn matches(&self, record: &ConsumerRecord, decodings: &Decodings) -> bool {
        let decoded = decodings.apply(record);
        let record = decoded.as_ref().unwrap_or(record);
        self.search.as_ref().is_none_or(|search| parts(record).any(|part| search.is_in(part)))
            && self.filter.as_ref().is_none_or(|filter| filter.matches(record))
    }

    /// Keys, values and headers are `{base64, size}` or null. A key or value with a schema id also has `schema`, which is
    /// `{id, format, json}` or `{id, error}`.
    pub fn encode(&self, record: &ConsumerRecord, decodings: &Decodings) -> Value {
        let max_bytes = self.preview_bytes;
        let part = |bytes: &Bytes| json!({ "base64": STANDARD.encode(&bytes[..bytes.len().min(max_bytes)]), "size": bytes.len() });
        let mut header_bytes = 0;
        let headers = record.headers.iter().take_while(|header| {
            // The constant bounds the number of empty headers.
            header_bytes += 32 + header.key.len() + header.value.as_ref().map_or(0, Bytes::len);
            header_bytes <= max_bytes
        });
        let headers: Vec<_> = headers.map(|header| (part(&header.key), header.value.as_ref().map(part))).collect();
        let mut is_cut = headers.len() < record.headers.len();
        let [key, value] = [(0, &record.key), (1, &record.value)].map(|(slot, bytes)| {
            let bytes = bytes.as_ref()?;
            let mut content = part(bytes);
            is_cut |= bytes.len() > max_bytes;
            if let Some(Decoding { id, json }) = decodings.of(record).and_then(|parts| parts[slot].as_ref()) {
                is_cut |= json.as_ref().is_ok_and(|(_, json)| json.len() > max_bytes);
                content["schema"] = match json {
                    Ok((format, json)) => json!({ "id": id.to_string(), "format": format, "json": part(json) }),
                    Err(error) => json!({ "id": id.to_string(), "error": error }),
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
}

/// The key, the value, and the names and values of the headers.
pub fn parts(record: &ConsumerRecord) -> impl Iterator<Item = &Bytes> {
    let headers = record.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
    [record.key.as_ref(), record.value.as_ref()].into_iter().chain(headers).flatten()
}

#[cfg(test)]
pub mod tests {
    use vltava_protocol::batch::TimestampType;
    use vltava_types::{LeaderEpoch, Offset, TimestampMs};

    use super::*;

    pub fn selection(query: &str, limit: usize) -> Selection {
        let wanted = json!({ "topic": "t", "from": "oldest", "query": query, "limit": limit });
        Selection::new(&serde_json::from_value(wanted).unwrap()).unwrap()
    }

    pub fn record(partition: i32, offset: i64, timestamp: i64, value: &'static str) -> ConsumerRecord {
        ConsumerRecord {
            topic: "t".into(),
            partition,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
            timestamp: TimestampMs(timestamp),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        }
    }
}
