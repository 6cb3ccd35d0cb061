//! Accepts connections on the client listeners.
//!
//! Listeners accept connections before the broker is ready, because the quorum must form first, possibly over a
//! listener that nodes share with clients. A client that connects early waits briefly for [`Server::open`].

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};
use vltava_host::net::{Detached, TcpListener};
use vltava_host::task::{self, JoinHandle};
use vltava_host::{data_threads, fs};
use vltava_peer::gate::{Gate, RecordGate};
use vltava_peer::listener::SecuredListener;
use vltava_peer::pacer::Pacer;
use vltava_peer::server::Acceptor;
use vltava_replica::memory::MemoryBudget;

use crate::Broker;
use crate::api::ConnectionInfo;
use crate::config::{BrokerConfig, HostPort, Listener};
use crate::metrics::clients::{self, Kind, Trouble};
use crate::network::connection::Accepted;
use crate::network::limits::{Bounds, ConnectionLimits, Slot, TooMany};
use crate::network::stream::Stream;
use crate::network::turns::{TurnTaker, Turns};
use crate::network::{connection, stopped};
use crate::quotas::connection_rate::Verdict;
use crate::security::Security;

/// The backoff after `accept` fails, typically for lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How long an early connection waits for the broker to open. It is short, because Kafka's Java client tries no other
/// broker meanwhile, and a client that has given up goes unnoticed. It exceeds 2 s, because kafka-python permanently
/// treats a broker that disconnects sooner as a very old version.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long connections may take to finish their in-flight requests when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The bound client listeners of one node.
pub struct Server {
    addresses: BTreeMap<String, SocketAddr>,
    broker: watch::Sender<Option<Arc<Broker>>>,
    stopping: watch::Sender<bool>,
    accepting: Vec<JoinHandle<()>>,
    security: Arc<Security>,
    handshakes: Arc<Pacer>,
}

/// How one listener receives its connections.
#[derive(Clone)]
struct ListenerSecurity {
    listener: Arc<SecuredListener>,
    /// Set if other nodes share the listener with clients.
    gate: Option<Gate>,
    /// Set if other brokers use the listener for records.
    records: Option<Arc<RecordGate>>,
}

/// What the accept loops share.
#[derive(Clone)]
struct Shared {
    broker: watch::Receiver<Option<Arc<Broker>>>,
    stopping: watch::Receiver<bool>,
    limits: Arc<ConnectionLimits>,
    config: Arc<BrokerConfig>,
    memory: MemoryBudget,
    handshakes: Arc<Pacer>,
    /// By data thread.
    turns: Arc<[Arc<Turns>]>,
}

impl Shared {
    fn on_trouble(&self, kind: Kind, info: &ConnectionInfo, cause: impl std::fmt::Display) {
        let broker = self.broker.borrow().clone();
        if let Some(broker) = broker {
            let cause = format!("{cause} (listener {})", info.listener);
            broker.counters.clients.on_trouble(Trouble::new(kind, info.peer.ip()), &cause);
        }
    }

    /// Takes a connection slot, and waits for the limits on the rate of connections. `None` if the connection must close.
    async fn admit(&self, info: &ConnectionInfo) -> Option<Slot> {
        let broker = self.broker.borrow().clone();
        let refuse = |limit: TooMany| {
            self.on_trouble(Kind::Refused, info, limit);
            if let Some(counters) = broker.as_ref().and_then(|broker| broker.counters.listeners().get(&info.listener)) {
                counters.over_limit.fetch_add(1, Ordering::Relaxed);
            }
            if self.limits.should_log_rejection(Instant::now()) {
                warn!(peer = %info.peer, listener = info.listener, "connection refused: {limit}");
            }
        };
        let slot = self.take_slot(info.peer.ip()).map_err(refuse).ok()?;
        match broker.as_ref().map(|broker| broker.quotas.on_connection(&self.config, &broker.image(), info)) {
            Some(Verdict::CloseAfter(delay)) => {
                refuse(TooMany::Rate);
                tokio::time::sleep(delay).await;
                return None;
            }
            Some(Verdict::ServeAfter(delay)) if !delay.is_zero() => tokio::time::sleep(delay).await,
            Some(Verdict::ServeAfter(_)) | None => {}
        }
        Some(slot)
    }

    /// Until the broker is open, only the static limits are known.
    fn take_slot(&self, ip: IpAddr) -> Result<Slot, TooMany> {
        let image = self.broker.borrow().as_ref().map(|broker| broker.image()).unwrap_or_default();
        let bounds = Bounds::new(&self.config.with_image(&image), ip, fs::max_open_files(), self.memory);
        if let Some(holder) = self.limits.holder_to_report(bounds, Instant::now()) {
            // The counts are fields, so that the log drops repeats.
            error!(
                name: "every-30-seconds",
                from_address = holder.from_address,
                from_client = holder.from_client,
                idle = holder.idle,
                "the limit of {} connections is reached, and {holder} holds the most; restart that client if it leaks \
                 connections, or else raise the lowest of max.connections, vltava.memory.bytes and the open-file limit",
                holder.limit
            );
        }
        self.limits.admit(ip, bounds)
    }
}

