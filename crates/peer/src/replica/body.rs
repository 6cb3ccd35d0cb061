//! Encodes a leader's frames as a gRPC response body, without copying long runs of records.
//!
//! The bytes are those of the generated codec, which followers use to decode them.

use std::collections::VecDeque;
use std::mem::take;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;

use super::{LeaderFrame, LeaderMessage, MAX_LEADER_FRAME_BYTES, messages};

/// Shorter runs of records are copied, which is cheaper than the additional write for a chunk of their own.
const MIN_SHARED_BYTES: usize = 64 * 1024;

/// Waiting frames are added to a chunk until it has this size.
const COALESCED_BYTES: usize = 32 * 1024;

/// A buffer that held more than this is not reused, so that an idle stream does not keep it.
const MAX_REUSED_BYTES: usize = 64 * 1024;

/// A gRPC message starts with a compression flag and its length.
const PREFIX_BYTES: usize = 5;

/// The field numbers of `LeaderFrame.updates`, `LeaderFrame.flow` and `Update.records`.
const UPDATES_FIELD: u32 = 1;
const FLOW_FIELD: u32 = 2;
const RECORDS_FIELD: u32 = 4;

/// The body ends with the status OK when `plain` closes.
pub(super) fn encode(mut plain: mpsc::Receiver<LeaderFrame>, mut frames: mpsc::Receiver<LeaderMessage>) -> Body {
    let mut encoder = Encoder::default();
    let data = stream::poll_fn(move |context| encoder.poll_chunk(&mut plain, &mut frames, context)).map_ok(Frame::data);
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    Body::new(StreamBody::new(data.chain(stream::iter([Ok(Frame::trailers(trailers))]))))
}

#[derive(Default)]
struct Encoder {
    /// Complete chunks, which precede the bytes in `buffer`.
    chunks: VecDeque<Bytes>,
    buffer: BytesMut,
    /// Empty between frames; kept for its capacity.
    updates: Vec<messages::Update>,
}

impl Encoder {
    fn poll_chunk(
        &mut self,
        plain: &mut mpsc::Receiver<LeaderFrame>,
        frames: &mut mpsc::Receiver<LeaderMessage>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        if self.chunks.is_empty() {
            let next = match frames.poll_recv(context) {
                Poll::Ready(Some(frame)) => Some(frame),
                Poll::Ready(None) | Poll::Pending => ready!(plain.poll_recv(context)).map(|frame| (frame, None)),
            };
            let Some(frame) = next else { return Poll::Ready(None) };
            let mut copied_bytes = self.push_frame(frame)?;
            while self.chunks.is_empty()
                && copied_bytes < COALESCED_BYTES
                && let Ok(frame) = frames.try_recv()
            {
                copied_bytes += self.push_frame(frame)?;
            }
            self.end_chunk();
            if copied_bytes > MAX_REUSED_BYTES {
                self.buffer = BytesMut::new();
            }
        }
        Poll::Ready(self.chunks.pop_front().map(Ok))
    }

    /// Returns how many bytes went through the buffer.
    fn push_frame(&mut self, (frame, flow): LeaderMessage) -> Result<usize, Status> {
        let mut updates = take(&mut self.updates);
        updates.extend(frame.updates.into_iter().map(messages::Update::from));
        let flow = flow.map(messages::LeaderFlow::from);
        let length = message::encoded_len_repeated(UPDATES_FIELD, &updates)
            + message::encoded_len_repeated(FLOW_FIELD, flow.as_slice());
        if length > MAX_LEADER_FRAME_BYTES {
            return Err(Status::out_of_range(format!("a frame of {length} bytes is too large")));
        }
        let shared = updates.iter().map(|update| update.records.len()).filter(|bytes| *bytes >= MIN_SHARED_BYTES);
        let copied_bytes = PREFIX_BYTES + length - shared.sum::<usize>();
        self.buffer.reserve(copied_bytes);
        self.buffer.put_u8(0);
        self.buffer.put_u32(u32::try_from(length).expect("the limit is below 4 GiB"));
        updates.drain(..).for_each(|update| self.push_update(update));
        message::encode_repeated(FLOW_FIELD, flow.as_slice(), &mut self.buffer);
        self.updates = updates;
        Ok(copied_bytes)
    }

