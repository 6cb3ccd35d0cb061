//! Replica streams: a leader pushes records to a follower over long-lived streams, one for each of its shards.
//!
//! Streams run on the data plane. Only they report a follower's progress to the leader; a client's Fetch cannot move
//! the high watermark.

mod body;
mod flow;

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codec::BufferSettings;
use tonic::server::NamedService;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;
use vltava_host::task;
use vltava_replication::{EpochEndOffset, FollowerSubscription};
use vltava_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, Uuid,
};

pub use self::flow::{FollowerFlow, FollowerMessage, LeaderFlow, LeaderMessage};
use crate::client::NodeChannel;
use crate::server::Routes;
use crate::{CallError, MAX_MESSAGE_BYTES};

/// The largest frame from a leader. Batches are sent whole, and `max.message.bytes` can allow up to the format's 2 GiB.
/// A frame that the follower rejected would be resent forever, and block every partition that the two brokers share.
const MAX_LEADER_FRAME_BYTES: usize = i32::MAX as usize + MAX_MESSAGE_BYTES;

/// The most frames queued in either direction. It is small, because a queued frame can no longer be coalesced with
/// later updates.
const MAX_WAITING_FRAMES: usize = 4;

/// How long a follower may take to send its [`Hello`].
const HELLO_TIMEOUT: Duration = Duration::from_secs(30);

/// Identifies a subscription within its stream. It is never reused in that stream.
pub type SubscriptionId = u32;

/// The first message of a stream, which identifies both sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub cluster_id: String,
    pub follower: BrokerId,
    /// Any other broker rejects the stream, because an address may have been reassigned.
    pub leader: BrokerId,
    /// The most bytes of records that may be in flight.
    pub credit_bytes: u64,
}

/// What a follower sends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowerFrame {
    pub subscribe: Vec<Subscribe>,
    pub unsubscribe: Vec<SubscriptionId>,
    pub acknowledge: Vec<Acknowledge>,
    /// The total bytes of records received in this stream.
    pub received_bytes: u64,
}

/// Asks for a partition's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscribe {
    pub id: SubscriptionId,
    pub partition: TopicPartition,
    /// Its follower is that of the stream's [`Hello`].
    pub subscription: FollowerSubscription,
}

/// A follower's progress in one subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledge {
    pub id: SubscriptionId,
    /// The acknowledged end offset. In `flush` mode it covers only flushed records.
    pub log_end_offset: Offset,
    pub durable_offset: Offset,
    /// The checkpointed log start offset. Records below it stay deleted after a crash.
    pub log_start_offset: Offset,
}

/// What a leader sends: at most one update per subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderFrame {
    pub updates: Vec<Update>,
}

/// A leader's update for one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    pub id: SubscriptionId,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    /// Every replica has flushed the records below this offset. Zero if unknown.
    pub replicated_offset: Offset,
    /// Whether the leader counts only flushed records, whatever the follower's durability mode.
    pub awaits_flush: bool,
    /// The update's records, or the reason why the subscription ends.
    pub news: UpdateKind,
}

/// The content of an update, besides its offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpdateKind {
    /// Whole batches, exactly as in the leader's log. Empty if only the offsets changed: followers need a new high
    /// watermark even without new records.
    Records(Bytes),
    /// Ends the subscription. The follower must truncate its log and subscribe again.
    Diverging(EpochEndOffset),
    /// Ends the subscription. The leader's batch has another checksum than the follower's last one.
    OtherBatch,
    /// Ends the subscription. The follower's log end offset is not in the leader's log.
    OutOfRange { log_start_offset: Offset, log_end_offset: Offset },
    /// Ends the subscription with an error, for example because this broker is not the leader in that epoch.
    Refused(ErrorCode),
    /// Ends the subscription. The records below `offset` are in the object store, so the follower starts an empty log
    /// there, with this producer snapshot. Needs `remote.storage.version` 1.
    MovedToRemote { offset: Offset, producers: Bytes },
}

/// The leader side of replica streams.
pub trait ReplicaHandler: Send + Sync + 'static {
    /// Serves a stream that a follower opened. The stream ends when this returns.
    fn follow(
        &self,
        hello: Hello,
        frames: FollowerFrames,
        updates: mpsc::Sender<LeaderFrame>,
    ) -> impl Future<Output = ()> + Send;
}

/// Adds the replica service to a plane.
pub fn add_routes<H: ReplicaHandler>(routes: Routes, handler: Arc<H>) -> Routes {
    let follow = move |hello, frames, updates| {
        let handler = Arc::clone(&handler);
        task::spawn(async move { handler.follow(hello, frames, updates).await });
    };
    add_service(routes, Service { follow: Arc::new(follow) })
}

