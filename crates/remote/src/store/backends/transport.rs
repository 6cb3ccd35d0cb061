//! The HTTP client under `object_store`: pooled connections, timeouts and retries. It follows no redirect.
//!
//! A request fails when it stops making progress, so a hung server is noticed early and a slow link still works.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode, header};
use http_body_util::BodyExt;
use http_body_util::combinators::BoxBody;
use hyper::body::{Body, Incoming};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use vltava_config::Values;

use super::proxy::Proxy;
use super::{ConnectError, MAX_OBJECT_BYTES, STALL_TIMEOUT};

const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];

/// Amazon closes a connection that is idle for 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The progress of bytes in the socket's buffer is not visible, so an upload gets the time to send them at this rate.
/// Concurrent uploads share it.
const MIN_BYTES_PER_SECOND: usize = 200 << 10;
const SHARING_UPLOADS: usize = 16;
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// A connection's buffer stays in the processor's cache until it is copied.
const BUFFER_BYTES: usize = 128 << 10;

type Pool<C> = Client<HttpsConnector<C>, BoxBody<Bytes, HttpError>>;

#[derive(Clone, Debug)]
pub struct Transport {
    direct: Pool<connect::HttpConnector>,
    tunneled: Option<(Proxy, Pool<Tunnel<connect::HttpConnector>>)>,
    /// What the sockets of all requests in progress may hold.
    buffered_bytes: Arc<AtomicUsize>,
}

/// One request's part of [`Transport::buffered_bytes`].
struct Buffered<'a> {
    bytes: usize,
    total: &'a AtomicUsize,
}

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The rest of the response is dropped, because it can repeat the request's credentials.
    #[error("HTTP {status}{}", code.as_ref().map(|code| format!(", {code}")).unwrap_or_default())]
    Rejected { status: StatusCode, code: Option<String>, region: Option<String> },
    #[error("{0}")]
    Connection(String),
    #[error("through the proxy: {0}")]
    Proxy(String),
    #[error("no response for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("the response is too large")]
    TooLarge,
}

impl Transport {
    /// Trusts the system's certificate authorities, or those in `SSL_CERT_FILE`.
    pub fn new(values: Values<'_>) -> Result<Self, ConnectError> {
        let proxy = Proxy::from_settings(values)?;
        let mut authorities = rustls::RootCertStore::empty();
        authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        #[expect(deprecated, reason = "all cryptography on the wire is ring's")]
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .with_root_certificates(authorities)
            .with_no_client_auth();
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(STALL_TIMEOUT));
        let https = || HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http().enable_http1();
        let mut pool = Client::builder(TokioExecutor::new());
        pool.http1_max_buf_size(BUFFER_BYTES).pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let tunneled = proxy.map(|proxy| {
            let tunnel = Tunnel::new(proxy.address.clone(), tcp.clone());
            let tunnel = proxy.authorization.iter().cloned().fold(tunnel, Tunnel::with_auth);
            (proxy, pool.build(https().wrap_connector(tunnel)))
        });
        Ok(Self { direct: pool.build(https().wrap_connector(tcp)), tunneled, buffered_bytes: Arc::default() })
    }

    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let is_ranged = request.headers().contains_key(header::RANGE);
        let (head, body) = self.send(request).await?.into_parts();
        let is_block = is_ranged && head.status == StatusCode::PARTIAL_CONTENT;
        let body = receive(body, if is_block { u32::MAX.into() } else { MAX_OBJECT_BYTES }).await?;
        if head.status.is_success() {
            return Ok(Response::from_parts(head, body.into()));
        }
        let text = String::from_utf8_lossy(&body);
        let element = |tag: &str| identifier(text.split_once(tag)?.1.split_once('<')?.0);
        let region = head.headers.get("x-amz-bucket-region").and_then(|value| identifier(value.to_str().ok()?));
        Err(Failure::Rejected {
            status: head.status,
            code: element("<Code>"),
            region: region.or_else(|| element("<Region>")),
        })
    }

    async fn send(&self, request: HttpRequest) -> Result<Response<Incoming>, Failure> {
        let buffered = Buffered::new(request.body().content_length(), &self.buffered_bytes);
        let progress = Arc::new(Notify::new());
        let reporter = Arc::clone(&progress);
        let (mut head, body) = request.into_parts();
        if !head.method.is_safe() {
            // The mapped body has no known size, and S3 refuses chunked encoding.
            head.headers.insert(header::CONTENT_LENGTH, body.content_length().into());
        }
        let body = body.map_frame(move |frame| {
            reporter.notify_one();
            frame
        });
        let stalled = async {
            let mut since = Instant::now();
            let mut limit = buffered.stall_timeout();
            while since.elapsed() < limit {
                if timeout(Duration::from_secs(1), progress.notified()).await.is_ok() {
                    since = Instant::now();
                }
                // An upload that has ended meanwhile has still used the link.
                limit = limit.max(buffered.stall_timeout());
            }
            limit
        };
        let route = self.tunneled.as_ref().and_then(|(proxy, pool)| Some((proxy.route(&head.uri)?, pool)));
        let is_tunneled = route.is_some();
        let response = match route {
            Some((uri, pool)) => {
                head.uri = uri;
                pool.request(http::Request::from_parts(head, body.boxed()))
            }
            None => self.direct.request(http::Request::from_parts(head, body.boxed())),
        };
        tokio::select! {
            biased;
            response = response => response.map_err(|error| match Failure::connection(&error) {
                Failure::Connection(cause) if is_tunneled => Failure::Proxy(cause),
                failure => failure,
            }),
            limit = stalled => Err(Failure::Stalled(limit)),
        }
    }
}

