//! What Vltava's HTTP servers share: the node's listener, the schema registry and Connect's REST API.

pub mod scrape;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::TokioTimer;
use tokio::io::{AsyncRead, AsyncWrite};
use vltava_host::net::slots::{Slot, Slots};
use vltava_host::net::{TcpListener, TcpStream};

use crate::{Principal, tls};

/// The pause after a failed accept, as when the process has no descriptor left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Passes each new connection to `spawn`, until the future is dropped. At the limit, a new connection takes the slot of
/// an old one.
pub async fn accept(
    socket: &TcpListener,
    max_connections: usize,
    mut spawn: impl FnMut(TcpStream, SocketAddr, Slot),
    on_error: impl Fn(io::Error),
) -> ! {
    let mut slots = Slots::new(max_connections);
    loop {
        match socket.accept().await {
            Ok((stream, peer)) => {
                // A streamed response has small writes, which Nagle's algorithm would delay.
                let _ = stream.set_nodelay(true);
                spawn(stream, peer, slots.take().await);
            }
            Err(error) => {
                on_error(error);
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// As [`tls::Acceptor::accept_https`]. Without TLS, the principal is anonymous.
pub async fn handshake(
    tls: Option<&tls::Acceptor>,
    stream: TcpStream,
    peer: SocketAddr,
    api: &str,
    has_login: bool,
) -> Option<(Box<dyn Stream>, Principal)> {
    let Some(tls) = tls else { return Some((Box::new(stream), Principal::anonymous())) };
    let (stream, principal) = tls.accept_https(stream, peer, api, has_login).await?;
    Some((Box::new(stream), principal))
}

/// Serves a connection, and closes it if a request's head does not arrive in time.
#[must_use]
pub fn builder(head_timeout: Duration) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(head_timeout);
    builder
}
