//! `/admin/loggers`: log levels at run time (KIP-495). A logger is `root` or a Rust module path.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tracing::level_filters::LevelFilter;

use super::{ApiError, App, Reply};

/// Replaces the process's log filter by directives such as `info,vltava_connect=debug`.
pub type SetLogFilter = Box<dyn Fn(&str) -> anyhow::Result<()> + Send + Sync>;

const ROOT: &str = "root";
const MAX_LOGGERS: usize = 100;

pub(super) struct Loggers {
    set_filter: Option<SetLogFilter>,
    levels: Mutex<BTreeMap<String, Logger>>,
}

#[derive(Serialize)]
struct Logger {
    level: String,
    last_modified: Option<i64>,
}

impl Loggers {
    pub(super) fn new(set_filter: Option<SetLogFilter>) -> Self {
        let root = Logger { level: LevelFilter::current().to_string().to_uppercase(), last_modified: None };
        Self { set_filter, levels: Mutex::new([(ROOT.to_owned(), root)].into()) }
    }
}

pub(super) async fn list(State(api): App) -> Json<Value> {
    Json(json!(*api.loggers.levels.lock()))
}

pub(super) async fn get(State(api): App, Path(name): Path<String>) -> Reply {
    let logger = api.loggers.levels.lock().get(&name).map(|logger| Json(json!(logger)));
    logger.ok_or_else(|| ApiError(StatusCode::NOT_FOUND, format!("Logger {name} not found")))
}

pub(super) async fn set(State(api): App, Path(name): Path<String>, Json(body): Json<Value>) -> Reply {
    let invalid = |message: &str| ApiError(StatusCode::BAD_REQUEST, message.to_owned());
    let set_filter = api.loggers.set_filter.as_ref().ok_or_else(|| invalid("this program's log levels are fixed"))?;
    let level =
        body["level"].as_str().filter(|level| !level.is_empty()).and_then(|level| level.parse::<LevelFilter>().ok());
    let level = level.ok_or_else(|| invalid("level must be OFF, ERROR, WARN, INFO, DEBUG or TRACE"))?;
    if !name.chars().all(|character| character.is_ascii_alphanumeric() || "_:".contains(character)) {
        return Err(invalid("a logger is root, or a module path such as vltava_connect::worker"));
    }
    let mut levels = api.loggers.levels.lock();
    if levels.len() >= MAX_LOGGERS && !levels.contains_key(&name) {
        return Err(invalid("too many loggers have a level of their own"));
    }
    let last_modified = Some(vltava_host::clock::now().0);
    levels.insert(name.clone(), Logger { level: level.to_string().to_uppercase(), last_modified });
    let directive = |(name, Logger { level, .. }): (&String, &Logger)| {
        if name == ROOT { level.clone() } else { format!("{name}={level}") }
    };
    set_filter(&levels.iter().map(directive).collect::<Vec<_>>().join(","))
        .map_err(|error| invalid(&error.to_string()))?;
    Ok(Json(json!([name])))
}
