//! Selects the broker for requests that any broker may answer, so that a broker that hangs does not use up a time limit.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};
use vltava_protocol::make;
use vltava_protocol::messages::{MetadataRequest, RequestResponsePair};

use super::Client;
use crate::messages::METADATA_VERSION;
use crate::{ClientError, Connection};

/// How long a broker may be silent before the next one is asked as well. A short time limit shortens it.
const ASK_NEXT_AFTER: Duration = Duration::from_secs(1);

/// After a response that was not accepted, how long the other brokers have to send an acceptable one.
const ALTERNATIVE_WAIT: Duration = Duration::from_millis(500);

/// The broker to try first when any broker can serve a request.
#[derive(Default)]
pub(super) struct Selection {
    /// Used until it fails.
    pub(super) connection: Option<Box<Connection>>,
    /// The connection that answered [`Client::discover`]. It is used if the next selection finds no broker.
    fallback: Option<Box<Connection>>,
    /// The address that last answered after others had been silent.
    first_address: Option<String>,
}

enum Candidate {
    Connected(Box<Connection>),
    Address(String),
}

struct Reply<T> {
    /// `None` for a connection that was open already.
    address: Option<String>,
    connection: Box<Connection>,
    response: T,
}

impl Client {
    /// Learns the brokers' addresses from the first broker that answers. It is not selected, so that successive commands
    /// ask the same broker and see each other's changes.
    pub(crate) async fn discover(&mut self, deadline: Instant) -> Result<(), ClientError> {
        let request = make!(MetadataRequest { topics: Some(vec![]), allow_auto_topic_creation: false });
        let response = self.select(METADATA_VERSION, &request, deadline, |_| true).await?;
        self.selection.fallback = self.selection.connection.take();
        self.remember(&response);
        Ok(())
    }

    /// Asks the selected broker, the known brokers and the bootstrap addresses in turn, without abandoning a slow one.
    /// Returns the first accepted response, or else the first response, and selects its broker. The request must be
    /// safe to repeat.
    pub(crate) async fn select<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
        mut deadline: Instant,
        is_accepted: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response, ClientError> {
        let began = Instant::now();
        let ask_next_after = ASK_NEXT_AFTER.min(deadline.saturating_duration_since(began) / 4);
        let mut candidates = self.candidates().into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut best: Result<Reply<R::Response>, ClientError> = Err(ClientError::NoBroker);
        loop {
            let count = if best.is_ok() { usize::MAX } else { 1 };
            for candidate in candidates.by_ref().take(count) {
                attempts.push(self.ask(candidate, version, request));
            }
            match timeout_at(deadline.min(Instant::now() + ask_next_after), attempts.next()).await {
                Ok(Some(Ok(reply))) if is_accepted(&reply.response) => {
                    best = Ok(reply);
                    break;
                }
                Ok(Some(Ok(reply))) if best.is_err() => {
                    deadline = deadline.min(Instant::now() + ALTERNATIVE_WAIT);
                    best = Ok(reply);
                }
                Ok(Some(Err(error @ ClientError::Authentication(_)))) if best.is_err() => return Err(error),
                Ok(Some(Err(error))) => best = best.or(Err(error)),
                Ok(Some(Ok(_))) => {}
                Ok(None) => break,
                Err(_) if Instant::now() < deadline => {}
                Err(_) => {
                    best = best.or(Err(ClientError::TimedOut));
                    break;
                }
            }
        }
        drop(attempts);
        self.selection.connection = self.selection.fallback.take();
        let Reply { address, connection, response } = best?;
        self.has_zookeeper = connection.has_zookeeper();
        self.selection.connection = Some(connection);
        if address.is_some() && began.elapsed() >= ask_next_after {
            self.selection.first_address = address;
        }
        Ok(response)
    }

    fn candidates(&mut self) -> Vec<Candidate> {
        let mut addresses = self.rotated(self.brokers.values().cloned());
        let bootstrap = self.bootstrap.iter().filter(|address| !addresses.contains(address));
        let bootstrap = self.rotated(bootstrap.cloned());
        addresses.extend(bootstrap);
        addresses.sort_by_key(|address| Some(address) != self.selection.first_address.as_ref());
        let selected = self.selection.connection.take().map(Candidate::Connected);
        selected.into_iter().chain(addresses.into_iter().map(Candidate::Address)).collect()
    }

    async fn ask<R: RequestResponsePair>(
        &self,
        candidate: Candidate,
        version: i16,
        request: &R,
    ) -> Result<Reply<R::Response>, ClientError> {
        let (mut connection, address) = match candidate {
            Candidate::Connected(connection) => (connection, None),
            Candidate::Address(address) => {
                let connection = self.connect(&address).await?;
                (Box::new(connection), Some(address))
            }
        };
        let response = connection.call_negotiated(version, request).await?;
        Ok(Reply { address, connection, response })
    }
}
