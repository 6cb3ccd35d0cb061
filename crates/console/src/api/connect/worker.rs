//! Requests to the REST API of the configured worker, and to no other address.

use std::time::Duration;

use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, Request, StatusCode, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use vltava_security::http_client::HttpClient;

use crate::Error;

const READ_TIMEOUT: Duration = Duration::from_secs(5);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;

/// Replaces the worker's 401, which would end the user's session with the console.
pub const NEEDS_LOGIN: StatusCode = StatusCode::PRECONDITION_REQUIRED;

pub struct Worker {
    pub url: Uri,
    /// `user:password` for basic authentication.
    pub credentials: Option<String>,
}

#[derive(Deserialize)]
struct Refusal {
    message: String,
}

impl Worker {
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let failed = |cause| Error::unavailable(format!("cannot read Connect's status at {}: {cause}", self.url));
        let response = self.send(Method::GET, path, String::new(), READ_TIMEOUT).await.map_err(failed)?;
        let body = accepted(response)?;
        vltava_json::from_slice(&body).map_err(|_| failed("the answer is not that of a Connect worker".to_owned()))
    }

    /// `body` is JSON or empty.
    pub async fn change(&self, method: Method, path: &str, body: String) -> Result<(), Error> {
        let response = self.send(method, path, body, CHANGE_TIMEOUT).await.map_err(|cause| {
            let url = &self.url;
            Error::unavailable(format!("Connect at {url} failed: {cause}; check the connector before you retry"))
        })?;
        accepted(response).map(drop)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: String,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), String> {
        let url = self.url.to_string();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", url.trim_end_matches('/')))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json");
        if let Some(credentials) = &self.credentials {
            request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)));
        }
        let request = request.body(Bytes::from(body)).map_err(|error| error.to_string())?;
        let response = HttpClient::new(timeout, MAX_RESPONSE_BYTES).send(request).await;
        response.map(|response| (response.status(), response.into_body())).map_err(|error| error.to_string())
    }
}

/// A name as exactly one segment of a path.
pub fn segment(name: &str) -> Result<String, Error> {
    if matches!(name.trim(), "" | "." | "..") {
        return Err(Error::invalid(format!("{name:?} is not a valid name")));
    }
    Ok(form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20"))
}

/// The body, or the worker's own reason for a refusal.
fn accepted((status, body): (StatusCode, Bytes)) -> Result<Bytes, Error> {
    let own_status = match status {
        _ if status.is_success() => return Ok(body),
        StatusCode::UNAUTHORIZED => return Err(Error::new(NEEDS_LOGIN, "Connect refused the login")),
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND | StatusCode::CONFLICT => status,
        _ => StatusCode::BAD_GATEWAY,
    };
    let reason = vltava_json::from_slice(&body).map_or_else(|_| status.to_string(), |Refusal { message }| message);
    Err(Error::new(own_status, format!("Connect answered: {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_select_another_route() {
        assert_eq!(segment("a b+/../ž?x#%").unwrap(), "a%20b%2B%2F..%2F%C5%BE%3Fx%23%25");
        for name in ["", " ", ".", ".."] {
            assert!(segment(name).is_err(), "{name}");
        }
    }
}
