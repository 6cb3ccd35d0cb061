//! Accepts connections from other nodes.
//!
//! The owner of a listener offers each accepted connection to an [`Acceptor`], which reads its first bytes and hands it
//! to the server of its plane. Any other connection is returned with the bytes already read. On a listener shared with
//! Kafka clients, that is a Kafka connection.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::server::Connected;
use tower::Service;
use tower::util::BoxCloneSyncService;
use vltava_host::net::{TcpListener, TcpStream};
use vltava_host::{data_threads, task};
use vltava_types::BrokerId;

use crate::gate::Gate;
use crate::node_channel::{OTHER_NODE_HEADER, TARGET_HEADER, node_id_in, wrong_node};
use crate::raft::messages::raft_server;
pub use crate::transport::DATA_PREAMBLE;
use crate::transport::{DetachedTransport, Transport};
use crate::watchdog::{PING_TIMEOUT, Watched};
use crate::{CONNECTION_WINDOW_BYTES, MAX_FRAME_BYTES, Plane, STREAM_WINDOW_BYTES, registry, reports};

/// How every HTTP/2 connection begins (RFC 9113, section 3.4). As the length of a Kafka frame it would be 1.3 GB.
const HTTP2_PREFACE: &[u8; 8] = b"PRI * HT";

/// A connection that stays silent for this long is not from another node.
pub(crate) const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// A silent connection gets a ping after the interval, and is closed after the timeout on top.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// Longer than a client tolerates silence. Otherwise the ping would hide from it that its own bytes no longer arrive.
const DATA_PING_INTERVAL: Duration = Duration::from_secs(4);

/// Accepted connections that wait for their server; more are refused.
const MAX_PENDING_CONNECTIONS: usize = 128;

/// The gRPC services of one plane.
#[derive(Clone, Default)]
pub struct Routes {
    services: Vec<(&'static str, GrpcService)>,
    node_id: Option<BrokerId>,
}

type GrpcService = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

impl Routes {
    /// An empty set of services.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Like [`Routes::new`], but refuses the requests that are meant for another node.
    #[must_use]
    pub fn of_node(node_id: BrokerId) -> Self {
        Self { node_id: Some(node_id), ..Self::default() }
    }

    /// Adds a generated service.
    #[must_use]
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: NamedService
            + Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        self.services.push((S::NAME, BoxCloneSyncService::new(service)));
        self
    }

    fn dispatch(&mut self, request: http::Request<Body>) -> <Self as Service<http::Request<Body>>>::Future {
        let is_restricted = request.extensions().get() == Some(&Scope::Reports);
        match self.services.iter_mut().find(|(service, _)| *service == service_name(&request)) {
            Some((name, _)) if is_restricted && *name != reports::SERVICE_NAME => {
                let reason = "this listener protects less than the inter-broker listener, and serves no records";
                Box::pin(async move { Ok(tonic::Status::unavailable(reason).into_http()) })
            }
            Some((_, service)) => Box::pin(service.call(request)),
            None => Box::pin(async { Ok(tonic::Status::unimplemented("no such service here").into_http()) }),
        }
    }
}

fn service_name(request: &http::Request<Body>) -> &str {
    request.uri().path().trim_start_matches('/').split('/').next().unwrap_or_default()
}

impl Service<http::Request<Body>> for Routes {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // Generated services are always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let ids = self.node_id.zip(node_id_in(request.headers(), &TARGET_HEADER));
        let Some((own_id, target)) = ids.filter(|(own_id, target)| own_id != target) else {
            return self.dispatch(request);
        };
        // Raft's handlers check the target themselves, and learn from it which id this node had on a lost disk.
        let handled = (service_name(&request) == raft_server::SERVICE_NAME).then(|| self.dispatch(request));
        Box::pin(async move {
            let mut response = match handled {
                Some(handled) => handled.await?,
                None => wrong_node(own_id, target).into_http(),
            };
            response.headers_mut().insert(OTHER_NODE_HEADER, own_id.value().into());
            Ok(response)
        })
    }
}

/// A running server of one plane. Dropping it stops taking connections and closes those it has.
pub struct PlaneServer {
    /// One for each thread that serves the plane. They take connections in turn.
    connections: Vec<mpsc::Sender<Admitted>>,
    accepted: AtomicUsize,
    stop: watch::Sender<bool>,
}

