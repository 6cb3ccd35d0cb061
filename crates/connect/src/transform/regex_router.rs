//! The transform that renames topics.

use std::sync::Arc;

use vltava_connect_api::{Config, ConfigError, Kind, Record, Setting};
use vltava_pattern::{Pattern, Replacement};

use super::interface::{Arguments, Built, Transform};

pub(super) struct RegexRouter(Renaming);

/// Replaces the names that a pattern matches.
pub(super) struct Renaming {
    regex: Pattern,
    replacement: Replacement,
    /// The most recent name, and its replacement.
    last: Option<(Arc<str>, Option<Arc<str>>)>,
}

impl RegexRouter {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("regex", Kind::String, "Matches the whole topic name."),
        Setting::required("replacement", Kind::String, "The new name, with $1 or ${name} for groups."),
    ];

    pub(super) fn build(Arguments { config, .. }: &Arguments<'_>) -> Built {
        Ok(Box::new(Self(Renaming::new(config, "regex", "replacement")?)))
    }
}

impl Transform for RegexRouter {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        record.topic = self.0.apply(&record.topic)?;
        Ok(())
    }
}

impl Renaming {
    pub(super) fn new(config: &Config, regex_setting: &str, replacement_setting: &str) -> Result<Self, ConfigError> {
        let regex = config.java_pattern(regex_setting)?;
        let replacement = regex.replacement(config.text(replacement_setting)?);
        match replacement.unknown_group() {
            Some(group) => Err(config.invalid(replacement_setting, format!("the regex has no group {group}"))),
            None => Ok(Self { regex, replacement, last: None }),
        }
    }

    /// A name that does not match stays.
    pub(super) fn apply(&mut self, name: &Arc<str>) -> anyhow::Result<Arc<str>> {
        Ok(self.matched(name)?.unwrap_or_else(|| Arc::clone(name)))
    }

    pub(super) fn matched(&mut self, name: &Arc<str>) -> anyhow::Result<Option<Arc<str>>> {
        let replaced = match self.last.take() {
            Some((last, replaced)) if last == *name => replaced,
            // Kafka tests the whole name, then replaces the first match of the unanchored pattern.
            _ if self.regex.try_match(name)? => Some(self.regex.replace_first(name, &self.replacement)?.into()),
            _ => None,
        };
        self.last = Some((Arc::clone(name), replaced.clone()));
        Ok(replaced)
    }
}
