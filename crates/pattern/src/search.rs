//! Java patterns from untrusted schemas, with limits on their memory and their backtracking.

use fancy_regex::{CompileError, Error, Regex, RegexBuilder};

use crate::PatternError;
use crate::translation::{Target, translate};

const MAX_BACKTRACKING_STEPS: usize = 20_000;
/// The backtracking engine does not count the repetitions that a pattern requires as steps.
const MAX_REPETITIONS: u32 = 4096;

/// A pattern that may match anywhere in a text.
#[derive(Clone, Debug)]
pub struct SearchPattern {
    regex: Regex,
    backtracks: bool,
}

impl SearchPattern {
    /// A pattern whose automaton would exceed the limit, such as `\p{L}{1,5000}`, is searched by backtracking.
    pub fn new(pattern: &str, max_compiled_bytes: usize) -> Result<Self, PatternError> {
        for target in [Target::Java, Target::JavaCounted] {
            let translation = translate(pattern, target)?;
            let backtracks = translation.backtracks();
            if backtracks && translation.repetitions > MAX_REPETITIONS {
                return Err(PatternError::new(format!("it requires more than {MAX_REPETITIONS} repetitions")));
            }
            // The backtracking engine compiles the pieces between its own constructs separately.
            let pieces = if backtracks { 1 + translation.text.matches(['(', '|']).count() } else { 1 };
            let mut builder = RegexBuilder::new(&translation.text);
            builder.delegate_size_limit(max_compiled_bytes / pieces).backtrack_limit(MAX_BACKTRACKING_STEPS);
            match builder.build() {
                Ok(regex) => return Ok(Self { regex, backtracks }),
                Err(error) if is_too_large(&error) => {}
                Err(error) => return Err(PatternError::of_engine(error)),
            }
        }
        Err(PatternError::new(format!("it compiles to more than {max_compiled_bytes} bytes")))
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

fn is_too_large(error: &Error) -> bool {
    let Error::CompileError(error) = error else { return false };
    matches!(&**error, CompileError::InnerError(inner) if inner.size_limit().is_some())
}
