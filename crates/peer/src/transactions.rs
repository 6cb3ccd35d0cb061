//! Calls between transaction coordinators and partition leaders, over the data plane.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_types::{EndTxnMarker, ErrorCode, LeaderEpoch, ProducerIdAndEpoch, TopicPartition};

use crate::client::{Destination, NodeChannel, unary};
use crate::positions::refuse;
use crate::server::Routes;
use crate::{CallError, Plane, fields};

use messages::write_markers_request::Target;

/// The longest request, in bytes. The largest transaction's markers fit.
const MAX_MESSAGE_BYTES: usize = 8 * 1024 * 1024;

/// A leader asks whether partitions are in a producer's open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verify {
    pub cluster_id: String,
    pub transactional_id: String,
    pub producer: ProducerIdAndEpoch,
    /// With transactions V2, the coordinator adds the missing partitions instead (KIP-890).
    pub is_v2: bool,
    pub partitions: Vec<TopicPartition>,
}

/// A coordinator ends a transaction in partitions of one leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarkers {
    pub cluster_id: String,
    pub marker: EndTxnMarker,
    /// Each with the only leader epoch under which the marker may be written.
    pub partitions: Vec<(TopicPartition, LeaderEpoch)>,
}

/// One result for each partition of a request, in the same order.
pub type Results = Vec<Result<(), ErrorCode>>;

/// A broker, as coordinator and as leader.
pub trait TransactionsHandler: Send + Sync + 'static {
    fn verify(&self, request: Verify) -> impl Future<Output = Result<Results, CallError>> + Send;

    /// A success means that the marker is below the high watermark.
    fn write_markers(&self, request: WriteMarkers) -> impl Future<Output = Result<Results, CallError>> + Send;
}

/// Adds the service to a plane.
pub fn add_routes<H: TransactionsHandler>(routes: Routes, handler: Arc<H>) -> Routes {
    let server = messages::transactions_server::TransactionsServer::new(Service { handler });
    routes.with(server.max_decoding_message_size(MAX_MESSAGE_BYTES))
}

/// Calls one other broker. Connects when first used; clones share the connections.
#[derive(Clone, Debug)]
pub struct TransactionsClient {
    /// Separate connections: verifications wait for markers, so they must not use up the markers' HTTP/2 streams.
    verifications: NodeChannel,
    markers: NodeChannel,
}

impl TransactionsClient {
    #[must_use]
    pub fn new(to: &impl Destination) -> Self {
        Self { verifications: NodeChannel::new(to, Plane::Data), markers: NodeChannel::new(to, Plane::Data) }
    }

    pub async fn verify(self, request: Verify, timeout: Duration) -> Result<Results, CallError> {
        let count = request.partitions.len();
        let mut client = messages::transactions_client::TransactionsClient::new(self.verifications);
        read_results(unary(timeout, request.into(), |request| client.verify(request)).await?, count)
    }

    pub async fn write_markers(self, request: WriteMarkers, timeout: Duration) -> Result<Results, CallError> {
        let count = request.partitions.len();
        let mut client = messages::transactions_client::TransactionsClient::new(self.markers);
        read_results(unary(timeout, request.into(), |request| client.write_markers(request)).await?, count)
    }
}

struct Service<H> {
    handler: Arc<H>,
}

#[tonic::async_trait]
impl<H: TransactionsHandler> messages::transactions_server::Transactions for Service<H> {
    async fn verify(&self, request: Request<messages::VerifyRequest>) -> Result<Response<messages::Results>, Status> {
        let request = request.into_inner().try_into().map_err(refuse)?;
        self.handler.verify(request).await.map(write_results).map_err(refuse)
    }

    async fn write_markers(
        &self,
        request: Request<messages::WriteMarkersRequest>,
    ) -> Result<Response<messages::Results>, Status> {
        let request = request.into_inner().try_into().map_err(refuse)?;
        self.handler.write_markers(request).await.map(write_results).map_err(refuse)
    }
}

impl From<Verify> for messages::VerifyRequest {
    fn from(request: Verify) -> Self {
        Self {
            cluster_id: request.cluster_id,
            transactional_id: request.transactional_id,
            producer_id: request.producer.id.value(),
            producer_epoch: request.producer.epoch.value().into(),
            is_v2: request.is_v2,
            partitions: request.partitions.into_iter().map(write_partition).collect(),
        }
    }
}

impl TryFrom<messages::VerifyRequest> for Verify {
    type Error = CallError;

    fn try_from(message: messages::VerifyRequest) -> Result<Self, CallError> {
        Ok(Self {
            cluster_id: message.cluster_id,
            transactional_id: message.transactional_id,
            producer: read_producer(message.producer_id, message.producer_epoch)?,
            is_v2: message.is_v2,
            partitions: message.partitions.iter().map(read_partition).collect::<Result<_, _>>()?,
        })
    }
}

impl From<WriteMarkers> for messages::WriteMarkersRequest {
    fn from(WriteMarkers { cluster_id, marker, partitions }: WriteMarkers) -> Self {
        let target = |(partition, LeaderEpoch(leader_epoch))| Target {
            partition: Some(write_partition(partition)),
            leader_epoch,
        };
        Self {
            cluster_id,
            producer_id: marker.producer.id.value(),
            producer_epoch: marker.producer.epoch.value().into(),
            is_commit: marker.is_commit,
            bumps_epoch: marker.bumps_epoch,
            coordinator_epoch: marker.coordinator_epoch,
            serial: marker.serial,
            targets: partitions.into_iter().map(target).collect(),
        }
    }
}

impl TryFrom<messages::WriteMarkersRequest> for WriteMarkers {
    type Error = CallError;

    fn try_from(message: messages::WriteMarkersRequest) -> Result<Self, CallError> {
        let marker = EndTxnMarker {
            producer: read_producer(message.producer_id, message.producer_epoch)?,
            is_commit: message.is_commit,
            bumps_epoch: message.bumps_epoch,
            coordinator_epoch: message.coordinator_epoch,
            serial: message.serial,
        };
        let target = |target: Target| {
            Ok((read_partition(&target.partition.unwrap_or_default())?, LeaderEpoch(target.leader_epoch)))
        };
        let partitions = message.targets.into_iter().map(target).collect::<Result<_, CallError>>()?;
        Ok(Self { cluster_id: message.cluster_id, marker, partitions })
    }
}

fn read_producer(id: i64, epoch: i32) -> Result<ProducerIdAndEpoch, CallError> {
    let epoch =
        epoch.try_into().map_err(|_| CallError::Refused("a producer epoch must fit into 16 bits".to_owned()))?;
    Ok(ProducerIdAndEpoch::new(id, epoch))
}

fn write_partition(id: TopicPartition) -> messages::Partition {
    messages::Partition { topic_id: fields::write_topic_id(id), index: id.partition.value() }
}

fn read_partition(message: &messages::Partition) -> Result<TopicPartition, CallError> {
    fields::read_partition(&message.topic_id, message.index)
}

fn write_results(results: Results) -> Response<messages::Results> {
    Response::new(messages::Results { error_codes: results.iter().map(fields::write_error_code).collect() })
}

fn read_results(message: messages::Results, count: usize) -> Result<Results, CallError> {
    fields::one_each(message.error_codes.into_iter().map(fields::read_error_code), count)
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.transactions");
}
