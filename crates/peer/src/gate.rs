//! Decides which accepted connections reach the gRPC servers.
//!
//! On a listener that authenticates, a peer must prove to be a node before HTTP/2 begins. A node is this node's own
//! principal on that listener, or a listed one. The check needs no metadata, which a new node does not have yet.
//! A certificate without a subject has no principal of its own, nor has one that a SPIFFE id identifies; see `unnamed`.

mod records;
mod unnamed;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use tokio::time::{sleep, timeout};
use vltava_host::net::slots::{Slot, Slots};
use vltava_host::net::{TcpListener, TcpStream};
use vltava_host::{fs, random, task};
use vltava_security::sasl::{ClientConfig, Mechanism, ScramCredential, ScramMechanism, ScramUsers, ServerConfig, Step};
use vltava_security::tls::Names;
use vltava_security::{AUDIT, Principal};

use crate::handshake::{self, Message};
use crate::listener::SecuredListener;
use crate::pacer::Pacer;
use crate::security::Throttle;
use crate::server::{Acceptor, plane_of, read_first_bytes};
use crate::transport::Transport;
use crate::{callback, registry};
pub use records::RecordGate;
use unnamed::NodeNames;

/// A node that has not logged in after this is disconnected.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The most connections of a secured listener that are in their handshake. A further one replaces the oldest, so that
/// silent connections keep nobody out.
const MAX_PENDING_CONNECTIONS: usize = 4096;

/// The most alternative names that a refusal shows.
const MAX_SHOWN_NAMES: usize = 4;

/// Finds a SCRAM user other than the node's own.
pub type FindScramUser = Arc<dyn Fn(ScramMechanism, &str) -> Option<ScramCredential> + Send + Sync>;

/// The hosts of the other nodes, as far as this one knows them.
pub type FindHosts = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Authenticates and admits the connections of other nodes on one listener. Cheap to clone.
#[derive(Clone)]
pub struct Gate {
    acceptor: Acceptor,
    listener: Arc<SecuredListener>,
    /// `None` admits every peer.
    nodes: Option<Arc<Nodes>>,
    /// On a secured listener, a slot for each connection that is not known yet to be a client's or a node's.
    pending: Option<Arc<Mutex<Slots>>>,
    pacer: Option<Arc<Pacer>>,
    records: Option<Arc<RecordGate>>,
}

/// The principals that count as nodes on one listener.
pub struct Nodes {
    listed: BTreeSet<String>,
    /// How this node logs in to the same listener of other nodes.
    own_login: Option<ClientConfig>,
    own_scram_credential: Option<(String, ScramCredential)>,
    own_sasl_principal: OnceCell<Principal>,
    find_scram_user: FindScramUser,
    find_hosts: FindHosts,
    decoy_seed: [u8; 16],
    warnings: Throttle,
}

impl Gate {
    /// Admits the peers that authenticate on `listener` as one of `nodes`.
    #[must_use]
    pub fn new(acceptor: Acceptor, listener: Arc<SecuredListener>, nodes: Nodes) -> Self {
        Self { nodes: Some(Arc::new(nodes)), ..Self::open(acceptor, listener) }
    }

    /// Admits every peer: for PLAINTEXT, and for TLS without client certificates on a port that only nodes use.
    #[must_use]
    pub fn open(acceptor: Acceptor, listener: Arc<SecuredListener>) -> Self {
        let pending = (!listener.is_plaintext()).then(|| Arc::new(pending_slots()));
        Self { acceptor, pending, listener, nodes: None, pacer: None, records: None }
    }

    /// Offers each connection to `records` first.
    #[must_use]
    pub fn with_records(self, records: Option<Arc<RecordGate>>) -> Self {
        Self { records, ..self }
    }

    /// Makes the TLS handshakes of clients wait for `pacer`.
    #[must_use]
    pub fn paced(self, pacer: Arc<Pacer>) -> Self {
        Self { pacer: Some(pacer), ..self }
    }

