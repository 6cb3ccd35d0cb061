//! Sends a request to the first server of the registry that answers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use vltava_schema::wire::WAIT_HEADER;
use vltava_security::http_client::{HttpClient, HttpPool};
use vltava_security::tls::Connector;

use crate::config::Credentials;
use crate::{Config, Error};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const MAX_RESPONSE_BYTES: usize = 16 << 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(crate) struct Transport {
    config: Config,
    /// One for each URL.
    pools: Vec<HttpPool>,
    /// The server that answered last.
    preferred: AtomicUsize,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: i32,
    message: String,
}

impl Transport {
    pub(crate) fn new(mut config: Config) -> Result<Self, Error> {
        if config.uses_tls() && config.tls.is_none() {
            config.tls = Some(Connector::new(&|_| None).map_err(|error| Error::Config(error.to_string()))?);
        }
        let pool = |url: &String| {
            let client = HttpClient::new(config.timeout, MAX_RESPONSE_BYTES);
            HttpPool::new(match &config.tls {
                Some(tls) if url.starts_with("https:") => client.with_tls(tls.clone()),
                _ => client,
            })
        };
        let pools = config.urls.iter().map(pool).collect();
        Ok(Self { config, pools, preferred: AtomicUsize::new(0) })
    }

    /// Tries each server once. While one says that it is busy or unavailable, it tries again until the timeout.
    /// The request must be safe to repeat.
    pub(crate) async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: Bytes) -> Result<T, Error> {
        let urls = &self.config.urls;
        let started = Instant::now();
        loop {
            let first = self.preferred.load(Ordering::Relaxed);
            let mut failure: Option<Error> = None;
            for index in (first..urls.len()).chain(0..first) {
                match self.send_to(index, &method, path, &body).await {
                    Err(error) if error.is_retriable() => {
                        failure = failure.filter(|kept| kept.status().is_some()).or(Some(error))
                    }
                    outcome => {
                        self.preferred.store(index, Ordering::Relaxed);
                        let unexpected =
                            |error| unreachable(&urls[index], format!("not a schema registry's response: {error}"));
                        return vltava_json::from_slice(&outcome?).map_err(unexpected);
                    }
                }
            }
            let failure = failure.expect("there is at least one server");
            if matches!(failure.code(), None | Some(Error::STORE_FAILED))
                || started.elapsed() + RETRY_DELAY >= self.wait()
            {
                return Err(failure);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Leaves time for the server's explanation to arrive.
    fn wait(&self) -> Duration {
        self.config.timeout / 5 * 4
    }

    async fn send_to(&self, index: usize, method: &Method, path: &str, body: &Bytes) -> Result<Bytes, Error> {
        let url = &self.config.urls[index];
        let pool = &self.pools[index];
        let request = Request::builder().method(method).uri(format!("{url}{path}"));
        let request = request.header(ACCEPT, MEDIA_TYPE).header(CONTENT_TYPE, MEDIA_TYPE);
        let request = request.header(WAIT_HEADER, self.wait().as_millis().to_string());
        let request = match &self.config.credentials {
            None => request,
            Some(Credentials::Fixed(value)) => request.header(AUTHORIZATION, value),
            Some(Credentials::Sasl(sasl)) => {
                request.header(AUTHORIZATION, sasl.http_authorization().await.map_err(|error| unreachable(url, error))?)
            }
        };
        let request = request.body(body.clone()).map_err(|error| Error::Config(format!("invalid request: {error}")))?;
        let (head, body) = pool.send(request).await.map_err(|error| unreachable(url, error))?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let status = head.status.as_u16();
        let foreign = |_| Refusal { error_code: status.into(), message: format!("{url} answered {}", head.status) };
        let Refusal { error_code, mut message } = vltava_json::from_slice(&body).unwrap_or_else(foreign);
        if status == 401 && self.config.credentials.is_none() {
            message += "; no credentials were sent: set basic.auth.user.info=USER:PASSWORD";
        }
        Err(Error::Refused { status, code: error_code, message: message.replace(char::is_control, " ") })
    }
}

fn unreachable(url: &str, cause: impl ToString) -> Error {
    let mut cause = cause.to_string();
    if url.starts_with("http:") && cause.contains("invalid HTTP version") {
        cause += "; if it uses TLS, write https://";
    }
    Error::Unreachable { url: url.to_owned(), cause }
}
