//! The limits on schemas, and on the work for one record or comparison.

use crate::DataError;

/// The text of one schema, as given and in canonical form.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// A schema with everything that it references.
pub const MAX_TOTAL_BYTES: usize = 8 << 20;
/// Direct and indirect references of one schema.
pub const MAX_REFERENCES: usize = 100;
/// Nesting of a JSON text, and of a record's values.
pub const MAX_DEPTH: usize = 128;
/// Types and fields of a schema with everything that it references.
pub const MAX_ELEMENTS: usize = 50_000;
/// A qualified name, or the URI of a JSON Schema.
pub const MAX_NAME_BYTES: usize = 1024;
/// Distinct regular expressions of a JSON Schema.
pub const MAX_PATTERNS: usize = 256;
/// The compiled size of those expressions that have a Unicode class, and of the others. Each gets an equal share.
pub const MAX_PATTERN_BYTES: usize = 32 << 20;
/// The digits of a decimal, and the magnitude of its scale.
pub const MAX_DECIMAL_DIGITS: usize = 2000;
/// The estimated memory of one decoded record.
pub const MAX_DECODED_BYTES: usize = 64 << 20;

/// The estimated memory of a value without its text.
const VALUE_BYTES: usize = 96;

/// What one record may still use. A few bytes can describe any number of values, so the input's size is no bound.
#[derive(Debug)]
pub struct Budget {
    bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { bytes: MAX_DECODED_BYTES }
    }
}

impl Budget {
    /// Accounts for a value that is nested `depth` levels deep.
    pub fn value(&mut self, depth: usize) -> Result<(), DataError> {
        if depth > MAX_DEPTH {
            return Err(DataError::limit(format!("nested more than {MAX_DEPTH} levels deep")));
        }
        self.bytes(VALUE_BYTES)
    }

    pub fn bytes(&mut self, bytes: usize) -> Result<(), DataError> {
        let exceeded = || DataError::limit(format!("the value expands to more than {} MiB", MAX_DECODED_BYTES >> 20));
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(exceeded)?;
        Ok(())
    }
}
