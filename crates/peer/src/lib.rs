//! gRPC between nodes: Raft, calls to the active controller, and replica streams.
//!
//! This crate is the only user of tonic and prost. It only transports messages. The quorum and the broker implement the
//! handlers.
//!
//! Two nodes talk on two planes, usually at one port. A *control* connection (Raft, controller calls) is
//! plain HTTP/2. A *data* connection (replica streams) sends [`server::DATA_PREAMBLE`] before its HTTP/2 preface, so
//! that the acceptor can hand it to a server on another runtime. Replication at full speed therefore never delays a
//! vote.
//!
//! Connections are secured beneath HTTP/2, so no service can be reached without that check: [`gate`] admits them, and
//! [`security`] opens them. Where that port protects less than the inter-broker listener, see [`records`].

pub mod backup;
pub mod callback;
pub mod client;
pub mod clock;
mod connector;
pub mod controller;
pub mod disks;
pub mod failures;
pub mod features;
mod fields;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gate;
mod handshake;
pub mod import;
pub mod listener;
mod node_channel;
pub mod pacer;
pub mod positions;
pub mod promises;
pub mod raft;
#[doc(hidden)]
pub mod readers;
pub mod records;
pub mod registry;
pub mod replica;
pub mod reports;
pub mod security;
pub mod server;
pub mod shares;
pub mod transactions;
pub mod transport;
mod watchdog;

/// The largest message that either side accepts, in bytes. A leader's frame may be larger ([`replica`]).
pub const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// Flow-control window of one HTTP/2 stream, in bytes. The default of about 64 KiB would cap a replica stream at one
/// window per round trip.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// Flow-control window of one connection, in bytes.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;

/// The largest HTTP/2 frame, in bytes. Only a complete frame resets the keep-alive timer of a control connection, so
/// even a slow link must carry a few frames in one keep-alive interval.
///
/// Each frame is one write. With its header it fits the 64 KiB that TCP passes down the network stack as one packet; a
/// full 64 KiB would be followed by a second, nearly empty packet.
pub(crate) const MAX_FRAME_BYTES: u32 = 62 * 1024;

/// Which of a node's two servers a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Plane {
    /// Raft and controller calls: small, latency-sensitive messages.
    Control,
    /// Replica streams: bulk data.
    Data,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The connection failed or the deadline passed. The peer may or may not have executed the call.
    #[error("peer unreachable: {0}")]
    Unreachable(String),
    /// The peer rejected the call as misdirected or malformed, and did not execute it.
    #[error("peer refused: {0}")]
    Refused(String),
}

impl From<tonic::Status> for CallError {
    fn from(status: tonic::Status) -> Self {
        match status.code() {
            tonic::Code::FailedPrecondition | tonic::Code::InvalidArgument | tonic::Code::Unimplemented => {
                Self::Refused(status.message().to_owned())
            }
            _ => Self::Unreachable(format!("{:?}: {}", status.code(), status.message())),
        }
    }
}
