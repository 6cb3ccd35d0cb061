//! TCP sockets.

pub mod buffers;
#[cfg(not(vltava_sim))]
mod dual_stack;
#[cfg(vltava_sim)]
pub mod names;
mod resolver;
pub mod slots;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use crate::fs::{File, FileExt as _};

pub use resolver::{forget_addresses, look_up};
#[cfg(not(vltava_sim))]
pub use tokio::net::tcp::OwnedWriteHalf;
#[cfg(not(vltava_sim))]
pub use tokio::net::{TcpListener, TcpStream};

#[cfg(vltava_sim)]
pub use turmoil::net::tcp::OwnedWriteHalf;
#[cfg(vltava_sim)]
pub use turmoil::net::{TcpListener, TcpStream};

/// Opens a connection.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    TcpStream::connect((host, port)).await
}

/// Opens a connection to another node. `timeout` bounds the attempt on each of its addresses, not the name lookup.
/// While DNS is slow, the previous answer is used, so the caller must check whom it has reached.
pub async fn connect_to_node(host: &str, port: u16, timeout: Duration) -> io::Result<TcpStream> {
    connect_to_any(&resolver::look_up_or_reuse(host, port).await?, timeout).await
}

/// Tries each address in turn, for at most `timeout`. The error is that of the last one.
pub async fn connect_to_any(addresses: &[SocketAddr], timeout: Duration) -> io::Result<TcpStream> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in addresses {
        match tokio::time::timeout(timeout, connect_to_address(*address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(failure)
}

async fn connect_to_address(address: SocketAddr) -> io::Result<TcpStream> {
    #[cfg(vltava_sim)]
    let address = match names::route(address.ip()) {
        Some(host) => SocketAddr::new(host, address.port()),
        None => std::future::pending().await,
    };
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    TcpStream::connect(address).await
}

/// The address of a connection's other end.
pub fn peer_address(stream: &TcpStream) -> io::Result<IpAddr> {
    let address = stream.peer_addr()?.ip();
    #[cfg(vltava_sim)]
    let address = names::unroute(address);
    Ok(address)
}

/// Listens for connections. As in Java, a wildcard address of either family accepts both, where the host has both.
///
/// As in Kafka, the connections have TCP keepalive, with the host's intervals. They inherit it from the listener.
pub async fn bind(host: &str, port: u16) -> io::Result<TcpListener> {
    let listener = bind_socket(host, port).await?;
    #[cfg(not(vltava_sim))]
    socket2::SockRef::from(&listener).set_keepalive(true)?;
    Ok(listener)
}

async fn bind_socket(host: &str, port: u16) -> io::Result<TcpListener> {
    #[cfg(not(vltava_sim))]
    if host.parse().is_ok_and(|address: std::net::IpAddr| address.is_unspecified())
        && let Ok(listener) = dual_stack::bind(port)
    {
        return Ok(listener);
    }
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    TcpListener::bind((host, port)).await
}

/// A connection that is moving between runtimes. A socket's readiness is reported by the runtime that registered it, so
/// the socket must be registered again to be independent of a busy runtime.
pub struct Detached {
    #[cfg(not(vltava_sim))]
    stream: std::net::TcpStream,
    #[cfg(vltava_sim)]
    stream: TcpStream,
}

impl Detached {
    /// Takes a connection out of the current runtime.
    pub fn detach(stream: TcpStream) -> io::Result<Self> {
        #[cfg(not(vltava_sim))]
        let stream = stream.into_std()?;
        Ok(Self { stream })
    }

    /// Registers the connection with the runtime that this is called on.
    pub fn attach(self) -> io::Result<TcpStream> {
        #[cfg(not(vltava_sim))]
        return TcpStream::from_std(self.stream);
        #[cfg(vltava_sim)]
        return Ok(self.stream);
    }
}

/// A writer that can also send ranges of files.
pub trait FileSink: AsyncWrite + Unpin + Send {
    /// Sends up to `length` bytes of `file` from `position`. Returns the number of bytes sent, or 0 at the end of the
    /// file. Cancel safe. The default implementation copies through a buffer, which an encrypted connection requires.
    fn send_file(
        &mut self,
        file: &File,
        position: u64,
        length: usize,
    ) -> impl Future<Output = io::Result<usize>> + Send {
        async move {
            const MAX_BUFFER: usize = 256 << 10;
            let mut buffer = vec![0; length.min(MAX_BUFFER)];
            let count = file.read_at(&mut buffer, position)?;
            if count == 0 { Ok(0) } else { self.write(&buffer[..count]).await }
        }
    }
}

/// A plaintext connection sends directly from the page cache, without a copy in this process. The call blocks on the
/// disk if pages are not cached: see [`crate::fs::is_in_memory`].
#[cfg(not(vltava_sim))]
impl FileSink for OwnedWriteHalf {
    async fn send_file(&mut self, file: &File, position: u64, length: usize) -> io::Result<usize> {
        let stream: &TcpStream = self.as_ref();
        // Keeps one fast client from monopolizing the thread.
        const MAX_AT_ONCE: usize = 1 << 20;
        let send = || crate::os::send_file(stream, file, position, length.min(MAX_AT_ONCE));
        stream.async_io(tokio::io::Interest::WRITABLE, send).await
    }
}

#[cfg(vltava_sim)]
impl FileSink for OwnedWriteHalf {}

/// A pipe within the process, for tests.
impl FileSink for tokio::io::DuplexStream {}
