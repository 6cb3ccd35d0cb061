//! What the handlers share.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use vltava_connect_api::Properties;

use super::log_levels::Loggers;
use crate::Worker;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// How long a client may take for the headers of a request, and again for its body.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Api {
    pub(super) worker: Arc<Worker>,
    pub(super) worker_id: String,
    pub(super) cluster_id: Option<String>,
    pub(super) loggers: Loggers,
}

pub(super) type App = State<Arc<Api>>;

/// As Java reads a query parameter: `true` in any case, and false for all else.
pub(super) fn flag(query: &Properties, name: &str) -> Option<bool> {
    query.get(name).map(|value| value.eq_ignore_ascii_case("true"))
}
