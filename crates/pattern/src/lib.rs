//! Kafka's two dialects of regular expressions, translated to the syntax of Rust's engines.
//!
//! Settings and tools take the syntax of `java.util.regex`: [`Pattern`]. Requests carry that of RE2/J, which matches in
//! linear time: [`Re2Pattern`].
//!
//! Differences from Java: `$` and `\Z` do not match before a final line break, and `\X`, `\N{..}`, `\b{g}`, Unicode
//! blocks and the flag `c` are errors.

mod java;
mod re2;
mod search;
mod translation;

pub use java::{Pattern, Replacement, linear_regex, separator_regex};
pub use re2::Re2Pattern;
pub use search::SearchPattern;

/// Why a pattern cannot be compiled or matched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PatternError(String);

impl PatternError {
    fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }

    /// An engine's message quotes the translated pattern, and has the reason on its last line.
    fn of_engine(error: impl ToString) -> Self {
        let message = error.to_string();
        Self::new(message.lines().last().unwrap_or_default().trim_start_matches("error: ").trim_end_matches('.'))
    }
}
