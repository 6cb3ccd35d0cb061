//! HTTP for probes and for Prometheus: `/livez`, `/readyz`, `/metrics`. The web console shares the listener, unless
//! it has its own for HTTPS.
//!
//! The listener is bound before the rest of the node starts, so that a broker passes its liveness probe during log
//! recovery. The number of connections, the size of a request's head and the lifetime of a connection are limited. At
//! the connection limit the oldest connection is evicted, so that idle or slow clients cannot lock out a probe.

mod access;

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::sync::{Semaphore, watch};
use tracing::{debug, info, warn};
use vltava_broker::config::{BrokerConfig, HostPort, HttpListener};
use vltava_broker::security::console_tls;
use vltava_console::{Body, Console};
use vltava_host::net::TcpListener;
use vltava_host::net::slots::Slot;
use vltava_host::{net, task};
use vltava_node::{Audience, NodeView, metrics};
use vltava_registry::Registry;
use vltava_security::http_server::scrape::Format;
use vltava_security::http_server::{self, Stream};
use vltava_security::tls;
use vltava_storage::LoadProgress;

use access::Access;

/// Probes and a scraper need a few connections, and each browser needs six.
const MAX_CONNECTIONS: usize = 256;

/// Connections that wait to be accepted. The default of 128 overflows in a burst, which delays a probe by a second or more.
const BACKLOG: i32 = 4096;

/// Limits the scrapes that are encoded at one time.
static SCRAPES: Semaphore = Semaphore::const_new(2);

/// Marks the console's responses while this node has lost the quorum. The pages cannot always learn that from the
/// brokers: the user may lack the permission to ask, and an isolated broker rejects clients.
const QUORUM_LOST: &str = "x-vltava-quorum-lost";

/// A connection takes no further request after this long.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// How much longer the request in progress may take.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest head of a request.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// The node's lifecycle phase.
#[derive(Clone)]
pub enum Phase {
    /// Logs are being opened, or the quorum is being formed.
    Starting(LoadProgress),
    /// The node is running, but may not be ready.
    Up(NodeView, Option<Registry>),
    Stopping,
}

/// What a listener does with the console's paths.
#[derive(Clone)]
enum Pages {
    Off,
    Served(Console),
    /// The console is served over HTTPS, on this port.
    Moved(u16),
}

/// Binds the listeners and serves them in the background.
pub async fn start(
    config: &BrokerConfig,
    properties_file: Option<&Path>,
    phase: watch::Receiver<Phase>,
    console: Option<Console>,
) -> io::Result<()> {
    let access = Access::new(config, properties_file);
    let mut pages = console.map_or(Pages::Off, Pages::Served);
    if let Some((address, tls)) = config.console_https_listener().zip(console_tls(config)?) {
        let socket = bind(&address).await.map_err(|error| named(&error, "vltava.console.https.listener", &address))?;
        let address = local_address(&socket)?;
        info!("console at https://{address}/");
        task::spawn(tls.clone().watch());
        task::spawn(accept(socket, Some(tls), phase.clone(), pages, access.for_console()));
        pages = Pages::Moved(address.port());
    }
    let Some(HttpListener { address, is_default }) = &config.http else { return Ok(()) };
    let socket = match bind(address).await {
        Ok(socket) => socket,
        // Usually another broker on this machine has the port.
        Err(error) if *is_default => {
            warn!("health and metrics are not served at {address} ({error}): set vltava.http.listener");
            return Ok(());
        }
        Err(error) => return Err(named(&error, "vltava.http.listener", address)),
    };
    info!("health and metrics at http://{}/livez, /readyz and /metrics", socket.local_addr()?);
    if matches!(pages, Pages::Served(_)) {
        info!("console at http://{}/", local_address(&socket)?);
    }
    task::spawn(accept(socket, None, phase, pages, access));
    Ok(())
}

pub(crate) async fn bind(address: &HostPort) -> io::Result<TcpListener> {
    let socket = net::bind(if address.host.is_empty() { "0.0.0.0" } else { &address.host }, address.port).await?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

fn named(error: &io::Error, setting: &str, address: &HostPort) -> io::Error {
    io::Error::new(error.kind(), format!("{setting} {address}: {error}"))
}

/// Where a browser on this machine reaches the socket.
fn local_address(socket: &TcpListener) -> io::Result<SocketAddr> {
    let mut address = socket.local_addr()?;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    Ok(address)
}

async fn accept(
    socket: TcpListener,
    tls: Option<tls::Acceptor>,
    phase: watch::Receiver<Phase>,
    pages: Pages,
    access: Access,
) {
    let spawn = |stream, peer, slot: Slot| {
        let tls = tls.clone();
        let phase = phase.clone();
        let pages = pages.clone();
        let access = access.clone();
        task::spawn(async move {
            let serving = slot.unless_evicted(async {
                let (stream, _) = http_server::handshake(tls.as_ref(), stream, peer, "Console", true).await?;
                // Errors of a slow or disconnected client are ignored.
                serve(stream, &phase, &pages, &access, &slot).await.ok()
            });
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT + LAST_REQUEST_TIMEOUT, serving).await;
        });
    };
    let on_error = |error| debug!("cannot accept an http connection: {error}");
    http_server::accept(&socket, MAX_CONNECTIONS, spawn, on_error).await
}

