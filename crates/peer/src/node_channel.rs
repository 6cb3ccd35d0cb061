//! A channel that checks whom it has reached.
//!
//! A name can lead to another node than the intended one, as when restarted containers get each other's addresses. Every
//! request therefore names its target, and any other node answers with its own id. The channel then ends the connection,
//! and forgets the address. Releases before 0.1.4 ignore the target, and are recognized only by their answer to Describe.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, Request, Response};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{Service, ServiceExt as _};
use vltava_metadata::Endpoint;
use vltava_types::{BrokerId, mutation};

use crate::Plane;
use crate::connector::Connector;
use crate::security::Throttle;

/// In a request: the id of the node that it is meant for.
pub(crate) const TARGET_HEADER: HeaderName = HeaderName::from_static("vltava-target-id");

/// In the response of any other node: that node's id.
pub(crate) const OTHER_NODE_HEADER: HeaderName = HeaderName::from_static("vltava-other-node-id");

static WARNINGS: Throttle = Throttle::new();

/// Whom a client calls: a [`NodeAddress`], or whichever node has an [`Endpoint`].
pub trait Destination: Sync {
    fn endpoint(&self) -> &Endpoint;

    /// The only node that may answer.
    fn node_id(&self) -> Option<BrokerId>;
}

/// A node, and where it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    node_id: BrokerId,
    endpoint: Endpoint,
}

impl NodeAddress {
    #[must_use]
    pub fn new(node_id: BrokerId, endpoint: &Endpoint) -> Self {
        Self { node_id, endpoint: endpoint.clone() }
    }
}

impl Destination for NodeAddress {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn node_id(&self) -> Option<BrokerId> {
        Some(self.node_id)
    }
}

impl Destination for Endpoint {
    fn endpoint(&self) -> &Endpoint {
        self
    }

    fn node_id(&self) -> Option<BrokerId> {
        None
    }
}

impl<T: Destination> Destination for &T {
    fn endpoint(&self) -> &Endpoint {
        T::endpoint(self)
    }

    fn node_id(&self) -> Option<BrokerId> {
        T::node_id(self)
    }
}

impl<T: Destination + Send> Destination for Arc<T> {
    fn endpoint(&self) -> &Endpoint {
        T::endpoint(self)
    }

    fn node_id(&self) -> Option<BrokerId> {
        T::node_id(self)
    }
}

/// A channel to another node. It connects when first used, and reconnects when used after a failure. Cheap to clone,
/// and bound to the runtime that it is created on.
#[derive(Clone)]
pub struct NodeChannel {
    state: Arc<Mutex<State>>,
    target: Option<Arc<Target>>,
}

struct State {
    channel: Channel,
    /// Counts the replaced channels, so that their late responses do not end the present one.
    generation: u64,
    is_misdirected: bool,
}

struct Target {
    node_id: BrokerId,
    connector: Connector,
    runtime: Handle,
}

impl NodeChannel {
    #[must_use]
    pub fn new(to: &impl Destination, plane: Plane) -> Self {
        let connector = match (plane, to.node_id()) {
            (Plane::Data, Some(broker_id)) => Connector::for_records(to.endpoint(), broker_id),
            _ => Connector::new(to.endpoint(), plane),
        };
        Self::with_connector(connector, to.node_id())
    }

    pub(crate) fn with_connector(connector: Connector, node_id: Option<BrokerId>) -> Self {
        let unchecked = Self::from(connector.channel());
        let target = node_id.map(|node_id| Arc::new(Target { node_id, connector, runtime: Handle::current() }));
        Self { target, ..unchecked }
    }

    /// Whether the last answer came from another node.
    pub(crate) fn is_misdirected(&self) -> bool {
        self.state.lock().is_misdirected
    }

    /// Where the latest connection to the target leads.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.target.as_ref()?.connector.address()
    }

    pub(crate) fn generation(&self) -> u64 {
        self.state.lock().generation
    }

    /// Fails if `answering` is another node than the target. The call must have begun in `generation`.
    pub(crate) fn check(&self, answering: Option<BrokerId>, generation: u64) -> Result<(), Status> {
        let Some(target) = self.target.as_ref().filter(|_| !mutation::is_off("node-identity")) else { return Ok(()) };
        let other = answering.filter(|id| *id != target.node_id);
        let mut state = self.state.lock();
        if state.generation == generation {
            state.is_misdirected = other.is_some();
            if let Some(other) = other {
                state.generation += 1;
                state.channel = target.reconnect(other);
            }
        }
        other.map_or(Ok(()), |other| Err(wrong_node(other, target.node_id)))
    }
}

impl Target {
    /// A new channel. The connection of the old one ends with its last call.
    fn reconnect(&self, other: BrokerId) -> Channel {
        if WARNINGS.is_due() {
            let Endpoint { host, port, .. } = &*self.connector.endpoint;
            let node_id = self.node_id;
            tracing::warn!(name: "every-30-seconds", "node {other} answers at {host}:{port}, the address of node {node_id}; connecting again");
        }
        let _entered = self.runtime.enter();
        self.connector.on_wrong_node();
        self.connector.channel()
    }
}

impl fmt::Debug for NodeChannel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node_id = self.target.as_ref().map(|target| target.node_id);
        formatter.debug_struct("NodeChannel").field("node_id", &node_id).finish_non_exhaustive()
    }
}

/// Accepts an answer from any node.
impl From<Channel> for NodeChannel {
    fn from(channel: Channel) -> Self {
        Self { state: Arc::new(Mutex::new(State { channel, generation: 0, is_misdirected: false })), target: None }
    }
}

impl Service<Request<Body>> for NodeChannel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(target) = &self.target {
            request.headers_mut().insert(TARGET_HEADER, target.node_id.value().into());
        }
        let (channel, generation) = {
            let state = self.state.lock();
            (state.channel.clone(), state.generation)
        };
        let this = self.clone();
        Box::pin(async move {
            let response = channel.oneshot(request).await?;
            let checked = this.check(node_id_in(response.headers(), &OTHER_NODE_HEADER), generation);
            Ok(checked.map_or_else(Status::into_http, |()| response))
        })
    }
}

pub(crate) fn node_id_in(headers: &HeaderMap, name: &HeaderName) -> Option<BrokerId> {
    headers.get(name)?.to_str().ok()?.parse().ok().map(BrokerId)
}

pub(crate) fn wrong_node(answering: BrokerId, target: BrokerId) -> Status {
    Status::failed_precondition(format!("this is node {answering}, not {target}"))
}
