//! The client's side of TLS.

use std::fmt;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS12;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::reload::{Reloading, Stores};
use super::settings::{Settings, value};
use super::{CertificateInfo, ClientStream, ConfigError, HandshakeError, Lookup};

/// Opens TLS connections. Without a trust store it trusts the system's roots. Clones share their certificates.
#[derive(Clone)]
pub struct Connector {
    config: Arc<Reloading<ClientConfig>>,
}

impl Connector {
    /// Reads the settings and the stores. Blocks on the disk.
    pub fn new(lookup: Lookup<'_>) -> Result<Self, ConfigError> {
        const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
        let checks_name = match lookup(IDENTIFICATION).map(|value| value.trim().to_lowercase()).as_deref() {
            None | Some("https") => true,
            // `none` is librdkafka's spelling.
            Some("" | "none") => false,
            Some(other) => {
                return Err(ConfigError(format!("{IDENTIFICATION} is {other:?}; use https or an empty value")));
            }
        };
        let mut settings = Settings::read(lookup)?;
        match value(lookup, "ssl.protocol").as_deref() {
            None | Some("TLS" | "TLSv1.3" | "SSL") => {}
            Some("TLSv1.2") if settings.versions.contains(&&TLS12) => settings.versions = vec![&TLS12],
            Some(other) => {
                return Err(ConfigError(format!("ssl.protocol is {other:?}; use a version of ssl.enabled.protocols")));
            }
        }
        let configure = move |settings: &Settings, stores: &Stores| client_config(settings, stores, checks_name);
        Ok(Self { config: Reloading::load(settings, Box::new(configure))? })
    }

    /// Runs the handshake with the server that `host` names. Changed store files are loaded first; a bad file is logged
    /// and changes nothing. The stream buffers what is written: flush it.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> Result<ClientStream<S>, HandshakeError> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| HandshakeError::Refused(format!("{host:?} is not a valid host name or IP address")))?;
        self.config.refresh().await;
        Ok(TlsConnector::from(self.client_config()).connect(name, stream).await?)
    }

    /// The current configuration, for libraries that run the handshake themselves.
    #[must_use]
    pub fn client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config.current().config)
    }

    /// The subject of the client certificate, if there is one.
    #[must_use]
    pub fn subject(&self) -> Option<String> {
        self.config.current().stores.own().map(|own| own.subject.clone())
    }

    /// The certificates of the configured stores with their expiry times, as of the last connection.
    #[must_use]
    pub fn certificates(&self) -> Vec<CertificateInfo> {
        self.config.current().stores.certificates.clone()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connector").field("subject", &self.subject()).finish_non_exhaustive()
    }
}

fn client_config(settings: &Settings, stores: &Stores, checks_name: bool) -> Result<ClientConfig, ConfigError> {
    let roots = stores.roots.clone().map_or_else(system_roots, Ok)?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&settings.provider))
        .with_protocol_versions(&settings.versions)
        .map_err(|error| ConfigError(error.to_string()))?;
    let builder = if checks_name {
        builder.with_root_certificates(roots)
    } else {
        let algorithms = settings.provider.signature_verification_algorithms;
        builder.dangerous().with_custom_certificate_verifier(Arc::new(WithoutNameCheck { roots, algorithms }))
    };
    let mut config = match stores.identity.clone() {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn system_roots() -> Result<Arc<RootCertStore>, ConfigError> {
    static ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Arc::new(roots)
    });
    if ROOTS.is_empty() {
        return Err(ConfigError("the system has no root certificates; set ssl.truststore.location".into()));
    }
    Ok(Arc::clone(&ROOTS))
}

/// The calls of rustls's own verifier, except `verify_server_name`.
#[derive(Debug)]
struct WithoutNameCheck {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for WithoutNameCheck {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, self.algorithms.all)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
