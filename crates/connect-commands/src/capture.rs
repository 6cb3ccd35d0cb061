//! The requests to a change capture connector: `vltava connect snapshot` and `acknowledge-gaps`.
//!
//! A request travels in the connector's offsets, which are durable and reach any worker of a group. So it needs no table
//! in the database. Offsets can be altered only while the connector is stopped.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::rest_client::RestClient;

const TIMEOUT: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(200);

pub enum Request {
    Snapshot { tables: Vec<String> },
    AcknowledgeGaps,
}

/// Leaves the connector in its state. Returns what to tell the user.
pub async fn send(client: &RestClient, name: &str, request: Request) -> anyhow::Result<String> {
    let call = async |method, route: &str, body| client.call(method, &["connectors", name, route], body).await;
    let offsets = async || {
        anyhow::Ok(call(Method::GET, "offsets", None).await?["offsets"].as_array().cloned().unwrap_or_default())
    };
    let config = call(Method::GET, "config", None).await?;
    let has = |setting: &str, end: &str| config[setting].as_str().is_some_and(|value| value.trim().ends_with(end));
    ensure!(
        has("connector.class", "PostgresConnector") || has("connector.class", "Postgres"),
        "{name} is not a change capture connector"
    );
    ensure!(
        matches!(request, Request::AcknowledgeGaps) || !has("snapshot.mode", "initial_only"),
        "{name} has snapshot.mode=initial_only, and so takes no incremental snapshots"
    );
    let restore = match call(Method::GET, "status", None).await?["connector"]["state"].as_str() {
        Some("STOPPED") => "stop",
        Some("PAUSED") => "pause",
        _ => "resume",
    };
    call(Method::PUT, "stop", None).await?;
    let store = async {
        // Read only now, because the stop commits the latest gaps.
        let entry = request.to_entry(&offsets().await?);
        call(Method::PATCH, "offsets", Some(json!({"offsets": [entry]}))).await.map(|_| entry)
    };
    let stored = store.await;
    let restored = call(Method::PUT, restore, None).await;
    restored.with_context(|| format!("{name} is stopped; run vltava connect {restore} {name}"))?;
    let entry = stored?;
    let deadline = Instant::now() + TIMEOUT;
    while restore == "resume" && offsets().await?.contains(&entry) {
        ensure!(
            Instant::now() < deadline,
            "{name} has not taken the request yet, which stays in its offsets; see vltava connect status {name}"
        );
        sleep(INTERVAL).await;
    }
    let outcome = match (request, restore == "resume") {
        (Request::Snapshot { .. }, true) => "has taken the request; its status warns if a name matches no table",
        (Request::Snapshot { .. }, false) => "starts the incremental snapshot when it is resumed",
        (Request::AcknowledgeGaps, true) => "has cleared the gaps that it had reported",
        (Request::AcknowledgeGaps, false) => "clears its gaps when it is resumed",
    };
    Ok(format!("{name} {outcome}"))
}

impl Request {
    /// An acknowledgement repeats the stored gaps, so that it cannot clear later ones.
    fn to_entry(&self, offsets: &[Value]) -> Value {
        let Self::Snapshot { tables } = self else {
            let gaps = offsets.iter().find_map(|it| it["offset"]["vltava_gaps"].as_str()).unwrap_or_default();
            return json!({"partition": {"vltava_acknowledged": "gaps"}, "offset": {"gaps": gaps}});
        };
        let signal = json!({"type": "execute-snapshot", "data": json!({"data-collections": tables}).to_string()});
        json!({"partition": {"vltava_signal": format!("{:016x}", vltava_host::random::u64())}, "offset": signal})
    }
}
