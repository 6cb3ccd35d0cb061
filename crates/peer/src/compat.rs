//! Deprecated aliases of renamed public items, so that released programs keep compiling.
//!
//! An enum is re-exported, although that gives no warning, because variants cannot be imported through a type alias.

use std::io;

use vltava_host::net::TcpStream;

use crate::positions::{LagInfo, PositionsRequest};
use crate::server::{Acceptor, Offered, read_first_bytes};

#[deprecated(since = "0.1.2", note = "renamed to `UpdateKind`")]
pub use crate::replica::UpdateKind as News;

#[deprecated(since = "0.1.2", note = "renamed to `PositionsRequest`")]
pub type Question = PositionsRequest;

#[deprecated(since = "0.1.2", note = "renamed to `LagInfo`")]
pub type Standing = LagInfo;

impl Acceptor {
    /// Like [`Acceptor::offer`], on a listener shared with clients. Returns a client's connection with the bytes
    /// already read. Nodes send at once, so a connection that stays silent is a client's.
    #[deprecated(since = "0.1.6", note = "use `Gate::offer`, which also authenticates other nodes")]
    pub async fn offer_shared(&self, mut stream: TcpStream) -> io::Result<Option<(TcpStream, Vec<u8>)>> {
        let read = read_first_bytes(&mut stream).await?;
        let Some(first_bytes) = read.first_chunk() else { return Ok(Some((stream, read))) };
        Ok(match self.route(stream, *first_bytes)? {
            Offered::Taken => None,
            Offered::NotOurs { stream, .. } => Some((stream, read)),
        })
    }
}