/// Starts serving `routes`: the control plane on the current runtime, and the data plane on the data threads.
#[must_use]
pub fn serve(plane: Plane, routes: Routes) -> PlaneServer {
    let (stop, stopped) = watch::channel(false);
    let start_on = |runtime: Handle| {
        let (connections, incoming) = mpsc::channel(MAX_PENDING_CONNECTIONS);
        let _entered = runtime.enter();
        task::spawn(task::critical("server for other nodes", run(plane, routes.clone(), incoming, stopped.clone())));
        connections
    };
    let connections = match plane {
        Plane::Control => vec![start_on(Handle::current())],
        Plane::Data => (0..data_threads::count()).map(data_threads::runtime).map(start_on).collect(),
    };
    PlaneServer { connections, accepted: AtomicUsize::new(0), stop }
}

/// Routes connections to the servers of their planes. It does not authenticate them: see [`Gate`].
#[derive(Clone, Default)]
pub struct Acceptor {
    control: Option<Arc<PlaneServer>>,
    data: Option<Arc<PlaneServer>>,
    registry: Option<registry::Handler>,
    /// On a listener that is too weak for records: whether it refuses them at present.
    refuses_records: Option<watch::Receiver<bool>>,
}

/// The outcome of offering a connection.
pub enum Offered {
    /// The connection is from another node and is being served.
    Taken,
    /// The connection is not from another node. It is returned with the bytes already read.
    NotOurs { stream: TcpStream, first_bytes: [u8; 8] },
}

impl Acceptor {
    /// An acceptor for these servers; connections to a plane without one are closed.
    #[must_use]
    pub fn new(control: Option<Arc<PlaneServer>>, data: Option<Arc<PlaneServer>>) -> Self {
        Self { control, data, registry: None, refuses_records: None }
    }

    /// Also takes the connections of other brokers' schema registries that a [`Gate`] admits.
    #[must_use]
    pub fn with_registry(self, handler: registry::Handler) -> Self {
        Self { registry: Some(handler), ..self }
    }

    /// While the flag is true, closes the registry's connections and serves only reports on the data plane.
    #[must_use]
    pub fn refusing_records(self, flag: watch::Receiver<bool>) -> Self {
        Self { refuses_records: Some(flag), ..self }
    }

    /// Reads a connection's first bytes and takes it if another node opened it. Waits for those bytes, so call this
    /// from the connection's own task.
    pub async fn offer(&self, mut stream: TcpStream) -> io::Result<Offered> {
        let first_bytes = read_first_bytes(&mut stream).await?.try_into();
        self.route(
            stream,
            first_bytes
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for the first bytes"))?,
        )
    }

    /// Waits until a voter uses a spare connection that this node has opened, and serves it.
    pub(crate) async fn serve_callback(&self, mut connection: Transport) -> io::Result<()> {
        let plane = plane_of(&read_first_bytes(&mut connection).await?).ok_or(io::ErrorKind::TimedOut)?;
        self.hand_over(plane, connection)
    }

    /// Gives a connection whose first bytes are read to the server of its plane.
    pub(crate) fn hand_over(&self, plane: Plane, connection: Transport) -> io::Result<()> {
        let server = match plane {
            Plane::Control => &self.control,
            Plane::Data => &self.data,
        };
        let server = server.as_ref().ok_or_else(|| io::Error::other(format!("no {plane:?} server here")))?;
        let refuses_records = match plane {
            Plane::Control => None,
            Plane::Data => self.refuses_records.clone(),
        };
        let connection = Admitted { transport: connection.detach()?, refuses_records };
        let thread = server.accepted.fetch_add(1, Ordering::Relaxed) % server.connections.len();
        server.connections[thread]
            .try_send(connection)
            .map_err(|_| io::Error::other("too many connections are waiting"))
    }

    pub(crate) fn hand_to_registry(&self, connection: Transport, from: SocketAddr) -> io::Result<()> {
        if self.refuses_records.as_ref().is_some_and(|flag| *flag.borrow()) {
            return Err(io::Error::other("this listener serves no records"));
        }
        self.registry.as_ref().ok_or(io::ErrorKind::Unsupported)?(connection, from, self.refuses_records.clone());
        Ok(())
    }

    pub(crate) fn route(&self, stream: TcpStream, first_bytes: [u8; 8]) -> io::Result<Offered> {
        let Some(plane) = plane_of(&first_bytes) else { return Ok(Offered::NotOurs { stream, first_bytes }) };
        stream.set_nodelay(true)?;
        self.hand_over(plane, Transport::Plain(stream))?;
        Ok(Offered::Taken)
    }
}