    /// Runs the listener's TLS handshake. A gRPC connection is served if it belongs to a node, and rejected otherwise.
    /// Any other connection is returned, with its principal and the bytes already read.
    pub async fn offer(
        &self,
        stream: TcpStream,
        from: SocketAddr,
    ) -> io::Result<Option<(Transport, Principal, Vec<u8>)>> {
        let other = match &self.records {
            Some(records) => records.offer(stream, from).await?,
            None => Some(stream),
        };
        let Some(stream) = other else { return Ok(None) };
        let Some(pending) = &self.pending else { return self.identify(stream, from, None).await };
        let slot = pending.lock().await.take().await;
        let identified = slot.unless_evicted(Box::pin(self.identify(stream, from, Some(&slot)))).await;
        identified.ok_or_else(|| io::Error::other("too many connections have not authenticated yet"))?
    }

    async fn identify(
        &self,
        stream: TcpStream,
        from: SocketAddr,
        slot: Option<&Slot>,
    ) -> io::Result<Option<(Transport, Principal, Vec<u8>)>> {
        // In a long burst, every handshake would otherwise be evicted just after its costly part.
        let mut protection = None;
        let protect = || protection = slot.and_then(Slot::protect);
        let (mut connection, principal) =
            self.listener.accept_paced(stream, from, self.pacer.as_deref(), protect).await?;
        let mut first_bytes = read_first_bytes(&mut connection).await?;
        let is_for_nodes =
            plane_of(&first_bytes).is_some() || first_bytes == callback::PREAMBLE || first_bytes == registry::PREAMBLE;
        if first_bytes == handshake::PREAMBLE {
            let _protection = protection.or_else(|| slot?.protect());
            timeout(LOGIN_TIMEOUT, Box::pin(self.log_in(&mut connection, &principal, from))).await??;
            first_bytes = read_first_bytes(&mut connection).await?;
        } else if !is_for_nodes {
            return Ok(Some((connection, principal, first_bytes)));
        } else if self.nodes.is_some() {
            return Err(self.refusal(from, "the peer did not authenticate"));
        }
        match plane_of(&first_bytes) {
            Some(plane) => self.acceptor.hand_over(plane, connection)?,
            None if first_bytes == callback::PREAMBLE => callback::keep(connection).await?,
            None if first_bytes == registry::PREAMBLE => self.acceptor.hand_to_registry(connection, from)?,
            None => return Err(io::Error::other("the peer named no plane")),
        }
        Ok(None)
    }

    /// Serves a listener that only other nodes use, until this is dropped. Everything else that connects is closed.
    pub async fn accept_nodes(self, socket: TcpListener) {
        self.accept_nodes_or(socket, |_, first_bytes, from| async move {
            tracing::warn!(%from, ?first_bytes, "closed a connection that is not from another node");
        })
        .await;
    }

    /// Like [`Gate::accept_nodes`], but passes every other connection to `refuse`, with the bytes already read and its
    /// address.
    pub async fn accept_nodes_or<F>(self, socket: TcpListener, refuse: fn(Transport, Vec<u8>, SocketAddr) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.accept_nodes_and(socket, move |(connection, _, first_bytes), from| refuse(connection, first_bytes, from))
            .await;
    }

    /// Like [`Gate::accept_nodes`], but passes every other connection to `serve`, as [`Gate::offer`] returns it.
    pub async fn accept_nodes_and<F>(
        self,
        socket: TcpListener,
        serve: impl FnOnce((Transport, Principal, Vec<u8>), SocketAddr) -> F + Clone + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        loop {
            let (stream, from) = match socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of descriptors, most likely: wait for some to be closed instead of spinning.
                    tracing::warn!(name: "every-second", %error, "cannot accept a peer's connection");
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let gate = self.clone();
            let serve = serve.clone();
            task::spawn(async move {
                match gate.offer(stream, from).await {
                    Ok(None) => {}
                    Ok(Some((_, _, first_bytes))) if first_bytes.len() < handshake::PREAMBLE.len() => {
                        tracing::debug!(%from, "closed a silent connection");
                    }
                    Ok(Some(other)) => serve(other, from).await,
                    Err(error) => tracing::debug!(%from, %error, "closed a connection"),
                }
            });
        }
    }

