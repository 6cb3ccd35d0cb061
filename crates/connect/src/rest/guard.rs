//! The checks before every request.
//!
//! A web page can send requests to a listener on loopback. Browsers add `Origin` to each one that could change
//! something, and a page that reaches us through a rebound DNS name sends that name in `Host`.

use std::net::{IpAddr, SocketAddr};

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use subtle::ConstantTimeEq as _;
use vltava_connect_api::Properties;
use vltava_host::task;

use super::address;
use super::api::{App, READ_TIMEOUT};
use super::error::{ApiError, Reply};
use crate::worker::rest_config::{ALLOWED_HOSTS, RestConfig};

const MAX_BODY_BYTES: usize = 1024 * 1024;

pub(super) async fn guard(State(api): App, request: Request, next: Next) -> Reply<Response> {
    let config = &api.worker.shared().config.rest;
    let (mut head, body) = request.into_parts();
    let local_address = head.extensions.get::<Option<SocketAddr>>().copied().flatten();
    check_browser(config, &head.headers, local_address.filter(|_| api.worker.group().is_some())).await?;
    if head.uri.path() != "/health" && config.users.as_ref().is_some_and(|users| !is_logged_in(users, &head.headers)) {
        let challenge = [(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"connect\""))];
        let error = ApiError(StatusCode::UNAUTHORIZED, "a valid user and password are required".to_owned());
        return Ok((challenge, error).into_response());
    }
    let body = tokio::time::timeout(READ_TIMEOUT, to_bytes(body, MAX_BODY_BYTES))
        .await
        .map_err(|_| ApiError(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time".to_owned()))?
        .map_err(|_| {
            ApiError(StatusCode::PAYLOAD_TOO_LARGE, format!("the body must have at most {MAX_BODY_BYTES} bytes"))
        })?;
    // Kafka takes a byte order mark, and a body without a type.
    let body = body.strip_prefix("\u{feff}".as_bytes()).map_or_else(|| body.clone(), |rest| body.slice_ref(rest));
    head.headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
    vltava_json::check(&body).map_err(|error| ApiError(StatusCode::BAD_REQUEST, error.to_string()))?;
    let is_options = head.method == Method::OPTIONS;
    // A change runs to its end, even if the client disconnects.
    let response = task::spawn(next.run(Request::from_parts(head, Body::from(body)))).await;
    let response = response.map_err(|error| ApiError(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let status = response.status();
    if is_options && status == StatusCode::METHOD_NOT_ALLOWED {
        return Ok((StatusCode::OK, response).into_response());
    }
    if !status.is_client_error()
        || response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json")
    {
        return Ok(response);
    }
    // axum's own errors are plain text or empty.
    let text = to_bytes(response.into_body(), MAX_BODY_BYTES).await.unwrap_or_default();
    Err(ApiError(
        status,
        if text.is_empty() { format!("HTTP {status}") } else { String::from_utf8_lossy(&text).into_owned() },
    ))
}

/// With `local_address`, the worker also answers under the name of its service.
async fn check_browser(config: &RestConfig, headers: &HeaderMap, local_address: Option<SocketAddr>) -> Reply<()> {
    if headers.contains_key(header::ORIGIN) {
        return Err(ApiError(StatusCode::FORBIDDEN, "requests from web pages are not accepted".to_owned()));
    }
    let authority = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let host = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']']));
    if host.parse::<IpAddr>().is_ok() || config.allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    if let Some(local_address) = local_address
        && address::is_service_name(host, local_address.ip()).await
    {
        return Ok(());
    }
    Err(ApiError(StatusCode::FORBIDDEN, format!("the host {host:?} is not listed in the worker's {ALLOWED_HOSTS}")))
}

fn is_logged_in(users: &Properties, headers: &HeaderMap) -> bool {
    let authorization = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    let basic = authorization.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Basic"));
    basic.and_then(|(_, encoded)| BASE64_STANDARD.decode(encoded.trim()).ok()).is_some_and(|given| {
        users.iter().any(|(user, password)| format!("{user}:{}", password.trim()).as_bytes().ct_eq(&given).into())
    })
}
