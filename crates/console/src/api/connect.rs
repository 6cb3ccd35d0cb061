//! The connectors of the configured Connect worker: shown and controlled.
//!
//! A worker knows no ACLs, so the console asks the brokers what the user may do on the cluster: `Describe` for states
//! and offsets, `DescribeConfigs` for configs, and `Alter` for changes. If the worker asks for a login, the user
//! supplies it: the console holds no credentials.

mod secrets;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use vltava_acl::Operation;

use super::{Reply, done};
use crate::cluster::may;
use crate::sessions::User;
use crate::{ConnectUrl, Error, Shared};
use secrets::Config;
use worker::{Worker, segment};

#[derive(Deserialize)]
pub struct Wanted {
    /// `user:password` for the worker's basic authentication.
    credentials: Option<String>,
    /// Of a connector or a plugin, for the routes that concern one.
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
pub struct Change {
    #[serde(flatten)]
    wanted: Wanted,
    #[serde(flatten)]
    action: Action,
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum Action {
    Create {
        config: Config,
    },
    Configure {
        config: Config,
    },
    Pause,
    Resume,
    Stop,
    Restart {
        only_failed: bool,
    },
    RestartTask {
        task: u32,
    },
    /// The request's body as text, so that its numbers stay exact.
    AlterOffsets {
        offsets: String,
    },
    ResetOffsets,
    ResetTopics,
    Delete,
}

#[derive(Deserialize)]
struct Expanded {
    status: Status,
}

#[derive(Deserialize, Serialize)]
struct Status {
    name: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    connector: Instance,
    tasks: Vec<Instance>,
}

/// A connector or one of its tasks.
#[derive(Deserialize, Serialize)]
struct Instance {
    id: Option<i32>,
    state: String,
    worker_id: Option<String>,
    trace: Option<String>,
    /// This and the following are reported by `vltava connect` only.
    last_progress_ms: Option<i64>,
    last_error: Option<Event>,
    skipped_records: Option<u64>,
    gaps: Option<u64>,
    last_gap: Option<Event>,
}

#[derive(Deserialize, Serialize)]
struct Event {
    time_ms: i64,
    message: String,
}

#[derive(Deserialize)]
struct Topics {
    topics: BTreeSet<String>,
}

#[derive(Deserialize, Serialize)]
struct Plugin {
    class: String,
    #[serde(rename = "type")]
    kind: Option<String>,
}

/// The definition of one of a plugin's settings.
#[derive(Deserialize, Serialize)]
struct Setting {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    required: bool,
    default_value: Option<String>,
    documentation: Option<String>,
}

type App = State<Arc<Shared>>;

pub async fn list(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    if shared.config.connect.is_none() {
        return Ok(Json(json!({ "url": null })));
    }
    let (worker, may_change) = authorize(&shared, &user, &wanted, Operation::Describe).await?;
    let connectors: BTreeMap<String, Expanded> = worker.get("/connectors?expand=status").await?;
    let connectors: Vec<Status> = connectors.into_values().map(|expanded| expanded.status).collect();
    Ok(Json(json!({ "url": worker.url.to_string(), "connectors": connectors, "may_change": may_change })))
}

pub async fn status(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    let (worker, may_change) = authorize(&shared, &user, &wanted, Operation::Describe).await?;
    let status: Status = worker.get(&format!("{}/status", path_of(&wanted.name)?)).await?;
    Ok(Json(json!({ "status": status, "may_change": may_change })))
}

pub async fn config(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    let (worker, may_change) = authorize(&shared, &user, &wanted, Operation::DescribeConfigs).await?;
    let mut config: Config = worker.get(&format!("{}/config", path_of(&wanted.name)?)).await?;
    let class = config.get("connector.class").cloned().flatten().unwrap_or_default();
    let settings = match settings_of(&worker, class.trim()).await {
        // The worker predates KIP-769, or no longer has the plugin.
        Err(error) if error.status.is_client_error() => Vec::new(),
        settings => settings?,
    };
    let passwords = settings.into_iter().filter(|setting| setting.kind == "PASSWORD").map(|setting| setting.name);
    secrets::hide(&mut config, &passwords.collect());
    Ok(Json(json!({ "config": config, "may_change": may_change })))
}

pub async fn topics(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    let (worker, may_change) = authorize(&shared, &user, &wanted, Operation::Describe).await?;
    let used: BTreeMap<String, Topics> = worker.get(&format!("{}/topics", path_of(&wanted.name)?)).await?;
    let topics: Vec<String> = used.into_values().flat_map(|used| used.topics).collect();
    Ok(Json(json!({ "topics": topics, "may_change": may_change })))
}

/// The worker's answer as text, so that its numbers stay exact.
pub async fn offsets(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    let (worker, may_change) = authorize(&shared, &user, &wanted, Operation::Describe).await?;
    let offsets: Box<RawValue> = worker.get(&format!("{}/offsets", path_of(&wanted.name)?)).await?;
    Ok(Json(json!({ "offsets": offsets.get(), "may_change": may_change })))
}

pub async fn plugins(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    let (worker, _) = authorize(&shared, &user, &wanted, Operation::Describe).await?;
    Ok(Json(json!({ "plugins": worker.get::<Vec<Plugin>>("/connector-plugins").await? })))
}

pub async fn plugin(State(shared): App, user: User, Json(wanted): Json<Wanted>) -> Reply {
    let (worker, _) = authorize(&shared, &user, &wanted, Operation::Describe).await?;
    Ok(Json(json!({ "settings": settings_of(&worker, &wanted.name).await? })))
}

pub async fn change(State(shared): App, user: User, Json(Change { wanted, action }): Json<Change>) -> Reply {
    let (worker, _) = authorize(&shared, &user, &wanted, Operation::Alter).await?;
    let connector = path_of(&wanted.name)?;
    let bare = |method, route: &str| (method, format!("{connector}{route}"), String::new());
    let (method, path, body) = match action {
        Action::Create { mut config } => {
            secrets::restore(&mut config, &Config::new())?;
            (Method::POST, "/connectors".to_owned(), json!({ "name": wanted.name, "config": config }).to_string())
        }
        Action::Configure { mut config } => {
            // Reading it first also keeps the PUT from bringing back a connector that was deleted meanwhile.
            let path = format!("{connector}/config");
            secrets::restore(&mut config, &worker.get(&path).await?)?;
            (Method::PUT, path, json!(config).to_string())
        }
        Action::Pause => bare(Method::PUT, "/pause"),
        Action::Resume => bare(Method::PUT, "/resume"),
        Action::Stop => bare(Method::PUT, "/stop"),
        Action::Restart { only_failed } => {
            bare(Method::POST, &format!("/restart?includeTasks=true&onlyFailed={only_failed}"))
        }
        Action::RestartTask { task } => bare(Method::POST, &format!("/tasks/{task}/restart")),
        Action::AlterOffsets { offsets } => (Method::PATCH, format!("{connector}/offsets"), offsets),
        Action::ResetOffsets => bare(Method::DELETE, "/offsets"),
        Action::ResetTopics => bare(Method::PUT, "/topics/reset"),
        Action::Delete => bare(Method::DELETE, ""),
    };
    worker.change(method, &path, body).await?;
    done()
}

/// The only way to a [`Worker`]. Also returns whether the user may make changes.
async fn authorize(
    shared: &Shared,
    user: &User,
    wanted: &Wanted,
    operation: Operation,
) -> Result<(Worker, bool), Error> {
    let Some(ConnectUrl(url)) = &shared.config.connect else {
        return Err(Error::invalid("this broker has no vltava.console.connect.url"));
    };
    let described = user.cluster.describe().await?;
    if !may(&described, operation) {
        let message = format!("not authorized: this needs {operation:?} on the cluster (CLUSTER_AUTHORIZATION_FAILED)");
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }
    Ok((Worker { url: url.clone(), credentials: wanted.credentials.clone() }, may(&described, Operation::Alter)))
}

async fn settings_of(worker: &Worker, class: &str) -> Result<Vec<Setting>, Error> {
    worker.get(&format!("/connector-plugins/{}/config", segment(class)?)).await
}

fn path_of(connector: &str) -> Result<String, Error> {
    Ok(format!("/connectors/{}", segment(connector)?))
}
