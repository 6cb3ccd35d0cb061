//! Compares a submitted schema with a subject's versions.

use vltava_schema::wire::Guid;
use vltava_schema::{Format, Level, Schema};

use crate::contexts;
use crate::definition::{Definition, Summary};
use crate::error::{Code, Error, Result};
use crate::records::MessageIndexes;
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
    /// It has the latest version's text, with other metadata or rules.
    pub is_update: bool,
}

/// The result of a lookup.
pub struct Found {
    pub version: Version,
    /// If not, a registration tries to add a version that suits the submission better.
    pub is_exact: bool,
}

/// A parsed submission.
pub struct Candidate<'a> {
    /// In the form that is stored.
    pub definition: Definition,
    schema: Schema,
    state: &'a State,
    submission: &'a Submission,
    summary: Summary,
    normalize: bool,
}

/// The newest version with the submitted schema, or else with one that can stand in for it.
pub fn look_up(state: &State, submission: &Submission, visible: Visible) -> Result<Found> {
    state.version(&submission.subject, Which::Latest, visible)?;
    let candidate = Candidate::new(state, submission)?;
    let versions = || state.versions(&submission.subject, visible);
    if let Some(version) = versions().rfind(|version| candidate.is(&version.schema)) {
        return Ok(Found { version: version.clone(), is_exact: !candidate.settles(version) });
    }
    if let Some(version) = versions().rfind(|version| candidate.resembles(&version.schema)) {
        return Ok(Found { version: version.clone(), is_exact: candidate.definition.references.is_empty() });
    }
    match versions().rfind(|version| candidate.equals_without_map_entries(&version.schema)) {
        // Serializers look up an imported file by its path only for its version, and write no record with its id.
        Some(version) if submission.subject.ends_with(".proto") => {
            Ok(Found { version: version.clone(), is_exact: false })
        }
        Some(Version { number, .. }) => Err(Code::SchemaNotFound.error(format!(
            "Schema not found. Version {number} differs only in whether message indexes count map entries, so records \
             of a nested message would be misread under its id. Register the schema as this client sends it, for \
             example with auto.register.schemas=true, or use the normalize.schemas of that version's writers."
        ))),
        None => Err(Code::SchemaNotFound.error("Schema not found")),
    }
}

/// The usual case of [`look_up`], which needs no parser: the latest version has exactly this text.
pub fn look_up_verbatim<'a>(state: &'a State, submission: &Submission) -> Option<&'a Version> {
    state.versions(&submission.subject, Visible::Live).next_back().filter(|latest| {
        let stored = &latest.schema.definition;
        let wanted = &submission.definition;
        stored.schema == wanted.schema
            && stored.has_contract_of(wanted)
            && stored.has_references_of(wanted)
            && !submission.may_omit_map_entries()
    })
}

impl Submission {
    /// What it means under `subject`, which is its own or that one's alias. `None` if that is what it says.
    pub fn completed(&self, state: &State, subject: String) -> Option<Self> {
        let Definition { metadata, rule_set, .. } = &self.definition;
        let lacks_only_text = self.definition.lacks_only_text();
        if subject == self.subject && contexts::of(&subject) == contexts::DEFAULT && !lacks_only_text {
            return None;
        }
        let mut complete = Self { subject, ..self.clone() };
        complete.definition.qualify_references(contexts::of(&complete.subject));
        if lacks_only_text && let Ok(latest) = state.version(&complete.subject, Which::Latest, Visible::Live) {
            let latest = &latest.schema;
            complete.definition =
                Definition { metadata: metadata.clone(), rule_set: rule_set.clone(), ..latest.definition.clone() };
            complete.definition.inherit_contract(&latest.definition);
            state.settle_indexes(&latest.context, latest.id, &mut complete.definition);
            complete.is_update = true;
        }
        Some(complete)
    }

    /// Whether [`Submission::omits_map_entries`] can hold. Needs no parser. A descriptor in Base64 has no brace.
    fn may_omit_map_entries(&self) -> bool {
        self.normalize
            && self.id.is_none()
            && !self.is_update
            && self.definition.may_have_map()
            && self.definition.schema.contains('{')
    }