impl<'a> Buffered<'a> {
    fn new(body_bytes: usize, total: &'a AtomicUsize) -> Self {
        let bytes = body_bytes.min(SOCKET_BUFFER_BYTES);
        total.fetch_add(bytes, Ordering::Relaxed);
        Self { bytes, total }
    }

    /// Connections share a link fairly, so a small request does not wait for all bytes of the large ones.
    fn stall_timeout(&self) -> Duration {
        let bytes = self.total.load(Ordering::Relaxed).min(self.bytes * SHARING_UPLOADS);
        STALL_TIMEOUT + Duration::from_secs((bytes / MIN_BYTES_PER_SECOND) as u64)
    }
}

impl Drop for Buffered<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    /// Every request of a [`Store`](crate::store::Store) is idempotent.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            match (self.attempt(request.clone()).await, pauses.next()) {
                (Err(failure), Some(pause)) if failure.is_transient() => sleep(pause).await,
                // `object_store` does not retry this kind.
                (result, _) => return result.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure)),
            }
        }
    }
}

impl Failure {
    /// Finds the failure among the causes of an error of `object_store`.
    pub fn behind(error: &object_store::Error) -> Option<&Self> {
        causes(error).find_map(|cause| cause.downcast_ref())
    }

    fn connection(error: &(dyn Error + 'static)) -> Self {
        Self::Connection(causes(error).last().unwrap_or(error).to_string())
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Rejected { status, .. } => status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS,
            Self::Connection(_) | Self::Proxy(_) => true,
            Self::Stalled(_) | Self::TooLarge => false,
        }
    }
}

async fn receive(mut body: Incoming, max_bytes: u64) -> Result<Bytes, Failure> {
    let mut bytes = Vec::with_capacity(body.size_hint().lower().min(MAX_OBJECT_BYTES) as usize);
    while body.size_hint().lower().saturating_add(bytes.len() as u64) <= max_bytes {
        let frame = timeout(STALL_TIMEOUT, body.frame()).await.map_err(|_| Failure::Stalled(STALL_TIMEOUT))?;
        let Some(frame) = frame else { return Ok(bytes.into()) };
        if let Some(data) = frame.map_err(|error| Failure::connection(&error))?.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    Err(Failure::TooLarge)
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn identifier(text: &str) -> Option<String> {
    super::is_identifier(text).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{AtomicUsize, Buffered};

    #[test]
    fn uploads_that_share_the_link_get_more_time_and_reads_do_not() {
        let total = AtomicUsize::new(0);
        let seconds = |bytes| Buffered::new(bytes, &total).stall_timeout().as_secs();
        assert_eq!([0, 64 << 20].map(seconds), [10, 30]);
        let _others = [8 << 20; 3].map(|bytes| Buffered::new(bytes, &total));
        assert_eq!([0, 64 << 20].map(seconds), [10, 91]);
    }
}
