//! The one place where users' regular expressions are compiled.

use regex::Regex;

/// A regular expression that matches whole strings only, as Java's `matches` does. Groups keep their numbers.
pub(crate) fn compile(pattern: &str) -> anyhow::Result<Regex> {
    // Alone first, since `a)(b` would be valid inside the group.
    Regex::new(pattern)?;
    Ok(Regex::new(&format!("^(?:{pattern})$"))?)
}
