//! Refuses to write records that the topic's retention would delete at once.

use std::collections::BTreeMap;

use anyhow::bail;
use bytes::Bytes;
use vltava_admin::retention::Retention;
use vltava_admin::units::{duration, size};
use vltava_client::TimestampMs;

use super::Outcome;

/// The default refuses nothing.
#[derive(Clone, Copy, Default)]
pub struct Expiry {
    retention_ms: Option<i64>,
    /// The most that a partition can keep. Retention deletes whole segments, so this is a segment more than its limit.
    /// `None` if the broker compresses, because the stored size is not known then.
    max_bytes: Option<u64>,
}

impl Expiry {
    /// `configs` are the topic's. They are empty for a user who may not read them, who can therefore write anything.
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let retention = Retention::read(|name| configs.get(name).cloned());
        let segment_bytes = configs.get("segment.bytes").and_then(|bytes| bytes.parse::<u64>().ok());
        let mut max_bytes = retention.bytes.zip(segment_bytes).map(|(limit, segment)| limit.unsigned_abs() + segment);
        if configs.get("compression.type").is_some_and(|codec| codec != "producer" && codec != "uncompressed") {
            max_bytes = None;
        }
        if configs.get("message.timestamp.type").is_some_and(|kind| kind == "LogAppendTime") {
            return Self { retention_ms: None, max_bytes };
        }
        Self { retention_ms: retention.ms, max_bytes }
    }

    /// `bytes` are the keys and values that one partition will get from a producer that does not compress.
    pub fn check_size(self, bytes: u64) -> Outcome {
        if self.max_bytes.is_some_and(|max_bytes| max_bytes < bytes) {
            bail!(
                "a partition would get {}, so the topic's retention would delete the first records; give the topic a \
                 larger retention.bytes, or add --allow-destructive",
                size(bytes)
            );
        }
        Ok(())
    }

    pub fn check(self, timestamp: TimestampMs, now: TimestampMs) -> Outcome {
        let age_ms = now.value().saturating_sub(timestamp.value());
        match self.retention_ms {
            Some(retention_ms) if timestamp.value() >= 0 && retention_ms < age_ms => bail!(
                "the record is {} old, so the topic's retention of {} would delete it; give the topic a longer \
                 retention.ms, or add --allow-destructive",
                duration(age_ms.unsigned_abs()),
                duration(retention_ms.unsigned_abs())
            ),
            _ => Ok(()),
        }
    }
}

pub fn bytes_of(key: Option<&Bytes>, value: Option<&Bytes>) -> u64 {
    (key.map_or(0, Bytes::len) + value.map_or(0, Bytes::len)) as u64
}
