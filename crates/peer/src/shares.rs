//! Calls between group coordinators and the leaders of share partitions, over the data plane.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use vltava_types::share::{LeaderQuery, LeaderReport, StateWrite};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs, TopicPartition};

use crate::client::{Destination, NodeChannel, unary};
use crate::fields::{one_each, read_error_code, read_partition, write_error_code, write_topic_id};
use crate::positions::refuse;
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES, Plane};
use messages::query_request::Query;
use messages::query_response::Report;
use messages::write_states_request::Write;
use messages::write_states_response::Outcome;
use messages::{AppendRequest, AppendResponse, QueryRequest, QueryResponse, WriteStatesRequest, WriteStatesResponse};

/// The size of a load's response is not known in advance. Its timeout doubles up to this often, for slow links.
const MAX_DOUBLINGS: u32 = 5;

/// One result for each entry of a request, in the same order.
pub type Results<T> = Vec<Result<T, ErrorCode>>;

/// A broker, as coordinator and as leader.
#[tonic::async_trait]
pub trait SharesHandler: Send + Sync {
    /// Returns the stored state for a load, and nothing for another write.
    async fn write_states(&self, group_id: String, writes: Vec<StateWrite>) -> Result<Results<Vec<u8>>, CallError>;

    async fn query(&self, queries: Vec<LeaderQuery>) -> Result<Results<LeaderReport>, CallError>;

    /// A success means that the batch is below the high watermark. The error is a message for the operator.
    async fn append_dead_letters(&self, partition: TopicPartition, batch: Bytes) -> Result<(), String>;
}

/// Lets other crates implement [`SharesHandler`].
pub use tonic::async_trait;

/// Returns this node's handler if it belongs to the cluster of the given id.
pub type HandlerSource = Box<dyn Fn(&str) -> Result<Arc<dyn SharesHandler>, CallError> + Send + Sync>;

/// Adds the service to a plane.
pub fn add_routes(routes: Routes, handler: HandlerSource) -> Routes {
    routes
        .with(messages::shares_server::SharesServer::new(Service(handler)).max_decoding_message_size(MAX_MESSAGE_BYTES))
}

/// Calls one other broker. Connects when first used.
#[derive(Debug)]
pub struct SharesClient {
    client: messages::shares_client::SharesClient<NodeChannel>,
    cluster_id: String,
    timeout: Duration,
    /// The loads in a row that have timed out.
    slow_loads: AtomicU32,
}

impl SharesClient {
    #[must_use]
    pub fn new(to: &impl Destination, cluster_id: String, timeout: Duration) -> Self {
        let client = messages::shares_client::SharesClient::new(NodeChannel::new(to, Plane::Data));
        Self {
            client: client.max_decoding_message_size(MAX_MESSAGE_BYTES),
            cluster_id,
            timeout,
            slow_loads: AtomicU32::new(0),
        }
    }

    /// Adds the time that a large request needs on a slow link.
    fn timeout_of(&self, request: &impl prost::Message) -> Duration {
        self.timeout + crate::watchdog::drain_time(request.encoded_len())
    }
}

#[async_trait]
impl SharesHandler for SharesClient {
    async fn write_states(&self, group_id: String, writes: Vec<StateWrite>) -> Result<Results<Vec<u8>>, CallError> {
        let mut client = self.client.clone();
        let count = writes.len();
        let has_load = writes.iter().any(|write| write.sequence == 0);
        let writes = writes.into_iter().map(Write::from).collect();
        let request = WriteStatesRequest { cluster_id: self.cluster_id.clone(), group_id, writes };
        let doublings = if has_load { self.slow_loads.load(Ordering::Relaxed) } else { 0 };
        let timeout = self.timeout_of(&request) * (1 << doublings);
        let started = Instant::now();
        let response = unary(timeout, request, |request| client.write_states(request)).await;
        if has_load {
            // The peer may end the call just before its deadline here.
            let is_slow = response.is_err() && started.elapsed() > timeout / 2;
            self.slow_loads.store(if is_slow { MAX_DOUBLINGS.min(doublings + 1) } else { 0 }, Ordering::Relaxed);
        }
        let outcomes = response?.outcomes;
        let result = |outcome: Outcome| read_error_code(outcome.error_code).map(|()| outcome.state.into());
        one_each(outcomes.into_iter().map(result), count)
    }

    async fn query(&self, queries: Vec<LeaderQuery>) -> Result<Results<LeaderReport>, CallError> {
        let mut client = self.client.clone();
        let count = queries.len();
        let queries = queries.into_iter().map(Query::from).collect();
        let request = QueryRequest { cluster_id: self.cluster_id.clone(), queries };
        let reports = unary(self.timeout, request, |request| client.query(request)).await?.reports;
        one_each(reports.into_iter().map(read_report), count)
    }

