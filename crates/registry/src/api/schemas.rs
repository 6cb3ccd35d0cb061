//! `/schemas`: schemas by id. A user may read one if any subject that has it is readable.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::Path;
use serde::Serialize;
use serde_json::json;
use vltava_acl::Operation;
use vltava_schema::wire::SchemaId;

use super::output::{VersionBody, formatted, listing, verbatim};
use super::{Call, Reply, input, reply};
use crate::contexts;
use crate::decide::Registered;
use crate::definition::Definition;
use crate::error::{Code, Error, Result};
use crate::reader::Snapshot;
use crate::state::{State, Stored, Version};

/// The schemas in one listing.
const MAX_LISTED_BYTES: usize = 32 << 20;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SchemaBody<'a> {
    guid: String,
    #[serde(flatten)]
    definition: &'a Definition,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_id: Option<i32>,
}

pub async fn list(call: Call) -> Reply {
    call.compute(|call, state| {
        let visible = call.query.visible()?;
        let is_latest_only = call.query.flag("latestOnly")?;
        let is_latest = |version: &Version| {
            state.versions(&version.subject, visible).next_back().is_some_and(|latest| latest.number == version.number)
        };
        let prefix = call.subject_prefix();
        let all = state.matching(&prefix, visible);
        let page =
            call.query.page(all.filter(|each| call.may_read(&each.subject) && (!is_latest_only || is_latest(each))))?;
        if page.iter().map(|version| version.schema.definition.bytes()).sum::<usize>() > MAX_LISTED_BYTES {
            return Err(Code::Unprocessable
                .error(format!("These schemas exceed {MAX_LISTED_BYTES} bytes. Use offset and limit.")));
        }
        let bodies = page.into_iter().map(|each| {
            let mut registered = Registered::from(each);
            state.settle_indexes(&each.schema.context, registered.id, &mut registered.definition);
            VersionBody::new(&each.subject, registered, each.is_deleted)
        });
        listing(call, &bodies.collect::<Vec<_>>())
    })
    .await
}

pub async fn by_id(call: Call, Path(id): Path<String>) -> Reply {
    describe(&call, parse_id(&id)?).await
}

pub async fn by_guid(call: Call, Path(guid): Path<String>) -> Reply {
    describe(&call, parse_guid(&guid)?).await
}

pub async fn ids_of_guid(call: Call, Path(guid): Path<String>) -> Reply {
    let guid = parse_guid(&guid)?;
    let (snapshot, _) = find(&call, guid).await?;
    let mut all = snapshot.state.schemas(&call.context, guid);
    all.retain(|stored| is_readable(&call, &snapshot.state, stored));
    reply(&Vec::from_iter(
        all.iter().map(|stored| json!({ "context": contexts::name(&stored.context), "id": stored.id })),
    ))
}

pub async fn text(call: Call, Path(id): Path<String>) -> Reply {
    let (snapshot, stored) = find_unambiguous(&call, parse_id(&id)?).await?;
    Ok(verbatim(formatted(&call, &snapshot, &stored.context, stored.id, stored.definition.clone()).await?.schema))
}

pub async fn subjects(call: Call, Path(id): Path<String>) -> Reply {
    let uses = uses(&call, &id).await?;
    reply(&call.query.page(uses.iter().map(|version| &*version.subject).collect::<BTreeSet<_>>())?)
}

pub async fn versions(call: Call, Path(id): Path<String>) -> Reply {
    let uses = uses(&call, &id).await?;
    reply(
        &call
            .query
            .page(uses.iter().map(|version| json!({ "subject": *version.subject, "version": version.number })))?,
    )
}

async fn describe(call: &Call, id: SchemaId) -> Reply {
    let (snapshot, stored) = find_unambiguous(call, id).await?;
    let max_id =
        if call.query.flag("fetchMaxId")? { Some(call.reader().current().await?.state.highest_id()) } else { None };
    let definition = formatted(call, &snapshot, &stored.context, stored.id, stored.definition.clone()).await?;
    reply(&SchemaBody { guid: stored.guid.to_string(), definition: &definition, max_id })
}

async fn uses(call: &Call, id: &str) -> Result<Vec<Version>> {
    let stored = find(call, parse_id(id)?).await?.1;
    let visible = call.query.visible()?;
    call.compute(move |call, state| {
        Ok(state
            .uses(&stored.context, stored.id)
            .filter(|each| visible.has(each) && call.may_read(&each.subject))
            .cloned()
            .collect())
    })
    .await
}

/// A guess could decode a record into wrong values.
async fn find_unambiguous(call: &Call, id: SchemaId) -> Result<(Arc<Snapshot>, Arc<Stored>)> {
    let (snapshot, stored) = find(call, id).await?;
    if snapshot.state.is_ambiguous(&stored) {
        return Err(Code::NotPermitted.error(format!(
            "_schemas gives the id {0} to different schemas. Permanently delete the wrong ones of /schemas/ids/{0}/versions.",
            stored.id
        )));
    }
    Ok((snapshot, stored))
}

async fn find(call: &Call, id: SchemaId) -> Result<(Arc<Snapshot>, Arc<Stored>)> {
    // The subject only selects a context.
    let subject = input::scope(&call.context, call.query.get("subject").unwrap_or_default())?;
    let readable = |state: &State| {
        let context = match id {
            SchemaId::Id(id) => state.context_of_id(id, &subject),
            SchemaId::Guid(_) => contexts::of(&subject).into(),
        };
        let all = state.schemas(&context, id);
        all.first().ok_or_else(|| not_found(&id.to_string()))?;
        let found = all.into_iter().find(|stored| is_readable(call, state, stored));
        found.cloned().ok_or_else(|| Code::Forbidden.error(""))
    };
    let mut found = call.reader().find(readable).await;
    // If the subject lacks the id, a recent import may have given it to a subject of that name in another context.
    if let (SchemaId::Id(id), Ok((snapshot, _))) = (id, &found)
        && !contexts::is_context(&subject)
        && snapshot.state.uses_in(id, &subject).next().is_none()
    {
        found = call.reader().find_latest(readable).await;
    }
    if found.as_ref().is_err_and(|error| error.code == Code::Forbidden) {
        call.deny(Operation::Describe, &format!("every subject of schema {id}"))?;
    }
    found
}

fn is_readable(call: &Call, state: &State, stored: &Stored) -> bool {
    state.uses(&stored.context, stored.id).any(|version| call.may_read(&version.subject))
}

fn parse_id(text: &str) -> Result<SchemaId> {
    text.parse().map(SchemaId::Id).map_err(|_| not_found(text))
}

fn parse_guid(text: &str) -> Result<SchemaId> {
    text.parse().map(SchemaId::Guid).map_err(|_| not_found(text))
}

fn not_found(id: &str) -> Error {
    Code::SchemaNotFound.error(format!("Schema {id} not found"))
}
