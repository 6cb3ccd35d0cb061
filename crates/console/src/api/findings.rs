//! The doctor's findings, for the badge, the overview and the findings page.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, timeout};
use vltava_admin::health::Severity;
use vltava_host::task;

use super::Reply;
use crate::Shared;
use crate::cluster::Cluster;
use crate::findings::Examination;
use crate::sessions::User;

const MAX_FINDINGS: usize = 200;

/// Only the request that starts an examination waits for it, so a hanging broker does not use up the request slots.
const MAX_WAIT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
pub struct Wanted {
    /// The page has seen the cluster change, or its user asks for a new examination.
    #[serde(default)]
    refresh: bool,
}

/// `verdict` is null until an examination has ended.
pub async fn list(State(shared): State<Arc<Shared>>, user: User, Query(wanted): Query<Wanted>) -> Reply {
    let findings = &user.cluster.findings;
    if wanted.refresh {
        findings.lock().invalidate(Instant::now());
    }
    if findings.lock().try_start(Instant::now()) {
        let examination = examine(Arc::clone(&shared), Arc::downgrade(&user.cluster), user.name.is_some());
        let _ = timeout(MAX_WAIT, task::spawn(examination)).await;
    }
    let Some((verdict, age)) = findings.lock().current(Instant::now()) else {
        return Ok(Json(json!({ "verdict": null })));
    };
    let connection = ["--bootstrap-server".to_owned(), shared.access()?.bootstrap.clone()];
    let shown = verdict.findings.iter().take(MAX_FINDINGS).map(|finding| {
        json!({
            "severity": finding.severity.name(),
            "check": finding.check.name(),
            "problem": finding.problem,
            "fix": finding.fix,
            "command": finding.command_line(&connection),
        })
    });
    Ok(Json(json!({ "verdict": {
        "severity": verdict.severity().map(Severity::name),
        "summary": verdict.summary(),
        "findings": shown.collect::<Vec<_>>(),
        "total": verdict.findings.len(),
        "age_seconds": age.as_secs(),
    }})))
}

/// Does nothing if the session ends before its turn comes.
async fn examine(shared: Arc<Shared>, cluster: Weak<Cluster>, has_login: bool) {
    let _permit = shared.examinations.acquire().await;
    let Some(cluster) = cluster.upgrade() else { return };
    let started = Instant::now();
    let verdict = Arc::new(Box::pin(cluster.examine()).await);
    cluster.findings.lock().finish(Examination { verdict, has_login, started, ended: Instant::now() });
}
