//! Registering and deleting schemas, each after a preview, and setting compatibility levels.

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::schemas::{self, Checked};
use vltava_schema::{Format, Level};
use vltava_schema_client::{Client, Definition, Version};

use crate::Error;
use crate::api::{Reply, done};
use crate::sessions::User;

#[derive(Deserialize)]
pub struct Candidate {
    name: String,
    format: Format,
    text: String,
    /// Each is a name, and `SUBJECT` or `SUBJECT:VERSION`.
    references: Vec<(String, String)>,
    normalize: bool,
}

#[derive(Deserialize)]
pub struct Compatibility {
    /// Null sets the level of all subjects that have none of their own.
    #[serde(deserialize_with = "Option::deserialize")]
    name: Option<String>,
    level: Level,
}

#[derive(Deserialize)]
pub struct Deletion {
    name: String,
    /// All if absent.
    version: Option<i32>,
    permanent: bool,
}

#[derive(Deserialize)]
pub struct Confirmed {
    #[serde(flatten)]
    deletion: Deletion,
    /// The name again, as the user typed it.
    confirmation: String,
    /// From the preview.
    versions: Vec<i32>,
}

pub async fn check(user: User, Json(new): Json<Candidate>) -> Reply {
    let client = user.schemas()?;
    let Checked { problems, is_new_subject, existing_version } =
        schemas::check(&client, &new.name, &new.definition(&client).await?, new.normalize).await?;
    Ok(Json(json!({ "problems": problems, "is_new_subject": is_new_subject, "existing_version": existing_version })))
}

pub async fn register(user: User, Json(new): Json<Candidate>) -> Reply {
    let client = user.schemas()?;
    let (id, version) = schemas::register(&client, &new.name, &new.definition(&client).await?, new.normalize).await?;
    Ok(Json(json!({ "id": id, "version": version })))
}

pub async fn set_compatibility(user: User, Json(Compatibility { name, level }): Json<Compatibility>) -> Reply {
    let client = user.schemas()?;
    match name {
        Some(subject) => client.set_compatibility(&subject, level).await?,
        None => client.set_global_compatibility(level).await?,
    }
    done()
}

pub async fn preview_deletion(user: User, Json(deletion): Json<Deletion>) -> Reply {
    let versions = deletion.versions(&user.schemas()?).await?;
    Ok(Json(json!({ "versions": versions })))
}

pub async fn delete(user: User, Json(Confirmed { deletion, confirmation, versions }): Json<Confirmed>) -> Reply {
    if confirmation != deletion.name {
        return Err(Error::invalid("type the subject's name to confirm"));
    }
    let client = user.schemas()?;
    if deletion.versions(&client).await? != versions {
        return Err(Error::new(StatusCode::CONFLICT, "the subject's versions have changed: preview again"));
    }
    schemas::delete(&client, &deletion.name, deletion.version.map(Version::Number), deletion.permanent).await?;
    done()
}

impl Candidate {
    async fn definition(&self, client: &Client) -> Result<Definition, Error> {
        let mut references = Vec::new();
        for (name, target) in &self.references {
            references.push(schemas::reference(client, name, target.trim()).await?);
        }
        Ok(Definition { format: self.format, text: self.text.clone(), references })
    }
}

impl Deletion {
    async fn versions(&self, client: &Client) -> Result<Vec<i32>, Error> {
        let mut versions = client.versions(&self.name, self.permanent).await?;
        versions.retain(|number| self.version.is_none_or(|only| only == *number));
        if versions.is_empty() {
            return Err(Error::new(StatusCode::NOT_FOUND, "the subject has no such version"));
        }
        Ok(versions)
    }
}
