//! The transform that renames topics.

use std::sync::Arc;

use regex::{Captures, Regex};

use super::{Arguments, Built, Transform};
use crate::{Kind, Record, Setting};

pub(super) struct RegexRouter {
    regex: Regex,
    replacement: String,
    /// The most recent topic, and its new name.
    last: Option<(Arc<str>, Arc<str>)>,
}

impl RegexRouter {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("regex", Kind::String, "Matches the whole topic name."),
        Setting::required("replacement", Kind::String, "The new name, with $1 or ${name} for groups."),
    ];

    pub(super) fn build(Arguments { config, .. }: &Arguments<'_>) -> Built {
        let regex = config.pattern("regex")?;
        let mut unknown = None;
        // In Java, `$1_a` is group 1 and `_a`. In Rust it would be a group named `1_a`.
        let syntax = Regex::new(r"\\(.)|\$(?:(\d+)|\{(\w+)\})").expect("a valid pattern");
        let replacement = syntax.replace_all(config.text("replacement")?, |found: &Captures<'_>| {
            let Some(group) = found.get(2).or(found.get(3)).map(|group| group.as_str()) else {
                return found[1].replace('$', "$$");
            };
            let is_numbered = group.parse().is_ok_and(|index: usize| index < regex.captures_len());
            if !is_numbered && !regex.capture_names().any(|name| name == Some(group)) {
                unknown = Some(group.to_owned());
            }
            format!("${{{group}}}")
        });
        match unknown {
            Some(group) => Err(config.invalid("replacement", format!("the regex has no group {group}"))),
            None => Ok(Box::new(Self { replacement: replacement.into_owned(), regex, last: None })),
        }
    }
}

impl Transform for RegexRouter {
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        self.last.take_if(|(topic, _)| *topic != record.topic);
        let route = || (Arc::clone(&record.topic), self.regex.replace(&record.topic, &self.replacement).into());
        record.topic = Arc::clone(&self.last.get_or_insert_with(route).1);
        Ok(())
    }
}