/// Not generic, so that the stream's codec is compiled and optimized with this crate.
#[inline(never)]
fn add_service(routes: Routes, service: Service) -> Routes {
    routes.with(service)
}

/// Opens a stream to the leader behind a data-plane channel, without flow control beyond the hello's credit.
pub async fn follow(
    channel: impl Into<NodeChannel>,
    hello: Hello,
    deadline: Duration,
) -> Result<(mpsc::Sender<FollowerFrame>, LeaderFrames), CallError> {
    open_with(channel.into(), hello, deadline, |frame| (frame, None)).await
}

/// As [`follow`], for frames with flow control.
pub async fn follow_with_flow(
    channel: impl Into<NodeChannel>,
    hello: Hello,
    deadline: Duration,
) -> Result<(mpsc::Sender<FollowerMessage>, LeaderFrames), CallError> {
    open_with(channel.into(), hello, deadline, std::convert::identity).await
}

async fn open_with<T: Send + 'static>(
    channel: NodeChannel,
    hello: Hello,
    deadline: Duration,
    to_message: fn(T) -> FollowerMessage,
) -> Result<(mpsc::Sender<T>, LeaderFrames), CallError> {
    let (frames, outgoing) = mpsc::channel::<T>(MAX_WAITING_FRAMES);
    let first = messages::FollowerFrame { hello: Some(hello.into()), ..Default::default() };
    let later = stream::unfold(outgoing, move |mut outgoing| async move {
        let (frame, flow) = to_message(outgoing.recv().await?);
        Some((messages::FollowerFrame { flow: flow.map(Into::into), ..frame.into() }, outgoing))
    });
    let mut client = messages::replica_client::ReplicaClient::new(channel)
        .max_decoding_message_size(MAX_LEADER_FRAME_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    // No deadline on the stream itself, only on opening it.
    let opened = client.follow(stream::once(async { first }).chain(later));
    match tokio::time::timeout(deadline, opened).await {
        Ok(opened) => Ok((frames, LeaderFrames { frames: opened?.into_inner() })),
        Err(_) => Err(CallError::Unreachable(format!("no stream within {deadline:?}"))),
    }
}

/// A leader's frames, as they arrive.
pub struct LeaderFrames {
    frames: Streaming<messages::LeaderFrame>,
}

impl LeaderFrames {
    /// The next frame, or `None` after an orderly close. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<LeaderFrame, CallError>> {
        Some(self.next_with_flow().await?.map(|(frame, _)| frame))
    }

    /// As [`Self::next`], with the frame's flow control.
    pub async fn next_with_flow(&mut self) -> Option<Result<LeaderMessage, CallError>> {
        Some(match self.frames.next().await? {
            Ok(mut frame) => {
                let flow = frame.flow.take().map(Into::into);
                LeaderFrame::try_from(frame).map(|frame| (frame, flow))
            }
            Err(status) => Err(status.into()),
        })
    }
}

/// A follower's frames, as they arrive.
pub struct FollowerFrames {
    follower: BrokerId,
    frames: Streaming<messages::FollowerFrame>,
    replies: mpsc::Sender<LeaderMessage>,
}

impl FollowerFrames {
    /// Sends frames with flow control. Use it in place of the handler's `updates`, and keep that open: the two are not
    /// ordered, and the stream ends when `updates` is dropped.
    #[must_use]
    pub fn replies(&self) -> mpsc::Sender<LeaderMessage> {
        self.replies.clone()
    }

    /// The next frame, or `None` after an orderly close. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<FollowerFrame, CallError>> {
        Some(self.next_with_flow().await?.map(|(frame, _)| frame))
    }

    /// As [`Self::next`], with the frame's flow control.
    pub async fn next_with_flow(&mut self) -> Option<Result<FollowerMessage, CallError>> {
        Some(match self.frames.next().await? {
            Ok(mut frame) => {
                let flow = frame.flow.take().map(Into::into);
                read_frame(self.follower, frame).map(|frame| (frame, flow))
            }
            Err(status) => Err(status.into()),
        })
    }
}

pub(crate) fn read_frame(follower: BrokerId, frame: messages::FollowerFrame) -> Result<FollowerFrame, CallError> {
    let subscribe = |message| read_subscribe(follower, message);
    Ok(FollowerFrame {
        subscribe: frame.subscribe.into_iter().map(subscribe).collect::<Result<_, _>>()?,
        unsubscribe: frame.unsubscribe,
        acknowledge: frame.acknowledge.into_iter().map(Acknowledge::from).collect(),
        received_bytes: frame.received_bytes,
    })
}

