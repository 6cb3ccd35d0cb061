//! An accepted or opened connection, with or without TLS, that can move to another runtime.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::pki_types::CertificateDer;
use vltava_host::net::buffers::SocketBuffers;
use vltava_host::net::{self, Detached, TcpStream};

/// How long connecting to one address may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// What a data connection sends before its HTTP/2 preface.
pub const DATA_PREAMBLE: &[u8; 8] = b"VLTAVA-D";

/// How much TLS encrypts before it writes to the socket, and how much is read from the socket at once.
pub const TLS_BUFFER_BYTES: usize = 128 * 1024;

/// A connection of a client or of another node.
pub enum Transport {
    Plain(TcpStream),
    /// A write may stay in the buffer of TLS until the stream is flushed.
    Tls(Box<TlsStream<Socket>>),
}

/// The socket beneath TLS. It reads ahead, because rustls asks for only 4 KiB at a time.
pub struct Socket {
    /// `None` while the connection is between two runtimes.
    stream: Option<TcpStream>,
    /// Holds no memory while the peer is silent.
    read_ahead: BytesMut,
}

/// A [`Transport`] between two runtimes.
pub(crate) struct DetachedTransport {
    socket: Detached,
    tls: Option<Box<TlsStream<Socket>>>,
}

impl Transport {
    /// A connection whose TLS handshake is complete.
    #[must_use]
    pub fn tls(stream: impl Into<TlsStream<Socket>>) -> Self {
        let mut stream = Box::new(stream.into());
        // The records' headers and tags come on top of the plaintext.
        let limit = Some(TLS_BUFFER_BYTES + 1024);
        match &mut *stream {
            TlsStream::Client(client) => client.get_mut().1.set_buffer_limit(limit),
            TlsStream::Server(server) => server.get_mut().1.set_buffer_limit(limit),
        }
        Self::Tls(stream)
    }

    /// The kernel's buffers of this connection.
    #[must_use]
    pub fn buffers(&self) -> Option<SocketBuffers> {
        self.socket().map(SocketBuffers::of)
    }

    pub(crate) fn peer_address(&self) -> Option<IpAddr> {
        net::peer_address(self.socket()?).ok()
    }

    /// The chain that the peer has presented. Empty without TLS.
    pub(crate) fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        let Self::Tls(tls) = self else { return &[] };
        tls.get_ref().1.peer_certificates().unwrap_or_default()
    }

    /// A value that only the two ends of one TLS connection share (RFC 9266). Zeros without TLS.
    pub(crate) fn channel_binding(&self) -> io::Result<[u8; 32]> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let Self::Tls(tls) = self else { return Ok([0; 32]) };
        let exported = match &**tls {
            TlsStream::Client(client) => client.get_ref().1.export_keying_material([0; 32], LABEL, None),
            TlsStream::Server(server) => server.get_ref().1.export_keying_material([0; 32], LABEL, None),
        };
        exported.map_err(io::Error::other)
    }

    fn socket(&self) -> Option<&TcpStream> {
        match self {
            Self::Plain(stream) => Some(stream),
            Self::Tls(tls) => tls.get_ref().0.stream.as_ref(),
        }
    }

    pub(crate) fn detach(self) -> io::Result<DetachedTransport> {
        let (stream, tls) = match self {
            Self::Plain(stream) => (stream, None),
            Self::Tls(mut tls) => (tls.get_mut().0.stream.take().ok_or(io::ErrorKind::NotConnected)?, Some(tls)),
        };
        Ok(DetachedTransport { socket: Detached::detach(stream)?, tls })
    }
}

impl DetachedTransport {
    /// Registers the connection with the runtime that this is called on.
    pub(crate) fn attach(self) -> io::Result<Transport> {
        let stream = self.socket.attach()?;
        let Some(mut tls) = self.tls else { return Ok(Transport::Plain(stream)) };
        tls.get_mut().0.stream = Some(stream);
        Ok(Transport::Tls(tls))
    }
}

impl Socket {
    #[must_use]
    pub fn new(stream: TcpStream) -> Self {
        Self { stream: Some(stream), read_ahead: BytesMut::new() }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        Ok(Pin::new(self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?))
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, read_ahead } = self.get_mut();
        if read_ahead.is_empty() {
            let stream = stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
            read_ahead.reserve(TLS_BUFFER_BYTES / 2);
            let read = pin!(stream.read_buf(&mut *read_ahead)).poll(context);
            if read.is_pending() {
                *read_ahead = BytesMut::new();
            }
            ready!(read)?;
        }
        let count = read_ahead.len().min(buffer.remaining());
        buffer.put_slice(&read_ahead[..count]);
        read_ahead.advance(count);
        // After a short read, the next one may be a long poll away.
        if read_ahead.is_empty() && read_ahead.capacity() > 0 {
            *read_ahead = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}

/// Calls a method of whichever stream the transport has.
macro_rules! delegate {
    ($transport:ident.$method:ident($($argument:expr),*)) => {
        match $transport.get_mut() {
            Transport::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Transport::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_read(context, buffer))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(context))
    }
}
