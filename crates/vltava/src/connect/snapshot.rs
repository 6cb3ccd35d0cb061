//! `vltava connect snapshot`: gives a change capture connector the signal for an incremental snapshot.
//!
//! The signal travels in the connector's offsets, which are durable and reach any worker of a group. So it needs no table
//! in the database. Offsets can be altered only while the connector is stopped.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::rest_client::RestClient;

const TIMEOUT: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(200);

/// Returns what to tell the user.
pub async fn request(client: &RestClient, name: &str, tables: &[String]) -> anyhow::Result<String> {
    let call = async |method, route: &str, body| client.call(method, &["connectors", name, route], body).await;
    let config = call(Method::GET, "config", None).await?;
    let has = |setting: &str, end: &str| config[setting].as_str().is_some_and(|value| value.trim().ends_with(end));
    ensure!(
        has("connector.class", "PostgresConnector") || has("connector.class", "Postgres"),
        "{name} is not a change capture connector"
    );
    ensure!(
        !has("snapshot.mode", "initial_only"),
        "{name} has snapshot.mode=initial_only, and so takes no incremental snapshots"
    );
    let restore = match call(Method::GET, "status", None).await?["connector"]["state"].as_str() {
        Some("STOPPED") => "stop",
        Some("PAUSED") => "pause",
        _ => "resume",
    };
    let partition = json!({"vltava_signal": format!("{:016x}", vltava_host::random::u64())});
    let signal = json!({"type": "execute-snapshot", "data": json!({"data-collections": tables}).to_string()});
    call(Method::PUT, "stop", None).await?;
    let stored =
        call(Method::PATCH, "offsets", Some(json!({"offsets": [{"partition": partition, "offset": signal}]}))).await;
    call(Method::PUT, restore, None)
        .await
        .with_context(|| format!("{name} is stopped; run vltava connect {restore} {name}"))?;
    stored?;
    if restore != "resume" {
        return Ok(format!("{name} starts the incremental snapshot when it is resumed"));
    }
    let is_waiting = |offsets: Value| {
        offsets["offsets"].as_array().is_some_and(|all| all.iter().any(|it| it["partition"] == partition))
    };
    let deadline = Instant::now() + TIMEOUT;
    while is_waiting(call(Method::GET, "offsets", None).await?) {
        ensure!(
            Instant::now() < deadline,
            "{name} has not taken the request yet, which stays in its offsets; see vltava connect status {name}"
        );
        sleep(INTERVAL).await;
    }
    Ok(format!("{name} has taken the request; its status warns if a name matches no table"))
}
