//! TLS between two brokers that identify each other by a [`NodeKey`](crate::NodeKey), with the stores of one listener.
//!
//! Both sides present the listener's certificate. The handshake proves only that each holds its certificate's key, because
//! the stores may not suit connections between brokers. The caller must authenticate the peer, and may then ask for trust.

use std::io;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier as _};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::trust::Trust;
use super::verifier::ClientVerifier;
use super::{Acceptor, ClientStream, ServerStream, ServerVerifier};

impl Acceptor {
    /// The server's handshake, with a client that is not authenticated yet.
    pub async fn accept_broker<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<ServerStream<S>> {
        let settings = self.config.settings();
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&settings.provider))
            .with_protocol_versions(&settings.versions)
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(AnyCertificate(ServerVerifier::unauthenticated())))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(self.identity())));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    }

    /// The client's handshake, with a server that is not authenticated yet.
    pub async fn connect_to_broker<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<ClientStream<S>> {
        let settings = self.config.settings();
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&settings.provider))
            .with_protocol_versions(&settings.versions)
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier::unauthenticated()))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(self.identity())));
        config.resumption = Resumption::disabled();
        let name = ServerName::try_from("broker").expect("a valid name");
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Whether the trust store, or without one the system's, accepts this chain as a server's or a client's. Names do not
    /// count.
    #[must_use]
    pub fn trusts_broker(&self, chain: &[CertificateDer<'_>]) -> bool {
        let trust = self.config.current().stores.trust.clone().or_else(Trust::system);
        let Some((trust, (leaf, issuers))) = trust.zip(chain.split_first()) else { return false };
        let algorithms = &self.config.settings().provider.signature_verification_algorithms;
        let now = UnixTime::now();
        trust.verify_server(leaf, issuers, None, now, algorithms).is_ok()
            || ClientVerifier::new(trust, true).verify_client_cert(leaf, issuers, now).is_ok()
    }

    /// Whether a broker with the same stores would trust this one.
    #[must_use]
    pub fn trusts_itself(&self) -> bool {
        self.trusts_broker(&self.identity().cert)
    }

    fn identity(&self) -> Arc<CertifiedKey> {
        self.config.current().stores.identity.clone().expect("a listener has a key store")
    }
}

/// Accepts every client that holds its certificate's key.
#[derive(Debug)]
struct AnyCertificate(ServerVerifier);

impl ClientCertVerifier for AnyCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
