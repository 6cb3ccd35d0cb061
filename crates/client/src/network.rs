//! One client's connections to the brokers of a cluster, shared by concurrent callers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::{FindCoordinatorRequest, MetadataResponse};
use vltava_types::HostPort;

use crate::error::check;
use crate::link::{Link, PendingResponse, Queued};
use crate::messages::{METADATA_VERSION, broker_addresses, metadata_request};
use crate::{ClientError, Options, Security};

const FIND_COORDINATOR_VERSION: i16 = 3;

/// How long to wait for one broker before sending the same request to the next.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(500);

/// Selects one of the connections to a broker. Responses on a connection arrive in request order, so slow requests get
/// their own connections and cannot delay the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Produce, and requests to which the broker responds immediately.
    Data,
    /// Long polls.
    Fetch,
    /// JoinGroup and SyncGroup, which wait for other members.
    Group,
    /// Heartbeats and commits.
    Heartbeat,
}

/// The key type of FindCoordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CoordinatorType {
    Group = 0,
    Transaction = 1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Peer {
    Broker(i32),
    /// A bootstrap address, by its index in the list.
    Bootstrap(usize),
}

/// A connection pool. Clones share the connections, which close when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Network {
    bootstrap: Arc<[String]>,
    options: Options,
    security: Security,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    addresses: BTreeMap<i32, String>,
    links: BTreeMap<(Peer, Purpose), Link>,
    /// Selects the first broker to try when any broker can serve a request. Each failure advances it.
    rotation: usize,
    /// See [`Network::ask_another`].
    must_rotate: bool,
}

impl Network {
    /// `bootstrap` lists `host:port` pairs, separated by commas. Connections open on first use.
    pub(crate) fn new(bootstrap: &str, options: Options, security: Security) -> Self {
        let bootstrap = HostPort::normalize_list(bootstrap).collect();
        Self { bootstrap, options, security, state: Arc::default() }
    }

