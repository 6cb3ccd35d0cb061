//! Finds and creates the registry's topic, and carries the registry's requests to its leader.
//!
//! Errors are texts for the registry's user.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, CreateTopics};
use vltava_metadata::features::SCHEMA_VERSION;
use vltava_peer::transport::Transport;
use vltava_security::Principal;
use vltava_types::{BrokerId, ErrorCode, PartitionIndex, TopicId};

use crate::network::connection::{self, Accepted};
use crate::network::stream::Stream;
use crate::network::turns::Turns;
use crate::topic_creation::{SCHEMAS_TOPIC, default_topic};
use crate::{Broker, ConnectionInfo};

/// Marks a registry's connections. The names of real listeners are in upper case.
const LISTENER: &str = "schema registry";

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
const PIPE_BYTES: usize = 256 * 1024;

/// Where the registry's topic is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    Led {
        topic_id: TopicId,
        leader: BrokerId,
    },
    /// The controller has confirmed that the topic does not exist.
    Absent,
    /// A later attempt may succeed.
    Unknown(&'static str),
    /// An operator must act.
    Unusable(&'static str),
}

impl ConnectionInfo {
    /// Such a connection has no quotas, and needs no ACL for the registry's topic.
    pub(crate) fn is_schema_registry(&self) -> bool {
        self.listener == LISTENER
    }
}

/// Whether this broker's metadata has the topic.
pub fn is_known(broker: &Broker) -> bool {
    broker.image().topic_id(SCHEMAS_TOPIC).is_some()
}

/// Finds the topic's leader. Creates nothing.
pub async fn locate(broker: &Broker) -> Location {
    // The listeners open once the image has caught up.
    if broker.security.get().is_none() {
        return Location::Unknown("this broker is starting");
    }
    let image = broker.image();
    if SCHEMA_VERSION.level(&image) < 1 {
        return Location::Unusable("the schema registry needs schema.version 1: run `vltava features upgrade`");
    }
    let Some(topic_id) = image.topic_id(SCHEMAS_TOPIC) else { return confirm_absence(broker).await };
    if image.partition(topic_id, PartitionIndex(1)).is_some() {
        return Location::Unusable(
            "_schemas has several partitions: save its records, create it again with one, and copy them back",
        );
    }
    match image.partition(topic_id, PartitionIndex(0)).and_then(|partition| partition.leader) {
        Some(leader) => Location::Led { topic_id, leader },
        None => Location::Unknown("_schemas has no leader"),
    }
}

/// Another broker may have just created the topic and acknowledged the first schema.
async fn confirm_absence(broker: &Broker) -> Location {
    let request = CreateTopics { topics: vec![default_topic(&broker.config, SCHEMAS_TOPIC)], validate_only: true };
    let response = broker.ask_controller(ControllerRequest::CreateTopics(request), CONTROLLER_TIMEOUT).await;
    let Ok(ControllerResponse::CreateTopics(topics)) = response else {
        return Location::Unknown("the controller does not answer");
    };
    let exists = topics
        .iter()
        .any(|topic| topic.result.as_ref().is_err_and(|error| error.code == ErrorCode::TopicAlreadyExists));
    if exists { Location::Unknown("this broker's metadata is behind") } else { Location::Absent }
}

/// Asks for the topic's creation if it is missing. Fails if that is refused, or if retention would delete schemas.
pub async fn prepare_write(broker: &Broker) -> Result<(), String> {
    let image = broker.image();
    let Some(topic_id) = image.topic_id(SCHEMAS_TOPIC) else {
        let names = [SCHEMAS_TOPIC.to_owned()].into();
        let refused = broker.topic_creation.create(broker, &names, Instant::now() + CONTROLLER_TIMEOUT).await;
        return refused.values().next().map_or(Ok(()), |code| Err(format!("cannot create _schemas: {code}")));
    };
    check_retention(broker, &image, topic_id)
}

pub(crate) fn check_retention(broker: &Broker, image: &ClusterImage, topic_id: TopicId) -> Result<(), String> {
    if broker.config.with_image(image).topic(topic_id).is_deleted {
        return Err("retention would delete schemas: set cleanup.policy=compact on the topic _schemas".to_owned());
    }
    Ok(())
}

/// Opens a connection for Kafka requests to `leader`, which may be this broker.
pub async fn connect(
    broker: &Arc<Broker>,
    leader: BrokerId,
) -> Result<impl AsyncRead + AsyncWrite + Send + Sync + Unpin + use<>, String> {
    if leader == broker.node_id {
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        serve(Arc::clone(broker), Stream::Pipe(server), ([127, 0, 0, 1], 0).into(), None);
        return Ok(Stream::Pipe(client));
    }
    let image = broker.image();
    let registration = image.broker(leader).ok_or_else(|| format!("broker {leader} is not registered"))?;
    let connected = vltava_peer::registry::connect(registration).await;
    connected.map(Stream::Socket).map_err(|error| format!("cannot connect to broker {leader}: {error}"))
}

/// Serves the registry of another broker, which the gate has admitted as a node, until `closing` becomes true.
pub fn serve_peer(
    broker: Arc<Broker>,
    connection: Transport,
    peer: SocketAddr,
    closing: Option<watch::Receiver<bool>>,
) {
    if broker.security.get().is_some() {
        serve(broker, Stream::Socket(connection), peer, closing);
    }
}

fn serve(broker: Arc<Broker>, transport: Stream, peer: SocketAddr, closing: Option<watch::Receiver<bool>>) {
    let info = ConnectionInfo { peer, listener: LISTENER.to_owned() };
    let principal = Principal::user("vltava-schema-registry");
    let accepted = Accepted { transport, first_bytes: BytesMut::new(), principal, sasl: None, slot: None };
    task::spawn(async move {
        // The registry closes the connection when this broker stops leading.
        let (_never, stopping) = watch::channel(false);
        // With a queue of its own, the registry waits for no client.
        connection::serve(broker, info, accepted, Turns::new().join(), closing.unwrap_or(stopping)).await;
    });
}
