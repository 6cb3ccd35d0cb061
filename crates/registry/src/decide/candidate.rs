//! Compares a submitted schema with a subject's versions.

use vltava_schema::wire::Guid;
use vltava_schema::{Format, Level, Schema};

use crate::definition::{Definition, Summary};
use crate::error::{Code, Error, Result};
use crate::state::{State, Stored, Version, Visible, Which};

/// The incompatibilities that one response lists.
const MAX_MESSAGES: usize = 50;

/// A schema that a client registers, looks up or tests.
#[derive(Clone, Debug, Default)]
pub struct Submission {
    pub subject: String,
    pub definition: Definition,
    pub normalize: bool,
    /// These three are given for an import.
    pub id: Option<i32>,
    pub version: Option<i32>,
    pub guid: Option<Guid>,
}

/// A parsed submission.
pub struct Candidate<'a> {
    /// In the form that is stored.
    pub definition: Definition,
    schema: Schema,
    state: &'a State,
    subject: &'a str,
    summary: Summary,
    normalize: bool,
}

/// The newest version with the submitted schema.
pub fn look_up(state: &State, submission: &Submission, visible: Visible) -> Result<Version> {
    state.version(&submission.subject, Which::Latest, visible)?;
    let found = Candidate::new(state, submission)?.find(visible);
    found.cloned().ok_or_else(|| Code::SchemaNotFound.error("Schema not found"))
}

/// The usual case of [`look_up`], which needs no parser: the latest version has exactly this text.
pub fn look_up_verbatim<'a>(state: &'a State, submission: &Submission) -> Option<&'a Version> {
    state.versions(&submission.subject, Visible::Live).next_back().filter(|latest| {
        let stored = &latest.schema.definition;
        stored.schema == submission.definition.schema && stored.has_attachments_of(&submission.definition)
    })
}

impl<'a> Candidate<'a> {
    pub fn new(state: &'a State, submission: &'a Submission) -> Result<Self> {
        let mut definition = submission.definition.clone();
        for reference in definition.references.iter_mut().filter(|reference| reference.version == -1) {
            reference.version = state.target(reference)?.number;
        }
        let normalize = submission.normalize || state.config(Some(&submission.subject)).normalize == Some(true);
        if normalize {
            definition.references.sort();
            definition.references.dedup();
        }
        // The first reference with a name wins, so they must be in the order that is stored.
        let schema = state.parse(&definition)?;
        definition.schema = if normalize { schema.normalized() } else { schema.canonical().to_owned() };
        Ok(Self { summary: Summary::of(&schema), definition, schema, state, subject: &submission.subject, normalize })
    }

    pub fn validate(&self) -> Result<()> {
        self.schema.validate(self.normalize).map_err(Error::invalid_schema)
    }

    pub fn find(&self, visible: Visible) -> Option<&'a Version> {
        self.state.versions(self.subject, visible).rfind(|version| self.is(&version.schema))
    }

    /// The stored text may be in another registry's canonical form.
    pub fn is(&self, stored: &Stored) -> bool {
        // A file and the descriptor that was compiled from it spell type names differently.
        let compares_normalized = self.normalize || self.definition.schema_type == Format::Protobuf;
        let is_equivalent = |other: &Summary| {
            other.canonical == self.summary.canonical
                || (compares_normalized && other.normalized == self.summary.normalized)
        };
        stored.definition.has_attachments_of(&self.definition)
            && (stored.definition.schema == self.definition.schema
                || self.state.summary(stored).is_some_and(is_equivalent))
    }

    pub fn level(&self) -> Level {
        self.state.config(Some(self.subject)).compatibility_level.unwrap_or_default()
    }

    /// What keeps it from being the subject's next version.
    pub fn conflicts(&self) -> Result<Vec<String>> {
        let count = if self.level().is_transitive() { usize::MAX } else { 1 };
        for version in self.state.versions(self.subject, Visible::Live).rev().take(count) {
            let messages = self.conflicts_with(version)?;
            if !messages.is_empty() {
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    pub fn conflicts_with(&self, Version { number, schema, .. }: &Version) -> Result<Vec<String>> {
        if self.level() == Level::None {
            return Ok(Vec::new());
        }
        let old = self.state.parse(&schema.definition).map_err(|Error { code, message }| {
            code.error(format!("Cannot compare with version {number}; delete it, or set the level NONE. {message}"))
        })?;
        let found = self.level().check(&self.schema, &old);
        Ok(found.iter().take(MAX_MESSAGES).map(|conflict| format!("{conflict} (version {number})")).collect())
    }
}
