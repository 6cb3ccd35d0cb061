//! The TLS and SASL configuration of one listener, for clients and nodes alike.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use vltava_host::net::TcpStream;
use vltava_security::tls::{self, HandshakeError, Hello};
use vltava_security::{AUDIT, Principal, sasl};

use crate::pacer::Pacer;
use crate::transport::{Socket, Transport};

/// A connection that has not completed its TLS handshake after this is closed. A wait for the [`Pacer`] does not
/// count, and has the same limit.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Nodes offer this application protocol, so that their handshakes do not wait behind those of clients. It proves nothing.
pub(crate) const NODE_PROTOCOL: &[u8] = b"vltava-node";

/// With neither TLS nor SASL, a PLAINTEXT listener.
#[derive(Debug, Default)]
pub struct SecuredListener {
    name: String,
    tls: Option<tls::Acceptor>,
    sasl: Option<sasl::ServerConfig>,
}

impl SecuredListener {
    #[must_use]
    pub const fn new(name: String, tls: Option<tls::Acceptor>, sasl: Option<sasl::ServerConfig>) -> Self {
        Self { name, tls, sasl }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub const fn tls(&self) -> Option<&tls::Acceptor> {
        self.tls.as_ref()
    }

    #[must_use]
    pub const fn sasl(&self) -> Option<&sasl::ServerConfig> {
        self.sasl.as_ref()
    }

    #[must_use]
    pub const fn is_plaintext(&self) -> bool {
        self.tls.is_none() && self.sasl.is_none()
    }

    /// Runs the TLS handshake, if the listener has TLS. The principal is the certificate's on an SSL listener, and
    /// anonymous otherwise: with SASL only the login counts.
    pub async fn accept(&self, stream: TcpStream, from: SocketAddr) -> io::Result<(Transport, Principal)> {
        self.accept_paced(stream, from, None, || ()).await
    }

    /// As [`Self::accept`], but a client's handshake waits for `pacer`. Calls `on_admitted` before it answers a ClientHello.
    pub async fn accept_paced(
        &self,
        stream: TcpStream,
        from: SocketAddr,
        pacer: Option<&Pacer>,
        on_admitted: impl FnOnce(),
    ) -> io::Result<(Transport, Principal)> {
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok((Transport::Plain(stream), Principal::anonymous())) };
        let refused = |reason: String| {
            tracing::info!(target: AUDIT, listener = self.name, peer = %from, reason, "TLS connection refused");
            io::Error::new(io::ErrorKind::PermissionDenied, reason)
        };
        let failed = |error| match error {
            HandshakeError::Io(error) => error,
            HandshakeError::Refused(reason) => refused(reason),
        };
        // Boxed, so that the state of a handshake is not part of every connection's task.
        let handshake = Box::pin(async {
            let begun = Instant::now();
            let hello = timeout(HANDSHAKE_TIMEOUT, Hello::read(Socket::new(stream))).await?.map_err(failed)?;
            let time_left = HANDSHAKE_TIMEOUT.saturating_sub(begun.elapsed());
            let permit = match pacer {
                Some(pacer) if !hello.offers(NODE_PROTOCOL) => Some(timeout(HANDSHAKE_TIMEOUT, pacer.permit()).await?),
                _ => None,
            };
            on_admitted();
            timeout(time_left, Box::pin(tls.respond(hello, permit))).await?.map_err(failed)
        });
        let accepted = handshake.await?;
        if self.sasl.is_some() || accepted.subject.is_none() {
            return Ok((Transport::tls(accepted.stream), Principal::anonymous()));
        }
        let principal = accepted.principal.map_err(|error| refused(error.to_string()))?;
        Ok((Transport::tls(accepted.stream), principal))
    }
}
