//! Resolves and checks the configs of a share group.

use jiff::{Span, SpanRelativeTo};

use super::operation::ConfigOperation;
use super::{ConfigValue, Configs, group_configs};
use crate::ConfigImage;

/// The value of `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareOffsetReset {
    Latest,
    Earliest,
    /// The first record of this many last milliseconds.
    ByDuration(i64),
}

impl ShareOffsetReset {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            text => {
                let duration = text.strip_prefix("by_duration:").filter(|rest| rest.starts_with(['P', 'p']))?;
                let duration = duration.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
                duration.as_millis().try_into().ok().map(Self::ByDuration)
            }
        }
    }
}

impl Configs<'_> {
    /// A numeric config of a share group with these overrides. An override is clamped, because the broker's bounds may have
    /// changed since it was set.
    ///
    /// # Panics
    /// Unless `name` is a group config of type int.
    #[must_use]
    pub fn share_group_number(&self, overrides: &ConfigImage, name: &str) -> i32 {
        let config = group_configs().iter().find(|config| config.name == name).expect("a group config");
        let value = match overrides.get(name).map(|value| config.parse(value)) {
            Some(Ok(ConfigValue::Number(value))) => {
                Some(self.share_bounds(name).map_or(value, |(least, most)| value.max(least).min(most)))
            }
            _ => self.broker_number(&format!("group.{name}")).or_else(|| config.default?.parse().ok()),
        };
        value.and_then(|value| value.try_into().ok()).expect("an int with a default")
    }

    /// Checks only the configs that `operations` set: earlier releases stored any value.
    pub(super) fn check_share_group(&self, after: &ConfigImage, operations: &[ConfigOperation]) -> Result<(), String> {
        for operation in operations {
            if let ConfigOperation::Set { name, value } = operation {
                self.check_share_value(name, value.trim())?;
            }
        }
        let session = "share.session.timeout.ms";
        let heartbeat = "share.heartbeat.interval.ms";
        if (after.contains_key(session) || after.contains_key(heartbeat))
            && self.share_group_number(after, session) <= self.share_group_number(after, heartbeat)
        {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
        Ok(())
    }

    fn check_share_value(&self, name: &str, value: &str) -> Result<(), String> {
        match (name, self.share_bounds(name).zip(value.parse::<i64>().ok())) {
            (_, Some(((least, most), number))) if !(least..=most).contains(&number) => {
                Err(format!("{name} must be in the range {least} to {most} inclusive."))
            }
            ("share.auto.offset.reset", _) if ShareOffsetReset::parse(value).is_none() => Err(format!(
                "Invalid value {value} for configuration {name}: it must be earliest, latest, or by_duration: and an \
                 ISO 8601 duration such as PT1H."
            )),
            ("errors.deadletterqueue.topic.name", _) if value.starts_with("__") => {
                Err(format!("{name}: DLQ topic name must not start with '__'"))
            }
            _ => Ok(()),
        }
    }

    fn share_bounds(&self, name: &str) -> Option<(i64, i64)> {
        let name = name.strip_prefix("share.")?;
        let bound = |side| self.broker_number(&format!("group.share.{side}.{name}"));
        bound("min").zip(bound("max"))
    }
}

#[cfg(test)]
mod tests {
    use super::ShareOffsetReset;
    use crate::configs::broker_conflicts;

    #[test]
    fn a_broker_needs_a_session_timeout_above_the_heartbeat_interval() {
        let conflicts = |ms: i32| broker_conflicts(&[("group.share.session.timeout.ms".into(), ms.to_string())].into());
        assert_eq!([4999, 5000, 5001].map(|ms| conflicts(ms).len()), [1, 1, 0]);
    }

    #[test]
    fn a_duration_is_iso_8601_and_not_negative() {
        let parse = |duration| ShareOffsetReset::parse(&format!("by_duration:{duration}"));
        assert_eq!(parse("P1DT1.5S"), Some(ShareOffsetReset::ByDuration(86_401_500)));
        assert_eq!(["", "1h", "-PT1H", "P1M"].map(parse), [None; 4]);
    }
}
