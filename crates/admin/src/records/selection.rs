//! Which records a scan wants, and how many.

use anyhow::ensure;
use bytes::Bytes;
use serde_json::Value;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;

use super::decoding::with_json;
use super::filter::Filter;
use super::scan::Decodings;
use super::search::Search;

const MAX_QUERY_BYTES: usize = 1024;

/// Makes what a scan keeps of a match. The record itself would keep its whole fetch in memory.
pub type Render = fn(&ConsumerRecord, &Decodings) -> Value;

pub struct Selection {
    pub(super) limit: usize,
    pub(super) render: Render,
    search: Option<Search>,
    filter: Option<Filter>,
}

impl Selection {
    /// A record must contain `query`, in any case, and pass `filter`. Either may be empty.
    pub fn new(query: &str, filter: &str, limit: usize, render: Render) -> anyhow::Result<Self> {
        for (name, text) in [("search text", query), ("filter", filter)] {
            ensure!(text.len() <= MAX_QUERY_BYTES, "the {name} is longer than {MAX_QUERY_BYTES} bytes");
        }
        let search = (!query.is_empty()).then(|| Search::new(query)).transpose()?;
        let filter = (!filter.trim().is_empty()).then(|| Filter::parse(filter.trim())).transpose();
        Ok(Self { limit, render, search, filter: filter.map_err(anyhow::Error::msg)? })
    }

    pub(super) fn matches(&mut self, record: &ConsumerRecord, decodings: &Decodings) -> bool {
        let [key, value] = [Part::Key, Part::Value].map(|part| decodings.of(record, part)?.as_ref().ok());
        let record = with_json(record, key, value);
        self.search.as_ref().is_none_or(|search| parts(&record).any(|part| search.is_in(part)))
            && self.filter.as_mut().is_none_or(|filter| filter.matches(&record))
    }

    pub(super) fn filter_warnings(&self) -> Vec<String> {
        self.filter.iter().flat_map(Filter::warnings).collect()
    }
}

/// The key, the value, and the names and values of the headers.
pub(super) fn parts(record: &ConsumerRecord) -> impl Iterator<Item = &Bytes> {
    let headers = record.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
    [record.key.as_ref(), record.value.as_ref()].into_iter().chain(headers).flatten()
}

#[cfg(test)]
pub(super) mod tests {
    use vltava_protocol::batch::TimestampType;
    use vltava_types::{LeaderEpoch, Offset, TimestampMs};

    use super::*;

    pub fn selection(query: &str, limit: usize) -> Selection {
        let place: Render = |record, _| serde_json::json!({ "partition": record.partition, "offset": record.offset.0 });
        Selection::new(query, "", limit, place).unwrap()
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
