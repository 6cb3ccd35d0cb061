//! Connections that a broker opens for a controller to use.
//!
//! The Raft leader calls every node, but Kafka's controllers never connect to brokers, so their settings hold nothing
//! that a broker's secured listener accepts. Such a broker therefore keeps one spare connection open to each voter,
//! secured as the controller listener demands. A voter that needs a connection takes the spare one and becomes its
//! HTTP/2 client, and the broker opens the next.
//!
//! A spare connection that has reached another voter is harmless: it is replaced after a new lookup, and the voter's
//! requests on it name their target like all others ([`crate::client::NodeChannel`]).

use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use vltava_host::task;
use vltava_metadata::Endpoint;

use crate::client::FIRST_CALL_TIMEOUT;
use crate::handshake::Message;
use crate::security;
use crate::server::Acceptor;
use crate::transport::{DetachedTransport, Transport};

/// The first bytes of a spare connection. The broker's address follows.
pub(crate) const PREAMBLE: &[u8; 8] = b"VLTAVA-R";

/// An unused spare connection is replaced this often, because the voter's machine may have vanished silently.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// A broker that has offered no connection for this long is forgotten.
const EXPIRY: Duration = Duration::from_secs(8);

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The most brokers whose spare connections a voter keeps.
const MAX_BROKERS: usize = 1024;

static SPARES: LazyLock<Spares> = LazyLock::new(Spares::default);

/// Keeps a spare connection open to `voter`, for calls to `own`, which `acceptor` serves. Never returns.
pub async fn offer(voter: Endpoint, own: Endpoint, acceptor: Acceptor) {
    loop {
        if let Ok(connection) = open(&voter, &own).await {
            let acceptor = acceptor.clone();
            let opened = Instant::now();
            let used = task::spawn(async move { acceptor.serve_callback(connection).await });
            // After the interval the task lives on until the voter replaces its connection with the next one.
            if matches!(timeout(RENEWAL_INTERVAL, used).await, Ok(Ok(Ok(())))) || opened.elapsed() > RETRY_INTERVAL {
                continue;
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Stores the spare connection of an admitted node. The caller has read its preamble.
pub(crate) async fn keep(mut connection: Transport) -> io::Result<()> {
    let Message::Hello(address) = timeout(FIRST_CALL_TIMEOUT, Message::read(&mut connection)).await?? else {
        return Err(io::Error::other("a spare connection came without an address"));
    };
    let spare = Spare { connection: Some(connection.detach()?), offered_at: Instant::now() };
    let mut spares = SPARES.by_address.lock();
    spares.retain(|other, spare| *other != address && spare.offered_at.elapsed() < EXPIRY);
    if spares.len() >= MAX_BROKERS {
        return Err(io::Error::other("too many brokers offer spare connections"));
    }
    spares.insert(address, spare);
    SPARES.offered.notify_waiters();
    Ok(())
}

/// Whether the node at `endpoint` has offered a spare connection within [`EXPIRY`].
pub(crate) fn is_offered(endpoint: &Endpoint) -> bool {
    SPARES.by_address.lock().get(&address(endpoint)).is_some_and(|spare| spare.offered_at.elapsed() < EXPIRY)
}

/// Takes the spare connection of the node at `endpoint`, waiting a moment for one.
pub(crate) async fn take(endpoint: &Endpoint) -> io::Result<Transport> {
    let address = address(endpoint);
    let next = async {
        loop {
            let offered = SPARES.offered.notified();
            let connection = SPARES.by_address.lock().get_mut(&address).and_then(|spare| spare.connection.take());
            match connection {
                Some(connection) => return connection.attach(),
                None => offered.await,
            }
        }
    };
    timeout(FIRST_CALL_TIMEOUT, next).await.map_err(|_| {
        let protocol = &endpoint.security_protocol;
        io::Error::other(format!("{address} ({protocol}) has opened no connection for this node to use"))
    })?
}

#[derive(Default)]
struct Spares {
    by_address: Mutex<BTreeMap<String, Spare>>,
    offered: Notify,
}

struct Spare {
    /// `None` once it is taken.
    connection: Option<DetachedTransport>,
    offered_at: Instant,
}

async fn open(voter: &Endpoint, own: &Endpoint) -> io::Result<Transport> {
    let mut connection = security::dial(voter).await?;
    connection.write_all(PREAMBLE).await?;
    Message::Hello(address(own)).write(&mut connection).await?;
    Ok(connection)
}

fn address(endpoint: &Endpoint) -> String {
    format!("{}:{}", endpoint.host, endpoint.port)
}
