//! Resolves and checks the configs of a streams group.

use std::collections::BTreeSet;

use super::operation::ConfigOperation;
use super::{ConfigValue, Configs, split_list};
use crate::ConfigImage;

const SESSION: &str = "streams.session.timeout.ms";
const HEARTBEAT: &str = "streams.heartbeat.interval.ms";
const TAGS: &str = "streams.rack.aware.assignment.tags";

impl Configs<'_> {
    /// A numeric config of a streams group with these overrides. An override is clamped, because the broker's bounds may
    /// have changed since it was set.
    ///
    /// # Panics
    /// Unless `name` is a numeric config of streams groups.
    #[must_use]
    pub fn streams_group_number(&self, overrides: &ConfigImage, name: &str) -> i64 {
        let (least, most) = self.streams_bounds(name);
        match overrides.get(name).and_then(|value| value.trim().parse::<i64>().ok()) {
            Some(value) => value.max(least.unwrap_or(i64::MIN)).min(most.unwrap_or(i64::MAX)),
            None => self.broker_number(&format!("group.{name}")).expect("a number with a default"),
        }
    }

    /// The client tags over which a streams group with these overrides spreads the copies of a task.
    #[must_use]
    pub fn streams_group_rack_tags(&self, overrides: &ConfigImage) -> Vec<String> {
        match (overrides.get(TAGS), self.broker_parsed(&format!("group.{TAGS}"))) {
            (Some(tags), _) => split_list(tags),
            (None, Some(ConfigValue::List(tags))) => tags,
            (None, _) => Vec::new(),
        }
    }

    /// Checks only the configs that `operations` set: earlier releases stored any value.
    pub(super) fn check_streams_group(
        &self,
        after: &ConfigImage,
        operations: &[ConfigOperation],
    ) -> Result<(), String> {
        let mut has_new_timing = false;
        for operation in operations {
            if let ConfigOperation::Set { name, value } = operation {
                self.check_streams_value(name, value.trim())?;
                has_new_timing |= name == SESSION || name == HEARTBEAT;
            }
        }
        if has_new_timing && self.streams_group_number(after, SESSION) <= self.streams_group_number(after, HEARTBEAT) {
            return Err(format!("{SESSION} must be greater than {HEARTBEAT}"));
        }
        Ok(())
    }

    fn check_streams_value(&self, name: &str, value: &str) -> Result<(), String> {
        if name == "streams.assignor.name" && value != "sticky" {
            return Err(format!(
                "{name} '{value}' is not a registered task assignor. Registered assignors are: [sticky]."
            ));
        }
        if name == TAGS && BTreeSet::from_iter(split_list(value)).len() < split_list(value).len() {
            return Err(format!("{name} must not contain duplicate tag keys."));
        }
        let Ok(number) = value.parse::<i64>() else { return Ok(()) };
        match self.streams_bounds(name) {
            (Some(least), Some(most)) if !(least..=most).contains(&number) => {
                Err(format!("{name} must be in the range {least} to {most} inclusive."))
            }
            (Some(least), None) if number < least => Err(format!("{name} must be greater than or equal to {least}")),
            (None, Some(most)) if number > most => Err(format!("{name} must be less than or equal to {most}")),
            _ => Ok(()),
        }
    }

    /// The bound of `streams.num.standby.replicas`, for example, is `group.streams.max.standby.replicas`.
    fn streams_bounds(&self, name: &str) -> (Option<i64>, Option<i64>) {
        let bound = |side| {
            let name = name.strip_prefix("streams.")?;
            self.broker_number(&format!("group.streams.{side}.{}", name.strip_prefix("num.").unwrap_or(name)))
        };
        (bound("min"), bound("max"))
    }
}