/// Takes the place of the generated server, whose encoder copies every record.
#[derive(Clone)]
struct Service {
    /// Starts the task that serves a stream.
    follow: Arc<dyn Fn(Hello, FollowerFrames, mpsc::Sender<LeaderFrame>) + Send + Sync>,
}

impl NamedService for Service {
    const NAME: &'static str = messages::replica_server::SERVICE_NAME;
}

impl tower::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.open(request).await.unwrap_or_else(Status::into_http)) })
    }
}

impl Service {
    async fn open(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        if request.uri().path() != "/vltava.replica.Replica/Follow" {
            return Err(Status::unimplemented("no such method"));
        }
        let decoder = ProstDecoder::<messages::FollowerFrame>::new(BufferSettings::default());
        let mut frames = Streaming::new_request(decoder, request.into_body(), None, Some(MAX_MESSAGE_BYTES));
        let first = tokio::time::timeout(HELLO_TIMEOUT, frames.next())
            .await
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the hello"))?
            .ok_or_else(|| Status::invalid_argument("the stream ended before the hello"))??;
        let hello = Hello::from(first.hello.ok_or_else(|| Status::invalid_argument("the first frame has no hello"))?);
        let (updates, outgoing) = mpsc::channel(MAX_WAITING_FRAMES);
        let (replies, with_flow) = mpsc::channel(MAX_WAITING_FRAMES);
        let frames = FollowerFrames { follower: hello.follower, frames, replies };
        (self.follow)(hello, frames, updates);
        let mut response = http::Response::new(body::encode(outgoing, with_flow));
        response.headers_mut().insert(http::header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
        Ok(response)
    }
}

impl From<Hello> for messages::Hello {
    fn from(hello: Hello) -> Self {
        Self {
            cluster_id: hello.cluster_id,
            follower_id: hello.follower.value(),
            leader_id: hello.leader.value(),
            credit_bytes: hello.credit_bytes,
        }
    }
}

impl From<messages::Hello> for Hello {
    fn from(hello: messages::Hello) -> Self {
        Self {
            cluster_id: hello.cluster_id,
            follower: BrokerId(hello.follower_id),
            leader: BrokerId(hello.leader_id),
            credit_bytes: hello.credit_bytes,
        }
    }
}

impl From<FollowerFrame> for messages::FollowerFrame {
    fn from(frame: FollowerFrame) -> Self {
        Self {
            hello: None,
            flow: None,
            subscribe: frame.subscribe.into_iter().map(messages::Subscribe::from).collect(),
            unsubscribe: frame.unsubscribe,
            acknowledge: frame.acknowledge.into_iter().map(messages::Acknowledge::from).collect(),
            received_bytes: frame.received_bytes,
        }
    }
}

impl From<Subscribe> for messages::Subscribe {
    fn from(subscribe: Subscribe) -> Self {
        let Subscribe { id, partition, subscription } = subscribe;
        Self {
            subscription: id,
            topic_id: Bytes::copy_from_slice(&partition.topic_id.0.0),
            partition: partition.partition.value(),
            leader_epoch: subscription.leader_epoch.value(),
            broker_epoch: subscription.broker_epoch.value(),
            stream: subscription.stream,
            fetch_offset: subscription.fetch_offset.value(),
            last_fetched_epoch: subscription.last_fetched_epoch.value(),
            durable_offset: subscription.durable_offset.value(),
            log_start_offset: subscription.log_start_offset.value(),
            missing_below: subscription.missing_below.value(),
            last_checksum: subscription.last_checksum,
        }
    }
}

fn read_subscribe(follower: BrokerId, message: messages::Subscribe) -> Result<Subscribe, CallError> {
    let topic_id: [u8; 16] =
        message.topic_id[..].try_into().map_err(|_| CallError::Refused("a topic id must have 16 bytes".to_owned()))?;
    Ok(Subscribe {
        id: message.subscription,
        partition: TopicPartition { topic_id: TopicId(Uuid(topic_id)), partition: PartitionIndex(message.partition) },
        subscription: FollowerSubscription {
            follower,
            broker_epoch: BrokerEpoch(message.broker_epoch),
            stream: message.stream,
            leader_epoch: LeaderEpoch(message.leader_epoch),
            fetch_offset: Offset(message.fetch_offset),
            last_fetched_epoch: LeaderEpoch(message.last_fetched_epoch),
            durable_offset: Offset(message.durable_offset),
            log_start_offset: Offset(message.log_start_offset),
            missing_below: Offset(message.missing_below),
            last_checksum: message.last_checksum,
        },
    })
}

impl From<Acknowledge> for messages::Acknowledge {
    fn from(acknowledge: Acknowledge) -> Self {
        Self {
            subscription: acknowledge.id,
            log_end_offset: acknowledge.log_end_offset.value(),
            durable_offset: acknowledge.durable_offset.value(),
            log_start_offset: acknowledge.log_start_offset.value(),
        }
    }
}

impl From<messages::Acknowledge> for Acknowledge {
    fn from(message: messages::Acknowledge) -> Self {
        Self {
            id: message.subscription,
            log_end_offset: Offset(message.log_end_offset),
            durable_offset: Offset(message.durable_offset),
            log_start_offset: Offset(message.log_start_offset),
        }
    }
}

impl From<LeaderFrame> for messages::LeaderFrame {
    fn from(frame: LeaderFrame) -> Self {
        Self { updates: frame.updates.into_iter().map(messages::Update::from).collect(), flow: None }
    }
}

impl TryFrom<messages::LeaderFrame> for LeaderFrame {
    type Error = CallError;

