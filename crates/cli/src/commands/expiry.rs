//! Refuses to write a record whose own timestamp is older than the topic's retention.

use std::collections::BTreeMap;

use anyhow::bail;
use vltava_admin::retention::Retention;
use vltava_admin::units::duration;
use vltava_client::TimestampMs;

use super::Outcome;

/// The default refuses nothing.
#[derive(Clone, Copy, Default)]
pub struct Expiry {
    retention_ms: Option<i64>,
}

impl Expiry {
    /// `configs` are the topic's. They are empty for a user who may not read them, who can therefore write anything.
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        if configs.get("message.timestamp.type").is_some_and(|kind| kind == "LogAppendTime") {
            return Self::default();
        }
        Self { retention_ms: Retention::read(|name| configs.get(name).cloned()).ms }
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
