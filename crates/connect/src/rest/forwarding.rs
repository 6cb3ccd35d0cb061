//! Lets any worker of a group take any request: changes go to the leader, and reads see the changes before them.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode, header};
use tokio::time::{Instant, sleep};
use vltava_host::net;
use vltava_security::http_client::HttpClient;
use vltava_types::HostPort;

use super::api::App;
use super::error::{ApiError, Reply};
use crate::worker::distributed::{Distributed, Route};

/// Long enough for a dead leader's session to expire, with the default settings.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Kafka's limit for a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;

const NO_LEADER: &str =
    "Cannot complete request momentarily due to no known leader URL, likely because a rebalance was underway.";

pub(super) async fn forward(State(api): App, request: Request, next: Next) -> Reply<Response> {
    let Some(group) = api.worker.group().map(Arc::clone) else { return Ok(next.run(request).await) };
    if matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS)
        || request.uri().path().ends_with("/topics/reset")
    {
        group.refresh().await;
        return Ok(next.run(request).await);
    }
    let deadline = Instant::now() + LEADER_TIMEOUT;
    let mut problem = NO_LEADER.to_owned();
    // As in Kafka, a request is forwarded at most twice.
    let forwarded = request.uri().query().unwrap_or_default().split('&').find_map(|it| it.strip_prefix("forward="));
    let is_first = forwarded.is_none();
    let is_last = forwarded.is_some_and(|it| !it.eq_ignore_ascii_case("true"));
    while Instant::now() < deadline {
        match group.route() {
            Route::Here => return Ok(next.run(request).await),
            Route::Leader(leader) if is_last => {
                problem = format!(
                    "Cannot complete request, because this worker is not the leader {leader}. If that persists, give each \
                     worker its own rest.advertised.host.name"
                );
                break;
            }
            // The request is repeated only if it was not sent.
            Route::Leader(leader) => match connect(&leader).await {
                Ok(stream) => {
                    let (head, body) = request.into_parts();
                    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
                    return send(&group, stream, &leader, is_first, head, body).await;
                }
                Err(error) => {
                    problem = format!(
                        "Cannot reach the leader at {leader}: {error}. Check its listeners and rest.advertised.host.name"
                    );
                }
            },
            Route::Unknown => {}
        }
        sleep(RETRY_BACKOFF).await;
    }
    Err(ApiError(StatusCode::CONFLICT, problem))
}

async fn connect(worker_id: &str) -> std::io::Result<net::TcpStream> {
    let HostPort { host, port } = HostPort::parse(worker_id).ok_or(std::io::ErrorKind::InvalidInput)?;
    net::connect_to_node(&host, port, CONNECT_TIMEOUT).await
}

async fn send(
    group: &Distributed,
    stream: net::TcpStream,
    leader: &str,
    is_first: bool,
    head: Parts,
    body: Bytes,
) -> Reply<Response> {
    let failed = |cause: String| {
        let message = format!("The request was sent to the leader at {leader}, and may have been carried out: {cause}");
        ApiError(StatusCode::INTERNAL_SERVER_ERROR, message)
    };
    let others =
        head.uri.query().into_iter().flat_map(|query| query.split('&')).filter(|it| !it.starts_with("forward="));
    let query: String = others.flat_map(|parameter| ["&", parameter]).collect();
    let uri = format!("http://{leader}{}?forward={is_first}{query}", head.uri.path());
    let mut request = http::Request::builder().method(head.method).uri(uri);
    for name in [header::AUTHORIZATION, header::CONTENT_TYPE] {
        if let Some(value) = head.headers.get(&name) {
            request = request.header(name, value);
        }
    }
    let request = request.body(body).map_err(|error| failed(error.to_string()))?;
    let replaced = async {
        while !matches!(group.route(), Route::Here) && !matches!(group.route(), Route::Leader(it) if it != leader) {
            sleep(RETRY_BACKOFF).await;
        }
        // A leader that leaves in order still answers.
        sleep(CONNECT_TIMEOUT).await;
    };
    let client = HttpClient::new(RESPONSE_TIMEOUT, MAX_RESPONSE_BYTES);
    let response = tokio::select! {
        response = client.send_on(stream, request) => response.map_err(|error| failed(error.to_string()))?,
        () = replaced => return Err(failed("it has left the group".to_owned())),
    };
    let (mut head, body) = response.into_parts();
    for name in [header::CONNECTION, header::TRANSFER_ENCODING] {
        head.headers.remove(name);
    }
    Ok(Response::from_parts(head, Body::from(body)))
}