    /// The server's side of [`handshake`].
    async fn log_in(&self, connection: &mut Transport, certified: &Principal, from: SocketAddr) -> io::Result<()> {
        let Message::Hello(mechanism) = Message::read(connection).await? else {
            return Err(self.refusal(from, "the peer sent no hello"));
        };
        let Some(nodes) = &self.nodes else { return Message::Accepted.write(connection).await };
        let authenticated = match self.listener.sasl() {
            Some(sasl) => nodes.authenticate(sasl, &mechanism, connection).await?,
            None => Ok(certified.clone()),
        };
        let certificate = certificate_names(connection);
        let failure = match authenticated {
            Ok(principal) => match nodes.admit(&principal, certificate, &self.listener).await {
                Ok(()) => {
                    tracing::debug!(listener = self.listener.name(), %from, %principal, "a node has logged in");
                    return Message::Accepted.write(connection).await;
                }
                Err(reason) => Failure::shown_to_peer(reason),
            },
            Err(failure) => failure,
        };
        let refusal = self.refusal(from, &failure.for_log);
        if let Some(sasl) = self.listener.sasl() {
            sleep(sasl.failure_delay()).await;
        }
        Message::Refused(failure.for_peer).write(connection).await?;
        Err(refusal)
    }

    fn refusal(&self, from: SocketAddr, reason: &str) -> io::Error {
        let listener = self.listener.name();
        tracing::info!(target: AUDIT, listener, peer = %from, reason, "node connection refused");
        if self.nodes.as_ref().is_some_and(|nodes| nodes.warnings.is_due()) {
            tracing::warn!(listener, peer = %from, "refused a connection to the services between nodes: {reason}");
        }
        io::Error::new(io::ErrorKind::PermissionDenied, reason)
    }
}

impl Nodes {
    /// `listed` are principals such as `User:broker-2`. The anonymous principal is never a node.
    #[must_use]
    pub fn new(listed: BTreeSet<String>, own_login: Option<ClientConfig>, find_scram_user: FindScramUser) -> Self {
        Self {
            listed: unnamed::with_spiffe_ids(listed),
            own_scram_credential: own_login.as_ref().and_then(ClientConfig::scram_credential),
            own_login,
            own_sasl_principal: OnceCell::new(),
            find_scram_user,
            find_hosts: Arc::new(Vec::new),
            decoy_seed: random::bytes(),
            warnings: Throttle::default(),
        }
    }

    /// Lets a certificate without a subject count as a node's if it names one of these hosts.
    #[must_use]
    pub fn with_hosts(self, find_hosts: FindHosts) -> Self {
        Self { find_hosts, ..self }
    }

    /// The error says why the peer is not a node.
    async fn admit(
        &self,
        principal: &Principal,
        certificate: Option<Names>,
        listener: &SecuredListener,
    ) -> Result<(), String> {
        let is_known = self.contains(principal, listener).await;
        if let (Some(peer), Some(tls), None) = (certificate, listener.tls(), listener.sasl()) {
            let own = tls.names();
            let hosts = (self.find_hosts)();
            let names = NodeNames { own: &own.alternatives, listed: &self.listed, hosts: &hosts };
            let is_named_as_node =
                names.lists(&peer.alternatives) || (is_known && names.recognizes(&peer.alternatives));
            if names.is_decided_by_spiffe_id(&peer.subject, &peer.alternatives, principal.as_str()) {
                let reason = "its subject does not identify a SPIFFE workload; if it should be one, add its id to \
                              vltava.node.principals on all nodes, as in URI:spiffe://example.com/kafka";
                return if is_named_as_node { Ok(()) } else { Err(not_a_node(&peer, reason)) };
            }
            // A mapping rule may also leave nothing of a subject.
            if peer.subject.is_empty() || principal.name().is_empty() {
                let has_own_subject = is_known && !peer.subject.is_empty() && peer.subject == own.subject;
                let reason = "its subject gives no user name; if it should be one, add a name of each node's \
                              certificate to vltava.node.principals on all nodes, as in DNS:HOST;DNS:HOST";
                return if is_named_as_node || has_own_subject { Ok(()) } else { Err(not_a_node(&peer, reason)) };
            }
        }
        if is_known {
            Ok(())
        } else if *principal == Principal::anonymous() {
            Err("a node must present a client certificate".to_owned())
        } else {
            Err(format!(
                "{:?} is not a node; if it should be one, list it in vltava.node.principals on all nodes",
                principal.as_str()
            ))
        }
    }