impl Server {
    /// Binds every client listener of `config` and starts accepting. On a shared listener, connections from other nodes
    /// are handed to `peers`.
    pub async fn bind(config: &BrokerConfig, peers: Option<Acceptor>) -> io::Result<Self> {
        Self::bind_secured(config, Arc::new(Security::load(config)?), peers).await
    }

    /// As [`Server::bind`], with a [`Security`] that was already loaded from `config`.
    pub async fn bind_secured(
        config: &BrokerConfig,
        security: Arc<Security>,
        peers: Option<Acceptor>,
    ) -> io::Result<Self> {
        let (broker, is_open) = watch::channel(None);
        let (stopping, is_stopping) = watch::channel(false);
        let shared = Shared {
            broker: is_open,
            stopping: is_stopping,
            limits: Arc::default(),
            config: Arc::new(config.clone()),
            memory: MemoryBudget::new(config),
            handshakes: Arc::default(),
            turns: (0..data_threads::count()).map(|_| Turns::new()).collect(),
        };
        let handshakes = Arc::clone(&shared.handshakes);
        let mut server =
            Self { addresses: BTreeMap::new(), broker, stopping, accepting: Vec::new(), security, handshakes };
        for listener in &config.listeners {
            let secured = server.security.listener(&listener.name).expect("every listener was loaded");
            let gate = peers.clone().and_then(|peers| server.security.gate(&listener.name, peers));
            let gate = gate.map(|gate| gate.paced(Arc::clone(&shared.handshakes)));
            let records = peers.clone().and_then(|peers| server.security.record_gate(&listener.name, peers));
            let listener_security = ListenerSecurity { listener: Arc::clone(secured), gate, records };
            for socket in bind(listener).await? {
                let address = socket.local_addr()?;
                info!(listener = listener.name, %address, "listening");
                server.addresses.entry(listener.name.clone()).or_insert(address);
                server.accepting.push(spawn_listener(
                    socket,
                    listener.name.clone(),
                    listener_security.clone(),
                    shared.clone(),
                ));
            }
        }
        Ok(server)
    }

    /// Where each listener is bound, by name.
    #[must_use]
    pub fn addresses(&self) -> &BTreeMap<String, SocketAddr> {
        &self.addresses
    }

    /// Starts serving clients. The image is current by now, so this also warns about dynamic configs that override
    /// static ones or have no effect.
    pub fn open(&self, broker: Arc<Broker>) {
        let image = broker.image();
        let configs = broker.config.with_image(&image);
        let ignored = configs.ignored().into_iter().map(|(_, name, reason)| reason.warning(name));
        for warning in configs.override_warnings().into_iter().chain(ignored) {
            warn!("{warning}");
        }
        broker.security.get_or_init(|| Arc::clone(&self.security));
        broker.handshake_pacer.get_or_init(|| Arc::clone(&self.handshakes));
        task::spawn(clients::sample_periodically(Arc::downgrade(&broker)));
        self.broker.send_replace(Some(broker));
    }

    /// Completes after [`Server::open`], or when the server is dropped.
    pub fn opened(&self) -> impl Future<Output = ()> + use<> {
        let mut broker = self.broker.subscribe();
        async move { drop(opened(&mut broker).await) }
    }

    /// Stops accepting, lets each connection finish its in-flight requests, and closes all connections.
    pub async fn stop(self) {
        self.stopping.send_replace(true);
        for accepting in self.accepting {
            // An accept loop that panicked has closed its connections already.
            let _ = accepting.await;
        }
    }

    /// Like [`Server::stop`], but abandons the requests that are still in flight after `limit`.
    pub async fn stop_within(self, limit: Duration) {
        let accepting: Vec<_> = self.accepting.iter().map(JoinHandle::abort_handle).collect();
        if tokio::time::timeout(limit, self.stop()).await.is_err() {
            accepting.iter().for_each(|task| task.abort());
        }
    }
}

/// Binds one listener. `localhost` is bound on both address families where the machine has both: clients may try
/// either first.
async fn bind(listener: &Listener) -> io::Result<Vec<TcpListener>> {
    let HostPort { host, port } = &listener.bind;
    let explain = |error: io::Error| {
        io::Error::new(error.kind(), format!("cannot bind listener {} to {}: {error}", listener.name, listener.bind))
    };
    if host.eq_ignore_ascii_case("localhost") && !cfg!(vltava_sim) {
        let first = vltava_host::net::bind("127.0.0.1", *port).await.map_err(explain)?;
        let port = first.local_addr()?.port();
        let second = vltava_host::net::bind("::1", port).await.ok();
        return Ok(std::iter::once(first).chain(second).collect());
    }
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    Ok(vec![vltava_host::net::bind(host, *port).await.map_err(explain)?])
}

