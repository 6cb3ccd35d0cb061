//! Gives a schema its id and its version.

use md5::{Digest as _, Md5};
use vltava_schema::Format;
use vltava_schema::limits::MAX_SCHEMA_BYTES;
use vltava_schema::wire::Guid;

use super::{Candidate, Decision, Submission, check_capacity, check_writable};
use crate::contexts;
use crate::definition::{Definition, Digest};
use crate::error::{Code, Error, Result};
use crate::limits::{MAX_ENTRIES, MAX_STORED_BYTES, MAX_VERSIONS_PER_SUBJECT};
use crate::records::{Mode, Record, VersionValue};
use crate::state::{State, Stored, Version, Visible, Which};

/// A version that exists, or will once its record is committed.
#[derive(Clone, Debug)]
pub struct Registered {
    pub id: i32,
    pub guid: Guid,
    pub version: i32,
    pub definition: Definition,
}

/// Registering a schema that the subject has changes nothing, and succeeds in every mode.
///
/// A version with disputed message indexes does not count, so that new records get an id that all clients read alike.
pub fn register(state: &State, submission: &Submission) -> Result<Decision<Registered>> {
    let subject = submission.subject.as_str();
    let candidate = Candidate::new(state, submission)?;
    // An update that returns to earlier metadata or rules must still become the latest version.
    let count = if submission.is_update { 1 } else { usize::MAX };
    let is_numbered = submission.id.is_some() || submission.version.is_some();
    let versions = || {
        state.versions(subject, Visible::Live).rev().take(count).filter(|version| {
            submission.id.is_none_or(|id| id == version.schema.id)
                && submission.version.is_none_or(|number| number == version.number)
        })
    };
    let is_inlined = candidate.definition.references.is_empty();
    let existing = versions()
        .find(|version| candidate.is(&version.schema) && (is_numbered || !candidate.settles(version)))
        .or_else(|| versions().find(|version| is_inlined && candidate.resembles(&version.schema)));
    if let Some(existing) = existing {
        return Ok(Decision { records: vec![], response: existing.into() });
    }
    check_writable(state, Some(subject))?;
    let refuse = |problem| Err(Code::NotPermitted.error(format!("Subject '{subject}' {problem}.")));
    candidate.check_stored_form()?;
    let new = match (state.mode(Some(subject)), submission.id) {
        (Mode::Import, Some(id)) => import(state, submission, candidate, id)?,
        (Mode::Import, None) => return refuse("is in import mode, so a schema needs an id"),
        (_, Some(_)) => return refuse("is not in import mode, so the registry chooses the id"),
        (_, None) => evolve(state, submission, candidate)?,
    };
    add(state, subject, new, false)
}

/// Imports a version as soft-deleted. That changes nothing for the subject's users, so it needs no mode `IMPORT`.
pub fn restore(state: &State, submission: &Submission) -> Result<Decision<Registered>> {
    let subject = submission.subject.as_str();
    let (Some(id), Some(number)) = (submission.id, submission.version) else {
        return Err(Code::Unprocessable.error("A restored schema needs its id and its version."));
    };
    check_writable(state, Some(subject))?;
    let new = import(state, submission, Candidate::new(state, submission)?, id)?;
    if state.version(subject, Which::Number(number), Visible::All).is_ok() {
        return Ok(Decision { records: vec![], response: new });
    }
    add(state, subject, new, true)
}

fn add(state: &State, subject: &str, new: Registered, deleted: bool) -> Result<Decision<Registered>> {
    check_limits(state, subject, &new.definition)?;
    let value =
        VersionValue { id: new.id, guid: Some(new.guid.to_string()), definition: new.definition.clone(), deleted };
    let record = Record::Version { subject: subject.to_owned(), version: new.version, value: Some(value) };
    Ok(Decision { records: vec![record], response: new })
}

