//! The client's side of TLS.

use std::fmt;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS12;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::reload::{Reloading, Stores};
use super::settings::{Settings, value};
use super::trust::Trust;
use super::usage::Usage;
use super::{CertificateInfo, ClientStream, ConfigError, DatedCertificate, HandshakeError, Lookup, ServerVerifier};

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
            None | Some("https" | "ldap" | "ldaps") => true,
            // `none` is librdkafka's spelling.
            Some("" | "none") => false,
            Some(other) => {
                return Err(ConfigError(format!("{IDENTIFICATION} is {other:?}; use https or an empty value")));
            }
        };
        let mut settings = Settings::read(lookup)?;
        match value(lookup, "ssl.protocol").map(|name| name.to_ascii_lowercase()).as_deref() {
            Some("tlsv1.2") if settings.versions.contains(&&TLS12) => settings.versions = vec![&TLS12],
            // As in Kafka, `ssl.enabled.protocols` decides.
            None | Some("default" | "ssl" | "sslv3" | "tls" | "tlsv1" | "tlsv1.1" | "tlsv1.2" | "tlsv1.3") => {}
            Some(other) => return Err(ConfigError(format!("ssl.protocol is {other:?}; use TLSv1.2 or TLSv1.3"))),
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
        self.connect_offering(host, stream, Vec::new()).await
    }

    /// As [`Self::connect`], and offers application protocols (ALPN), which the server may ignore.
    pub async fn connect_offering<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
        protocols: Vec<Vec<u8>>,
    ) -> Result<ClientStream<S>, HandshakeError> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| HandshakeError::Refused(format!("{host:?} is not a valid host name or IP address")))?;
        self.config.refresh().await;
        Ok(TlsConnector::from(self.client_config()).with_alpn(protocols).connect(name, stream).await?)
    }

    /// Checks the stores every second even while no connection is opened, and never returns.
    pub async fn watch(self) {
        self.config.watch().await;
    }

    /// Why the stores' present content is not in use, if it is not.
    #[must_use]
    pub fn reload_failure(&self) -> Option<ConfigError> {
        self.config.failure()
    }

    /// How many times changed stores have been loaded.
    #[must_use]
    pub fn reloads(&self) -> u64 {
        self.config.current().reloads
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
        self.dated_certificates().into_iter().map(|dated| dated.info).collect()
    }

    /// As [`Self::certificates`], with their lifetimes.
    #[must_use]
    pub fn dated_certificates(&self) -> Vec<DatedCertificate> {
        self.config.current().stores.certificates.clone()
    }

    /// From now on, a certificate without the usage `clientAuth` does not replace one with it.
    pub fn require_client_usage(&self) {
        self.config.require(Usage::Client);
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connector").field("subject", &self.subject()).finish_non_exhaustive()
    }
}

fn client_config(settings: &Settings, stores: &Stores, checks_name: bool) -> Result<ClientConfig, ConfigError> {
    let trust = stores.trust.clone().or_else(Trust::system);
    let trust =
        trust.ok_or_else(|| ConfigError("the system has no root certificates; set ssl.truststore.location".into()))?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&settings.provider))
        .with_protocol_versions(&settings.versions)
        .map_err(|error| ConfigError(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(Some(trust), checks_name)));
    let mut config = match stores.identity.clone() {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