    fn try_from(message: messages::LeaderFrame) -> Result<Self, CallError> {
        Ok(Self { updates: message.updates.into_iter().map(Update::try_from).collect::<Result<_, _>>()? })
    }
}

impl From<Update> for messages::Update {
    fn from(update: Update) -> Self {
        use messages::update::End;
        let (records, end) = match update.news {
            UpdateKind::Records(records) => (records, None),
            UpdateKind::Diverging(end) => {
                let diverging = messages::Diverging { epoch: end.epoch.value(), end_offset: end.end_offset.value() };
                (Bytes::new(), Some(End::Diverging(diverging)))
            }
            UpdateKind::OutOfRange { log_start_offset, log_end_offset } => {
                let out_of_range = messages::OutOfRange {
                    log_start_offset: log_start_offset.value(),
                    log_end_offset: log_end_offset.value(),
                };
                (Bytes::new(), Some(End::OutOfRange(out_of_range)))
            }
            UpdateKind::MovedToRemote { offset, producers } => {
                (Bytes::new(), Some(End::MovedToRemote(messages::MovedToRemote { offset: offset.value(), producers })))
            }
            UpdateKind::OtherBatch => (Bytes::new(), Some(End::OtherBatch(true))),
            UpdateKind::Refused(code) => (Bytes::new(), Some(End::Refused(i32::from(code.code())))),
        };
        Self {
            subscription: update.id,
            high_watermark: update.high_watermark.value(),
            log_start_offset: update.log_start_offset.value(),
            replicated_offset: update.replicated_offset.value(),
            awaits_flush: update.awaits_flush,
            records,
            end,
        }
    }
}

impl TryFrom<messages::Update> for Update {
    type Error = CallError;

    fn try_from(message: messages::Update) -> Result<Self, CallError> {
        use messages::update::End;
        let kind = match message.end {
            None => UpdateKind::Records(message.records),
            Some(End::Diverging(diverging)) => UpdateKind::Diverging(EpochEndOffset {
                epoch: LeaderEpoch(diverging.epoch),
                end_offset: Offset(diverging.end_offset),
            }),
            Some(End::OtherBatch(_)) => UpdateKind::OtherBatch,
            Some(End::OutOfRange(range)) => UpdateKind::OutOfRange {
                log_start_offset: Offset(range.log_start_offset),
                log_end_offset: Offset(range.log_end_offset),
            },
            Some(End::MovedToRemote(moved)) => {
                UpdateKind::MovedToRemote { offset: Offset(moved.offset), producers: moved.producers }
            }
            Some(End::Refused(code)) => {
                let code = i16::try_from(code).ok().and_then(ErrorCode::from_code);
                UpdateKind::Refused(code.unwrap_or(ErrorCode::UnknownServerError))
            }
        };
        // Reject invalid offsets here, or they would trip an assertion later.
        let is_invalid = match &kind {
            UpdateKind::Records(_) | UpdateKind::OtherBatch | UpdateKind::Refused(_) => false,
            UpdateKind::MovedToRemote { offset, .. } => *offset < Offset(0),
            UpdateKind::Diverging(end) => end.end_offset < Offset(0),
            UpdateKind::OutOfRange { log_start_offset, log_end_offset } => {
                *log_start_offset < Offset(0) || log_end_offset < log_start_offset
            }
        };
        if is_invalid || message.high_watermark < 0 || message.log_start_offset < 0 {
            return Err(CallError::Refused("an update has negative or inverted offsets".to_owned()));
        }
        Ok(Self {
            id: message.subscription,
            high_watermark: Offset(message.high_watermark),
            log_start_offset: Offset(message.log_start_offset),
            replicated_offset: Offset(message.replicated_offset),
            awaits_flush: message.awaits_flush,
            news: kind,
        })
    }
}

pub(crate) mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.replica");
}
