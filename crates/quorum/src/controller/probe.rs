//! Probes whether a node's process has died.
//!
//! Two results prove that it has: its own address refuses the connection, or the same node responds with another
//! incarnation id. A timeout proves nothing, and neither does another node at its address. A dying process closes its
//! sockets one at a time, so a connection may be reset while the listener still accepts. An inconclusive probe is
//! therefore repeated.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use vltava_metadata::Endpoint;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, Probe, probe_process};
use vltava_peer::raft::{DescribeResponse, RaftClient};
use vltava_types::{Backoff, IncarnationId};

use crate::membership::identity::incarnation_from_wire;
use crate::raft::peers::{Peers, address};

/// The backoff after an inconclusive probe. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(5);

/// The result of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Liveness {
    Dead,
    Alive,
    Unknown,
}

/// Whether the incarnation `known` of the node is dead. With `None`, only a refusal from a fixed address proves it.
/// Repeats inconclusive probes for up to `max_wait`.
pub(crate) async fn is_dead(
    peers: &Peers,
    endpoint: &Endpoint,
    node_id: u64,
    known: Option<IncarnationId>,
    max_wait: Duration,
) -> bool {
    let deadline = Instant::now() + max_wait;
    let last_address = known.and_then(|known| peers.known(node_id)?.address_of(known));
    let mut backoff = Backoff::new(FIRST_PAUSE, max_wait);
    loop {
        match timeout_at(deadline, probe_once(endpoint, node_id, known, last_address)).await {
            Ok(Liveness::Dead) => return true,
            Ok(Liveness::Alive) | Err(_) => return false,
            Ok(Liveness::Unknown) => {}
        }
        let pause = backoff.on_failure();
        if Instant::now() + pause >= deadline {
            return false;
        }
        sleep(pause).await;
    }
}

async fn probe_once(
    endpoint: &Endpoint,
    node_id: u64,
    known: Option<IncarnationId>,
    last_address: Option<SocketAddr>,
) -> Liveness {
    match probe_process(endpoint, last_address).await {
        Probe::Refused => Liveness::Dead,
        Probe::Unknown => Liveness::Unknown,
        Probe::Listening => {
            let found = incarnation_of(&RaftClient::new(&address(node_id, endpoint)), FIRST_CALL_TIMEOUT).await;
            match (found, known) {
                (Some(found), Some(known)) if found != known => Liveness::Dead,
                (Some(_), _) => Liveness::Alive,
                (None, _) => Liveness::Unknown,
            }
        }
    }
}

/// The incarnation id of the node behind `client`. `None` if it does not respond, or is another node.
pub(crate) async fn incarnation_of(client: &RaftClient, deadline: Duration) -> Option<IncarnationId> {
    let description: DescribeResponse = client.describe(deadline).await.ok()?;
    incarnation_from_wire(&description.incarnation_id).filter(|incarnation_id| !incarnation_id.is_zero())
}
