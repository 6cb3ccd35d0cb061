//! The log levels that requests have set. A logger is `root`, a Rust module path, or a Java package that has a
//! counterpart here.

use std::collections::BTreeMap;

use http::StatusCode;
use parking_lot::Mutex;
use serde::Serialize;
use tracing::level_filters::LevelFilter;

use super::error::{ApiError, Reply};

/// Replaces the process's log filter by directives such as `info,vltava_connect=debug`.
pub type SetLogFilter = Box<dyn Fn(&str) -> anyhow::Result<()> + Send + Sync>;

const ROOT: &str = "root";

const JAVA_PACKAGES: [(&str, &str); 5] = [
    ("org.apache.kafka.connect", "vltava_connect"),
    ("io.debezium", "vltava_connect"),
    ("io.confluent", "vltava_connect"),
    ("org.apache.kafka.", "vltava_client"),
    ("org.apache.kafka", "vltava"),
];

const MAX_LOGGERS: usize = 100;

pub(super) struct Loggers {
    set_filter: Option<SetLogFilter>,
    pub(super) levels: Mutex<BTreeMap<String, Logger>>,
}

#[derive(Serialize)]
pub(super) struct Logger {
    level: String,
    last_modified: Option<i64>,
}

impl Loggers {
    pub(super) fn new(set_filter: Option<SetLogFilter>) -> Self {
        let root = Logger { level: LevelFilter::current().to_string().to_uppercase(), last_modified: None };
        Self { set_filter, levels: Mutex::new([(ROOT.to_owned(), root)].into()) }
    }

    pub(super) fn set(&self, name: &str, level: &str) -> Reply<()> {
        let set_filter = self.set_filter.as_ref().ok_or_else(|| invalid("this program's log levels are fixed"))?;
        let level = Some(if level.eq_ignore_ascii_case("FATAL") { "ERROR" } else { level });
        let level = level.filter(|level| !level.is_empty()).and_then(|level| level.parse::<LevelFilter>().ok());
        let level = level.ok_or_else(|| invalid("level must be OFF, ERROR, WARN, INFO, DEBUG or TRACE"))?;
        if !target(name).chars().all(|character| character.is_ascii_alphanumeric() || "_:".contains(character)) {
            return Err(invalid("a logger is root, or a module path such as vltava_connect::worker"));
        }
        let mut levels = self.levels.lock();
        levels.retain(|other, _| target(other) != target(name));
        if levels.len() >= MAX_LOGGERS {
            return Err(invalid("too many loggers have a level of their own"));
        }
        let last_modified = Some(vltava_host::clock::now().0);
        levels.insert(name.to_owned(), Logger { level: level.to_string().to_uppercase(), last_modified });
        let directive = |(name, Logger { level, .. }): (&String, &Logger)| {
            if name == ROOT { level.clone() } else { format!("{}={level}", target(name)) }
        };
        set_filter(&levels.iter().map(directive).collect::<Vec<_>>().join(","))
            .map_err(|error| invalid(&error.to_string()))
    }
}

fn target(logger: &str) -> &str {
    JAVA_PACKAGES.iter().find(|(package, _)| logger.starts_with(package)).map_or(logger, |(_, target)| target)
}

fn invalid(message: &str) -> ApiError {
    ApiError(StatusCode::BAD_REQUEST, message.to_owned())
}