pub(crate) fn plane_of(first_bytes: &[u8]) -> Option<Plane> {
    match first_bytes.first_chunk()? {
        HTTP2_PREFACE => Some(Plane::Control),
        DATA_PREAMBLE => Some(Plane::Data),
        _ => None,
    }
}

/// Reads as many bytes as identify a plane, or fewer if the rest does not arrive in time.
pub(crate) async fn read_first_bytes(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let deadline = tokio::time::Instant::now() + FIRST_BYTES_TIMEOUT;
    let mut bytes = [0; DATA_PREAMBLE.len()];
    let mut length = 0;
    while length < bytes.len()
        && let Ok(read) = tokio::time::timeout_at(deadline, stream.read(&mut bytes[length..])).await
    {
        match read? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => length += count,
        }
    }
    Ok(bytes[..length].to_vec())
}

/// Serves a listener that only other nodes use, until it is dropped. Everything else that connects is closed.
pub async fn accept_peers(listener: TcpListener, acceptor: Acceptor) {
    Gate::open(acceptor, Arc::default()).accept_nodes(listener).await;
}

async fn run(plane: Plane, routes: Routes, incoming: mpsc::Receiver<Admitted>, stopped: watch::Receiver<bool>) {
    let connection_stopped = stopped.clone();
    let incoming = stream::unfold(incoming, move |mut incoming| {
        let stopped = connection_stopped.clone();
        async move {
            let connection = incoming.recv().await?;
            Some((Connection::new(plane, connection, stopped), incoming))
        }
    });
    let served = tonic::transport::Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(1024)
        .max_frame_size(MAX_FRAME_BYTES)
        .http2_keepalive_interval(Some(if plane == Plane::Data { DATA_PING_INTERVAL } else { KEEP_ALIVE_INTERVAL }))
        .http2_keepalive_timeout(Some(if plane == Plane::Data { PING_TIMEOUT } else { KEEP_ALIVE_TIMEOUT }))
        .serve_with_incoming(routes, incoming);
    let mut stopped = stopped;
    tokio::select! {
        biased;
        // An error means that the sender is gone, which stops the server too.
        _ = stopped.wait_for(|stopped| *stopped) => {}
        served = served => {
            if let Err(error) = served {
                tracing::error!(name: "until-restart", ?plane, %error, "the server for other nodes failed");
            }
        }
    }
}

impl Drop for PlaneServer {
    fn drop(&mut self) {
        // Unlike `send`, this succeeds even if every connection has ended.
        self.stop.send_replace(true);
    }
}

/// A connection on its way to a server.
struct Admitted {
    transport: DetachedTransport,
    refuses_records: Option<watch::Receiver<bool>>,
}

/// The services of its plane that a connection reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Reports,
}

/// An accepted connection whose first bytes have been read. It ends when its server stops, or its scope would change.
struct Connection {
    scope: Scope,
    stream: Watched<Transport>,
    /// Bytes to hand out before those of the socket.
    preface: &'static [u8],
    stopped: BoxFuture<'static, ()>,
}

impl Connection {
    fn new(plane: Plane, admitted: Admitted, mut stopped: watch::Receiver<bool>) -> io::Result<Self> {
        let preface: &'static [u8] = match plane {
            Plane::Control => HTTP2_PREFACE,
            Plane::Data => &[],
        };
        let Admitted { transport, mut refuses_records } = admitted;
        let is_restricted = refuses_records.as_mut().is_some_and(|flag| *flag.borrow_and_update());
        let scope = if is_restricted { Scope::Reports } else { Scope::All };
        let stopped = Box::pin(async move {
            let scope_changed = OptionFuture::from(refuses_records.as_mut().map(watch::Receiver::changed));
            // An error means that the node is gone.
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => {}
                Some(_) = scope_changed => {}
            }
        });
        let stream = Watched::new(transport.attach()?, plane, KEEP_ALIVE_INTERVAL + KEEP_ALIVE_TIMEOUT);
        Ok(Self { scope, stream, preface, stopped })
    }
}

impl Connected for Connection {
    type ConnectInfo = Scope;

    fn connect_info(&self) -> Scope {
        self.scope
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.stopped.as_mut().poll(context).is_ready() {
            // A future must not be polled again after it ended.
            self.stopped = Box::pin(std::future::ready(()));
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the server was stopped")));
        }
        if !self.preface.is_empty() {
            let count = self.preface.len().min(buffer.remaining());
            let (now, later) = self.preface.split_at(count);
            buffer.put_slice(now);
            self.preface = later;
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
