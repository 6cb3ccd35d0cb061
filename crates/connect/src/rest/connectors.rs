//! `/connectors` and everything below it.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use vltava_connect_api::{Offsets, Properties};

use super::api::{Api, App, VERSION, flag};
use super::error::{ApiError, Reply};
use crate::worker::description::Description;
use crate::worker::properties_from_json;
use crate::{NewConnector, Origin, TargetState, WorkerError};

type Name = Path<String>;

#[derive(Deserialize)]
pub(super) struct OffsetChanges {
    offsets: Offsets,
}

pub(super) async fn list(State(api): App, Query(query): Query<Vec<(String, String)>>) -> Json<Value> {
    let connectors = api.worker.describe_all();
    let expands = |part: &str| query.iter().any(|(name, value)| name == "expand" && value == part);
    if query.iter().all(|(name, _)| name != "expand") {
        return Json(connectors.into_iter().map(|connector| connector.name).collect());
    }
    let expanded = |connector: &Description| {
        let parts = [("status", status_json(&api, connector)), ("info", info_json(connector))];
        (connector.name.clone(), parts.into_iter().filter(|(part, _)| expands(part)).collect::<Value>())
    };
    Json(connectors.iter().map(expanded).collect())
}

pub(super) async fn create(State(api): App, Json(body): Json<Value>) -> Reply<Response> {
    let connector = NewConnector::from_json(&body)?;
    let name = connector.properties.get("name").cloned().unwrap_or_default();
    api.worker.create(connector, Origin::Rest).await?;
    Ok(created(&api.worker.describe(name.trim())?))
}

pub(super) async fn info(State(api): App, Path(name): Name) -> Reply {
    Ok(Json(info_json(&api.worker.describe(&name)?)))
}

