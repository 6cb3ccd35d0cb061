//! The subjects of the schema registry, their versions, and the differences between two versions.

use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};
use similar::TextDiff;
use vltava_schema_client::{Client, Registered, Version};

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

pub async fn subjects(user: User, Query(paging): Query<Paging>) -> Reply {
    let client = user.schemas()?;
    let (names, page) = paging.select(client.subjects(false).await?.into_iter().map(|name| (name, ())));
    let mut subjects = Vec::new();
    for (name, ()) in names {
        let latest = match client.version(&name, Version::Latest).await {
            // It was deleted meanwhile.
            Err(error) if error.status() == Some(404) => continue,
            latest => latest?,
        };
        subjects.push(
            json!({ "name": name, "format": latest.definition.format, "version": latest.version, "id": latest.id }),
        );
    }
    Ok(Json(json!({ "subjects": subjects, "page": page })))
}

pub async fn subject(user: User, Query(Wanted { name, version, base }): Query<Wanted>) -> Reply {
    let client = user.schemas()?;
    let shown = client.version(&name, version.map_or(Version::Latest, Version::Number)).await?;
    let versions = client.versions(&name, false).await?;
    // The chosen one may have been deleted since.
    let base = base.filter(|base| *base == 0 || versions.contains(base));
    let base =
        base.or_else(|| versions.iter().copied().rfind(|number| *number < shown.version)).filter(|base| *base > 0);
    let new = text(&client, &shown).await?;
    let (old, base_references) = match base {
        Some(base) => {
            let base = client.version(&name, Version::Number(base)).await?;
            (text(&client, &base).await?, base.definition.references)
        }
        None => (new.clone(), shown.definition.references.clone()),
    };
    Ok(Json(json!({
        "compatibility": client.compatibility(&name).await?,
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

/// Laid out in lines, or as it is stored if it or one of its references cannot be read.
async fn text(client: &Client, version: &Registered) -> Result<String, Error> {
    let text = match client.parse(&version.definition).await {
        Ok(schema) => schema.pretty(),
        Err(error) if error.is_retriable() => return Err(error.into()),
        Err(_) => version.definition.text.clone(),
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
