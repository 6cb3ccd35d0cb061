//! The requests of the REST API.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use vltava_schema::wire::SchemaId;
use vltava_schema::{Format, Level, Reference};

use crate::{Client, Error};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A schema as the registry stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    #[serde(default, rename = "schemaType")]
    pub format: Format,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Registered {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    #[serde(flatten)]
    pub definition: Definition,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    #[default]
    Latest,
    Number(i32),
}

impl Client {
    /// With `deleted`, also the soft-deleted subjects.
    pub async fn subjects(&self, deleted: bool) -> Result<Vec<String>, Error> {
        self.get(format!("/subjects?deleted={deleted}")).await
    }

    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<i32>, Error> {
        self.get(format!("{}/versions?deleted={deleted}", path(subject)?)).await
    }

    pub async fn version(&self, subject: &str, version: Version) -> Result<Registered, Error> {
        self.get(format!("{}/versions/{version}", path(subject)?)).await
    }

    /// As [`Client::version`], and also finds a soft-deleted version.
    pub async fn any_version(&self, subject: &str, version: Version) -> Result<Registered, Error> {
        self.get(format!("{}/versions/{version}?deleted=true", path(subject)?)).await
    }

    pub async fn definition(&self, id: SchemaId) -> Result<Definition, Error> {
        let path = match (id, &self.subject) {
            (SchemaId::Id(_), Some(subject)) => format!("/schemas/ids/{id}?subject={}", segment(subject)?),
            (SchemaId::Id(_), None) => format!("/schemas/ids/{id}"),
            (SchemaId::Guid(_), _) => format!("/schemas/guids/{id}"),
        };
        let outcome = self.get(path).await;
        outcome
            .map_err(|error| if error.code() == Some(Error::SCHEMA_NOT_FOUND) { Error::UnknownId(id) } else { error })
    }

