//! The status of the connectors of the configured Connect worker.
//!
//! Only one route of the worker is read, and never a connector's configuration. If the worker asks for a login, the
//! user supplies it: the console holds no credentials.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, HOST};
use axum::http::{Request, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::json;
use vltava_host::{net, task};
use vltava_types::ErrorCode;

use super::Reply;
use crate::cluster::may_describe;
use crate::sessions::User;
use crate::{ConnectUrl, Error, Shared};

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;

#[derive(Deserialize)]
pub struct Login {
    /// `user:password` for the worker's basic authentication.
    credentials: Option<String>,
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
    /// This and the next are reported by `vltava connect` only.
    last_progress_ms: Option<i64>,
    last_error: Option<LastError>,
}

#[derive(Deserialize, Serialize)]
struct LastError {
    time_ms: i64,
    message: String,
}

pub async fn status(State(shared): State<Arc<Shared>>, user: User, Json(login): Json<Login>) -> Reply {
    let Some(ConnectUrl(url)) = &shared.config.connect else { return Ok(Json(json!({ "url": null }))) };
    if !may_describe(&user.cluster.describe().await?) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let failed = |cause: String| Error::unavailable(format!("cannot read Connect's status at {url}: {cause}"));
    let response = tokio::time::timeout(TIMEOUT, get(url, login.credentials)).await;
    let (status, body) =
        response.map_err(|_| failed("no answer in time".into()))?.map_err(|e| failed(e.to_string()))?;
    if status == StatusCode::UNAUTHORIZED {
        return Ok(Json(json!({ "url": url.to_string(), "needs_login": true })));
    }
    if status != StatusCode::OK {
        return Err(failed(format!("it answered {status}")));
    }
    let connectors: BTreeMap<String, Expanded> =
        serde_json::from_slice(&body).map_err(|_| failed("the answer is not a list of connectors".into()))?;
    let connectors: Vec<Status> = connectors.into_values().map(|expanded| expanded.status).collect();
    Ok(Json(json!({ "url": url.to_string(), "connectors": connectors })))
}

async fn get(url: &Uri, credentials: Option<String>) -> Result<(StatusCode, Bytes), axum::BoxError> {
    let authority = url.authority().ok_or("the URL has no host")?;
    let stream = net::connect(authority.host().trim_matches(['[', ']']), url.port_u16().unwrap_or(80)).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // It ends when the sender and the response are dropped.
    task::spawn(connection);
    let path = format!("{}/connectors?expand=status", url.path().trim_end_matches('/'));
    let mut request = Request::get(path).header(HOST, authority.as_str());
    if let Some(credentials) = credentials {
        request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)));
    }
    let (head, body) = sender.send_request(request.body(Empty::<Bytes>::new())?).await?.into_parts();
    Ok((head.status, Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes()))
}