async fn serve(
    stream: Box<dyn Stream>,
    phase: &watch::Receiver<Phase>,
    pages: &Pages,
    access: &Access,
    slot: &Slot,
) -> Result<(), hyper::Error> {
    let answer = |request: Request<Incoming>| async move {
        Ok::<_, Infallible>(match (pages, Console::serves(request.uri().path())) {
            (Pages::Served(console), true) => answer_for_console(console, request, phase, slot).await,
            (Pages::Moved(port), true) => {
                let message = format!("the console is served only over HTTPS, on port {port}\n");
                text(StatusCode::FORBIDDEN, message).map(Body::new)
            }
            _ => {
                let _protection = slot.protect();
                let audience = access.audience(request.headers()).await;
                let format = Format::accepted_by(request.headers());
                answer(request.method(), request.uri(), format, audience, phase).await.map(Body::new)
            }
        })
    };
    let connection = http_server::builder(CONNECTION_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service_fn(answer));
    let mut connection = pin!(connection);
    // Shut down gracefully: a browser repeats a request whose connection is closed, and could produce a record twice.
    if let Ok(ended) = tokio::time::timeout(CONNECTION_TIMEOUT, connection.as_mut()).await {
        return ended;
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

async fn answer_for_console(
    console: &Console,
    request: Request<Incoming>,
    phase: &watch::Receiver<Phase>,
    slot: &Slot,
) -> Response<Body> {
    if !request.uri().path().starts_with("/api/") {
        return console.answer(request.map(Body::new)).await;
    }
    // An eviction would make the browser repeat a change, or would interrupt a live tail.
    let Some(protection) = slot.protect() else {
        let message = "too many HTTP requests are in progress: try again shortly".to_owned();
        return text(StatusCode::TOO_MANY_REQUESTS, message).map(Body::new);
    };
    let mut response = console.answer(request.map(Body::new)).await;
    if matches!(&*phase.borrow(), Phase::Up(view, _) if view.is_quorum_lost()) {
        response.headers_mut().insert(QUORUM_LOST, HeaderValue::from_static("true"));
    }
    response.map(|body| {
        Body::new(body.map_err(move |error| {
            let _until_the_body_is_sent = &protection;
            error
        }))
    })
}

async fn answer(
    method: &Method,
    uri: &Uri,
    format: Format,
    audience: Audience,
    phase: &watch::Receiver<Phase>,
) -> Response<Full<Bytes>> {
    if method != Method::GET && method != Method::HEAD {
        return text(StatusCode::METHOD_NOT_ALLOWED, "only GET is served\n".to_owned());
    }
    let phase = phase.borrow().clone();
    match uri.path() {
        "/livez" => text(StatusCode::OK, "live\n".to_owned()),
        "/readyz" => readiness(&phase, audience, uri.query() == Some("verbose")),
        "/metrics" => {
            let (view, schemas) =
                if let Phase::Up(view, schemas) = phase { (Some(view), schemas) } else { (None, None) };
            let permit = SCRAPES.acquire().await.expect("the semaphore is never closed");
            // Many partitions take a while, and a log directory may hang.
            let encoding = task::blocking(move || {
                let _permit = permit;
                let text = metrics::encode_with(view.as_ref(), |all| {
                    schemas.iter().for_each(|schemas| schemas.register_metrics(all))
                });
                format.convert(match audience {
                    Audience::Trusted => text,
                    Audience::Anonymous => metrics::without_names(&text),
                })
            });
            let mut response = text(StatusCode::OK, encoding.await);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
            response
        }
        "/" => text(
            StatusCode::NOT_FOUND,
            "there are /livez, /readyz and /metrics; the console is off (vltava.console.enable)\n".to_owned(),
        ),
        _ => text(StatusCode::NOT_FOUND, "there are /livez, /readyz and /metrics\n".to_owned()),
    }
}

/// The verdict, and a line for each warning.
fn readiness(phase: &Phase, audience: Audience, is_verbose: bool) -> Response<Full<Bytes>> {
    let (problem, warnings) = match phase {
        Phase::Starting(progress) => {
            let forming = || "the node is starting: loading its logs or forming the metadata quorum".to_owned();
            (Some(progress.loading().map_or_else(forming, |loading| loading.to_string())), vec![])
        }
        Phase::Up(view, _) => {
            let mut health = view.health_for(audience);
            if is_verbose {
                health.warnings.extend(audience.details_or(view.findings(), "the node has problems"));
            }
            (health.problem, health.warnings)
        }
        Phase::Stopping => (Some("the node is shutting down".to_owned()), vec![]),
    };
    let warnings: String = warnings.iter().map(|warning| format!("warning: {warning}\n")).collect();
    match problem {
        None => text(StatusCode::OK, format!("ready\n{warnings}")),
        Some(problem) => text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {problem}\n{warnings}")),
    }
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response
}