    /// Protobuf omits fields with default values, so the fields on each side of the records form a message of their own.
    fn push_update(&mut self, mut update: messages::Update) {
        self.begin_field(UPDATES_FIELD, update.encoded_len());
        let before_records = messages::Update {
            subscription: take(&mut update.subscription),
            high_watermark: take(&mut update.high_watermark),
            log_start_offset: take(&mut update.log_start_offset),
            ..Default::default()
        };
        before_records.encode_raw(&mut self.buffer);
        let records = take(&mut update.records);
        if !records.is_empty() {
            self.begin_field(RECORDS_FIELD, records.len());
        }
        if records.len() < MIN_SHARED_BYTES {
            self.buffer.extend_from_slice(&records);
        } else {
            self.end_chunk();
            self.chunks.push_back(records);
        }
        update.encode_raw(&mut self.buffer);
    }

    fn begin_field(&mut self, number: u32, length: usize) {
        encode_key(number, WireType::LengthDelimited, &mut self.buffer);
        encode_varint(length as u64, &mut self.buffer);
    }

    fn end_chunk(&mut self) {
        if !self.buffer.is_empty() {
            self.chunks.push_back(self.buffer.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use vltava_types::{ErrorCode, Offset};

    use super::*;
    use crate::replica::{LeaderFlow, Update, UpdateKind};

    fn frame(kinds: &[UpdateKind]) -> LeaderFrame {
        let update = |(id, news): (u32, &UpdateKind)| Update {
            id,
            high_watermark: Offset(1 << 40),
            log_start_offset: Offset(3),
            replicated_offset: Offset(i64::from(id)),
            awaits_flush: id > 0,
            news: news.clone(),
        };
        LeaderFrame { updates: (0..).zip(kinds).map(update).collect() }
    }

    /// Returns the body's chunks, after comparing them with the output of the generated codec.
    async fn check(frames: &[LeaderFrame]) -> Vec<Bytes> {
        let (sender, receiver) = mpsc::channel(frames.len());
        let mut expected = Vec::new();
        for frame in frames {
            let flow = (frame.updates.len() < 2).then(|| LeaderFlow::new(9, [300, 0], Vec::new()));
            sender.try_send((frame.clone(), flow.clone())).unwrap();
            let message = messages::LeaderFrame { flow: flow.map(Into::into), ..frame.clone().into() }.encode_to_vec();
            expected.put_u8(0);
            expected.put_u32(message.len() as u32);
            expected.extend(message);
        }
        drop(sender);
        let mut body = encode(mpsc::channel(1).1, receiver);
        let mut chunks = Vec::new();
        let trailers = loop {
            match body.frame().await.unwrap().unwrap().into_data() {
                Ok(chunk) => chunks.push(chunk),
                Err(frame) => break frame.into_trailers().unwrap(),
            }
        };
        assert_eq!(trailers["grpc-status"], "0");
        assert!(chunks.concat() == expected);
        chunks
    }

    #[tokio::test]
    async fn small_frames_share_a_chunk() {
        let records = |length| UpdateKind::Records(vec![7; length].into());
        let refused = UpdateKind::Refused(ErrorCode::FencedLeaderEpoch);
        let frames = [frame(&[records(0), records(200), refused]), frame(&[]), frame(&[records(1)])];
        assert_eq!(check(&frames).await.len(), 1);
    }

    #[tokio::test]
    async fn long_runs_of_records_are_not_copied() {
        let records = Bytes::from(vec![7; MIN_SHARED_BYTES]);
        let kinds = [records.clone(), records.slice(1..), records.clone()].map(UpdateKind::Records);
        let chunks = check(&[frame(&kinds), frame(&kinds[..1])]).await;
        assert_eq!(chunks.iter().filter(|chunk| chunk.as_ptr() == records.as_ptr()).count(), 3);
    }
}
