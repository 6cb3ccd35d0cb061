//! The subjects of the schema registry, their versions, and the differences between two versions.

pub mod changes;

use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};
use similar::TextDiff;
use vltava_admin::schemas::{Offers, find};
use vltava_schema::wire::SchemaId;
use vltava_schema_client::{Client, Definition, Version};

use super::{Paging, Reply};
use crate::Error;
use crate::sessions::User;

/// After this, the differences are correct but may not be the fewest.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub struct Wanted {
    name: String,
    /// The latest if absent.
    version: Option<i32>,
    /// The version to compare with: the previous one if absent, and none if 0.
    base: Option<i32>,
}

#[derive(Deserialize)]
pub struct Including {
    /// What is soft-deleted.
    #[serde(default)]
    deleted: bool,
}

#[derive(Deserialize)]
pub struct Identified {
    id: i32,
}

pub async fn subjects(
    user: User,
    Query(paging): Query<Paging>,
    Query(Including { deleted }): Query<Including>,
) -> Reply {
    let client = user.schemas()?;
    let (names, page) = paging.select(client.subjects(deleted).await?.into_iter().map(|name| (name, ())));
    let mut subjects = Vec::new();
    for (name, ()) in names {
        let (latest, is_deleted) = match find(&client, &name, Version::Latest, deleted).await {
            // It was deleted meanwhile.
            Err(error) if error.status() == Some(404) => continue,
            latest => latest?,
        };
        let format = latest.definition.format;
        let version = latest.version;
        let id = latest.id;
        subjects.push(json!({ "name": name, "format": format, "version": version, "id": id, "deleted": is_deleted }));
    }
    let level = client.global_compatibility().await.ok();
    let offers = Offers::of(&client, None).await?;
    Ok(Json(json!({ "subjects": subjects, "page": page, "compatibility": level, "offers": offers })))
}

pub async fn subject(
    user: User,
    Query(Wanted { name, version, base }): Query<Wanted>,
    Query(Including { deleted }): Query<Including>,
) -> Reply {
    let client = user.schemas()?;
    let (shown, is_deleted) = find(&client, &name, version.map_or(Version::Latest, Version::Number), deleted).await?;
    let versions = client.versions(&name, deleted).await?;
    // The chosen one may have been deleted since.
    let base = base.filter(|base| *base == 0 || versions.contains(base));
    let base =
        base.or_else(|| versions.iter().copied().rfind(|number| *number < shown.version)).filter(|base| *base > 0);
    let new = text(&client, &shown.definition).await?;
    let (old, base_references) = match base {
        Some(base) => {
            let (base, _) = find(&client, &name, Version::Number(base), deleted).await?;
            (text(&client, &base.definition).await?, base.definition.references)
        }
        None => (new.clone(), shown.definition.references.clone()),
    };
    Ok(Json(json!({
        "compatibility": client.compatibility(&name).await?,
        "offers": Offers::of(&client, Some(&name)).await?,
        "deleted": is_deleted,
        "versions": versions,
        "version": shown.version,
        "id": shown.id,
        "format": shown.definition.format,
        "references": shown.definition.references,
        "base": base,
        "base_references": base_references,
        "runs": differences(&old, &new),
    })))
}

pub async fn by_id(user: User, Query(Identified { id }): Query<Identified>) -> Reply {
    let client = user.schemas()?;
    let text = text(&client, &client.definition(SchemaId::Id(id)).await?).await?;
    Ok(Json(json!({ "text": text })))
}

/// Laid out in lines, or as it is stored if it or one of its references cannot be read.
async fn text(client: &Client, definition: &Definition) -> Result<String, Error> {
    let text = match client.parse(definition).await {
        Ok(schema) => schema.pretty(),
        Err(error) if error.is_retriable() => return Err(error.into()),
        Err(_) => definition.text.clone(),
    };
    Ok(format!("{}\n", text.trim_end()))
}

/// Runs of lines, as `[sign, text]`. The sign is `+`, `-` or a space.
fn differences(old: &str, new: &str) -> Value {
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(old, new);
    let changes: Vec<_> = diff.iter_all_changes().collect();
    let runs = changes.chunk_by(|first, second| first.tag() == second.tag());
    runs.map(|run| json!([run[0].tag().to_string(), run.iter().map(|line| line.value()).collect::<String>()])).collect()
}