/// A future is compiled in the crate that spawns it. This keeps the request path here, where it is optimized for speed.
#[inline(never)]
fn spawn_listener(
    listener: TcpListener,
    name: String,
    listener_security: ListenerSecurity,
    shared: Shared,
) -> task::JoinHandle<()> {
    task::spawn(task::critical("listener", accept(listener, name, listener_security, shared)))
}

async fn accept(listener: TcpListener, name: String, listener_security: ListenerSecurity, shared: Shared) {
    let mut connections = JoinSet::new();
    let mut stopping = shared.stopping.clone();
    let mut thread = 0;
    loop {
        tokio::select! {
            biased;
            () = stopped(&mut stopping) => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted.and_then(|(stream, peer)| Ok((Detached::detach(stream)?, peer))) {
                Ok((stream, peer)) => {
                    // A dual-stack socket reports IPv4 clients as `::ffff:a.b.c.d`.
                    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                    let info = ConnectionInfo { peer, listener: name.clone() };
                    let turns = shared.turns[thread].join();
                    let connection = admit(stream, info, listener_security.clone(), turns, shared.clone());
                    connections.spawn_on(task::pausable(connection), &data_threads::runtime(thread));
                    thread = (thread + 1) % shared.turns.len();
                }
                Err(error) => {
                    warn!(name: "every-second", listener = name, "cannot accept a connection: {error}");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            },
        }
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, all_ended).await.is_err() {
        debug!(listener = name, "closing connections that still have requests in flight");
    }
    // Dropping the set aborts the remaining connections.
}

/// Serves one connection, if the connection limits allow it.
async fn admit(
    stream: Detached,
    info: ConnectionInfo,
    listener_security: ListenerSecurity,
    turns: TurnTaker,
    mut shared: Shared,
) {
    let accepted = match receive(stream, &info, &listener_security, &shared).await {
        Ok(Some(received)) => received,
        Ok(None) => return,
        Err(error) => {
            // A probe that only connects ends with another kind of error.
            if error.kind() == io::ErrorKind::PermissionDenied && listener_security.listener.tls().is_some() {
                shared.on_trouble(Kind::FailedHandshake, &info, &error);
            }
            return debug!(peer = %info.peer, listener = info.listener, "connection dropped: {error}");
        }
    };
    let broker = tokio::select! {
        biased;
        () = stopped(&mut shared.stopping) => return,
        broker = tokio::time::timeout(OPEN_TIMEOUT, opened(&mut shared.broker)) => match broker {
            Ok(Some(broker)) => broker,
            Ok(None) | Err(_) => return,
        },
    };
    connection::serve(broker, info, accepted, turns, shared.stopping).await;
}

/// Runs the TLS handshake and takes a connection slot. `None` if a limit forbids it, or if the connection is from another
/// node.
async fn receive(
    stream: Detached,
    info: &ConnectionInfo,
    listener_security: &ListenerSecurity,
    shared: &Shared,
) -> io::Result<Option<Accepted>> {
    let stream = stream.attach()?;
    let ((transport, principal, first_bytes), slot) = match &listener_security.gate {
        // The limits do not apply to nodes, so on a shared listener the slot is taken only after the first bytes.
        Some(gate) => {
            let Some(offered) = gate.offer(stream, info.peer).await? else { return Ok(None) };
            let Some(slot) = shared.admit(info).await else { return Ok(None) };
            (offered, slot)
        }
        None => {
            let of_client = match &listener_security.records {
                Some(records) => records.offer(stream, info.peer).await?,
                None => Some(stream),
            };
            let Some(stream) = of_client else { return Ok(None) };
            let Some(slot) = shared.admit(info).await else { return Ok(None) };
            let (transport, principal) =
                listener_security.listener.accept_paced(stream, info.peer, Some(&shared.handshakes), || ()).await?;
            ((transport, principal, Vec::new()), slot)
        }
    };
    let first_bytes = BytesMut::from(&first_bytes[..]);
    let transport = Stream::Socket(transport);
    let sasl = listener_security.listener.sasl().cloned();
    Ok(Some(Accepted { transport, first_bytes, principal, sasl, slot: Some(slot) }))
}

/// Waits until the broker is open to clients.
async fn opened(broker: &mut watch::Receiver<Option<Arc<Broker>>>) -> Option<Arc<Broker>> {
    broker.wait_for(Option::is_some).await.ok()?.clone()
}
