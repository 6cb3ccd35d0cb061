//! `/subjects`: registering, finding and deleting versions.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::Path;
use vltava_acl::Operation;

use super::output::{VersionBody, formatted, listing, verbatim};
use super::{Call, Reply, input, reply};
use crate::contexts;
use crate::decide::{self, Decision, Found, Registered, Submission};
use crate::error::{Code, Result};
use crate::reader::Snapshot;
use crate::state::{State, Version, Visible, Which};

/// A subject and a version.
type VersionPath = Path<(String, String)>;

pub async fn list(call: Call) -> Reply {
    call.compute(|call, state| {
        let visible = call.query.visible()?;
        let prefix = call.subject_prefix();
        let mut subjects: Vec<&str> = state.matching(&prefix, visible).map(|each| &*each.subject).collect();
        subjects.dedup();
        let is_live = |subject| state.versions(subject, Visible::Live).next().is_some();
        subjects.retain(|subject| call.may_read(subject) && (visible != Visible::Deleted || !is_live(*subject)));
        listing(call, &call.query.page(subjects)?)
    })
    .await
}

/// The default context, and those with a readable subject.
pub async fn contexts(call: Call) -> Reply {
    call.compute(|call, state| {
        let is_listed = |context: &str| {
            context != contexts::DEFAULT
                && state.matching(context, Visible::All).any(|each| call.may_read(&each.subject))
        };
        let named = state.contexts().map(|context| &**context).filter(|context| is_listed(context));
        listing(call, &call.query.page([contexts::DEFAULT].into_iter().chain(named).map(contexts::name))?)
    })
    .await
}

/// The changes that the ACLs allow this user. Confluent's API has no such route.
pub async fn operations(call: Call, Path(subject): Path<String>) -> Reply {
    let subject = call.subject(&subject, Operation::Describe)?;
    let changes = [Operation::Write, Operation::Delete, Operation::AlterConfigs].into_iter();
    reply(&Vec::from_iter(changes.filter(|operation| call.allows(*operation, Some(&subject))).map(Operation::name)))
}

pub async fn versions(call: Call, Path(subject): Path<String>) -> Reply {
    let subject = call.subject(&subject, Operation::Describe)?;
    let visible = call.query.visible()?;
    let sign_of_deleted = if call.query.flag("deletedAsNegative")? { -1 } else { 1 };
    let state = &call.reader().current().await?.state;
    let subject = call.resolve(state, &subject, Operation::Describe)?;
    state.version(&subject, Which::Latest, if visible == Visible::Live { visible } else { Visible::All })?;
    let number = |version: &Version| i64::from(version.number) * if version.is_deleted { sign_of_deleted } else { 1 };
    reply(&call.query.page(state.versions(&subject, visible).map(number))?)
}

pub async fn version(call: Call, path: VersionPath) -> Reply {
    let (snapshot, version) = find(&call, path).await?;
    describe(&call, &snapshot, &version).await
}

pub async fn text(call: Call, path: VersionPath) -> Reply {
    let (snapshot, version) = find(&call, path).await?;
    let stored = &version.schema;
    Ok(verbatim(formatted(&call, &snapshot, &stored.context, stored.id, stored.definition.clone()).await?.schema))
}

pub async fn referenced_by(call: Call, Path((subject, version)): VersionPath) -> Reply {
    let subject = call.subject(&subject, Operation::Describe)?;
    let which = input::version(&version)?;
    call.compute(move |call, state| {
        let subject = call.resolve(state, &subject, Operation::Describe)?;
        let number =
            state.version(&subject, which, if which == Which::Latest { Visible::Live } else { Visible::All })?.number;
        let referrers = state.referrers(&subject, Some(number), call.query.visible()?);
        let referrers = referrers.filter(|referrer| call.may_read(&referrer.subject));
        reply(&call.query.page(referrers.map(|referrer| referrer.schema.id).collect::<BTreeSet<_>>())?)
    })
    .await
}

/// The latest version whose metadata has the properties that the pairs of `key` and `value` give.
pub async fn with_metadata(call: Call, Path(subject): Path<String>) -> Reply {
    let subject = call.subject(&subject, Operation::Describe)?;
    let query = |state: &State| {
        let subject = call.resolve(state, &subject, Operation::Describe)?;
        let found = state.versions(&subject, call.query.visible()?).rfind(|version| {
            let properties =
                version.schema.definition.metadata.as_ref().and_then(|metadata| metadata.get("properties"));
            let mut wanted = call.query.all("key").zip(call.query.all("value"));
            properties.is_some_and(|properties| wanted.all(|(key, value)| properties[key] == value))
        });
        found.cloned().ok_or_else(|| Code::SchemaNotFound.error("Schema not found"))
    };
    let (snapshot, version) = call.reader().find_latest(query).await?;
    describe(&call, &snapshot, &version).await
}

pub async fn look_up(call: Call, Path(subject): Path<String>) -> Reply {
    let submission = call.submission(&subject)?;
    let visible = call.query.visible()?;
    let mut snapshot = call.reader().recent().await;
    let mut found = search(&call, &snapshot, &submission, Operation::Describe, visible).await;
    // A version that was registered since then takes precedence over a deleted or a similar one.
    if !found.as_ref().is_ok_and(|found| found.is_exact && !found.version.is_deleted) {
        match call.reader().current().await {
            Ok(current) => {
                found = search(&call, &current, &submission, Operation::Describe, visible).await;
                snapshot = current;
            }
            Err(_) if found.as_ref().is_ok_and(|found| !found.version.is_deleted) => {}
            Err(error) => return Err(error),
        }
    }
    describe(&call, &snapshot, &found?.version).await
}

