//! The transform that renames topics.

use std::sync::Arc;

use vltava_pattern::{Pattern, Replacement};

use super::{Arguments, Built, Transform};
use crate::{Kind, Record, Setting};

pub(super) struct RegexRouter {
    regex: Pattern,
    replacement: Replacement,
    /// The most recent topic, and its new name.
    last: Option<(Arc<str>, Arc<str>)>,
}

impl RegexRouter {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("regex", Kind::String, "Matches the whole topic name."),
        Setting::required("replacement", Kind::String, "The new name, with $1 or ${name} for groups."),
    ];

    pub(super) fn build(Arguments { config, .. }: &Arguments<'_>) -> Built {
        let regex = config.java_pattern("regex")?;
        let replacement = regex.replacement(config.text("replacement")?);
        match replacement.unknown_group() {
            Some(group) => Err(config.invalid("replacement", format!("the regex has no group {group}"))),
            None => Ok(Box::new(Self { regex, replacement, last: None })),
        }
    }
}

impl Transform for RegexRouter {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let routed = match self.last.take() {
            Some((topic, routed)) if topic == record.topic => routed,
            // Kafka tests the whole name, then replaces the first match of the unanchored pattern.
            _ if self.regex.try_match(&record.topic)? => {
                self.regex.replace_first(&record.topic, &self.replacement)?.into()
            }
            _ => Arc::clone(&record.topic),
        };
        self.last = Some((std::mem::replace(&mut record.topic, Arc::clone(&routed)), routed));
        Ok(())
    }
}
