//! Serves admin clients that set `bootstrap.controllers` (KIP-919), which works while the brokers are down.
//!
//! A controller listener describes the controllers, the quorum and the features, and changes nothing. It uses the
//! listener's TLS and SASL, and the cluster's ACLs. A session that expires or is revoked ends its connection.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use vltava_acl::{Authorizer, Operation, Requester, Resource};
use vltava_host::net::slots::Slots;
use vltava_metadata::ClusterImage;
use vltava_peer::listener::SecuredListener;
use vltava_peer::transport::Transport;
use vltava_protocol::frame::{self, Header, Incoming};
use vltava_protocol::make;
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumResponse, SaslHandshakeResponse,
};
use vltava_protocol::versions::ApiKey;
use vltava_security::Principal;
use vltava_types::{BrokerId, ErrorCode};

use crate::api::describe_cluster::{self, CONTROLLERS};
use crate::api::request::audit;
use crate::api::{ConnectionInfo, api_versions, describe_quorum};
use crate::authorizer::{authorized_operations, configured_authorizer};
use crate::config::BrokerConfig;
use crate::controller::Controller;
use crate::network::conversation::{Conversation, Failure, LoginChannel, encode};
use crate::network::revocation::Revocations;

const SERVED: [ApiKey; 5] = [
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeCluster,
];

/// A further client replaces the oldest.
const MAX_CLIENTS: usize = 64;
/// Enough for an OAUTHBEARER token.
const MAX_REQUEST_BYTES: usize = 64 * 1024;
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The clients of a node's controller listeners.
pub struct ControllerClients {
    node_id: BrokerId,
    authorizer: Option<Authorizer>,
    max_idle: Duration,
    opened: OnceLock<(Arc<dyn Controller>, Revocations)>,
    slots: Mutex<Slots>,
}

struct Client<'a> {
    node: &'a ControllerClients,
    controller: &'a dyn Controller,
    info: ConnectionInfo,
    principal: Principal,
    transport: Transport,
    /// Read from `transport` already.
    first_bytes: &'a [u8],
}

impl ControllerClients {
    /// Clients are disconnected until [`Self::open`].
    #[must_use]
    pub fn new(config: &BrokerConfig) -> Self {
        Self {
            node_id: config.node_id,
            authorizer: configured_authorizer(config),
            max_idle: config.network.connections_max_idle.unwrap_or(Duration::MAX),
            opened: OnceLock::new(),
            slots: Mutex::new(Slots::new(MAX_CLIENTS)),
        }
    }

    /// Begins to serve clients. The node must be part of a cluster.
    pub fn open(&self, controller: Arc<dyn Controller>) {
        let revocations = Revocations::start(controller.images());
        self.opened.get_or_init(|| (controller, revocations));
    }

    /// Serves a connection that is not from another node. `principal` is that of its certificate, and `first_bytes`
    /// were read from it already.
    pub async fn serve(
        &self,
        listener: &SecuredListener,
        (transport, principal, first_bytes): (Transport, Principal, Vec<u8>),
        peer: SocketAddr,
    ) {
        if !is_request(&first_bytes) {
            return tracing::warn!(from = %peer, ?first_bytes, "closed a connection that is not from another node");
        }
        let Some((controller, revocations)) = self.opened.get() else { return };
        let info = ConnectionInfo { peer, listener: listener.name().to_owned() };
        let mut client =
            Client { node: self, controller: &**controller, info, principal, transport, first_bytes: &first_bytes };
        let slot = self.slots.lock().await.take().await;
        slot.unless_evicted(Box::pin(client.serve(listener, revocations))).await;
        let _ = timeout(WRITE_TIMEOUT, client.transport.shutdown()).await;
    }
}

