//! Admits the connections of [`crate::records`].
//!
//! A peer must hold a registered key. It must also pass the listener's own authentication, under any principal, unless this
//! broker would fail it itself: the listener's files are then for clients only, and other brokers will have no better ones.
//! Until [`is_enforced`], a broker whose files alone are unfit is tolerated, so that an upgrade does not stall.

use std::io;
use std::net::SocketAddr;
use std::sync::Once;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{sleep, timeout};
use vltava_host::net::TcpStream;
use vltava_host::net::slots::{Slot, Slots};
use vltava_metadata::ClusterImage;
use vltava_metadata::record_access::{RecordAccess, is_enforced};
use vltava_security::AUDIT;
use vltava_security::sasl::ServerConfig;
use vltava_security::tls::{self, ClientAuth};
use vltava_types::BrokerId;

use super::{Failure, LOGIN_TIMEOUT, Nodes, pending_slots};
use crate::handshake::Message;
use crate::listener::SecuredListener;
use crate::records::{Challenge, Keys, PREAMBLE, Side, Tolerated};
use crate::server::{Acceptor, DATA_PREAMBLE, FIRST_BYTES_TIMEOUT, read_first_bytes};
use crate::transport::{Socket, Transport};
use crate::{Plane, registry};

/// How long a peer's registration may take to arrive here, and this broker's login to itself. It is well below the peer's
/// limit on the handshake.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes other brokers' connections for records from the ports of the inter-broker listener and of the peer listener.
pub struct RecordGate {
    acceptor: Acceptor,
    listener: SecuredListener,
    logins: Nodes,
    keys: Keys,
    tolerated: Tolerated,
    pending: Mutex<Slots>,
    has_working_login: OnceCell<()>,
    key_only_warning: Once,
}

/// Of the listener's own authentication.
enum Outcome {
    Passed,
    /// The broker has no trusted certificate, or offers no login.
    NoCredentials(String),
    WrongLogin(Failure),
}

impl RecordGate {
    /// `listener` has the protection of records. The principals of `logins` do not count.
    #[must_use]
    pub fn new(acceptor: Acceptor, listener: SecuredListener, logins: Nodes, keys: Keys, tolerated: Tolerated) -> Self {
        // As in Kafka, the stored credential decides. This broker's own password may have been replaced since its start.
        let logins = Nodes { own_scram_credential: None, ..logins };
        Self {
            acceptor,
            listener,
            logins,
            keys,
            tolerated,
            pending: pending_slots(),
            has_working_login: OnceCell::new(),
            key_only_warning: Once::new(),
        }
    }

