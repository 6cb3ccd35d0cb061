//! Connections to other nodes.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tonic::transport::Channel;
use tower::Service;
use vltava_host::net;
use vltava_metadata::Endpoint;

pub use crate::transport::CONNECT_TIMEOUT;
use crate::transport::{DATA_PREAMBLE, Transport};
use crate::watchdog::{PING_TIMEOUT, Watched};
use crate::{CONNECTION_WINDOW_BYTES, CallError, MAX_FRAME_BYTES, Plane, STREAM_WINDOW_BYTES, security};

/// A deadline for a call that may have to connect first. TCP, TLS, SASL and the call take up to eight round trips, each of
/// up to 300 ms.
pub const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after the first failed attempt to connect; it doubles with each further one up to [`max_backoff`].
const MIN_BACKOFF: Duration = Duration::from_millis(10);

/// A connection that has received nothing for this long sends a ping, and is closed if nothing arrives within
/// [`KEEP_ALIVE_TIMEOUT`]. After a network partition a connection can stay dead without an error, while a new one would
/// work. The sum does not exceed a broker session, so a live node is reached again before it counts as dead.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(1000);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(1000);

/// How long a data connection may receive nothing: a keep-alive interval, and a retransmission on a long route.
const DATA_SILENCE_TIMEOUT: Duration = Duration::from_millis(2500);

/// A channel to another node. It connects when first used and reconnects when used after a failure; calls made
/// meanwhile fail at once or wait for the attempt, within their deadline. Cheap to clone, and bound to the runtime that
/// this is called on.
#[must_use]
pub fn connect(endpoint: &Endpoint, plane: Plane) -> Channel {
    connect_with_keep_alive(endpoint, plane, if plane == Plane::Data { PING_TIMEOUT } else { KEEP_ALIVE_TIMEOUT })
}

/// A channel for requests of about `bytes`. It stays open while the peer answers pings, each of which waits behind the
/// contents of the socket's send buffer.
pub(crate) fn connect_for_transfer(endpoint: &Endpoint, bytes: u64) -> Channel {
    const MAX_SEND_BUFFER_BYTES: u64 = 4 * 1024 * 1024;
    const MIN_BYTES_PER_MS: u64 = 64;
    let drain_time = Duration::from_millis(bytes.min(MAX_SEND_BUFFER_BYTES) / MIN_BYTES_PER_MS);
    connect_with_keep_alive(endpoint, Plane::Control, FIRST_CALL_TIMEOUT + drain_time)
}

fn connect_with_keep_alive(endpoint: &Endpoint, plane: Plane, keep_alive_timeout: Duration) -> Channel {
    let connector = Connector { endpoint: Arc::new(endpoint.clone()), plane, failures: Arc::default() };
    // The connector chooses the address. The URI only has to be well-formed.
    tonic::transport::Endpoint::from_static("http://peer.vltava")
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(MAX_FRAME_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(keep_alive_timeout)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

/// What a probe of another node's process found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A process accepted the connection.
    Listening,
    /// The host refused the connection, so the process is dead.
    Refused,
    /// No response. The process may be alive behind a network partition.
    Unknown,
}

/// Finds out whether a node's process is alive. Never reuses a DNS answer: a refusal from the node's former address
/// would declare a live node dead.
pub async fn probe(endpoint: &Endpoint) -> Probe {
    match tokio::time::timeout(CONNECT_TIMEOUT, net::connect(&endpoint.host, endpoint.port)).await {
        Ok(Ok(_)) => Probe::Listening,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Probe::Refused,
        Ok(Err(_)) | Err(_) => Probe::Unknown,
    }
}

/// Makes a call with a deadline. The deadline is also sent to the peer, so that it stops working on an abandoned call.
pub(crate) async fn unary<M, T, F>(
    deadline: Duration,
    message: M,
    call: impl FnOnce(tonic::Request<M>) -> F,
) -> Result<T, CallError>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let mut request = tonic::Request::new(message);
    request.set_timeout(deadline);
    match tokio::time::timeout(deadline, call(request)).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(CallError::Unreachable(format!("no answer within {deadline:?}"))),
    }
}

/// Opens TCP connections through `vltava_host`, so that they can be simulated.
#[derive(Clone)]
struct Connector {
    endpoint: Arc<Endpoint>,
    plane: Plane,
    /// Attempts that failed since the last success.
    failures: Arc<AtomicU32>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Watched<Transport>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Watched<Transport>>>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let failures = connector.failures.load(Ordering::Relaxed);
            if failures > 0 {
                tokio::time::sleep(backoff(failures).min(max_backoff(connector.plane))).await;
            }
            match connector.open().await {
                Ok(stream) => {
                    connector.failures.store(0, Ordering::Relaxed);
                    Ok(TokioIo::new(Watched::new(stream, connector.plane, DATA_SILENCE_TIMEOUT).with_drain_time()))
                }
                Err(error) => {
                    connector.failures.store(failures.saturating_add(1), Ordering::Relaxed);
                    Err(error)
                }
            }
        })
    }
}

impl Connector {
    async fn open(&self) -> io::Result<Transport> {
        let mut stream = security::connect(&self.endpoint, self.plane).await?;
        if self.plane == Plane::Data {
            stream.write_all(DATA_PREAMBLE).await?;
        }
        Ok(stream)
    }
}

/// The longest backoff between connection attempts, which bounds how long a restarted node waits to be reached again.
/// It is short on the control plane, because an election may be waiting.
const fn max_backoff(plane: Plane) -> Duration {
    match plane {
        Plane::Control => Duration::from_millis(50),
        Plane::Data => Duration::from_millis(250),
    }
}

fn backoff(failures: u32) -> Duration {
    MIN_BACKOFF.saturating_mul(1 << failures.saturating_sub(1).min(10))
}