    async fn append_dead_letters(&self, id: TopicPartition, batch: Bytes) -> Result<(), String> {
        let mut client = self.client.clone();
        let cluster_id = self.cluster_id.clone();
        let request =
            AppendRequest { cluster_id, topic_id: write_topic_id(id), partition: id.partition.value(), batch };
        let timeout = self.timeout_of(&request);
        let response = unary(timeout, request, |request| client.append_dead_letters(request)).await;
        response.map_err(|error| error.to_string())?.error.map_or(Ok(()), Err)
    }
}

struct Service(HandlerSource);

#[async_trait]
impl messages::shares_server::Shares for Service {
    async fn write_states(
        &self,
        request: Request<WriteStatesRequest>,
    ) -> Result<Response<WriteStatesResponse>, Status> {
        let WriteStatesRequest { cluster_id, group_id, writes } = request.into_inner();
        let handler = self.0(&cluster_id).map_err(refuse)?;
        let writes = writes.into_iter().map(read_write).collect::<Result<_, _>>().map_err(refuse)?;
        let results = handler.write_states(group_id, writes).await.map_err(refuse)?.into_iter();
        let outcomes = results
            .map(|result| Outcome { error_code: write_error_code(&result), state: result.unwrap_or_default().into() });
        Ok(Response::new(WriteStatesResponse { outcomes: outcomes.collect() }))
    }

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<QueryResponse>, Status> {
        let QueryRequest { cluster_id, queries } = request.into_inner();
        let handler = self.0(&cluster_id).map_err(refuse)?;
        let queries = queries.into_iter().map(read_query).collect::<Result<_, _>>().map_err(refuse)?;
        let results = handler.query(queries).await.map_err(refuse)?;
        Ok(Response::new(QueryResponse { reports: results.into_iter().map(write_report).collect() }))
    }

    async fn append_dead_letters(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let AppendRequest { cluster_id, topic_id, partition, batch } = request.into_inner();
        let handler = self.0(&cluster_id).map_err(refuse)?;
        let id = read_partition(&topic_id, partition).map_err(refuse)?;
        Ok(Response::new(AppendResponse { error: handler.append_dead_letters(id, batch).await.err() }))
    }
}

impl From<StateWrite> for Write {
    fn from(write: StateWrite) -> Self {
        Self {
            topic_id: write_topic_id(write.partition),
            partition: write.partition.partition.value(),
            leader_epoch: write.leader_epoch.value(),
            owner: write.owner,
            sequence: write.sequence,
            state: write.state.into(),
        }
    }
}

fn read_write(message: Write) -> Result<StateWrite, CallError> {
    Ok(StateWrite {
        partition: read_partition(&message.topic_id, message.partition)?,
        leader_epoch: LeaderEpoch(message.leader_epoch),
        owner: message.owner,
        sequence: message.sequence,
        state: message.state.into(),
    })
}

impl From<LeaderQuery> for Query {
    fn from(query: LeaderQuery) -> Self {
        Self {
            group_id: query.group_id,
            topic_id: write_topic_id(query.partition),
            partition: query.partition.partition.value(),
            owner: query.owner,
            start_offset: query.start_offset.value(),
            with_timestamp: query.with_timestamp,
            has_pending_dead_letters: query.has_pending_dead_letters,
        }
    }
}

fn read_query(message: Query) -> Result<LeaderQuery, CallError> {
    Ok(LeaderQuery {
        group_id: message.group_id,
        partition: read_partition(&message.topic_id, message.partition)?,
        owner: message.owner,
        start_offset: Offset(message.start_offset),
        with_timestamp: message.with_timestamp,
        has_pending_dead_letters: message.has_pending_dead_letters,
    })
}

fn write_report(result: Result<LeaderReport, ErrorCode>) -> Report {
    let error_code = write_error_code(&result);
    let report = result.unwrap_or_default();
    Report {
        error_code,
        log_start_offset: report.log_start_offset.value(),
        end_offset: report.end_offset.value(),
        timestamp: report.timestamp.map(TimestampMs::value),
        in_flight: report.in_flight,
        delayed: report.delayed,
        problem: report.problem,
    }
}

fn read_report(message: Report) -> Result<LeaderReport, ErrorCode> {
    read_error_code(message.error_code).map(|()| LeaderReport {
        log_start_offset: Offset(message.log_start_offset),
        end_offset: Offset(message.end_offset),
        timestamp: message.timestamp.map(TimestampMs),
        in_flight: message.in_flight,
        delayed: message.delayed,
        problem: message.problem,
    })
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.shares");
}