    /// Serves or refuses a connection for records. Any other connection is returned unread.
    pub async fn offer(&self, mut stream: TcpStream, from: SocketAddr) -> io::Result<Option<TcpStream>> {
        let slot = self.pending.lock().await.take().await;
        // Brokers send at once, so a connection that is silent until its timeout or its eviction is a client's.
        let mut preamble = [0; PREAMBLE.len()];
        drop(slot.unless_evicted(timeout(FIRST_BYTES_TIMEOUT, stream.peek(&mut preamble[..1]))).await);
        if preamble[0] != PREAMBLE[0] {
            return Ok(Some(stream));
        }
        let serving = async {
            timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut preamble)).await??;
            if preamble != *PREAMBLE {
                return Err(io::ErrorKind::InvalidData.into());
            }
            self.serve(stream, from, &slot).await
        };
        let served = slot.unless_evicted(Box::pin(serving)).await;
        served.ok_or_else(|| io::Error::other("too many connections have not authenticated yet"))??;
        Ok(None)
    }

    async fn serve(&self, stream: TcpStream, from: SocketAddr, slot: &Slot) -> io::Result<()> {
        let _protection = slot.protect();
        let mut connection = timeout(LOGIN_TIMEOUT, self.admit(stream, from)).await??;
        match read_first_bytes(&mut connection).await?.first_chunk() {
            Some(DATA_PREAMBLE) => self.acceptor.hand_over(Plane::Data, connection),
            Some(registry::PREAMBLE) => self.acceptor.hand_to_registry(connection, from),
            _ => Err(io::Error::other("the peer asked for a service that carries no records")),
        }
    }

    /// The server's side of the handshake.
    async fn admit(&self, stream: TcpStream, from: SocketAddr) -> io::Result<Transport> {
        stream.set_nodelay(true)?;
        let mut connection = match self.listener.tls() {
            Some(tls) => Transport::tls(tls.accept_broker(Socket::new(stream)).await?),
            None => Transport::Plain(stream),
        };
        let challenge = Challenge::agree(&mut connection, Side::Server, self.keys.own.public()).await?;
        challenge.answer(&mut connection, Side::Server, &self.keys.own).await?;
        let Message::Hello(public_key) = Message::read(&mut connection).await? else {
            return Err(self.refusal(from, "the peer sent no hello"));
        };
        challenge.check(&mut connection, Side::Client, &public_key).await?;
        // A broker that has just restarted can be in this state, so it gets no reason to report, and tries again.
        let Some(broker_id) = self.owner_of(&public_key).await else {
            return Err(self.refusal(from, "no registered broker has the peer's key"));
        };
        let failure = match self.authenticate(&mut connection).await? {
            Outcome::Passed => {
                self.tolerated.lock().remove(&broker_id);
                Message::Accepted.write(&mut connection).await?;
                return Ok(connection);
            }
            Outcome::NoCredentials(reason) if !is_enforced(&self.keys.images.borrow()) => {
                if self.tolerated.lock().insert(broker_id, public_key.clone()) != Some(public_key) {
                    tracing::warn!("broker {broker_id} gets records only until security.version is 2: {reason}");
                }
                Message::Accepted.write(&mut connection).await?;
                return Ok(connection);
            }
            Outcome::NoCredentials(reason) => Failure::shown_to_peer(reason),
            Outcome::WrongLogin(failure) => failure,
        };
        if self.logins.warnings.is_due() {
            let listener = self.listener.name();
            tracing::warn!(listener, peer = %from, "refused a connection of broker {broker_id}: {}", failure.for_log);
        }
        let refusal = self.refusal(from, &failure.for_log);
        if let Some(sasl) = self.listener.sasl() {
            sleep(sasl.failure_delay()).await;
        }
        Message::Refused(failure.for_peer).write(&mut connection).await?;
        Err(refusal)
    }

    async fn owner_of(&self, public_key: &str) -> Option<BrokerId> {
        let find = |image: &ClusterImage| {
            let mut brokers = image.brokers.values();
            let owner = brokers.find(|broker| RecordAccess::of(broker).is_some_and(|it| it.public_key == public_key));
            owner.map(|broker| broker.broker_id)
        };
        let mut images = self.keys.images.clone();
        let image = timeout(LOOKUP_TIMEOUT, images.wait_for(|image| find(image).is_some())).await.ok()?.ok()?;
        find(&image)
    }

    /// Checks the certificate and the login, as far as this broker's own would pass.
    async fn authenticate(&self, connection: &mut Transport) -> io::Result<Outcome> {
        if let Some(tls) = self.listener.tls().filter(|tls| tls.client_auth() != ClientAuth::None) {
            if !tls.trusts_itself() {
                self.warn_once("its trust store does not accept its own certificate");
            } else if !tls.trusts_broker(connection.peer_certificates()) {
                let reason = format!("listener {} does not trust the broker's certificate", self.listener.name());
                return Ok(Outcome::NoCredentials(reason));
            }
        }
        let Some(sasl) = self.listener.sasl() else { return Ok(Outcome::Passed) };
        if !self.has_working_login(sasl).await {
            self.warn_once("this broker has no login for it, or does not trust its own certificate");
            return Ok(Outcome::Passed);
        }
        Message::Hello(String::new()).write(connection).await?;
        let Message::Hello(mechanism) = Message::read(connection).await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        if mechanism.is_empty() {
            let reason = format!("the broker has no working login for listener {}", self.listener.name());
            return Ok(Outcome::NoCredentials(reason));
        }
        let login = self.logins.authenticate(sasl, &mechanism, connection).await?;
        Ok(login.map_or_else(Outcome::WrongLogin, |_| Outcome::Passed))
    }

    /// Whether this broker could log in to another with the same files. That one knows only the cluster's SCRAM users.
    async fn has_working_login(&self, sasl: &ServerConfig) -> bool {
        if !self.listener.tls().is_none_or(tls::Acceptor::trusts_itself) {
            return false;
        }
        let log_in = || async {
            let principal = self.logins.log_in_to_self(sasl, &*self.logins.find_scram_user).await;
            principal.map(drop).ok_or(())
        };
        matches!(timeout(LOOKUP_TIMEOUT, self.has_working_login.get_or_try_init(log_in)).await, Ok(Ok(())))
    }

    fn warn_once(&self, reason: &str) {
        self.key_only_warning.call_once(|| {
            tracing::warn!(
                "listener {} cannot authenticate brokers, because {reason}. It serves records to those that have \
                 registered with the controller; see docs/operate/security/nodes.md#records",
                self.listener.name()
            );
        });
    }

    fn refusal(&self, from: SocketAddr, reason: &str) -> io::Error {
        tracing::info!(target: AUDIT, listener = self.listener.name(), peer = %from, reason, "node connection refused");
        io::Error::other(reason)
    }
}