    /// Returns the schema's id. A schema that the subject already has gets no new version.
    pub async fn register(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<i32, Error> {
        #[derive(Deserialize)]
        struct Response {
            id: i32,
        }
        Ok(self.post::<Response>(format!("{}/versions?normalize={normalize}", path(subject)?), definition).await?.id)
    }

    /// The version of the subject that has this schema.
    pub async fn lookup(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<Registered, Error> {
        self.post(format!("{}?normalize={normalize}", path(subject)?), definition).await
    }

    /// Why the subject's compatibility level forbids the schema. The result is empty if it does not.
    pub async fn check(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct Response {
            is_compatible: bool,
            #[serde(default)]
            messages: Vec<String>,
        }
        let path = format!("/compatibility{}/versions?verbose=true&normalize={normalize}", path(subject)?);
        Ok(match self.post(path, definition).await? {
            Response { is_compatible: true, .. } => Vec::new(),
            Response { messages, .. } if messages.is_empty() => vec!["the registry gave no reason".to_owned()],
            Response { messages, .. } => messages,
        })
    }

    /// The subject's mode, or else the registry's, such as `READWRITE`.
    pub async fn mode(&self, subject: &str) -> Result<String, Error> {
        let path = format!("/mode/{}?defaultToGlobal=true", segment(subject)?);
        self.mode_at(path).await
    }

    /// The mode of the subjects that have none of their own.
    pub async fn global_mode(&self) -> Result<String, Error> {
        self.mode_at("/mode".to_owned()).await
    }

    /// The subject's level, or else the registry's.
    pub async fn compatibility(&self, subject: &str) -> Result<Level, Error> {
        let path = format!("/config/{}?defaultToGlobal=true", segment(subject)?);
        self.level_at(path).await
    }

    pub async fn set_compatibility(&self, subject: &str, level: Level) -> Result<(), Error> {
        let path = format!("/config/{}", segment(subject)?);
        self.set_level_at(&path, level).await
    }

    /// The level of the subjects that have none of their own.
    pub async fn global_compatibility(&self) -> Result<Level, Error> {
        self.level_at("/config".to_owned()).await
    }

    pub async fn set_global_compatibility(&self, level: Level) -> Result<(), Error> {
        self.set_level_at("/config", level).await
    }

    /// Deletes one version or all, and returns their numbers. Only what is soft-deleted can be deleted permanently.
    pub async fn delete(&self, subject: &str, version: Option<Version>, permanent: bool) -> Result<Vec<i32>, Error> {
        let number = match version {
            None => {
                let path = format!("{}?permanent={permanent}", path(subject)?);
                return self.transport().send(Method::DELETE, &path, Bytes::new()).await;
            }
            Some(Version::Number(number)) => number,
            // A repeated request for `latest` would delete a second version. The list is never stale, unlike `latest`.
            Some(Version::Latest) => match self.versions(subject, permanent).await?.into_iter().max() {
                Some(number) => number,
                None => return Ok(Vec::new()),
            },
        };
        let path = format!("{}/versions/{number}?permanent={permanent}", path(subject)?);
        Ok(vec![self.transport().send(Method::DELETE, &path, Bytes::new()).await?])
    }

    /// Adds a soft-deleted version under its former id. `body` is the request's JSON, with `id` and `version`. Only Vltava's
    /// registry answers.
    pub async fn restore(&self, subject: &str, body: serde_json::Value) -> Result<(), Error> {
        self.send(Method::POST, &format!("/v1/restore/{}", segment(subject)?), body).await.map(drop)
    }

    /// Makes these versions of subjects live, all or none. Only Vltava's registry answers.
    pub async fn undelete(&self, versions: &[(String, i32)]) -> Result<(), Error> {
        self.send(Method::POST, "/v1/undelete", serde_json::json!(versions)).await.map(drop)
    }

    /// The subject's own settings, as the response's JSON. Null if it has none.
    pub async fn config(&self, subject: &str) -> Result<serde_json::Value, Error> {
        match self.get(format!("/config/{}", segment(subject)?)).await {
            Err(error) if error.status() == Some(404) => Ok(serde_json::Value::Null),
            config => config,
        }
    }

    /// Sets the subject's settings that `body`, the request's JSON, names.
    pub async fn set_config(&self, subject: &str, body: serde_json::Value) -> Result<(), Error> {
        self.send(Method::PUT, &format!("/config/{}", segment(subject)?), body).await.map(drop)
    }

    /// Which of `WRITE`, `DELETE` and `ALTER_CONFIGS` the user's ACLs allow on a subject. Only Vltava's registry answers.
    pub async fn operations(&self, subject: &str) -> Result<Vec<String>, Error> {
        self.get(format!("/v1/operations/{}", segment(subject)?)).await
    }

    /// Whether this Kafka cluster stores the schemas. Vltava's registry confirms that without a login.
    pub async fn belongs_to(&self, cluster_id: &str) -> Result<bool, Error> {
        let path = format!("/v1/metadata/id?clusterId={}", utf8_percent_encode(cluster_id, ESCAPED));
        let response: serde_json::Value = self.get(path).await?;
        Ok(response["scope"]["clusters"]["kafka-cluster"] == cluster_id)
    }

    async fn mode_at(&self, path: String) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Response {
            mode: String,
        }
        Ok(self.get::<Response>(path).await?.mode)
    }

    async fn level_at(&self, path: String) -> Result<Level, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Response {
            compatibility_level: Level,
        }
        Ok(self.get::<Response>(path).await?.compatibility_level)
    }

    async fn set_level_at(&self, path: &str, level: Level) -> Result<(), Error> {
        self.send(Method::PUT, path, serde_json::json!({ "compatibility": level })).await.map(drop)
    }

    async fn send(&self, method: Method, path: &str, body: serde_json::Value) -> Result<serde_json::Value, Error> {
        self.transport().send(method, path, body.to_string().into()).await
    }

    async fn get<T: DeserializeOwned>(&self, path: String) -> Result<T, Error> {
        self.transport().send(Method::GET, &path, Bytes::new()).await
    }

    async fn post<T: DeserializeOwned>(&self, path: String, definition: &Definition) -> Result<T, Error> {
        let body = serde_json::to_vec(definition).expect("strings and numbers serialize");
        self.transport().send(Method::POST, &path, body.into()).await
    }
}

fn path(subject: &str) -> Result<String, Error> {
    Ok(format!("/subjects/{}", segment(subject)?))
}

/// Without its subject, a path would mean the whole registry.
fn segment(subject: &str) -> Result<impl fmt::Display, Error> {
    if subject.trim().is_empty() {
        return Err(Error::Config("the subject is empty".to_owned()));
    }
    Ok(utf8_percent_encode(subject, ESCAPED))
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => formatter.write_str("latest"),
            Self::Number(number) => number.fmt(formatter),
        }
    }
}

impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            _ if text == "latest" => Ok(Self::Latest),
            _ => Err(Error::Config("a version is a number from 1, or latest".to_owned())),
        }
    }
}