    /// Queues a request for this broker. The caller awaits the response separately, so requests are sent in call order.
    pub(crate) fn submit<R: Queued>(
        &self,
        broker: i32,
        purpose: Purpose,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<PendingResponse<R>, ClientError> {
        self.with_link(Peer::Broker(broker), purpose, |link| link.submit(version, request, Instant::now() + timeout))
    }

    /// Submits a request that has no response. The receiver completes when the request is sent.
    pub(crate) fn submit_one_way<R: Queued>(
        &self,
        broker: i32,
        version: i16,
        request: &R,
    ) -> Result<oneshot::Receiver<Result<(), ClientError>>, ClientError> {
        let deadline = Instant::now() + self.options.timeout;
        self.with_link(Peer::Broker(broker), Purpose::Data, |link| link.submit_one_way(version, request, deadline))
    }

    /// Sends a request to this broker and waits for the response.
    pub(crate) async fn call<R: Queued>(
        &self,
        broker: i32,
        purpose: Purpose,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.submit(broker, purpose, version, request, self.options.timeout)?.receive().await
    }

    /// Sends a request to any broker. Tries the known brokers one after another, then the bootstrap addresses. A slow
    /// broker may be isolated or stopped, so the request also goes to the next one while the first attempt continues.
    pub(crate) async fn call_any<R: Queued>(&self, version: i16, request: &R) -> Result<R::Response, ClientError> {
        let mut last_error = ClientError::NoBroker;
        let mut http_ports = 0;
        let mut attempts = FuturesUnordered::new();
        for peer in self.rotated_peers() {
            let deadline = Instant::now() + self.options.timeout;
            match self.with_link(peer, Purpose::Data, |link| link.submit(version, request, deadline)) {
                Ok(response) => attempts.push(response.receive()),
                Err(error) => last_error = error,
            }
            while !attempts.is_empty() {
                match tokio::time::timeout(ASK_NEXT_AFTER, attempts.next()).await {
                    Ok(Some(Ok(response))) => return Ok(response),
                    Ok(Some(Err(error @ ClientError::Authentication(_)))) => return Err(self.rotate_after(error)),
                    Ok(Some(Err(error))) => {
                        http_ports += usize::from(error.is_http_port());
                        last_error = error.after(last_error);
                    }
                    Ok(None) | Err(_) => break,
                }
            }
            self.state.lock().rotation += 1;
        }
        while let Some(response) = attempts.next().await {
            match response {
                Ok(response) => return Ok(response),
                Err(error @ ClientError::Authentication(_)) => return Err(error),
                Err(error) => {
                    http_ports += usize::from(error.is_http_port());
                    last_error = error.after(last_error);
                }
            }
        }
        // Producers and consumers retry every other failure in silence. Like a TLS listener, this is a wrong setting.
        if last_error.is_http_port() && http_ports == self.bootstrap.len() && self.state.lock().addresses.is_empty() {
            return Err(ClientError::Authentication(last_error.to_string()));
        }
        Err(last_error)
    }

    /// Closes one connection to this broker. Its outstanding requests fail.
    pub(crate) fn disconnect(&self, broker: i32, purpose: Purpose) {
        self.state.lock().links.remove(&(Peer::Broker(broker), purpose));
    }

    /// Advances to the next broker, so that the next call succeeds if only one broker rejects this client.
    fn rotate_after(&self, error: ClientError) -> ClientError {
        self.state.lock().rotation += 1;
        error
    }

    /// Sends the next request that any broker can serve to a different broker, because an isolated broker still
    /// responds, but with stale metadata. Several calls before that request advance by only one broker.
    pub(crate) fn ask_another(&self) {
        self.state.lock().must_rotate = true;
    }

    /// Closes all connections. Later requests open new ones.
    pub(crate) fn disconnect_all(&self) {
        self.state.lock().links.clear();
    }

    /// Requests the metadata of `topics` (all if `None`) from any broker, and caches the brokers' addresses.
    pub(crate) async fn metadata(
        &self,
        topics: Option<&[String]>,
        create_missing: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let response = self.call_any(METADATA_VERSION, &metadata_request(topics, create_missing)).await?;
        self.state.lock().set_addresses(broker_addresses(&response));
        Ok(response)
    }

    /// Asks any broker for the coordinator of a group or transactional id, and remembers its address.
    pub(crate) async fn find_coordinator(&self, key_type: CoordinatorType, key: &str) -> Result<i32, ClientError> {
        let request = make!(FindCoordinatorRequest { key: key.into(), key_type: key_type as i8 });
        let found = self.call_any(FIND_COORDINATOR_VERSION, &request).await?;
        check(found.error_code)?;
        self.set_address(found.node_id, format!("{}:{}", found.host, found.port));
        Ok(found.node_id)
    }

    /// Remembers one broker's address, such as a coordinator's.
    fn set_address(&self, broker: i32, address: String) {
        let mut state = self.state.lock();
        if state.addresses.get(&broker) != Some(&address) {
            state.links.retain(|(peer, _), _| *peer != Peer::Broker(broker));
            state.addresses.insert(broker, address);
        }
    }

    fn rotated_peers(&self) -> Vec<Peer> {
        let mut state = self.state.lock();
        state.rotation += usize::from(std::mem::take(&mut state.must_rotate));
        let mut brokers: Vec<Peer> = state.addresses.keys().map(|broker| Peer::Broker(*broker)).collect();
        let mut bootstrap: Vec<Peer> = (0..self.bootstrap.len()).map(Peer::Bootstrap).collect();
        for peers in [&mut brokers, &mut bootstrap] {
            if !peers.is_empty() {
                let first = state.rotation % peers.len();
                peers.rotate_left(first);
            }
        }
        brokers.extend(bootstrap);
        brokers
    }

    fn with_link<T>(
        &self,
        peer: Peer,
        purpose: Purpose,
        submit: impl FnOnce(&mut Link) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut state = self.state.lock();
        let address = match peer {
            Peer::Broker(broker) => state.addresses.get(&broker),
            Peer::Bootstrap(index) => self.bootstrap.get(index),
        };
        let address = address.ok_or(ClientError::NoBroker)?.clone();
        if state.links.get(&(peer, purpose)).is_none_or(Link::is_closed) {
            state.links.insert((peer, purpose), Link::open(address, self.options.clone(), self.security.clone()));
        }
        submit(state.links.get_mut(&(peer, purpose)).expect("the link was inserted above"))
    }
}

impl State {
    /// Replaces the addresses, and closes the connections to brokers that moved or left.
    fn set_addresses(&mut self, addresses: BTreeMap<i32, String>) {
        let before = std::mem::replace(&mut self.addresses, addresses);
        let now = &self.addresses;
        self.links.retain(|(peer, _), _| match peer {
            Peer::Broker(broker) => now.contains_key(broker) && now.get(broker) == before.get(broker),
            Peer::Bootstrap(_) => true,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_failures_advance_by_only_one_broker() {
        let network = Network::new("a:1", Options::default(), Security::default());
        network.state.lock().set_addresses((1..=3).map(|id| (id, format!("b{id}:1"))).collect());
        assert_eq!(network.rotated_peers()[0], Peer::Broker(1));
        (0..3).for_each(|_| network.ask_another());
        assert_eq!(network.rotated_peers()[0], Peer::Broker(2));
    }
}
