//! Errors in schemas and in records.

use std::fmt;

use crate::Json;

/// Why a text is not a usable schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SchemaError(pub(crate) String);

/// Why a record does not fit its schema. It names the field, and never quotes a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct DataError {
    /// Innermost first.
    path: Vec<String>,
    problem: String,
    is_limit: bool,
    is_structural: bool,
}

/// Returns a [`SchemaError`] with a formatted message.
macro_rules! invalid {
    ($($message:tt)*) => { return Err($crate::SchemaError(format!($($message)*))) };
}
pub(crate) use invalid;

impl SchemaError {
    pub(crate) fn within(self, place: impl fmt::Display) -> Self {
        Self(format!("{place}: {self}"))
    }
}

impl From<DataError> for SchemaError {
    fn from(error: DataError) -> Self {
        Self(error.to_string())
    }
}

impl DataError {
    /// Whether the names of the fields are at fault, whatever their values.
    #[must_use]
    pub const fn is_structural(&self) -> bool {
        self.is_structural
    }

    pub(crate) fn structural(problem: impl fmt::Display) -> Self {
        Self { is_structural: true, ..Self::new(problem) }
    }

    pub(crate) fn new(problem: impl fmt::Display) -> Self {
        Self { path: Vec::new(), problem: problem.to_string(), is_limit: false, is_structural: false }
    }

    pub(crate) fn limit(problem: impl fmt::Display) -> Self {
        Self { is_limit: true, ..Self::new(problem) }
    }

    pub(crate) fn expected(what: impl fmt::Display, found: &Json) -> Self {
        Self::new(format_args!("expected {what}, not {}", found.type_name()))
    }

    pub(crate) fn truncated() -> Self {
        Self::new("the record ends too early")
    }

    /// Whether the work was abandoned. Trying another branch of a union is then pointless.
    pub(crate) const fn is_limit(&self) -> bool {
        self.is_limit
    }

    /// How far into the value the error lies.
    pub(crate) const fn depth(&self) -> usize {
        self.path.len()
    }

    pub(crate) fn at(mut self, field: impl fmt::Display) -> Self {
        if !self.is_limit {
            self.path.push(format!("{field:.100}"));
        }
        self
    }
}

impl fmt::Display for DataError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let path: Vec<_> = self.path.iter().rev().map(String::as_str).collect();
            write!(formatter, "field {}: ", path.join(".").escape_debug())?;
        }
        formatter.write_str(&self.problem)
    }
}