impl Client<'_> {
    /// Returns when the connection is to be closed.
    async fn serve(&mut self, listener: &SecuredListener, revocations: &Revocations) -> Option<()> {
        let info = self.info.clone();
        let mut expires_at = None;
        let mut revocation = FuturesUnordered::new();
        if let Some(sasl) = listener.sasl() {
            match Conversation::new(self, sasl, None).run(&info, None).await {
                Ok(login) => {
                    self.principal = login.principal.clone();
                    expires_at = login.expires_at;
                    revocation.push(revocations.clone().revoked(login, &info));
                }
                Err(failure) => {
                    let response = failure?.response;
                    sleep(sasl.failure_delay()).await;
                    self.send(response?).await;
                    return None;
                }
            }
        }
        loop {
            let request = tokio::select! {
                biased;
                Some(()) = revocation.next() => return None,
                request = timeout(self.node.max_idle, self.read_frame()) => request.ok()?.ok()?,
            };
            if expires_at.is_some_and(|at| at <= Instant::now()) {
                return None;
            }
            let response = match frame::read_header(request).ok()? {
                // The client renews its session, which it does on a new connection.
                Incoming::Request { header, .. } if header.api == ApiKey::SaslHandshake && expires_at.is_some() => None,
                Incoming::Request { header, body } if header.api == ApiKey::ApiVersions => {
                    self.send_api_versions(&header, body).await.ok()?;
                    continue;
                }
                Incoming::Request { header, body } => self.respond(&header, body).await,
                Incoming::ApiVersionsTooNew { correlation_id } => Some(api_versions::too_new(correlation_id)),
                Incoming::NotBuilt { .. } => None,
            };
            self.send(response?).await;
        }
    }

    async fn respond(&self, header: &Header, body: Bytes) -> Option<Bytes> {
        let image = self.image();
        let version = header.version;
        Some(match header.api {
            ApiKey::SaslHandshake => {
                encode(header, &make!(SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code() }))
            }
            // As in Kafka, the controllers' addresses need a higher permission than the brokers'.
            ApiKey::DescribeCluster => match self.authorize(header, &image, Operation::Alter) {
                Ok(()) => {
                    encode(header, &self.describe_cluster(&frame::decode_body(header, body).ok()?, version, &image))
                }
                Err(error) => encode(header, &make!(DescribeClusterResponse { error_code: error.code() })),
            },
            ApiKey::DescribeQuorum => match self.authorize(header, &image, Operation::Describe) {
                Ok(()) => {
                    let request = frame::decode_body(header, body).ok()?;
                    encode(header, &describe_quorum::respond(&request, version, self.controller, &image).await)
                }
                Err(error) => encode(header, &make!(DescribeQuorumResponse { error_code: error.code() })),
            },
            api => {
                let from = self.info.peer;
                let api = api.name();
                tracing::warn!(%from, api, "a controller listener does not serve this request; send it to a broker");
                return None;
            }
        })
    }

    fn describe_cluster(
        &self,
        request: &DescribeClusterRequest,
        version: i16,
        image: &ClusterImage,
    ) -> DescribeClusterResponse {
        if request.endpoint_type != CONTROLLERS {
            return describe_cluster::refuse(version, request.endpoint_type, CONTROLLERS);
        }
        let voters = self.controller.voters().endpoints;
        let leader = self.controller.quorum_status().leader.filter(|leader| voters.contains_key(leader));
        let nodes = voters.iter().map(|(id, endpoint)| {
            let host = endpoint.host.as_str().into();
            let port = endpoint.port.into();
            make!(DescribeClusterBroker { broker_id: id.value(), host, port })
        });
        let mut response = make!(DescribeClusterResponse {
            endpoint_type: CONTROLLERS,
            cluster_id: image.cluster_id.as_str().into(),
            controller_id: leader.unwrap_or(BrokerId::NONE).value(),
            brokers: nodes.collect(),
        });
        if request.include_cluster_authorized_operations {
            response.cluster_authorized_operations =
                authorized_operations(self.node.authorizer.as_ref(), &image.acls, self.requester(), Resource::CLUSTER);
        }
        response
    }

    /// Records a denial in the audit log.
    fn authorize(&self, header: &Header, image: &ClusterImage, operation: Operation) -> Result<(), ErrorCode> {
        let Some(authorizer) = &self.node.authorizer else { return Ok(()) };
        let decision = authorizer.decide(&image.acls, self.requester(), operation, Resource::CLUSTER);
        if decision.is_allowed() {
            return Ok(());
        }
        let client_id = header.client_id.as_deref();
        let principal = &self.principal;
        let origin = audit::Origin { connection: &self.info, client_id, api: header.api, principal };
        audit::record_denial(origin, operation, Resource::CLUSTER, decision);
        Err(ErrorCode::ClusterAuthorizationFailed)
    }

    fn requester(&self) -> Requester<'_> {
        Requester { principal: self.principal.as_str(), address: self.info.peer.ip() }
    }

    fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.controller.images().borrow())
    }
}

impl LoginChannel for Client<'_> {
    async fn read_frame(&mut self) -> Result<Bytes, Failure> {
        let mut reader = (&mut self.first_bytes).chain(&mut self.transport);
        let length = reader.read_u32().await.map_err(|_| Failure::disconnect())? as usize;
        if length > MAX_REQUEST_BYTES {
            return Err(Failure::new(format!("a frame of {length} bytes exceeds the limit of {MAX_REQUEST_BYTES}")));
        }
        let mut frame = vec![0; length];
        reader.read_exact(&mut frame).await.map_err(|_| Failure::disconnect())?;
        Ok(frame.into())
    }

    /// After a failure, the next read fails too.
    async fn send(&mut self, frame: Bytes) {
        if self.transport.write_all(&frame).await.is_ok() {
            let _ = self.transport.flush().await;
        }
    }

    async fn send_api_versions(&mut self, header: &Header, body: Bytes) -> Result<bool, Failure> {
        let request = frame::decode_body(header, body)?;
        let response = api_versions::respond(&request, header.version, self.node.node_id, &self.image(), SERVED);
        self.send(encode(header, &response)).await;
        Ok(response.error_code == ErrorCode::None.code())
    }

    async fn admit_step(&mut self) -> Arc<ClusterImage> {
        self.image()
    }
}

fn is_request(first_bytes: &[u8]) -> bool {
    first_bytes.first_chunk().is_some_and(|length| u32::from_be_bytes(*length) as usize <= MAX_REQUEST_BYTES)
}
