//! Asks a partition leader how far consumer offsets are behind its log.
//!
//! Group coordinators call this periodically over the data plane, to compute lag metrics.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::{Request, Response, Status};
use vltava_types::{BrokerId, ErrorCode, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition, Uuid};

use crate::CallError;
use crate::client::{NodeChannel, unary};
use crate::server::Routes;

use messages::found::{Outcome, Standing as LagInfoMessage};

/// The most positions in one request. A larger request is rejected.
pub const MAX_POSITIONS: usize = 1_000;

/// The longest message either side accepts, in bytes.
const MAX_MESSAGE_BYTES: usize = 256 * 1024;

/// A request to the leader of some partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PositionsRequest {
    pub cluster_id: String,
    /// Any other broker rejects the request, because an address may have been reassigned.
    pub leader: BrokerId,
    /// At most [`MAX_POSITIONS`].
    pub positions: Vec<Position>,
}

/// An offset in a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub partition: TopicPartition,
    pub offset: Offset,
    /// Whether to look up the record's timestamp, which may need a disk read.
    pub with_timestamp: bool,
}

/// The data needed to compute the lag of one position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LagInfo {
    /// The high watermark. If the position is behind it, trailing transaction markers are excluded.
    pub high_watermark: Offset,
    /// The timestamp of the first record at or after the offset. `None` if there is no such record below the high
    /// watermark, if it has no timestamp, or if it was not requested.
    pub timestamp: Option<TimestampMs>,
}

/// The result for one position, with the log start offset unless the leader is of an older release.
pub type WithLogStart = Result<(LagInfo, Option<Offset>), ErrorCode>;

/// A broker that leads partitions.
pub trait PositionsHandler: Send + Sync + 'static {
    /// Returns one result for each position, in the same order.
    fn find(
        &self,
        request: PositionsRequest,
    ) -> impl Future<Output = Result<Vec<Result<LagInfo, ErrorCode>>, CallError>> + Send;

    /// As [`PositionsHandler::find`], with each partition's log start offset.
    fn find_with_log_starts(
        &self,
        request: PositionsRequest,
    ) -> impl Future<Output = Result<Vec<WithLogStart>, CallError>> + Send {
        let found = self.find(request);
        async move { Ok(found.await?.into_iter().map(|found| found.map(|lag_info| (lag_info, None))).collect()) }
    }
}

/// Adds the service to a plane.
pub fn add_routes<H: PositionsHandler>(routes: Routes, handler: Arc<H>) -> Routes {
    routes.with(
        messages::positions_server::PositionsServer::new(Service { handler })
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES),
    )
}

/// Asks the broker behind a data-plane channel.
pub async fn find(
    channel: impl Into<NodeChannel>,
    request: PositionsRequest,
    deadline: Duration,
) -> Result<Vec<Result<LagInfo, ErrorCode>>, CallError> {
    let found = find_with_log_starts(channel, request, deadline).await?;
    Ok(found.into_iter().map(|found| found.map(|(lag_info, _)| lag_info)).collect())
}

/// As [`find`], with each partition's log start offset.
pub async fn find_with_log_starts(
    channel: impl Into<NodeChannel>,
    request: PositionsRequest,
    deadline: Duration,
) -> Result<Vec<WithLogStart>, CallError> {
    let count = request.positions.len();
    let mut client = messages::positions_client::PositionsClient::new(channel.into())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let response = unary(deadline, request.into(), |request| async move { client.find(request).await }).await?;
    if response.found.len() != count {
        return Err(CallError::Refused(format!("{} results for {count} positions", response.found.len())));
    }
    response.found.into_iter().map(read_found).collect()
}

struct Service<H> {
    handler: Arc<H>,
}

#[tonic::async_trait]
impl<H: PositionsHandler> messages::positions_server::Positions for Service<H> {
    async fn find(&self, request: Request<messages::FindRequest>) -> Result<Response<messages::FindResponse>, Status> {
        let request = PositionsRequest::try_from(request.into_inner()).map_err(refuse)?;
        let found = self.handler.find_with_log_starts(request).await.map_err(refuse)?;
        Ok(Response::new(messages::FindResponse { found: found.into_iter().map(write_found).collect() }))
    }
}

pub(crate) fn refuse(error: CallError) -> Status {
    match error {
        CallError::Refused(reason) => Status::failed_precondition(reason),
        CallError::Unreachable(reason) => Status::unavailable(reason),
    }
}

impl From<PositionsRequest> for messages::FindRequest {
    fn from(request: PositionsRequest) -> Self {
        let position = |position: Position| messages::Position {
            topic_id: Bytes::copy_from_slice(&position.partition.topic_id.0.0),
            partition: position.partition.partition.value(),
            offset: position.offset.value(),
            with_timestamp: position.with_timestamp,
        };
        Self {
            cluster_id: request.cluster_id,
            leader_id: request.leader.value(),
            positions: request.positions.into_iter().map(position).collect(),
        }
    }
}

impl TryFrom<messages::FindRequest> for PositionsRequest {
    type Error = CallError;

    fn try_from(message: messages::FindRequest) -> Result<Self, CallError> {
        if message.positions.len() > MAX_POSITIONS {
            return Err(CallError::Refused(format!("more than {MAX_POSITIONS} positions at once")));
        }
        Ok(Self {
            cluster_id: message.cluster_id,
            leader: BrokerId(message.leader_id),
            positions: message.positions.into_iter().map(read_position).collect::<Result<_, _>>()?,
        })
    }
}

fn read_position(message: messages::Position) -> Result<Position, CallError> {
    let topic_id: [u8; 16] =
        message.topic_id[..].try_into().map_err(|_| CallError::Refused("a topic id must have 16 bytes".to_owned()))?;
    if message.offset < 0 {
        return Err(CallError::Refused("offsets must not be negative".to_owned()));
    }
    Ok(Position {
        partition: TopicPartition { topic_id: TopicId(Uuid(topic_id)), partition: PartitionIndex(message.partition) },
        offset: Offset(message.offset),
        with_timestamp: message.with_timestamp,
    })
}

fn write_found(found: WithLogStart) -> messages::Found {
    let outcome = match found {
        Ok((lag_info, log_start_offset)) => Outcome::Standing(LagInfoMessage {
            high_watermark: lag_info.high_watermark.value(),
            timestamp_ms: lag_info.timestamp.map(TimestampMs::value),
            log_start_offset: log_start_offset.map(Offset::value),
        }),
        Err(code) => Outcome::Error(i32::from(code.code())),
    };
    messages::Found { outcome: Some(outcome) }
}

fn read_found(message: messages::Found) -> Result<WithLogStart, CallError> {
    match message.outcome {
        Some(Outcome::Standing(lag_info)) if lag_info.high_watermark >= 0 => {
            let high_watermark = Offset(lag_info.high_watermark);
            let timestamp = lag_info.timestamp_ms.map(TimestampMs);
            Ok(Ok((LagInfo { high_watermark, timestamp }, lag_info.log_start_offset.map(Offset))))
        }
        Some(Outcome::Standing(_)) => Err(CallError::Refused("offsets must not be negative".to_owned())),
        Some(Outcome::Error(code)) => {
            let code = i16::try_from(code).ok().and_then(ErrorCode::from_code);
            Ok(Err(code.unwrap_or(ErrorCode::UnknownServerError)))
        }
        None => Err(CallError::Refused("the response is empty".to_owned())),
    }
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.positions");
}
