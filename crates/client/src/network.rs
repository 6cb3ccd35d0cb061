//! The connections of one client to the brokers of a cluster, for many callers at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::metadata_request::MetadataRequestTopic;
use vltava_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse, RequestResponsePair};

use crate::error::check;
use crate::link::{Answer, Link};
use crate::{ClientError, Options, Security};

/// The newest version in which topics go by name.
const METADATA_VERSION: i16 = 12;
const FIND_COORDINATOR_VERSION: i16 = 3;

/// How long one broker is waited for before the next is asked the same.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(500);

/// Answers on one connection come in the order of the requests, so that what must not wait has one of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Produce, and what is answered at once.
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
    /// A bootstrap address, by its place in the list.
    Bootstrap(usize),
}

/// See the module. Clones share the connections, which close with the last clone.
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
    /// Where to begin when any broker will do; moves on with each failure.
    first_asked: usize,
    /// See [`Network::ask_another`].
    is_last_doubted: bool,
}

impl Network {
    /// `bootstrap` is `host:port`, separated by commas. Connects when needed.
    pub(crate) fn new(bootstrap: &str, options: Options, security: Security) -> Self {
        let bootstrap = bootstrap.split(',').map(str::trim).filter(|a| !a.is_empty()).map(str::to_owned).collect();
        Self { bootstrap, options, security, state: Arc::default() }
    }

    /// Sends a request to this broker; the answer is awaited apart, so that requests go out in the order of the calls.
    pub(crate) fn submit<R: RequestResponsePair>(
        &self,
        broker: i32,
        purpose: Purpose,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<Answer<R>, ClientError> {
        self.with_link(Peer::Broker(broker), purpose, |link| link.submit(version, request, Instant::now() + timeout))
    }

    /// For requests that brokers do not answer; the receiver hears when the request went out.
    pub(crate) fn submit_unanswered<R: RequestResponsePair>(
        &self,
        broker: i32,
        version: i16,
        request: &R,
    ) -> Result<oneshot::Receiver<Result<(), ClientError>>, ClientError> {
        let deadline = Instant::now() + self.options.timeout;
        self.with_link(Peer::Broker(broker), Purpose::Data, |link| link.submit_unanswered(version, request, deadline))
    }

    /// Sends a request to this broker and waits for the answer.
    pub(crate) async fn call<R: RequestResponsePair>(
        &self,
        broker: i32,
        purpose: Purpose,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.submit(broker, purpose, version, request, self.options.timeout)?.receive().await
    }

    /// Sends a request to any broker: first those known, then the bootstrap addresses, in turn. One that does not answer
    /// soon is not given up, but the next one is asked besides: it may be cut off, or stopped.
    pub(crate) async fn call_any<R: RequestResponsePair>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut last_error = ClientError::NoBroker;
        let mut asked = FuturesUnordered::new();
        for peer in self.peers_in_turn() {
            let deadline = Instant::now() + self.options.timeout;
            match self.with_link(peer, Purpose::Data, |link| link.submit(version, request, deadline)) {
                Ok(answer) => asked.push(answer.receive()),
                Err(error) => last_error = error,
            }
            while !asked.is_empty() {
                match tokio::time::timeout(ASK_NEXT_AFTER, asked.next()).await {
                    Ok(Some(Ok(response))) => return Ok(response),
                    Ok(Some(Err(error @ ClientError::Authentication(_)))) => return Err(self.move_on_after(error)),
                    Ok(Some(Err(error))) => last_error = error,
                    Ok(None) | Err(_) => break,
                }
            }
            self.state.lock().first_asked += 1;
        }
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(response) => return Ok(response),
                Err(error @ ClientError::Authentication(_)) => return Err(error),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// If only one broker refuses this client, the next call succeeds.
    fn move_on_after(&self, error: ClientError) -> ClientError {
        self.state.lock().first_asked += 1;
        error
    }

    /// The next request that any broker may answer goes to another one: a broker that is cut off from the others
    /// answers too, but with what was true before. However many have noticed, it is the next one's turn.
    pub(crate) fn ask_another(&self) {
        self.state.lock().is_last_doubted = true;
    }

    /// Asks any broker about `topics`, or about all if `None`, and remembers the brokers' addresses.
    pub(crate) async fn metadata(
        &self,
        topics: Option<&[String]>,
        create_missing: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let named = |name: &String| make!(MetadataRequestTopic { name: Some(name.as_str().into()) });
        let request = make!(MetadataRequest {
            topics: topics.map(|topics| topics.iter().map(named).collect()),
            allow_auto_topic_creation: create_missing,
        });
        let response = self.call_any(METADATA_VERSION, &request).await?;
        let brokers = response.brokers.iter().map(|b| (b.node_id, format!("{}:{}", b.host, b.port)));
        self.state.lock().set_addresses(brokers.collect());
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

    fn peers_in_turn(&self) -> Vec<Peer> {
        let mut state = self.state.lock();
        state.first_asked += usize::from(std::mem::take(&mut state.is_last_doubted));
        let mut brokers: Vec<Peer> = state.addresses.keys().map(|broker| Peer::Broker(*broker)).collect();
        let mut bootstrap: Vec<Peer> = (0..self.bootstrap.len()).map(Peer::Bootstrap).collect();
        for peers in [&mut brokers, &mut bootstrap] {
            if !peers.is_empty() {
                let first = state.first_asked % peers.len();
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
        submit(state.links.get_mut(&(peer, purpose)).expect("it was put there above"))
    }
}

impl State {
    /// Connections to brokers that moved or left are closed.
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
    fn when_many_partitions_are_refused_the_next_broker_is_asked_and_not_the_one_after() {
        let network = Network::new("a:1", Options::default(), Security::default());
        network.state.lock().set_addresses((1..=3).map(|id| (id, format!("b{id}:1"))).collect());
        assert_eq!(network.peers_in_turn()[0], Peer::Broker(1));
        (0..3).for_each(|_| network.ask_another());
        assert_eq!(network.peers_in_turn()[0], Peer::Broker(2));
    }
}
