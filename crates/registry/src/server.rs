//! Accepts HTTP connections, authenticates each request, and bounds what clients can hold.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody as _, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, ORIGIN};
use axum::http::{Request, Uri};
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tower::ServiceExt as _;
use vltava_host::fs;
use vltava_host::net::slots::Slot;
use vltava_host::net::{TcpListener, TcpStream};
use vltava_schema::wire::WAIT_HEADER;
use vltava_security::{Principal, http_server, sasl, tls};

use crate::Registry;
use crate::api::{self, Call};
use crate::error::{Code, Error, Result};
use crate::login::Logins;

/// At the limit, a new connection replaces the oldest one that has no change in progress.
const MAX_CONNECTIONS: usize = 1024;
const MAX_HEAD_BYTES: usize = 32 << 10;

/// The largest schema fits with its JSON escapes.
const MAX_BODY_BYTES: usize = 4 << 20;

/// Bodies that are larger than this, or of unknown length, take turns.
const SMALL_BODY_BYTES: u64 = 64 << 10;
const MAX_LARGE_BODIES: usize = 16;

const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// A bound socket, with the security of one of the broker's client listeners.
pub struct Listener {
    pub socket: TcpListener,
    pub tls: Option<tls::Acceptor>,
    pub sasl: Option<sasl::ServerConfig>,
}

struct Server {
    registry: Registry,
    routes: Router,
    tls: Option<tls::Acceptor>,
    logins: Option<Arc<Logins>>,
    large_bodies: Semaphore,
}

/// The other end of a connection.
struct Peer<'a> {
    address: SocketAddr,
    /// From the client's certificate, or anonymous. A login replaces it.
    principal: Principal,
    slot: &'a Slot,
}

impl Registry {
    /// Loads the schemas and serves the REST API, until the future is dropped. Boxed, so that it is compiled in this crate.
    #[inline(never)]
    pub fn serve(self, Listener { socket, tls, sasl }: Listener) -> BoxFuture<'static, ()> {
        self.0.reader.refresh();
        let logins = sasl.map(|sasl| Logins::new(sasl, Arc::clone(&self.0.host)));
        let server = Server {
            registry: self,
            routes: api::routes(),
            tls,
            logins,
            large_bodies: Semaphore::new(MAX_LARGE_BODIES),
        };
        Box::pin(Arc::new(server).accept(socket))
    }
}

impl Server {
    async fn accept(self: Arc<Self>, socket: TcpListener) {
        let max_connections = (fs::max_open_files() / 8).clamp(2, MAX_CONNECTIONS);
        let mut connections = JoinSet::new();
        let spawn = |stream, address: SocketAddr, slot: Slot| {
            while connections.try_join_next().is_some() {}
            let address = SocketAddr::new(address.ip().to_canonical(), address.port());
            let server = Arc::clone(&self);
            connections.spawn(async move { slot.unless_evicted(server.converse(stream, address, &slot)).await });
        };
        let on_error = |error| tracing::debug!("the schema registry cannot accept a connection: {error}");
        http_server::accept(&socket, max_connections, spawn, on_error).await
    }

    async fn converse(&self, stream: TcpStream, address: SocketAddr, slot: &Slot) {
        let handshake =
            http_server::handshake(self.tls.as_ref(), stream, address, "SchemaRegistry", self.logins.is_some());
        let Some((stream, principal)) = handshake.await else { return };
        let peer = &Peer { address, principal, slot };
        let answer = |request: Request<Incoming>| async move {
            let started = Instant::now();
            let media_type = api::accepted_media_type(request.headers());
            let mut response = self.answer(request, peer).await.into_response();
            response.headers_mut().insert(CONTENT_TYPE, media_type);
            self.registry.0.metrics.on_response(response.status().as_u16(), started.elapsed());
            Ok::<_, Infallible>(response)
        };
        let mut builder = http_server::builder(IDLE_TIMEOUT);
        builder.max_buf_size(MAX_HEAD_BYTES);
        if let Err(error) = builder.serve_connection(TokioIo::new(stream), service_fn(answer)).await {
            tracing::debug!(peer = %address, "a connection to the schema registry ended: {error}");
        }
    }

    async fn answer(&self, request: Request<Incoming>, peer: &Peer<'_>) -> Result<Response> {
        let (mut head, body) = request.into_parts();
        // Any web site could otherwise make its visitors change a registry on their own machine or network.
        if !head.method.is_safe() && head.headers.contains_key(ORIGIN) {
            return Err(Code::Forbidden.error("A request from a web page (with an Origin header) may only use GET."));
        }
        let principal = match &self.logins {
            Some(_) if api::confirms_cluster_id(&self.registry, &head) => Principal::anonymous(),
            Some(logins) => logins.authenticate(head.headers.get(AUTHORIZATION), peer.address).await?,
            None => peer.principal.clone(),
        };
        let too_large =
            || Code::TooLarge.error(format!("The request's body is incomplete or exceeds {MAX_BODY_BYTES} bytes."));
        let read = async {
            let is_small = body.size_hint().upper().is_some_and(|length| length <= SMALL_BODY_BYTES);
            let permit = if is_small { None } else { Some(self.large_bodies.acquire().await) };
            to_bytes(Body::new(body), MAX_BODY_BYTES).await.map(|body| (body, permit)).map_err(|_| too_large())
        };
        let late = |_| Code::RequestTimeout.error("The request's body did not arrive in time.");
        let (body, _permit) = timeout(BODY_TIMEOUT, read).await.map_err(late)??;
        let _protection = (!head.method.is_safe()).then(|| peer.slot.protect());
        head.uri = without_extra_slashes(head.uri);
        let call = Call::new(self.registry.clone(), principal, peer.address, &head, body)?;
        head.uri = api::without_context(head.uri);
        head.extensions.insert(call);
        let wait = head.headers.get(WAIT_HEADER).and_then(|millis| millis.to_str().ok()?.parse().ok());
        let may_change = !head.method.is_safe();
        let handled = self.routes.clone().oneshot(Request::from_parts(head, Body::empty()));
        let Ok(response) = match wait.map(Duration::from_millis) {
            Some(wait) => timeout(wait, handled).await.map_err(|_| self.late(may_change))?,
            None => handled.await,
        };
        Ok(api::with_error_body(response))
    }

    fn late(&self, may_change: bool) -> Error {
        let shared = &self.registry.0;
        let failure = shared.reader.failure().or_else(|| shared.writer.failure().filter(|_| may_change));
        let cause = failure.as_ref().map_or("the request did not finish in time", |failure| failure.cause());
        let caveat = if may_change { " A change may still take effect." } else { "" };
        Code::Unavailable.error(format!("The registry is unavailable: {cause}.{caveat}"))
    }
}

/// Clients append paths to a URL that may end with a slash, and Confluent's server accepts a trailing one.
fn without_extra_slashes(uri: Uri) -> Uri {
    if !uri.path().starts_with("//") && !uri.path().ends_with('/') {
        return uri;
    }
    format!("/{}?{}", uri.path().trim_matches('/'), uri.query().unwrap_or_default()).parse().unwrap_or(uri)
}
