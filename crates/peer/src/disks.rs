//! Compares flush times between brokers, over the data plane. Only a broker whose own flushes are slow calls this.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_types::{BrokerId, TopicPartition};

use crate::CallError;
use crate::client::{NodeChannel, unary};
use crate::fields::{read_partition, write_topic_id};
use crate::positions::refuse;
use crate::server::Routes;

use messages::disks_client::DisksClient;
use messages::disks_server::{Disks, DisksServer};
use messages::{CompareRequest, CompareResponse};

/// The most replicas that a request lists. They fit into [`MAX_MESSAGE_BYTES`].
const MAX_REPLICAS: usize = 100_000;
const MAX_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskComparison {
    pub cluster_id: String,
    pub sender: BrokerId,
    pub recipient: BrokerId,
    /// The partitions that the recipient leads, and whose writes should not wait for the sender.
    pub slow_replicas: Vec<TopicPartition>,
}

impl DiskComparison {
    #[must_use]
    pub fn new(cluster_id: String, sender: BrokerId, recipient: BrokerId, slow_replicas: Vec<TopicPartition>) -> Self {
        Self { cluster_id, sender, recipient, slow_replicas }
    }
}

pub trait DisksHandler: Send + Sync + 'static {
    /// Returns the recent flush time of this broker's slowest log directory.
    fn compare_disks(&self, request: &DiskComparison) -> Result<Duration, CallError>;
}

/// Adds the service to the data plane.
pub fn add_routes(routes: Routes, handler: Arc<dyn DisksHandler>) -> Routes {
    routes.with(DisksServer::new(Service(handler)).max_decoding_message_size(MAX_MESSAGE_BYTES))
}

/// Returns the flush time of the broker behind a data-plane channel.
pub async fn compare(
    channel: impl Into<NodeChannel>,
    request: DiskComparison,
    deadline: Duration,
) -> Result<Duration, CallError> {
    let write = |id| messages::Partition { topic_id: write_topic_id(id), partition: id.partition.value() };
    let message = CompareRequest {
        cluster_id: request.cluster_id,
        sender_id: request.sender.value(),
        recipient_id: request.recipient.value(),
        slow_replicas: request.slow_replicas.into_iter().take(MAX_REPLICAS).map(write).collect(),
    };
    let mut client = DisksClient::new(channel.into());
    let response = unary(deadline, message, |request| async move { client.compare(request).await }).await?;
    Ok(Duration::from_micros(response.flush_time_us))
}

struct Service(Arc<dyn DisksHandler>);

#[tonic::async_trait]
impl Disks for Service {
    async fn compare(&self, request: Request<CompareRequest>) -> Result<Response<CompareResponse>, Status> {
        let CompareRequest { cluster_id, sender_id, recipient_id, slow_replicas } = request.into_inner();
        let replicas = slow_replicas.iter().map(|replica| read_partition(&replica.topic_id, replica.partition));
        let replicas = replicas.collect::<Result<_, _>>().map_err(refuse)?;
        let request = DiskComparison::new(cluster_id, BrokerId(sender_id), BrokerId(recipient_id), replicas);
        let flush_time = self.0.compare_disks(&request).map_err(refuse)?;
        Ok(Response::new(CompareResponse { flush_time_us: u64::try_from(flush_time.as_micros()).unwrap_or(u64::MAX) }))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.disks");
}
