//! Opens a connection for records, in the way that the other broker's latest registration asks for.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use vltava_host::net::{self, TcpStream};
use vltava_metadata::record_access::{RecordAccess, is_enforced};
use vltava_metadata::{BrokerRegistration, Endpoint};
use vltava_security::{SecurityProtocol, sasl, tls};
use vltava_types::BrokerId;

use super::{Challenge, Keys, PREAMBLE, Side};
use crate::handshake::Message;
use crate::security::{self, HANDSHAKE_TIMEOUT, refused};
use crate::transport::{Socket, Transport};

static DIALER: RwLock<Option<Arc<Dialer>>> = RwLock::new(None);

/// What this broker presents to one listener of other brokers.
pub struct ListenerCredentials {
    pub name: String,
    pub tls: Option<tls::Acceptor>,
    pub login: Option<sasl::ClientConfig>,
}

/// Sets the identity of this process. Where it lacks the other broker's inter-broker listener, the first of `listeners`
/// takes its place.
pub fn install(keys: Keys, listeners: Vec<ListenerCredentials>) {
    *DIALER.write() = Some(Arc::new(Dialer { keys, listeners, at_peer_port: Mutex::default() }));
}

/// A connection to a broker whose peer listener is at `peer`, ready for the preamble of the data plane or the registry.
pub(crate) async fn connect(broker_id: BrokerId, peer: &Endpoint) -> io::Result<Transport> {
    let dialer = DIALER.read().clone();
    if let Some(dialer) = dialer {
        let broker = dialer.keys.images.borrow().broker(broker_id).cloned();
        if let Some(broker) = broker
            && let Some(access) = RecordAccess::of(&broker).filter(|access| access.protocol.is_some())
        {
            let outcome = Box::pin(dialer.dial(&broker, access)).await;
            return security::report(&broker.listeners[access.listener], outcome).await;
        }
    }
    security::dial(peer).await
}

struct Dialer {
    keys: Keys,
    listeners: Vec<ListenerCredentials>,
    /// The public keys of the brokers that were last reached at the port of their peer listener, which is then tried first.
    at_peer_port: Mutex<BTreeMap<BrokerId, String>>,
}

impl Dialer {
    /// An address that is advertised for clients may not lead to the broker from here. The peer listener's port does, and
    /// gives the same protection to a connection that begins with [`PREAMBLE`].
    async fn dial(&self, broker: &BrokerRegistration, access: RecordAccess<'_>) -> io::Result<Transport> {
        let id = broker.broker_id;
        let advertised = &broker.listeners[access.listener];
        let was_at_peer_port = self.at_peer_port.lock().get(&id).is_some_and(|key| key == access.public_key);
        let [first, second] = if was_at_peer_port { [&broker.peer, advertised] } else { [advertised, &broker.peer] };
        let error = match self.dial_at(first, access).await {
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => error,
            outcome => return outcome,
        };
        let connection = self.dial_at(second, access).await?;
        if was_at_peer_port {
            self.at_peer_port.lock().remove(&id);
        } else if self.at_peer_port.lock().insert(id, access.public_key.to_owned()).as_deref()
            != Some(access.public_key)
        {
            tracing::info!(
                "cannot reach broker {id} at {}:{} ({error}); using port {} with the protection of listener {}",
                first.host,
                first.port,
                second.port,
                access.listener
            );
        }
        Ok(connection)
    }

    async fn dial_at(&self, address: &Endpoint, access: RecordAccess<'_>) -> io::Result<Transport> {
        let attempt = |offers_login| async move {
            let stream = security::open_socket(address).await?;
            let outcome = timeout(HANDSHAKE_TIMEOUT, self.introduce(stream, access, offers_login)).await?;
            // The name may have led to another machine.
            outcome.inspect_err(|_| net::forget_addresses(&address.host))
        };
        let may_skip_login = !is_enforced(&self.keys.images.borrow());
        match attempt(true).await {
            Err(error) if may_skip_login && error.kind() == io::ErrorKind::PermissionDenied => attempt(false).await,
            outcome => outcome,
        }
    }

    async fn introduce(
        &self,
        mut stream: TcpStream,
        access: RecordAccess<'_>,
        offers_login: bool,
    ) -> io::Result<Transport> {
        let named = self.listeners.iter().find(|listener| listener.name == access.listener);
        let own = named.or(self.listeners.first()).expect("a broker has a listener");
        stream.write_all(PREAMBLE).await?;
        let mut connection = if access.protocol.is_some_and(SecurityProtocol::uses_tls) {
            let tls = own.tls.as_ref().or_else(|| self.listeners.iter().find_map(|listener| listener.tls.as_ref()));
            let tls = tls.ok_or_else(|| refused("it serves records only with TLS, which no listener here has"))?;
            Transport::tls(tls.connect_to_broker(Socket::new(stream)).await?)
        } else {
            Transport::Plain(stream)
        };
        let challenge = Challenge::agree(&mut connection, Side::Client, access.public_key).await?;
        challenge.check(&mut connection, Side::Server, access.public_key).await?;
        Message::Hello(self.keys.own.public().to_owned()).write(&mut connection).await?;
        challenge.answer(&mut connection, Side::Client, &self.keys.own).await?;
        match Message::read(&mut connection).await? {
            Message::Accepted => {}
            Message::Refused(reason) => return Err(refused(reason)),
            Message::Hello(_) | Message::Token(_) if !offers_login => security::log_in(&mut connection, None).await?,
            Message::Hello(_) | Message::Token(_) => {
                // Anyone who reaches a weak controller listener can register a key, and must not get the password for it.
                if own.tls.as_ref().is_some_and(|tls| !tls.trusts_broker(connection.peer_certificates())) {
                    return Err(refused(format!("listener {} does not trust its certificate", own.name)));
                }
                security::log_in(&mut connection, own.login.as_ref()).await?;
            }
        }
        Ok(connection)
    }
}
