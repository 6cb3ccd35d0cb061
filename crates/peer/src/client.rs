//! Calls and probes to other nodes.
//!
//! Invariant: a call to a known node names it, and accepts no other node's answer ([`NodeChannel`]).

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::timeout;
use tonic::transport::Channel;
use vltava_host::net;
use vltava_metadata::Endpoint;

use crate::connector::Connector;
pub use crate::node_channel::{Destination, NodeAddress, NodeChannel};
pub use crate::transport::CONNECT_TIMEOUT;
use crate::{CallError, Plane};

/// A deadline for a call that may have to connect first. TCP, TLS, SASL and the call take up to eight round trips, each of
/// up to 300 ms.
pub const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// A channel to whichever node has this endpoint. [`NodeChannel`] also checks whom it has reached.
#[must_use]
pub fn connect(endpoint: &Endpoint, plane: Plane) -> Channel {
    Connector::new(endpoint, plane).channel()
}

/// What a probe of another node's process found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A process accepted the connection.
    Listening,
    /// The host refused the connection, so the process is dead.
    Refused,
    /// No response. The process may be alive behind a network partition.
    Unknown,
}

/// Finds out whether a process still runs that has last answered at `last_address`. It never reuses a DNS answer.
///
/// A DNS server may itself have a stale answer, and another machine may have that address by now. If the endpoint has a
/// name, a refusal therefore counts only if the process's own address refuses too.
pub async fn probe_process(endpoint: &Endpoint, last_address: Option<SocketAddr>) -> Probe {
    let is_fixed = endpoint.host == "localhost" || endpoint.host.parse::<IpAddr>().is_ok();
    let probing = async {
        let addresses = net::look_up(&endpoint.host, endpoint.port).await.unwrap_or_default();
        let found = probe_addresses(&addresses).await;
        if found != Probe::Refused || is_fixed {
            return found;
        }
        match last_address {
            Some(last) if addresses.contains(&last) || probe_addresses(&[last]).await == Probe::Refused => found,
            _ => Probe::Unknown,
        }
    };
    timeout(CONNECT_TIMEOUT, probing).await.unwrap_or(Probe::Unknown)
}

async fn probe_addresses(addresses: &[SocketAddr]) -> Probe {
    match net::connect_to_any(addresses, CONNECT_TIMEOUT).await {
        Ok(_) => Probe::Listening,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Probe::Refused,
        Err(_) => Probe::Unknown,
    }
}

/// Makes a call with a deadline. The deadline is also sent to the peer, so that it stops working on an abandoned call.
pub(crate) async fn unary<M, T, F>(
    deadline: Duration,
    message: M,
    call: impl FnOnce(tonic::Request<M>) -> F,
) -> Result<T, CallError>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let mut request = tonic::Request::new(message);
    request.set_timeout(deadline);
    match timeout(deadline, call(request)).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(CallError::Unreachable(format!("no answer within {deadline:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vltava_host::task;
    use vltava_types::BrokerId;

    use super::*;
    use crate::clock;
    use crate::server::{Acceptor, Routes, accept_peers, serve};

    fn endpoint(host: &str, port: u16) -> Endpoint {
        Endpoint { host: host.to_owned(), port, security_protocol: "PLAINTEXT".to_owned() }
    }

    #[tokio::test]
    async fn only_the_intended_node_answers() {
        let listener = net::bind("127.0.0.1", 0).await.unwrap();
        let at = endpoint("127.0.0.1", listener.local_addr().unwrap().port());
        let server = serve(Plane::Control, clock::add_routes(Routes::of_node(BrokerId(2))));
        task::spawn(accept_peers(listener, Acceptor::new(Some(Arc::new(server)), None)));
        let call = async |id| clock::read(&NodeAddress::new(BrokerId(id), &at), Duration::from_secs(20)).await.err();
        assert_eq!(call(1).await, Some(CallError::Refused("this is node 2, not 1".to_owned())));
        assert_eq!(call(2).await, None);
    }

    #[tokio::test]
    async fn a_refusal_by_name_counts_only_if_the_process_is_gone_from_its_own_address() {
        let alive = net::bind("127.0.0.1", 0).await.unwrap();
        // A port that is taken, and does not listen. macOS would not refuse a connection to one that is only bound.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = closed.connect(alive.local_addr().unwrap()).await.unwrap();
        let alive = alive.local_addr().unwrap();
        let closed = closed.local_addr().unwrap();
        // Only the resolver understands this form of the address.
        let named = endpoint("127.1", closed.port());
        assert_eq!(probe_process(&named, None).await, Probe::Unknown);
        assert_eq!(probe_process(&named, Some(alive)).await, Probe::Unknown);
        assert_eq!(probe_process(&named, Some(closed)).await, Probe::Refused);
        assert_eq!(probe_process(&endpoint("127.0.0.1", closed.port()), None).await, Probe::Refused);
    }
}
