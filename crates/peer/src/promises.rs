//! Asks another broker for its promise not to replace this one as a leader (ADR 23). `promises.proto` describes the
//! fields.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_types::{BrokerId, LeaderEpoch, MetadataOffset, TopicPartition};

use crate::client::{Destination, NodeChannel, unary};
use crate::fields::{read_partition, write_topic_id};
use crate::positions::refuse;
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES, Plane};

use messages::promises_client::PromisesClient;
use messages::promises_server::{Promises, PromisesServer};

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PromiseRequest {
    pub cluster_id: String,
    pub leader: BrokerId,
    /// Any other broker rejects the request, because an address may have been reassigned.
    pub recipient: BrokerId,
    pub known_offsets: Vec<MetadataOffset>,
}

impl PromiseRequest {
    #[must_use]
    pub const fn new(
        cluster_id: String,
        leader: BrokerId,
        recipient: BrokerId,
        known_offsets: Vec<MetadataOffset>,
    ) -> Self {
        Self { cluster_id, leader, recipient, known_offsets }
    }
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PromiseResponse {
    pub metadata_offset: MetadataOffset,
    pub is_fenced: bool,
    pub leaderships: BTreeMap<TopicPartition, LeaderEpoch>,
}

/// A broker that gives promises.
pub trait PromiseHandler: Send + Sync + 'static {
    fn promise(&self, request: &PromiseRequest) -> Result<PromiseResponse, CallError>;
}

/// Adds the service to the data plane.
pub fn add_routes(routes: Routes, handler: Arc<dyn PromiseHandler>) -> Routes {
    routes.with(PromisesServer::new(Service(handler)))
}

/// Has a connection of its own, so that its calls do not wait behind records.
pub struct Client(PromisesClient<NodeChannel>);

impl Client {
    #[must_use]
    pub fn new(to: &impl Destination) -> Self {
        Self(PromisesClient::new(NodeChannel::new(to, Plane::Data)).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    pub async fn ask(&self, request: PromiseRequest, deadline: Duration) -> Result<PromiseResponse, CallError> {
        let request = messages::PromiseRequest {
            cluster_id: request.cluster_id,
            leader_id: request.leader.value(),
            recipient_id: request.recipient.value(),
            known_offsets: request.known_offsets.iter().map(|offset| offset.0).collect(),
        };
        let mut client = self.0.clone();
        let response = unary(deadline, request, |request| async move { client.promise(request).await }).await?;
        let read = |led: &messages::Leadership| {
            read_partition(&led.topic_id, led.partition).map(|id| (id, LeaderEpoch(led.leader_epoch)))
        };
        Ok(PromiseResponse {
            metadata_offset: MetadataOffset(response.metadata_offset),
            is_fenced: response.is_fenced,
            leaderships: response.leaderships.iter().map(read).collect::<Result<_, _>>()?,
        })
    }
}

struct Service(Arc<dyn PromiseHandler>);

#[tonic::async_trait]
impl Promises for Service {
    async fn promise(
        &self,
        request: Request<messages::PromiseRequest>,
    ) -> Result<Response<messages::PromiseResponse>, Status> {
        let request = request.into_inner();
        let request = PromiseRequest {
            cluster_id: request.cluster_id,
            leader: BrokerId(request.leader_id),
            recipient: BrokerId(request.recipient_id),
            known_offsets: request.known_offsets.into_iter().map(MetadataOffset).collect(),
        };
        let response = self.0.promise(&request).map_err(refuse)?;
        let write = |(id, epoch): (TopicPartition, LeaderEpoch)| messages::Leadership {
            topic_id: write_topic_id(id),
            partition: id.partition.value(),
            leader_epoch: epoch.value(),
        };
        Ok(Response::new(messages::PromiseResponse {
            metadata_offset: response.metadata_offset.0,
            is_fenced: response.is_fenced,
            leaderships: response.leaderships.into_iter().map(write).collect(),
        }))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.promises");
}