fn evolve(state: &State, submission: &Submission, candidate: Candidate<'_>) -> Result<Registered> {
    let subject = &submission.subject;
    let version = next_version(state, subject)?;
    if submission.version.is_some_and(|wanted| wanted != version) {
        return Err(Error::invalid_schema(format_args!("the next version of subject '{subject}' is {version}")));
    }
    candidate.validate()?;
    for reference in &candidate.definition.references {
        let live = state.version(&reference.subject, Which::Number(reference.version), Visible::Live);
        live.map_err(|_| Error::unresolved(reference))?;
        if let Some(target) = state.alias(&reference.subject) {
            let name = &reference.name;
            return Err(Error::invalid_schema(format_args!("the reference '{name}' names an alias; use '{target}'")));
        }
    }
    let conflicts = candidate.conflicts()?;
    if !conflicts.is_empty() {
        return Err(Code::Incompatible.error(format!(
            "Schema being registered is incompatible with an earlier schema for subject '{subject}' at level {}: {}",
            candidate.level(),
            conflicts.join("; ")
        )));
    }
    let mut definition = candidate.definition;
    // A serializer that registers a new version must not drop the subject's rules, such as a field's encryption.
    if let Ok(latest) = state.version(subject, Which::Latest, Visible::Live) {
        definition.inherit_contract(&latest.schema.definition);
    }
    let digest = definition.digest();
    let mut in_context = state.with_digest(digest).filter(|stored| *stored.context == *contexts::of(subject));
    if let Some(same) = in_context.find(|stored| stored.definition == definition && state.suits(stored, subject)) {
        return Ok(Registered::new(same, version));
    }
    let id = state.highest_id().checked_add(1).ok_or_else(|| Code::NotPermitted.error("All schema ids are used."))?;
    Ok(Registered { id, guid: new_guid(state, subject, id, digest), version, definition })
}

/// A record may name its schema by the GUID, so other message indexes need another one.
fn new_guid(state: &State, subject: &str, id: i32, digest: Digest) -> Guid {
    if state.with_digest(digest).all(|other| state.suits(other, subject)) {
        return Guid(digest);
    }
    Guid(
        Md5::new_with_prefix(digest)
            .chain_update(id.to_be_bytes())
            .chain_update(contexts::of(subject))
            .finalize()
            .into(),
    )
}

fn import(state: &State, submission: &Submission, candidate: Candidate<'_>, id: i32) -> Result<Registered> {
    let subject = &submission.subject;
    let taken = |what: String| Err(Code::NotPermitted.error(format!("{what} already belongs to another schema.")));
    let version = submission.version.map_or_else(|| next_version(state, subject), Ok)?;
    if state.version(subject, Which::Number(version), Visible::All).is_ok_and(|old| old.schema.id != id) {
        return taken(format!("Version {version} of subject '{subject}'"));
    }
    let context = contexts::of(subject);
    let unsuited = |what: String| {
        Err(Code::NotPermitted.error(format!("{what} has other messageIndexes than subject '{subject}'.")))
    };
    if let Some(stored) = state.schema(context, id) {
        if !state.suits(stored, subject) {
            return unsuited(format!("The id {id}"));
        }
        return if candidate.is(stored) { Ok(Registered::new(stored, version)) } else { taken(format!("The id {id}")) };
    }
    let is_conflict = |other: &Stored| *other.context == *context && !candidate.is(other);
    if let Some(guid) = submission.guid.filter(|guid| state.with_digest(guid.0).any(|other| is_conflict(other))) {
        return taken(format!("The GUID {guid}"));
    }
    let is_unsuited =
        |guid: &Guid| state.with_digest(guid.0).any(|other| other.guid == *guid && !state.suits(other, subject));
    if let Some(guid) = submission.guid.filter(is_unsuited) {
        return unsuited(format!("The GUID {guid}"));
    }
    // The source's GUID is a digest of the source's text, so that text is kept. Base64 has neither of these characters.
    let given = &submission.definition.schema;
    let mut definition = candidate.definition;
    if !submission.normalize && (definition.schema_type != Format::Protobuf || given.contains([';', '{'])) {
        definition.schema.clone_from(given);
    }
    let guid = submission.guid.unwrap_or_else(|| new_guid(state, subject, id, definition.digest()));
    Ok(Registered { id, guid, version, definition })
}

fn next_version(state: &State, subject: &str) -> Result<i32> {
    let last = state.versions(subject, Visible::All).next_back().map_or(0, |version| version.number);
    last.checked_add(1).ok_or_else(|| Code::NotPermitted.error("All version numbers of the subject are used."))
}

fn check_limits(state: &State, subject: &str, definition: &Definition) -> Result<()> {
    if definition.schema.len() > MAX_SCHEMA_BYTES {
        return Err(Error::invalid_schema(format_args!("its canonical form exceeds {MAX_SCHEMA_BYTES} bytes")));
    }
    let usage = state.usage();
    check_capacity(usage.versions + 1, MAX_ENTRIES, "versions")?;
    check_capacity(usage.bytes + definition.bytes(), MAX_STORED_BYTES, "bytes of schemas")?;
    check_capacity(
        state.versions(subject, Visible::All).count() + 1,
        MAX_VERSIONS_PER_SUBJECT,
        "versions of one subject",
    )
}

impl Registered {
    fn new(stored: &Stored, version: i32) -> Self {
        Self { id: stored.id, guid: stored.guid, version, definition: stored.definition.clone() }
    }
}

impl From<&Version> for Registered {
    fn from(version: &Version) -> Self {
        Self::new(&version.schema, version.number)
    }
}
