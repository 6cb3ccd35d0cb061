//! Patterns in requests: subscriptions (KIP-848) and transactional id filters (KIP-1152).

use regex::{Regex, RegexBuilder};

use crate::PatternError;
use crate::translation::{Target, translate};

/// A pattern in the syntax of RE2/J that matches whole strings, in time linear in their length and its compiled size.
#[derive(Clone, Debug)]
pub struct Re2Pattern(Regex);

impl Re2Pattern {
    pub fn new(pattern: &str, max_compiled_bytes: usize) -> Result<Self, PatternError> {
        Self::compile(pattern, Target::Re2, max_compiled_bytes)
    }

    /// Matches only ASCII text, such as topic names. Its classes compile to far fewer bytes.
    pub fn ascii(pattern: &str, max_compiled_bytes: usize) -> Result<Self, PatternError> {
        Self::compile(pattern, Target::Re2Ascii, max_compiled_bytes)
    }

    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    fn compile(pattern: &str, target: Target, max_compiled_bytes: usize) -> Result<Self, PatternError> {
        let whole = translate(pattern, target)?.anchored();
        RegexBuilder::new(&whole).size_limit(max_compiled_bytes).build().map(Self).map_err(PatternError::of_engine)
    }
}
