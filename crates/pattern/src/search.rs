//! Java patterns from untrusted schemas, with limits on their memory and their backtracking.

use fancy_regex::{Regex, RegexBuilder};

use crate::PatternError;
use crate::translation::{Target, translate};

const MAX_BACKTRACKING_STEPS: usize = 20_000;

/// A pattern that may match anywhere in a text.
#[derive(Clone, Debug)]
pub struct SearchPattern {
    regex: Regex,
    backtracks: bool,
}

impl SearchPattern {
    pub fn new(pattern: &str, max_compiled_bytes: usize) -> Result<Self, PatternError> {
        let backtracks = translate(pattern, Target::JavaLinear).is_err();
        // The backtracking engine compiles the pieces between its own constructs separately.
        let pieces = if backtracks { 1 + pattern.matches(['(', '|', '\\', '+']).count() } else { 1 };
        let mut builder = RegexBuilder::new(&translate(pattern, Target::Java)?.text);
        builder.delegate_size_limit(max_compiled_bytes / pieces).backtrack_limit(MAX_BACKTRACKING_STEPS);
        Ok(Self { regex: builder.build().map_err(PatternError::of_engine)?, backtracks })
    }

    /// Whether a search can take long even in a short text.
    #[must_use]
    pub const fn backtracks(&self) -> bool {
        self.backtracks
    }

    pub fn is_found(&self, text: &str) -> Result<bool, PatternError> {
        self.regex.is_match(text).map_err(PatternError::of_engine)
    }
}
