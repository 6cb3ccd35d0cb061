//! Opens the connections beneath a channel to another node.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tonic::transport::Channel;
use tower::Service;
use vltava_host::net;
use vltava_metadata::Endpoint;
use vltava_types::{Backoff, BrokerId};

use crate::client::FIRST_CALL_TIMEOUT;
use crate::transport::{DATA_PREAMBLE, Transport};
use crate::watchdog::{PING_TIMEOUT, Watched};
use crate::{CONNECTION_WINDOW_BYTES, MAX_FRAME_BYTES, Plane, STREAM_WINDOW_BYTES, records, security};

/// The pause after the first failed attempt to connect; it doubles with each further one up to [`max_backoff`].
const MIN_BACKOFF: Duration = Duration::from_millis(10);

/// A connection that has received nothing for this long sends a ping, and is closed if nothing arrives within
/// [`KEEP_ALIVE_TIMEOUT`]. After a network partition a connection can stay dead without an error, while a new one would
/// work. The sum does not exceed a broker session, so a live node is reached again before it counts as dead.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(1000);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(1000);

/// How long a data connection may receive nothing: a keep-alive interval, and a retransmission on a long route.
const DATA_SILENCE_TIMEOUT: Duration = Duration::from_millis(2500);

/// The pause after a connection has reached another node. Each attempt costs that node a handshake.
const WRONG_NODE_BACKOFF: Duration = Duration::from_millis(250);

/// Opens TCP connections through `vltava_host`, so that they can be simulated. Clones share their state.
#[derive(Clone)]
pub(crate) struct Connector {
    pub endpoint: Arc<Endpoint>,
    plane: Plane,
    /// The broker whose registration decides how to connect, because the connections may carry records.
    broker_id: Option<BrokerId>,
    keep_alive_timeout: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The attempts that have failed since the last connection.
    failures: u32,
    /// Where the latest connection leads.
    address: Option<SocketAddr>,
    /// Whether the latest connection has reached another node.
    is_wrong_node: bool,
}

impl Connector {
    pub fn new(endpoint: &Endpoint, plane: Plane) -> Self {
        let keep_alive_timeout = if plane == Plane::Data { PING_TIMEOUT } else { KEEP_ALIVE_TIMEOUT };
        Self { endpoint: Arc::new(endpoint.clone()), plane, broker_id: None, keep_alive_timeout, state: Arc::default() }
    }

    /// For the data plane of a broker whose peer listener is at `endpoint`.
    pub fn for_records(endpoint: &Endpoint, broker_id: BrokerId) -> Self {
        Self { broker_id: Some(broker_id), ..Self::new(endpoint, Plane::Data) }
    }

    /// For requests of about `bytes`. A connection stays open while the peer answers pings, each of which waits behind
    /// the contents of the socket's send buffer.
    pub fn for_transfer(endpoint: &Endpoint, bytes: u64) -> Self {
        const MAX_SEND_BUFFER_BYTES: u64 = 4 * 1024 * 1024;
        const MIN_BYTES_PER_MS: u64 = 64;
        let drain_time = Duration::from_millis(bytes.min(MAX_SEND_BUFFER_BYTES) / MIN_BYTES_PER_MS);
        Self { keep_alive_timeout: FIRST_CALL_TIMEOUT + drain_time, ..Self::new(endpoint, Plane::Control) }
    }

    /// A channel that connects when first used, and reconnects when used after a failure. Calls made meanwhile fail at
    /// once or wait for the attempt, within their deadline. It is bound to the runtime that this is called on.
    pub fn channel(&self) -> Channel {
        // The connector chooses the address. The URI only has to be well-formed.
        tonic::transport::Endpoint::from_static("http://peer.vltava")
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(MAX_FRAME_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(self.keep_alive_timeout)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(self.clone())
    }

    /// Where the latest connection leads.
    pub fn address(&self) -> Option<SocketAddr> {
        self.state.lock().address
    }

    /// The latest connection has reached another node, so the next one needs a new lookup.
    pub fn on_wrong_node(&self) {
        net::forget_addresses(&self.endpoint.host);
        *self.state.lock() = State { failures: u32::MAX, address: None, is_wrong_node: true };
    }

    /// The pause before the next attempt.
    fn backoff(&self) -> Duration {
        let mut state = self.state.lock();
        let pause = Backoff::new(MIN_BACKOFF, max_backoff(self.plane)).after(state.failures);
        if std::mem::take(&mut state.is_wrong_node) { WRONG_NODE_BACKOFF } else { pause }
    }

    async fn open(&self) -> io::Result<Transport> {
        let mut stream = match self.broker_id {
            Some(broker_id) => records::dialer::connect(broker_id, &self.endpoint).await?,
            None => security::connect(&self.endpoint, self.plane).await?,
        };
        if self.plane == Plane::Data {
            stream.write_all(DATA_PREAMBLE).await?;
        }
        Ok(stream)
    }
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
            let backoff = connector.backoff();
            if !backoff.is_zero() {
                tokio::time::sleep(backoff).await;
            }
            let opened = connector.open().await;
            let mut state = connector.state.lock();
            state.failures = state.failures.saturating_add(1);
            let stream = opened?;
            let address = stream.peer_address().map(|address| SocketAddr::new(address, connector.endpoint.port));
            *state = State { address, ..State::default() };
            Ok(TokioIo::new(Watched::new(stream, connector.plane, DATA_SILENCE_TIMEOUT).with_drain_time()))
        })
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
