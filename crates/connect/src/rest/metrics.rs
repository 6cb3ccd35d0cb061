//! `/metrics`: the status of this worker's tasks.

use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, StatusCode, header};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use vltava_host::output::DROPPED_LOG_LINES;
use vltava_security::http_server::scrape::Format;

use super::api::App;
use super::error::{ApiError, Reply};
use crate::worker::description::Description;
use crate::worker::status::Report;

type Labels = Vec<(&'static str, String)>;
type Count = fn(&Report) -> u64;

const COUNTERS: [(&str, &str, Count); 5] = [
    ("records", "Records acknowledged by the brokers or accepted by the sink", |task| task.records),
    ("skipped_records", "Invalid records skipped under errors.tolerance=all", |task| task.skipped_records),
    ("dead_letters", "Records written to the dead-letter topic", |task| task.dead_letters),
    ("gaps", "Losses of data that the task could not prevent", |task| task.gaps),
    ("task_failures", "Failures of the task", |task| task.failures),
];

pub(super) async fn scrape(State(api): App, headers: HeaderMap) -> Reply<Response> {
    let (connectors, others): (Vec<_>, Vec<_>) =
        api.worker.describe_all().into_iter().partition(|connector| connector.worker_id().is_none());
    let mut registry = Registry::with_prefix("vltava_connect");
    for (name, help, count) in COUNTERS {
        let family = Family::<Labels, Counter>::default();
        for connector in &connectors {
            family.get_or_create(&labels(connector)).inc_by(count(&connector.task));
        }
        registry.register(name, help, family);
    }
    let states = Family::<Labels, Gauge>::default();
    let progress = Family::<Labels, Gauge>::default();
    let retained_wal = Family::<Labels, Gauge>::default();
    for connector in &connectors {
        if let Some(bytes) = connector.task.retained_wal_bytes {
            retained_wal.get_or_create(&labels(connector)).set(bytes as i64);
        }
        for state in ["RUNNING", "FAILED", "PAUSED", "STOPPED"] {
            let labels = [labels(connector), vec![("state", state.to_lowercase())]].concat();
            states.get_or_create(&labels).set((connector.task_state() == state).into());
        }
        if let Some(time_ms) = connector.task.last_progress_ms {
            progress.get_or_create(&labels(connector)).set(time_ms / 1000);
        }
    }
    registry.register("task_state", "1 for the task's current state", states);
    registry.register("last_progress_timestamp_seconds", "When the task last completed a record", progress);
    registry.register("retained_wal_bytes", "The WAL that the task's replication slot retains", retained_wal);
    if api.worker.group().is_some() {
        let unassigned = others.iter().filter(|connector| connector.state() == "UNASSIGNED").count();
        let help = "The group's connectors that no worker is known to run";
        registry.register("unassigned_connectors", help, ConstGauge::new(unassigned as i64));
    }
    let dropped = ConstCounter::new(DROPPED_LOG_LINES.load(Ordering::Relaxed));
    registry.register("logging_dropped_lines", "Log lines that standard error did not take", dropped);
    let mut body = String::new();
    text::encode(&mut body, &registry)
        .map_err(|error| ApiError(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let format = Format::accepted_by(&headers);
    Ok(([(header::CONTENT_TYPE, format.content_type())], format.convert(body)).into_response())
}

fn labels(connector: &Description) -> Labels {
    vec![("connector", connector.name.clone())]
}
