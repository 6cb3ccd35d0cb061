//! `/admin/loggers`: log levels at run time (KIP-495).

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde_json::{Value, json};
use vltava_connect_api::Properties;

use super::api::App;
use super::error::{ApiError, Reply};
use crate::WorkerError;

pub(super) async fn list(State(api): App) -> Json<Value> {
    Json(json!(*api.loggers.levels.lock()))
}

pub(super) async fn get(State(api): App, Path(name): Path<String>) -> Reply {
    let logger = api.loggers.levels.lock().get(&name).map(|logger| Json(json!(logger)));
    logger.ok_or_else(|| ApiError(StatusCode::NOT_FOUND, format!("Logger {name} not found")))
}

/// With `scope=cluster`, the other workers of a group follow (KIP-976).
pub(super) async fn set(
    State(api): App,
    Path(name): Path<String>,
    Query(query): Query<Properties>,
    Json(body): Json<Value>,
) -> Reply<Response> {
    let level = body["level"].as_str().unwrap_or_default();
    api.loggers.set(&name, level)?;
    let is_for_cluster = query.get("scope").is_some_and(|scope| scope.eq_ignore_ascii_case("cluster"));
    let Some(group) = api.worker.group().filter(|_| is_for_cluster) else {
        return Ok(Json(json!([name])).into_response());
    };
    group.set_log_level(&name, level).await.map_err(WorkerError::from)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
