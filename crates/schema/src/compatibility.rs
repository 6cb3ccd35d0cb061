//! Compatibility levels, and what the comparisons of all formats share.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::meaning::LOGICAL_TYPE_CHANGED;
use crate::{Model, Schema, SchemaError, avro, json_schema, protobuf};

/// One comparison reports no more than these.
const MAX_PROBLEMS: usize = 20;
const MAX_STEPS: usize = 1_000_000;
const MAX_DEPTH: usize = 200;

/// Which earlier versions a new schema must read (backward) or be readable by (forward).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

/// One reason why a schema cannot read the records of another.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incompatibility {
    /// Such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// The dotted name of the field. Empty for the schema as a whole.
    pub path: String,
    pub description: String,
}

impl Level {
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Whether it applies to all earlier versions, and not only to the latest.
    #[must_use]
    pub const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }

    /// Compares `new` with one earlier version. They are compatible if the result is empty.
    #[must_use]
    pub fn check(self, new: &Schema, old: &Schema) -> Vec<Incompatibility> {
        let backward = || compare(new, old, Roles { reader: "the new schema", writer: "the old schema" });
        let forward = || compare(old, new, Roles { reader: "the old schema", writer: "the new schema" });
        match self {
            Self::None => Vec::new(),
            Self::Backward | Self::BackwardTransitive => backward(),
            Self::Forward | Self::ForwardTransitive => forward(),
            Self::Full | Self::FullTransitive => [backward(), forward()].concat(),
        }
    }
}

fn compare(reader: &Schema, writer: &Schema, roles: Roles) -> Vec<Incompatibility> {
    let problems = match (reader.model(), writer.model()) {
        (Model::Avro(reader), Model::Avro(writer)) => avro::compare(reader, writer, roles),
        (Model::Protobuf(reader), Model::Protobuf(writer)) => Ok(protobuf::compare(reader, writer, roles)),
        (Model::Json(reader), Model::Json(writer)) => json_schema::compare(reader, writer, roles),
        _ => Ok(Problems::one("SCHEMA_TYPE_CHANGED", roles.differ("the format", reader.format(), writer.format()))),
    };
    let abandoned = format!("the comparison needs more than {MAX_STEPS} steps or {MAX_DEPTH} levels");
    problems.unwrap_or_else(|TooComplex| Problems::one("TOO_COMPLEX", abandoned)).0
}

impl fmt::Display for Level {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl FromStr for Level {
    type Err = SchemaError;

    fn from_str(text: &str) -> Result<Self, SchemaError> {
        let unknown = || SchemaError(format!("the compatibility levels are {}", Self::ALL.map(Self::name).join(", ")));
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text)).ok_or_else(unknown)
    }
}

impl Incompatibility {
    /// Whether the reader can decode the value, but takes it for another.
    #[must_use]
    pub fn changes_meaning(&self) -> bool {
        self.kind == LOGICAL_TYPE_CHANGED
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(formatter, "'{}': ", self.path)?;
        }
        write!(formatter, "{} ({})", self.description, self.kind)
    }
}

/// What messages call the two schemas.
#[derive(Clone, Copy)]
pub(crate) struct Roles {
    pub(crate) reader: &'static str,
    pub(crate) writer: &'static str,
}

impl Roles {
    pub(crate) fn differ(self, what: &str, read: impl fmt::Display, written: impl fmt::Display) -> String {
        format!("{what} is {read} in {} and {written} in {}", self.reader, self.writer)
    }

    pub(crate) fn reader_lacks(self, what: impl fmt::Display) -> String {
        format!("{} lacks {what}, which {} has", self.reader, self.writer)
    }
}

/// The first incompatibilities of two types, with paths relative to them.
#[derive(Clone, Default)]
pub(crate) struct Problems(Vec<Incompatibility>);

impl Problems {
    pub(crate) fn one(kind: &'static str, description: String) -> Self {
        Self(vec![Incompatibility { kind, path: String::new(), description }])
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn change_meaning(&self) -> bool {
        self.0.iter().any(Incompatibility::changes_meaning)
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.0.extend(other.0.into_iter().take(MAX_PROBLEMS - self.0.len()));
    }

    pub(crate) fn at(mut self, field: &str) -> Self {
        for Incompatibility { path, .. } in &mut self.0 {
            let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
            *path = format!("{field:.200}{dot}{path}");
        }
        self
    }

    /// The cost of keeping or copying them, in steps.
    pub(crate) fn weight(&self) -> usize {
        self.0.iter().map(|problem| 1 + (problem.path.len() + problem.description.len()) / 64).sum()
    }
}

/// The comparison was abandoned, and the schemas count as incompatible.
pub(crate) struct TooComplex;

/// Bounds the time, memory and stack of a comparison.
#[derive(Default)]
pub(crate) struct Effort {
    steps: usize,
    depth: usize,
}

impl Effort {
    pub(crate) const fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.steps += steps;
        if self.steps > MAX_STEPS || self.depth > MAX_DEPTH { Err(TooComplex) } else { Ok(()) }
    }

    pub(crate) const fn enter(&mut self) -> Result<(), TooComplex> {
        self.depth += 1;
        self.spend(1)
    }

    pub(crate) fn leave(&mut self, problems: Problems) -> Result<Problems, TooComplex> {
        self.depth -= 1;
        self.spend(problems.weight()).map(|()| problems)
    }
}
