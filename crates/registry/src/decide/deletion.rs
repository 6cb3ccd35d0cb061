//! Soft deletion hides a version but keeps its id readable. Permanent deletion, which must follow it, removes both.

use super::{Decision, check_writable};
use crate::error::{Code, Result};
use crate::records::{Config, Record, VersionValue};
use crate::state::{State, Version, Visible, Which};

/// Responds with the version's number.
pub fn delete_version(state: &State, subject: &str, which: Which, is_permanent: bool) -> Result<Decision<i32>> {
    let visible = if which == Which::Latest && !is_permanent { Visible::Live } else { Visible::All };
    let version = state.version(subject, which, visible)?;
    let number = version.number;
    check_writable(state, Some(subject))?;
    let what = format!("Version {number} of subject '{subject}'");
    check_order(&what, version.is_deleted, is_permanent, [Code::VersionSoftDeleted, Code::VersionNotSoftDeleted])?;
    check_unreferenced(state, &what, subject, Some(number), is_permanent)?;
    let mut records = if is_permanent {
        vec![Record::HighestId(state.highest_id()), tombstone(version)]
    } else {
        vec![marked(version, true)]
    };
    if state.versions(subject, Visible::Live).all(|other| other.number == number) {
        let is_last = state.versions(subject, Visible::All).all(|other| other.number == number);
        records.extend(end_settings(state, subject, is_permanent && is_last));
    }
    Ok(Decision { records, response: number })
}

/// Responds with the numbers of the deleted versions.
pub fn delete_subject(state: &State, subject: &str, is_permanent: bool) -> Result<Decision<Vec<i32>>> {
    let last = state.version(subject, Which::Latest, Visible::All)?;
    check_writable(state, Some(subject))?;
    let what = format!("Subject '{subject}'");
    let is_deleted = state.versions(subject, Visible::Live).next().is_none();
    check_order(&what, is_deleted, is_permanent, [Code::SubjectSoftDeleted, Code::SubjectNotSoftDeleted])?;
    check_unreferenced(state, &what, subject, None, is_permanent)?;
    let affected = || state.versions(subject, if is_permanent { Visible::All } else { Visible::Live });
    let mut records = Vec::new();
    if is_permanent {
        records.push(Record::HighestId(state.highest_id()));
        records.extend(affected().map(tombstone));
    }
    // It covers the versions that are already deleted too, because compaction keeps only the subject's last such record.
    records.push(Record::DeleteSubject {
        subject: subject.to_owned(),
        last_version: (!is_permanent).then_some(last.number),
    });
    records.extend(end_settings(state, subject, is_permanent));
    Ok(Decision { records, response: affected().map(|version| version.number).collect() })
}

/// Makes soft-deleted versions live, all or none.
pub fn undelete(state: &State, versions: &[(String, i32)]) -> Result<Decision<()>> {
    let mut records = Vec::new();
    for (subject, number) in versions {
        check_writable(state, Some(subject))?;
        let version = state.version(subject, Which::Number(*number), Visible::All)?;
        records.extend(version.is_deleted.then(|| marked(version, false)));
    }
    Ok(Decision { records, response: () })
}

fn marked(version: &Version, deleted: bool) -> Record {
    let schema = &version.schema;
    let value = VersionValue {
        id: schema.id,
        guid: Some(schema.guid.to_string()),
        definition: schema.definition.clone(),
        deleted,
    };
    Record::Version { subject: version.subject.to_string(), version: version.number, value: Some(value) }
}

fn check_order(what: &str, is_deleted: bool, is_permanent: bool, [repeated, early]: [Code; 2]) -> Result<()> {
    match (is_deleted, is_permanent) {
        (true, false) => {
            Err(repeated.error(format!("{what} was soft deleted. Set permanent=true to delete it permanently.")))
        }
        (false, true) => Err(early.error(format!("{what} must be soft deleted before it is deleted permanently."))),
        _ => Ok(()),
    }
}

/// A soft-deleted schema still decodes records, so it keeps its references from permanent deletion.
fn check_unreferenced(state: &State, what: &str, subject: &str, number: Option<i32>, is_permanent: bool) -> Result<()> {
    let mut referrers = state.referrers(subject, number, if is_permanent { Visible::All } else { Visible::Live });
    let Some(referrer) = referrers.find(|other| number.is_some() || *other.subject != *subject) else { return Ok(()) };
    let id = referrer.schema.id;
    let how = if is_permanent { " permanently" } else { "" };
    Err(Code::Referenced.error(format!("{what} is referenced by the schema with id {id}. Delete that{how} first.")))
}

fn tombstone(version: &Version) -> Record {
    Record::Version { subject: version.subject.to_string(), version: version.number, value: None }
}

/// A subject's config and mode end with its last live version. Its message indexes last for as long as its ids decode records.
fn end_settings(state: &State, subject: &str, is_erased: bool) -> impl Iterator<Item = Record> {
    let old = state.own_config(Some(subject));
    let kept = old.and_then(Config::after_reset).filter(|_| !is_erased);
    let config = (old != kept.as_ref()).then(|| Record::Config(Some(subject.to_owned()), kept));
    config.into_iter().chain(state.own_mode(Some(subject)).map(|_| Record::Mode(Some(subject.to_owned()), None)))
}