pub async fn register(call: Call, Path(subject): Path<String>) -> Reply {
    call.subject(&subject, Operation::Write)?;
    let submission = call.submission(&subject)?;
    let mut substitute = None;
    if submission.id.is_some() {
        // All subjects share the ids, and the highest one would end all registrations.
        call.authorize(Operation::AlterConfigs, None)?;
    } else if submission.version.is_none() && !submission.definition.schema.trim().is_empty() {
        // Serializers register at each start. That must not wait for changes, or fail while the log has no leader.
        let snapshot = call.reader().recent().await;
        match search(&call, &snapshot, &submission, Operation::Write, Visible::Live).await {
            Ok(Found { version, is_exact: true }) => return describe(&call, &snapshot, &version).await,
            Ok(Found { version, is_exact: false }) => substitute = Some((snapshot, version)),
            Err(_) => {}
        }
    }
    let user = call.without_body();
    let decide = move |state: &State| {
        let submission = user.complete(state, &submission, Operation::Write)?;
        user.authorize_references(state, [&submission.definition])?;
        let decision = decide::register(state, &submission);
        if decision.as_ref().is_err_and(|error| error.code == Code::Incompatible) {
            user.authorize_conflicts(state, &submission.subject)?;
        }
        decision.map(|Decision { records, response }| Decision {
            records,
            response: (submission.subject.clone(), response),
        })
    };
    match (call.change(decide).await, substitute) {
        (Ok((subject, registered)), _) => respond(&call, &call.reader().last(), &subject, registered, false).await,
        (Err(error), Some((snapshot, version)))
            if matches!(error.code, Code::Incompatible | Code::NotPermitted | Code::Unavailable | Code::Busy) =>
        {
            describe(&call, &snapshot, &version).await
        }
        (Err(error), _) => Err(error),
    }
}

pub async fn restore(call: Call, Path(subject): Path<String>) -> Reply {
    call.subject(&subject, Operation::Write)?;
    call.authorize(Operation::AlterConfigs, None)?;
    let submission = call.submission(&subject)?;
    let user = call.without_body();
    let decide = move |state: &State| {
        let submission = user.complete(state, &submission, Operation::Write)?;
        user.authorize_references(state, [&submission.definition])?;
        let Decision { records, response } = decide::restore(state, &submission)?;
        Ok(Decision { records, response: serde_json::json!({ "id": response.id, "version": response.version }) })
    };
    reply(&call.change(decide).await?)
}

pub async fn undelete(call: Call) -> Reply {
    call.authorize(Operation::AlterConfigs, None)?;
    let named: BTreeSet<(String, i32)> = input::json(&call.body, Code::Unprocessable)?;
    let versions = named.iter().map(|(subject, number)| Ok((call.subject(subject, Operation::Write)?, *number)));
    let versions = versions.collect::<Result<Vec<_>>>()?;
    call.change(move |state: &State| decide::undelete(state, &versions)).await?;
    reply(&named)
}

pub async fn delete(call: Call, Path(subject): Path<String>) -> Reply {
    let subject = call.subject(&subject, Operation::Delete)?;
    let is_permanent = call.query.flag("permanent")?;
    let user = call.without_body();
    let decide = move |state: &State| {
        decide::delete_subject(state, &user.resolve(state, &subject, Operation::Delete)?, is_permanent)
    };
    reply(&call.change(decide).await?)
}

pub async fn delete_version(call: Call, Path((subject, version)): VersionPath) -> Reply {
    let subject = call.subject(&subject, Operation::Delete)?;
    let is_permanent = call.query.flag("permanent")?;
    let which = input::version(&version)?;
    let user = call.without_body();
    let decide = move |state: &State| {
        decide::delete_version(state, &user.resolve(state, &subject, Operation::Delete)?, which, is_permanent)
    };
    reply(&call.change(decide).await?)
}

async fn find(call: &Call, Path((subject, version)): VersionPath) -> Result<(Arc<Snapshot>, Version)> {
    let subject = call.subject(&subject, Operation::Describe)?;
    let which = input::version(&version)?;
    let visible = call.query.visible()?;
    let query =
        |state: &State| state.version(&call.resolve(state, &subject, Operation::Describe)?, which, visible).cloned();
    if which == Which::Latest { call.reader().find_latest(query).await } else { call.reader().find(query).await }
}

async fn search(
    call: &Call,
    snapshot: &Arc<Snapshot>,
    submission: &Arc<Submission>,
    operation: Operation,
    visible: Visible,
) -> Result<Found> {
    let subject = call.resolve(&snapshot.state, &submission.subject, operation)?;
    if subject == submission.subject
        && let Some(version) = decide::look_up_verbatim(&snapshot.state, submission).filter(|found| visible.has(found))
    {
        return Ok(Found { version: version.clone(), is_exact: true });
    }
    let user = call.without_body();
    let snapshot = Arc::clone(snapshot);
    let submission = Arc::clone(submission);
    let look_up = move || {
        let submission = user.complete(&snapshot.state, &submission, operation)?;
        user.authorize_references(&snapshot.state, [&submission.definition])?;
        decide::look_up(&snapshot.state, &submission, visible)
    };
    call.registry.0.workers.run(look_up).await
}

async fn describe(call: &Call, snapshot: &Arc<Snapshot>, version: &Version) -> Reply {
    respond(call, snapshot, &version.subject, version.into(), version.is_deleted).await
}

async fn respond(
    call: &Call,
    snapshot: &Arc<Snapshot>,
    subject: &str,
    registered: Registered,
    is_deleted: bool,
) -> Reply {
    let definition = formatted(call, snapshot, contexts::of(subject), registered.id, registered.definition).await?;
    reply(&VersionBody::new(subject, Registered { definition, ..registered }, is_deleted))
}