    /// Java's serializer spells out map entries, but if it asks for normalization, it does not count them in its records.
    /// A text exactly as this registry prints it was served, and keeps its indexes.
    fn omits_map_entries(&self, parsed: &Schema) -> bool {
        let text = self.definition.schema.as_str();
        self.may_omit_map_entries()
            && !parsed.hides_map_entries()
            && text != parsed.canonical()
            && text != parsed.normalized()
    }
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
        let mut schema = state.parse(&definition)?;
        if submission.omits_map_entries(&schema)
            && let Some(text) = schema.with_map_entries_last(false)
        {
            definition.schema = text;
            schema = state.parse(&definition)?;
        }
        definition.schema = if normalize { schema.normalized() } else { schema.canonical().to_owned() };
        Ok(Self { summary: Summary::of(&schema), definition, schema, state, submission, normalize })
    }

    /// Protobuf is stored as the registry prints it, which is not the text that was parsed.
    pub fn check_stored_form(&self) -> Result<()> {
        if self.definition.schema_type != Format::Protobuf
            || self.definition.schema == self.submission.definition.schema
        {
            return Ok(());
        }
        self.state.parse(&self.definition).map(drop).map_err(|Error { code, message }| {
            code.error(format!("The schema parses, but not in the form in which it would be stored. {message}"))
        })
    }

    pub fn validate(&self) -> Result<()> {
        self.schema.validate(self.normalize).map_err(Error::invalid_schema)
    }

    /// The stored text may be in another registry's canonical form.
    pub fn is(&self, stored: &Stored) -> bool {
        let theirs = &stored.definition;
        let ours = &self.definition;
        if !theirs.has_contract_of(ours) || !theirs.has_references_of(ours) {
            return false;
        }
        let is_imported_again = self.submission.id.is_some() && theirs.schema == self.submission.definition.schema;
        if theirs.schema == ours.schema || is_imported_again {
            return true;
        }
        let Some(other) = self.state.summary(stored) else { return false };
        // A file and the descriptor that was compiled from it spell type names differently.
        let compares_normalized = self.normalize || ours.schema_type == Format::Protobuf;
        let is_equal = other.canonical == self.summary.canonical
            || (compares_normalized && other.normalized == self.summary.normalized);
        if !other.hides_map_entries {
            return is_equal;
        }
        match self.state.message_indexes(&stored.context, stored.id) {
            Some(MessageIndexes::Compiled) => is_equal,
            Some(MessageIndexes::Declared) => other.as_declared == self.summary.normalized,
            None => is_equal || other.as_declared == self.summary.normalized,
        }
    }

    /// Whether clients disagree about the message indexes of this equal schema, and would not about the candidate's.
    /// A referenced version stays, because serializers find its referrers by its number.
    pub fn settles(&self, version: &Version) -> bool {
        let stored = &version.schema;
        !self.schema.hides_map_entries()
            && self.state.hides_map_entries(stored)
            && self.state.message_indexes(&stored.context, stored.id).is_none()
            && self.state.referrers(&version.subject, Some(version.number), Visible::All).next().is_none()
    }

    /// Whether they differ only in which Avro types are references. A generated Java class has none.
    pub fn resembles(&self, stored: &Stored) -> bool {
        !stored.definition.has_references_of(&self.definition)
            && stored.definition.has_contract_of(&self.definition)
            && self.summary.essence.is_some()
            && self.state.summary(stored).is_some_and(|other| other.essence == self.summary.essence)
    }

    /// Whether they are equal Protobuf files apart from the positions of map entries.
    fn equals_without_map_entries(&self, stored: &Stored) -> bool {
        stored.definition.may_have_map()
            && stored.definition.has_contract_of(&self.definition)
            && stored.definition.has_references_of(&self.definition)
            && self.state.summary(stored).is_some_and(|other| other.as_declared == self.summary.as_declared)
    }

    pub fn level(&self) -> Level {
        self.state.config(Some(&self.submission.subject)).compatibility_level.unwrap_or_default()
    }

    /// What keeps it from being the subject's next version.
    pub fn conflicts(&self) -> Result<Vec<String>> {
        let count = if self.level().is_transitive() { usize::MAX } else { 1 };
        let versions = self.state.versions(&self.submission.subject, Visible::Live).rev();
        for version in versions.filter(|version| self.shares_group_with(&version.schema.definition)).take(count) {
            let messages = self.conflicts_with(version)?;
            if !messages.is_empty() {
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    /// Without metadata, it is in the group of the latest version, whose metadata it will inherit.
    fn shares_group_with(&self, other: &Definition) -> bool {
        let subject = &self.submission.subject;
        let Some(property) = self.state.config(Some(subject)).compatibility_group else { return true };
        let own = match self.state.versions(subject, Visible::Live).next_back() {
            Some(latest) if self.definition.metadata.is_none() => &latest.schema.definition,
            _ => &self.definition,
        };
        own.property(&property) == other.property(&property)
    }

    pub fn conflicts_with(&self, Version { number, schema, .. }: &Version) -> Result<Vec<String>> {
        if self.level() == Level::None || !self.shares_group_with(&schema.definition) {
            return Ok(Vec::new());
        }
        let old = self.state.parse(&schema.definition).map_err(|Error { code, message }| {
            code.error(format!("Cannot compare with version {number}; delete it, or set the level NONE. {message}"))
        })?;
        let found = self.level().check(&self.schema, &old);
        Ok(found.iter().take(MAX_MESSAGES).map(|conflict| format!("{conflict} (version {number})")).collect())
    }
}
