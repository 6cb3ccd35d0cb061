//! Secures the connections that this node opens to other nodes.
//!
//! The credentials belong to the process, like its sockets: [`install`] sets them once, and every channel uses them. An
//! endpoint that is not PLAINTEXT is never connected to without them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};
use vltava_host::net::{self, TcpStream};
use vltava_host::rate::TokenBucket;
use vltava_metadata::Endpoint;
use vltava_security::tls::{Connector, HandshakeError};
use vltava_security::{SecurityProtocol, sasl};

use crate::handshake::{self, Message};
use crate::listener::NODE_PROTOCOL;
use crate::transport::{CONNECT_TIMEOUT, Socket, Transport};
use crate::{Plane, callback};

/// Bounds TLS and the login together. Calls wait behind an attempt, so a silent peer must not hold it for long.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The backoff after a rejected login, because an immediate retry would be rejected too.
const REFUSAL_BACKOFF: Duration = Duration::from_millis(500);

const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A refusal that is not repeated within this time is forgotten.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(30);

static DIALER: RwLock<Option<Arc<Dialer>>> = RwLock::new(None);

/// How this node connects to one listener of other nodes.
#[derive(Clone, Debug)]
pub struct Credentials {
    listener: String,
    tls: Option<Connector>,
    login: Option<sasl::ClientConfig>,
}

impl Credentials {
    #[must_use]
    pub const fn new(listener: String, tls: Option<Connector>, login: Option<sasl::ClientConfig>) -> Self {
        Self { listener, tls, login }
    }

    #[must_use]
    pub fn listener(&self) -> &str {
        &self.listener
    }

    #[must_use]
    pub const fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }

    #[must_use]
    pub const fn login(&self) -> Option<&sasl::ClientConfig> {
        self.login.as_ref()
    }

    const fn protocol(&self) -> SecurityProtocol {
        match (&self.tls, &self.login) {
            (None, None) => SecurityProtocol::Plaintext,
            (Some(_), None) => SecurityProtocol::Ssl,
            (None, Some(_)) => SecurityProtocol::SaslPlaintext,
            (Some(_), Some(_)) => SecurityProtocol::SaslSsl,
        }
    }

    /// Runs TLS and the login.
    async fn introduce(&self, host: &str, stream: TcpStream) -> io::Result<Transport> {
        let mut connection = match &self.tls {
            None => Transport::Plain(stream),
            Some(tls) => Transport::tls(
                tls.connect_offering(host, Socket::new(stream), vec![NODE_PROTOCOL.to_vec()]).await.map_err(
                    |error| match error {
                        HandshakeError::Io(error) => error,
                        HandshakeError::Refused(_) => refused(error),
                    },
                )?,
            ),
        };
        connection.write_all(handshake::PREAMBLE).await?;
        log_in(&mut connection, self.login.as_ref()).await?;
        Ok(connection)
    }
}

/// The client's side of [`handshake`], after its preamble.
pub(crate) async fn log_in(connection: &mut Transport, login: Option<&sasl::ClientConfig>) -> io::Result<()> {
    let mechanism = login.map_or("", |login| login.mechanism().name());
    Message::Hello(mechanism.to_owned()).write(connection).await?;
    if let Some(login) = login {
        let (mut exchange, first) = login.begin().await.map_err(refused)?;
        let mut next = Some(first);
        // The exchange must run to its end: the last step of SCRAM authenticates the server.
        while let Some(token) = next {
            Message::Token(token).write(connection).await?;
            next = match Message::read(connection).await? {
                Message::Token(reply) => exchange.step(&reply).map_err(refused)?,
                Message::Refused(reason) => return Err(refused(reason)),
                Message::Hello(_) | Message::Accepted => return Err(refused("the listener does not use SASL")),
            };
        }
    }
    match Message::read(connection).await? {
        Message::Accepted => Ok(()),
        Message::Refused(reason) => Err(refused(reason)),
        Message::Hello(_) | Message::Token(_) => Err(refused("the peer sent an unexpected handshake message")),
    }
}

/// Sets the credentials of this process. An endpoint names only its protocol, so all credentials for that protocol are
/// tried in order.
pub fn install(credentials: Vec<Credentials>) {
    let dialer =
        Dialer { credentials, accepted: Mutex::default(), refusals: Mutex::default(), warnings: Throttle::default() };
    *DIALER.write() = Some(Arc::new(dialer));
}

/// The nodes with which this node's latest handshake failed for lack of trust, each with the reason.
#[must_use]
pub fn refusals() -> Vec<(Endpoint, String)> {
    let Some(dialer) = DIALER.read().clone() else { return Vec::new() };
    let mut refusals = dialer.refusals.lock();
    refusals.retain(|_, refusal| refusal.at.elapsed() < REFUSAL_LIFETIME);
    refusals.values().map(|refusal| (refusal.endpoint.clone(), refusal.reason.clone())).collect()
}

/// Tries a handshake, whose outcome shows in [`refusals`]. Open connections hide that a new one would be refused.
pub async fn probe(endpoint: &Endpoint) {
    if !is_plaintext(endpoint) && !callback::is_offered(endpoint) {
        drop(dial(endpoint).await);
    }
}

