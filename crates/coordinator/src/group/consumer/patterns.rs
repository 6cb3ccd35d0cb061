//! Pattern subscriptions: RE2 syntax, matched against the whole topic name.

use std::collections::BTreeSet;

use regex::bytes::{Regex, RegexBuilder};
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
    compile(pattern).map(drop).map_err(|error| {
        // A syntax error draws the pattern on several lines and names the reason on the last.
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ").trim_end_matches('.');
        let message = format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}.");
        GroupError::new(ErrorCode::InvalidRegularExpression, message)
    })
}

/// An invalid pattern matches nothing.
pub(super) fn matching_topics(pattern: &str, topics: &Topics) -> BTreeSet<String> {
    let Ok(regex) = compile(pattern) else { return BTreeSet::new() };
    topics.names().filter(|name| regex.is_match(name.as_bytes())).cloned().collect()
}

/// Whether the pattern matches the same names in both sets of topics.
pub(super) fn has_same_matches(pattern: &str, before: &Topics, topics: &Topics) -> bool {
    let mut changed = topics.added_or_removed(before).peekable();
    changed.peek().is_none() || compile(pattern).is_ok_and(|regex| !changed.any(|name| regex.is_match(name.as_bytes())))
}

fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder.size_limit(MAX_COMPILED_BYTES).octal(true);
        // Topic names are ASCII, and ASCII classes are far smaller. Only syntax such as `\pL` needs Unicode.
        builder.unicode(false).build().or_else(|_| builder.unicode(true).build())
    };
    let pattern = expand_quotes(pattern);
    // Checked alone first, because `a)(b` would be valid inside the group.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Rewrites RE2's `\Q...\E`, which Java's `Pattern.quote` produces and the `regex` crate lacks.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            expanded.push(character);
        } else if let Some(quoted) = rest.as_str().strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex::escape(literal));
            rest = after.chars();
        } else {
            expanded.push(character);
            expanded.extend(rest.next());
        }
    }
    expanded
}
