//! Pattern subscriptions: RE2 syntax, matched against the whole topic name.

use std::collections::BTreeSet;

use vltava_pattern::{PatternError, Re2Pattern};
use vltava_types::ErrorCode;

use super::{GroupError, Topics};

/// The limit for a compiled pattern. Matching time is linear in this size and in the name's length.
const MAX_COMPILED_BYTES: usize = 2 * 1024 * 1024;

/// Whether a consumer may subscribe to this pattern.
#[must_use]
pub fn is_valid_pattern(pattern: &str) -> bool {
    compile(pattern).is_ok()
}

pub(super) fn validate(pattern: &str) -> Result<(), GroupError> {
    compile(pattern).map(drop).map_err(|reason| {
        let message = format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}.");
        GroupError::new(ErrorCode::InvalidRegularExpression, message)
    })
}

/// An invalid pattern matches nothing.
pub(super) fn matching_topics(pattern: &str, topics: &Topics) -> BTreeSet<String> {
    let Ok(regex) = compile(pattern) else { return BTreeSet::new() };
    topics.names().filter(|name| regex.is_match(name)).cloned().collect()
}

/// Whether the pattern matches the same names in both sets of topics.
pub(super) fn has_same_matches(pattern: &str, before: &Topics, topics: &Topics) -> bool {
    let mut changed = topics.added_or_removed(before).peekable();
    changed.peek().is_none() || compile(pattern).is_ok_and(|regex| !changed.any(|name| regex.is_match(name)))
}

fn compile(pattern: &str) -> Result<Re2Pattern, PatternError> {
    Re2Pattern::ascii(pattern, MAX_COMPILED_BYTES)
}
