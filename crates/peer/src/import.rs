//! The reports and questions that precede an import from Apache Kafka or a return to it, over the control plane.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_metadata::Endpoint;
use vltava_types::{BrokerId, TopicPartition};

use crate::client::{NodeChannel, unary};
use crate::connector::Connector;
use crate::fields::{read_partition, write_topic_id};
use crate::server::Routes;
use crate::{CallError, Plane};

use messages::import_client::ImportClient;
use messages::import_server::{Import, ImportServer};
use messages::{AnnounceResponse, PollRequest, PollResponse};
pub use messages::{Announcement, Answer, Entry, EpochStart, Kind, OffsetRange, Question, QueueAppends, QueueLog};

/// Enough for a million entries or epochs.
pub const MAX_MESSAGE_BYTES: usize = 32 << 20;

/// Enough for the largest message on a slow link. Pings detect a dead connection sooner.
const POLL_TIMEOUT: Duration = Duration::from_mins(10);

impl Question {
    #[must_use]
    pub fn about(log: TopicPartition) -> Self {
        Self { topic_id: write_topic_id(log), partition: log.partition.value(), ..Self::default() }
    }

    #[must_use]
    pub fn log(&self) -> Option<TopicPartition> {
        read_partition(&self.topic_id, self.partition).ok()
    }
}

impl QueueAppends {
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(self)
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        prost::Message::decode(bytes).ok()
    }
}

/// The messages of a return to Apache Kafka.
pub mod returning {
    pub use super::messages::return_step::Step;
    pub use super::messages::{
        Append, Check, Conversion, CoordinatorRecord, Describe, Description, Introduction, LogDescription, Outcome,
        ReturnStep, Undo,
    };

    /// Whether a question or an answer can carry it.
    #[must_use]
    pub fn fits(message: &impl prost::Message) -> bool {
        const ENVELOPE_BYTES: usize = 1 << 10;
        message.encoded_len() + ENVELOPE_BYTES <= super::MAX_MESSAGE_BYTES
    }
}

/// A voter's side.
pub trait Handler: Send + Sync + 'static {
    fn announce(&self, announcement: Announcement);

    fn poll(&self, node_id: BrokerId, answers: Vec<Answer>) -> impl Future<Output = Vec<Question>> + Send;
}

/// Adds the service to the control plane.
pub fn add_routes(routes: Routes, handler: Arc<impl Handler>) -> Routes {
    routes.with(ImportServer::new(Service(handler)).max_decoding_message_size(MAX_MESSAGE_BYTES))
}

/// Sends it to whichever node has the endpoint, over a new connection.
pub async fn announce(to: &Endpoint, announcement: Announcement, deadline: Duration) -> Result<(), CallError> {
    let mut client = ImportClient::new(NodeChannel::new(to, Plane::Control));
    unary(deadline, announcement, |request| async move { client.announce(request).await }).await.map(drop)
}

/// Fetches the questions of whichever node has an endpoint.
pub struct Poller(ImportClient<NodeChannel>);

impl Poller {
    #[must_use]
    pub fn new(voter: &Endpoint) -> Self {
        let channel = NodeChannel::with_connector(Connector::for_transfer(voter, MAX_MESSAGE_BYTES as u64), None);
        Self(ImportClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    pub async fn poll(&mut self, node_id: BrokerId, answers: Vec<Answer>) -> Result<Vec<Question>, CallError> {
        let request = PollRequest { node_id: node_id.value(), answers };
        Ok(unary(POLL_TIMEOUT, request, |request| self.0.poll(request)).await?.questions)
    }
}

struct Service<H>(Arc<H>);

#[tonic::async_trait]
impl<H: Handler> Import for Service<H> {
    async fn announce(&self, request: Request<Announcement>) -> Result<Response<AnnounceResponse>, Status> {
        self.0.announce(request.into_inner());
        Ok(Response::new(AnnounceResponse {}))
    }

    async fn poll(&self, request: Request<PollRequest>) -> Result<Response<PollResponse>, Status> {
        let PollRequest { node_id, answers } = request.into_inner();
        Ok(Response::new(PollResponse { questions: self.0.poll(BrokerId(node_id), answers).await }))
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.import");
}
