//! Connections from a broker's schema registry to the leader of its topic. Used only once `schema.version` is at least 1.
//!
//! They carry Kafka's protocol, not gRPC. They pass the gate like every connection between nodes, so the registry needs no
//! login on a client listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use vltava_metadata::BrokerRegistration;

use crate::records;
use crate::transport::Transport;

/// As the length of a Kafka frame it would be 1.4 GB.
pub(crate) const PREAMBLE: &[u8; 8] = b"VLTAVA-K";

/// Takes an admitted connection, whose next bytes are a Kafka request, and its peer's address. It must close the
/// connection when the flag, if there is one, becomes true.
pub type Handler = Arc<dyn Fn(Transport, SocketAddr, Option<watch::Receiver<bool>>) + Send + Sync>;

/// Opens a connection that is ready for Kafka requests.
pub async fn connect(broker: &BrokerRegistration) -> io::Result<Transport> {
    let mut connection = records::dialer::connect(broker.broker_id, &broker.peer).await?;
    connection.write_all(PREAMBLE).await?;
    connection.flush().await?;
    Ok(connection)
}