/// A connection to another node, ready for the first bytes of `plane`.
pub(crate) async fn connect(endpoint: &Endpoint, plane: Plane) -> io::Result<Transport> {
    if !is_plaintext(endpoint) && plane == Plane::Control && callback::is_offered(endpoint) {
        return callback::take(endpoint).await;
    }
    dial(endpoint).await
}

/// Opens a connection with the endpoint's security protocol.
pub(crate) async fn dial(endpoint: &Endpoint) -> io::Result<Transport> {
    if is_plaintext(endpoint) {
        return Ok(Transport::Plain(open_socket(endpoint).await?));
    }
    let dialer = DIALER.read().clone().ok_or_else(|| no_credentials(endpoint))?;
    report(endpoint, Box::pin(dialer.dial(endpoint)).await).await
}

/// Records the outcome of a handshake for [`refusals`]. Logs a refusal, and delays the next attempt.
pub(crate) async fn report(endpoint: &Endpoint, outcome: io::Result<Transport>) -> io::Result<Transport> {
    let dialer = DIALER.read().clone();
    let Some(dialer) = dialer else { return outcome };
    dialer.record(endpoint, outcome.as_ref().err());
    if let Err(error) = &outcome
        && error.kind() == io::ErrorKind::PermissionDenied
    {
        if dialer.warnings.is_due() {
            tracing::warn!(name: "every-30-seconds", "cannot connect to the node at {}:{}: {error}", endpoint.host, endpoint.port);
        }
        sleep(REFUSAL_BACKOFF).await;
    }
    outcome
}

/// Limits a repeated warning to one in [`WARNING_INTERVAL`].
#[derive(Default)]
pub(crate) struct Throttle(Mutex<TokenBucket>);

impl Throttle {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(TokenBucket::new()))
    }

    pub(crate) fn is_due(&self) -> bool {
        self.0.lock().admit(WARNING_INTERVAL, 1, Instant::now())
    }
}

struct Dialer {
    credentials: Vec<Credentials>,
    /// For each address, the index of the credentials that it accepted last. They are tried first.
    accepted: Mutex<BTreeMap<(String, u16), usize>>,
    /// By address.
    refusals: Mutex<BTreeMap<(String, u16), Refusal>>,
    warnings: Throttle,
}

struct Refusal {
    endpoint: Endpoint,
    reason: String,
    at: Instant,
}

impl Dialer {
    fn record(&self, endpoint: &Endpoint, error: Option<&io::Error>) {
        let address = (endpoint.host.clone(), endpoint.port);
        // A node without credentials for this protocol is called back instead.
        let has_tried = self.credentials.iter().any(|it| it.protocol() == endpoint.protocol());
        let mut refusals = self.refusals.lock();
        refusals.retain(|known, refusal| *known != address && refusal.at.elapsed() < REFUSAL_LIFETIME);
        if let Some(error) = error.filter(|error| has_tried && error.kind() == io::ErrorKind::PermissionDenied) {
            refusals
                .insert(address, Refusal { endpoint: endpoint.clone(), reason: error.to_string(), at: Instant::now() });
        }
    }

    async fn dial(&self, endpoint: &Endpoint) -> io::Result<Transport> {
        let address = (endpoint.host.clone(), endpoint.port);
        let accepted = self.accepted.lock().get(&address).copied();
        let fits =
            |(_, credentials): &(usize, &Credentials)| credentials.protocol().name() == endpoint.security_protocol;
        let mut candidates: Vec<_> = self.credentials.iter().enumerate().filter(fits).collect();
        candidates.sort_by_key(|(index, _)| Some(*index) != accepted);
        let mut first_refusal = None;
        for (index, credentials) in candidates {
            let stream = open_socket(endpoint).await?;
            let error = match timeout(HANDSHAKE_TIMEOUT, credentials.introduce(&endpoint.host, stream)).await? {
                Ok(connection) => {
                    self.accepted.lock().insert(address, index);
                    return Ok(connection);
                }
                Err(error) => HandshakeError::refusal_in(&error).map_or(error, refused),
            };
            let reason = match error.kind() {
                io::ErrorKind::PermissionDenied => error.to_string(),
                _ => format!(
                    "the handshake was interrupted ({error}); the node may be stopping, or use another protocol"
                ),
            };
            first_refusal.get_or_insert((error.kind(), format!("as listener {}: {reason}", credentials.listener)));
        }
        Err(first_refusal.map_or_else(|| no_credentials(endpoint), |(kind, reason)| io::Error::new(kind, reason)))
    }
}

fn is_plaintext(endpoint: &Endpoint) -> bool {
    endpoint.security_protocol == SecurityProtocol::Plaintext.name()
}

pub(crate) async fn open_socket(endpoint: &Endpoint) -> io::Result<TcpStream> {
    let stream = net::connect_to_node(&endpoint.host, endpoint.port, CONNECT_TIMEOUT).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(crate) fn refused(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason.to_string())
}

fn no_credentials(endpoint: &Endpoint) -> io::Error {
    refused(format!("it uses {}, and this node has no such listener with credentials", endpoint.security_protocol))
}