pub(super) async fn delete(State(api): App, Path(name): Name) -> Reply<StatusCode> {
    api.worker.delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn config(State(api): App, Path(name): Name) -> Reply {
    Ok(Json(json!(api.worker.describe(&name)?.config)))
}

pub(super) async fn put_config(State(api): App, Path(name): Name, Json(body): Json<Value>) -> Reply<Response> {
    let name = name.trim();
    let is_new = api.worker.put(name, |_| properties_from_json(&body, Some(name))).await?;
    let connector = api.worker.describe(name)?;
    Ok(if is_new { created(&connector) } else { Json(info_json(&connector)).into_response() })
}

pub(super) async fn patch_config(State(api): App, Path(name): Name, Json(patch): Json<Map<String, Value>>) -> Reply {
    let edit = |old: Option<Properties>| {
        let old = old.ok_or_else(|| WorkerError::NotFound(name.clone()))?;
        let patched = old.into_iter().map(|(setting, value)| (setting, Value::String(value))).chain(patch).collect();
        properties_from_json(&patched, Some(&name))
    };
    api.worker.put(&name, edit).await?;
    Ok(Json(info_json(&api.worker.describe(&name)?)))
}

pub(super) async fn status(State(api): App, Path(name): Name) -> Reply {
    Ok(Json(status_json(&api, &api.worker.describe(&name)?)))
}

/// A connector is nothing but its task here, so the task restarts with or without `includeTasks`.
pub(super) async fn restart(State(api): App, Path(name): Name, Query(query): Query<Properties>) -> Reply<Response> {
    let [include_tasks, only_failed] = ["includeTasks", "onlyFailed"].map(|name| flag(&query, name) == Some(true));
    api.worker.restart_if(&name, only_failed).await?;
    if !include_tasks && !only_failed {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    Ok((StatusCode::ACCEPTED, Json(status_json(&api, &api.worker.describe(&name)?))).into_response())
}

pub(super) async fn set_state(State(api): App, Path(name): Name, target: TargetState) -> Reply<StatusCode> {
    api.worker.set_state(&name, target).await?;
    Ok(if target == TargetState::Stopped { StatusCode::NO_CONTENT } else { StatusCode::ACCEPTED })
}

pub(super) async fn tasks(State(api): App, Path(name): Name) -> Reply {
    let connector = api.worker.describe(&name)?;
    Ok(Json(task_list(&connector, json!({"id": {"connector": name, "task": 0}, "config": connector.config}))))
}

pub(super) async fn task_status(State(api): App, Path((name, task)): Path<(String, i32)>) -> Reply {
    Ok(Json(task_json(&api, &with_task(&api, &name, task)?)))
}

pub(super) async fn restart_task(State(api): App, Path((name, task)): Path<(String, i32)>) -> Reply<StatusCode> {
    with_task(&api, &name, task)?;
    api.worker.restart(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// As in Kafka, a connector that does not exist has no topics.
pub(super) async fn topics(State(api): App, Path(name): Name) -> Reply {
    let topics: Value =
        api.worker.describe(&name).iter().flat_map(|it| &it.task.topics).map(|topic| &**topic).collect();
    Ok(Json(json!({name: {"topics": topics}})))
}

pub(super) async fn reset_topics(State(api): App, Path(name): Name) -> Reply<StatusCode> {
    match api.worker.reset_topics(&name).await {
        Ok(()) | Err(WorkerError::NotFound(_)) => Ok(StatusCode::ACCEPTED),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn offsets(State(api): App, Path(name): Name) -> Reply {
    let offsets = api.worker.offsets(&name).await?;
    Ok(Json(json!({"offsets": offsets})))
}

pub(super) async fn alter_offsets(State(api): App, Path(name): Name, Json(changes): Json<OffsetChanges>) -> Reply {
    api.worker.alter_offsets(&name, Some(changes.offsets)).await?;
    Ok(Json(json!({"message": "The offsets for this connector have been altered successfully"})))
}

pub(super) async fn reset_offsets(State(api): App, Path(name): Name) -> Reply {
    api.worker.alter_offsets(&name, None).await?;
    Ok(Json(json!({"message": "The offsets for this connector have been reset successfully"})))
}

fn created(connector: &Description) -> Response {
    let name = form_urlencoded::byte_serialize(connector.name.as_bytes()).collect::<String>().replace('+', "%20");
    (StatusCode::CREATED, [(header::LOCATION, format!("/connectors/{name}"))], Json(info_json(connector)))
        .into_response()
}

fn worker_id<'a>(api: &'a Api, connector: &'a Description) -> &'a str {
    connector.worker_id().unwrap_or(&api.worker_id)
}

fn with_task(api: &Api, name: &str, task: i32) -> Reply<Description> {
    let connector =
        Some(api.worker.describe(name)?).filter(|connector| task == 0 && connector.target != TargetState::Stopped);
    connector.ok_or_else(|| ApiError(StatusCode::NOT_FOUND, format!("Task {name}-{task} not found")))
}

fn task_list(connector: &Description, task: Value) -> Value {
    (connector.target != TargetState::Stopped).then_some(task).into_iter().collect()
}

fn info_json(connector: &Description) -> Value {
    json!({
        "name": connector.name,
        "config": connector.config,
        "tasks": task_list(connector, json!({"connector": connector.name, "task": 0})),
        "type": connector.type_name,
    })
}

fn status_json(api: &Api, connector: &Description) -> Value {
    json!({
        "name": connector.name,
        "connector": {"state": connector.state(), "worker_id": worker_id(api, connector), "version": VERSION},
        "tasks": task_list(connector, task_json(api, connector)),
        "type": connector.type_name,
    })
}

fn task_json(api: &Api, connector: &Description) -> Value {
    let task = &connector.task;
    let event = |(time_ms, message): &(i64, String)| json!({"time_ms": time_ms, "message": message});
    let mut status = json!({
        "id": 0,
        "state": connector.task_state(),
        "worker_id": worker_id(api, connector),
        "version": VERSION,
        "records": task.records,
        "last_progress_ms": task.last_progress_ms,
        "last_error": task.last_error.as_ref().map(event),
        "skipped_records": task.skipped_records,
        "dead_letters": task.dead_letters,
        "gaps": task.gaps,
        "last_gap": task.last_gap.as_ref().map(event),
        "restart_at_ms": task.restart_at_ms,
        "warnings": task.shown_warnings(),
    });
    if let Some(bytes) = task.retained_wal_bytes {
        status["retained_wal_bytes"] = json!(bytes);
    }
    if let Some(failure) = &task.failure {
        status["trace"] = json!(failure);
    }
    status
}
