//! The configs of a tiered topic, and Kafka's rules for combining them.

use super::TopicConfig;

/// The value of a local retention that equals the total one.
const SAME_AS_TOTAL: i64 = -2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieringConfig {
    /// -1 for no bound.
    pub local_retention_bytes: i64,
    /// -1 for no bound.
    pub local_retention_ms: i64,
    /// A segment may be uploaded once this many bytes follow it; -1 if size does not count.
    pub copy_lag_bytes: i64,
    /// A segment may be uploaded once its newest record has this age; -1 if age does not count.
    pub copy_lag_ms: i64,
    pub is_copy_disabled: bool,
}

impl TieringConfig {
    pub const ENABLE: &str = "remote.storage.enable";

    pub(super) fn new(long: impl Fn(&'static str) -> i64, is_copy_disabled: bool) -> Self {
        let or = |name, unset, fallback| Some(long(name)).filter(|value| *value != unset).unwrap_or(fallback);
        let local_retention_bytes = or("local.retention.bytes", SAME_AS_TOTAL, long("retention.bytes").max(-1));
        let local_retention_ms = or("local.retention.ms", SAME_AS_TOTAL, long("retention.ms"));
        Self {
            local_retention_bytes,
            local_retention_ms,
            copy_lag_bytes: or("remote.copy.lag.bytes", -1, local_retention_bytes),
            copy_lag_ms: or("remote.copy.lag.ms", -1, local_retention_ms),
            is_copy_disabled,
        }
    }
}

impl TopicConfig {
    /// Fails with Kafka's message.
    pub(crate) fn check_tiering(&self) -> Result<(), String> {
        let Some(tiering) = self.tiering else { return Ok(()) };
        if self.is_compacted {
            return Err(
                "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an \
                        empty list."
                    .to_owned(),
            );
        }
        let by_size = ("bytes", self.retention_bytes.max(-1), tiering.local_retention_bytes, tiering.copy_lag_bytes);
        let by_time = ("ms", self.retention_ms, tiering.local_retention_ms, tiering.copy_lag_ms);
        for (unit, total, local, lag) in [by_size, by_time] {
            let invalid =
                |name, value, rule| Err(format!("Invalid value {value} for configuration {name}.{unit}: {rule}"));
            if total >= 0 && local == -1 {
                let rule = format!("Value must not be -1 as retention.{unit} value is set as {total}.");
                return invalid("local.retention", local, rule);
            }
            if (0..local).contains(&total) {
                let rule = format!("Value must not be more than retention.{unit} property value: {total}");
                return invalid("local.retention", local, rule);
            }
            if (0..lag).contains(&local) {
                let rule = format!("Value must not exceed local.retention.{unit} (effective value: {local})");
                return invalid("remote.copy.lag", lag, rule);
            }
            if tiering.is_copy_disabled && local != total {
                return Err(format!(
                    "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` \
                     must be set to the identical value because there will be no more logs copied to the remote storage."
                ));
            }
        }
        Ok(())
    }
}