    async fn contains(&self, principal: &Principal, listener: &SecuredListener) -> bool {
        if *principal == Principal::anonymous() {
            return false;
        }
        if self.listed.contains(principal.as_str()) {
            return true;
        }
        match (listener.sasl(), listener.tls()) {
            (Some(sasl), _) => {
                let find = |mechanism, user: &str| self.scram_credential(mechanism, user);
                let log_in = || async { self.log_in_to_self(sasl, &find).await.ok_or(()) };
                self.own_sasl_principal.get_or_try_init(log_in).await == Ok(principal)
            }
            (None, Some(tls)) => tls.principal_of(&tls.subject()).is_ok_and(|own| own == *principal),
            (None, None) => false,
        }
    }

    /// The outer error is the connection's.
    async fn authenticate(
        &self,
        sasl: &ServerConfig,
        name: &str,
        connection: &mut Transport,
    ) -> io::Result<Result<Principal, Failure>> {
        let begun = Mechanism::from_name(name).and_then(|mechanism| Some((mechanism, sasl.begin(mechanism)?)));
        let Some((mechanism, mut exchange)) = begun else {
            return Ok(Err(Failure::shown_to_peer(format!(
                "the SASL mechanism {name:?} is not in sasl.enabled.mechanisms"
            ))));
        };
        let find = |mechanism, user: &str| self.scram_credential(mechanism, user);
        loop {
            let Message::Token(token) = Message::read(connection).await? else {
                return Ok(Err(Failure::shown_to_peer("a SASL message was expected".to_owned())));
            };
            match exchange.step(&token, ScramUsers { find: &find, decoy_seed: &self.decoy_seed }).await {
                Ok(Step::Continue(challenge)) => Message::Token(challenge).write(connection).await?,
                Ok(Step::Done { response, login }) => {
                    Message::Token(response).write(connection).await?;
                    return Ok(Ok(login.principal));
                }
                Err(error) => {
                    let for_log = format!("the login of {:?} failed: {error}", error.user().unwrap_or_default());
                    return Ok(Err(Failure { for_log, for_peer: error.client_message(mechanism, false) }));
                }
            }
        }
    }

    /// The principal that this node's own credentials yield. For a token, only a login reveals it.
    async fn log_in_to_self(
        &self,
        sasl: &ServerConfig,
        find: &(dyn Fn(ScramMechanism, &str) -> Option<ScramCredential> + Sync),
    ) -> Option<Principal> {
        let own = self.own_login.as_ref()?;
        let (mut client, mut message) = own.begin().await.ok()?;
        let mut server = sasl.begin(own.mechanism())?;
        loop {
            match server.step(&message, ScramUsers { find, decoy_seed: &self.decoy_seed }).await.ok()? {
                Step::Continue(challenge) => message = client.step(&challenge).ok()??,
                Step::Done { login, .. } => return Some(login.principal),
            }
        }
    }

    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        let is_own_mechanism =
            self.own_login.as_ref().is_some_and(|own| own.mechanism() == Mechanism::Scram(mechanism));
        match &self.own_scram_credential {
            Some((own, credential)) if is_own_mechanism && own == user => Some(credential.clone()),
            _ => (self.find_scram_user)(mechanism, user),
        }
    }
}

fn pending_slots() -> Mutex<Slots> {
    Mutex::new(Slots::new((fs::max_open_files() / 16).clamp(2, MAX_PENDING_CONNECTIONS)))
}

fn not_a_node(peer: &Names, reason: &str) -> String {
    let names = Vec::from_iter(peer.alternatives.iter().take(MAX_SHOWN_NAMES));
    format!("the certificate with the names {names:?} is not a node, and {reason}")
}

fn certificate_names(connection: &Transport) -> Option<Names> {
    let leaf = connection.peer_certificates().first()?;
    Some(Names::of(leaf).unwrap_or_default())
}

/// Why a login failed. The peer does not learn whether a user exists.
struct Failure {
    for_log: String,
    for_peer: String,
}

impl Failure {
    fn shown_to_peer(reason: String) -> Self {
        Self { for_log: reason.clone(), for_peer: reason }
    }
}
