//! The marker by which change capture removes rows that it cannot name: after a truncation, or a reread of a table.
//!
//! A marker says that a row is gone if its table wrote it before a cut of the topic, and no record after that cut has its
//! key. A truncation's cut is where it was sent. A reread's cut is where the reread began, so no present row leaves a copy
//! for a moment. The topic itself tells a sink which rows those are.
//!
//! Other programs ignore the header. They see a truncation, or the delete of a row that does not exist.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use vltava_protocol::batch::RecordHeader;

const HEADER: &str = "__vltava.marker";

/// A marker is always in this partition.
pub const PARTITION: i32 = 0;

const PADDING_BYTES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Where the reread began. `None` for a truncation.
    pub start: Option<Cut>,
    /// The end offsets of the partitions when the marker was sent. The worker fills them in.
    pub ends: Vec<i64>,
    /// Whether the topic has had each row of the table, in records that can be told from those of other tables.
    pub is_traceable: bool,
    /// Whether other tables fill the topic too.
    pub is_shared: bool,
    /// Whether routine maintenance explains the reread, so that no row may be gone at all.
    pub is_routine: bool,
    /// A checksum of the table's name.
    pub table: u32,
}

/// The end offsets of a topic's partitions at one moment. It is empty if the topic did not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub topic_id: String,
    pub offsets: Vec<i64>,
}

/// What a source can ask the worker about the topics that its records reach.
pub trait Destinations: Send + Sync {
    /// Where the transforms send the records for `topic`, if its name alone decides that.
    fn route(&self, topic: &str) -> Option<String>;

    /// The topics' ids. Leaves out the topics that do not exist.
    fn ids(&self, topics: Vec<String>) -> BoxFuture<'_, anyhow::Result<BTreeMap<String, String>>>;

    /// Leaves out the topics that do not exist.
    fn ends(&self, topics: Vec<String>) -> BoxFuture<'_, anyhow::Result<BTreeMap<String, Cut>>>;
}

impl Marker {
    #[must_use]
    pub fn of(headers: &[RecordHeader]) -> Option<Self> {
        let header = headers.iter().find(|header| header.key == HEADER.as_bytes())?;
        let fields: Vec<_> = str::from_utf8(header.value.as_ref()?).ok()?.split(';').collect();
        let [kind, table, is_traceable, is_shared, ends, topic_id, start, is_routine, ..] = fields[..] else {
            return None;
        };
        let start = match kind {
            "truncation" => None,
            "reread" => Some(Cut { topic_id: topic_id.to_owned(), offsets: parse_offsets(start)? }),
            _ => return None,
        };
        Some(Self {
            start,
            ends: parse_offsets(ends)?,
            is_traceable: is_traceable.parse().ok()?,
            is_shared: is_shared.parse().ok()?,
            is_routine: is_routine.parse().ok()?,
            table: table.parse().ok()?,
        })
    }

    /// Replaces an earlier marker.
    pub fn write(&self, headers: &mut Vec<RecordHeader>) {
        let kind = if self.start.is_some() { "reread" } else { "truncation" };
        let Cut { topic_id, offsets } = self.start.clone().unwrap_or_default();
        let text = format!(
            "{kind};{};{};{};{};{topic_id};{};{}",
            self.table,
            self.is_traceable,
            self.is_shared,
            join_offsets(&self.ends),
            join_offsets(&offsets),
            self.is_routine
        );
        headers.retain(|header| header.key != HEADER.as_bytes());
        headers.push(RecordHeader { key: HEADER.into(), value: Some(text.into()) });
    }

    /// Compaction must let only the same table's next marker of this kind replace a marker, and no marker replace a row.
    /// So its key ends with bytes that no row's key has: white space in JSON, and an unknown field in Protobuf.
    #[must_use]
    pub fn pad(&self, key: &[u8]) -> Bytes {
        pad(key, self.table ^ u32::from(self.start.is_some()))
    }

    /// The key without the bytes that [`Marker::pad`] has added. A binary number has none.
    #[must_use]
    pub fn unpad(key: &Bytes) -> Bytes {
        key.slice(..key.len().checked_sub(PADDING_BYTES).unwrap_or(key.len()))
    }
}

/// Appends white space that spells `identity`.
#[must_use]
pub fn pad(key: &[u8], identity: u32) -> Bytes {
    let pair = |place: usize| [b' ', b" \t\n\r"[(identity >> (2 * place)) as usize % 4]];
    key.iter().copied().chain((0..PADDING_BYTES / 2).flat_map(pair)).collect()
}

/// A partition that was added later has no record before the offsets.
#[must_use]
pub fn offset_in(offsets: &[i64], partition: i32) -> i64 {
    offsets.get(partition as usize).copied().unwrap_or(0)
}

fn parse_offsets(text: &str) -> Option<Vec<i64>> {
    text.split_terminator(',').map(|offset| offset.parse().ok()).collect()
}

fn join_offsets(offsets: &[i64]) -> String {
    Vec::from_iter(offsets.iter().map(i64::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_markers_keep_their_form() {
        let start = Some(Cut { topic_id: "id".to_owned(), offsets: vec![1, 2] });
        for (start, text) in
            [(start, "reread;7;true;false;3,4;id;1,2;false"), (None, "truncation;7;true;false;3,4;;;false")]
        {
            let marker =
                Marker { start, ends: vec![3, 4], is_traceable: true, is_shared: false, is_routine: false, table: 7 };
            let mut headers = Vec::new();
            marker.write(&mut headers);
            assert_eq!(headers[0].value, Some(text.into()));
            assert_eq!(Marker::unpad(&marker.pad(b"{}")), "{}");
            assert_eq!(Marker::of(&headers), Some(marker));
        }
    }
}
