//! The bytes of one connection: TCP, TLS on top of it, or a stream that the caller opened.

use std::io;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use vltava_host::net::TcpStream;
use vltava_security::tls::{ClientStream, Connector, DatedCertificate, HandshakeError};

use crate::ClientError;

pub(crate) enum Transport {
    Plain(TcpStream),
    Tls(Box<ClientStream<TcpStream>>),
    Given(Box<dyn Stream>),
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

impl Transport {
    pub(crate) async fn new(stream: TcpStream, host: &str, tls: Option<&Connector>) -> Result<Self, ClientError> {
        let Some(tls) = tls else { return Ok(Self::Plain(stream)) };
        match tls.connect(host, stream).await {
            Ok(stream) => Ok(Self::Tls(Box::new(stream))),
            Err(HandshakeError::Io(error)) => {
                let hint =
                    format!("the connection ended during the TLS handshake ({error}); does the listener use TLS?");
                Err(io::Error::new(error.kind(), hint).into())
            }
            Err(refusal) => Err(ClientError::Authentication(refusal.to_string())),
        }
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        match self {
            Self::Plain(stream) => Ok(stream.write_all(bytes).await?),
            Self::Given(stream) => {
                stream.write_all(bytes).await?;
                Ok(stream.flush().await?)
            }
            Self::Tls(stream) => {
                stream.write_all(bytes).await.map_err(tls_failure)?;
                stream.flush().await.map_err(tls_failure)
            }
        }
    }

    /// Appends at least one byte. Safe to cancel.
    pub(crate) async fn read(&mut self, received: &mut BytesMut) -> Result<(), ClientError> {
        let count = match self {
            Self::Plain(stream) => stream.read_buf(received).await?,
            Self::Given(stream) => stream.read_buf(received).await?,
            Self::Tls(stream) => stream.read_buf(received).await.map_err(tls_failure)?,
        };
        if count == 0 { Err(ClientError::Closed) } else { Ok(()) }
    }

    pub(crate) fn peer_certificates(&self) -> Vec<DatedCertificate> {
        match self {
            Self::Plain(_) | Self::Given(_) => vec![],
            Self::Tls(stream) => DatedCertificate::of_server(stream),
        }
    }

    /// Whether these bytes are a TLS alert, which a TLS listener sends in response to a plaintext request.
    pub(crate) fn is_tls_alert(&self, received: &[u8]) -> bool {
        matches!((self, received), (Self::Plain(_), [0x15, 0x03, ..]))
    }
}

fn tls_failure(error: io::Error) -> ClientError {
    match HandshakeError::refusal_in(&error) {
        Some(refusal) => ClientError::Authentication(refusal.to_string()),
        // Frames carry their length, so a missing close_notify hides no truncation.
        None if error.kind() == io::ErrorKind::UnexpectedEof => ClientError::Closed,
        None => error.into(),
    }
}
