//! What a request returns to its connection.

use bytes::{Buf as _, Bytes};
use futures::future::BoxFuture;
use vltava_protocol::frame::{self, FrameError, Header};
use vltava_protocol::messages::{EncodeError, KafkaResponse};
use vltava_storage::FileRegion;

/// What the connection writes for a request.
pub enum Answer {
    /// Write this frame.
    Frame(Bytes),
    /// Write the frame that consists of these pieces.
    Pieces(Vec<Piece>),
    /// Write the frame that this future returns. Later requests on the connection may start meanwhile.
    Later(BoxFuture<'static, Result<Bytes, Refusal>>),
    /// Write nothing (Produce with acks=0).
    Nothing,
}

/// A part of a frame.
#[derive(Clone, Debug)]
pub enum Piece {
    Bytes(Bytes),
    File(FileRegion),
}

impl Piece {
    /// The length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(region) => region.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Discards the first `count` bytes, which have been written.
    pub fn advance(&mut self, count: usize) {
        match self {
            Self::Bytes(bytes) => bytes.advance(count),
            Self::File(region) => region.advance(count),
        }
    }
}

/// Why the broker closes a connection instead of responding. Kafka does the same when the client could not understand a
/// response.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("{name} is not served")]
    NotServed { name: &'static str },
    #[error("response cannot be encoded: {0}")]
    Unencodable(#[from] EncodeError),
    /// A Produce request with `acks=0` failed. Closing the connection is the only way to notify the client.
    #[error("a request with acks=0 failed: {0}")]
    Unanswerable(String),
    /// The client would mishandle the error code of its OffsetFetch.
    #[error("this broker cannot serve as the group's coordinator")]
    UnconfirmedCoordinator,
}

pub(crate) fn respond<R: KafkaResponse + 'static>(header: &Header, response: &R) -> Result<Answer, Refusal> {
    Ok(Answer::Frame(frame::encode_response(header.api, header.version, header.correlation_id, response)?))
}
