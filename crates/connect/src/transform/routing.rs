//! How transforms change a record's topic.

use std::sync::Arc;

use vltava_connect_api::{Config, ConfigError};
use vltava_pattern::{Pattern, Replacement};

/// What decides the topic of a record that leaves a transform.
pub(super) enum Routing<'a> {
    Unchanged,
    ByName(&'a Renaming),
    ByContent,
}

/// The renamings of a connector's transforms. It is `None` if a record's content decides its topic.
#[derive(Clone)]
pub(crate) struct Routes(pub(super) Option<Vec<Renaming>>);

/// Replaces the names that a pattern matches.
#[derive(Clone)]
pub(super) struct Renaming {
    regex: Pattern,
    replacement: Replacement,
    /// The most recent name, and its replacement.
    last: Option<(Arc<str>, Option<Arc<str>>)>,
}

impl Routes {
    /// Where the records of `topic` go, if its name alone decides that.
    pub(crate) fn destination(self, topic: &str) -> Option<String> {
        let rename = |topic: Arc<str>, mut renaming: Renaming| renaming.apply(&topic).ok();
        Some(self.0?.into_iter().try_fold(topic.into(), rename)?.to_string())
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
