//! The server's side of TLS, for one listener.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::mapping::MappingRules;
use super::reload::{Reloading, Stores};
use super::settings::{Settings, value};
use super::usage::Usage;
use super::verifier::ClientVerifier;
use super::{
    CertificateInfo, ConfigError, DatedCertificate, HandshakeError, Lookup, Names, NoMatchingRule, ServerStream,
    certificate, host_name,
};
use crate::{AUDIT, Principal};

const HTTPS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts TLS connections. Clones share their certificates.
#[derive(Clone)]
pub struct Acceptor {
    pub(super) config: Arc<Reloading<ServerConfig>>,
    client_auth: ClientAuth,
    rules: Arc<MappingRules>,
}

/// A connection whose ClientHello has arrived. The costly part of its handshake has not begun.
pub struct Hello<S>(StartHandshake<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> Hello<S> {
    pub async fn read(stream: S) -> Result<Self, HandshakeError> {
        Ok(Self(LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?))
    }

    /// Whether the client offers this application protocol (ALPN).
    pub fn offers(&self, protocol: &[u8]) -> bool {
        self.0.client_hello().alpn().is_some_and(|mut offered| offered.any(|name| name == protocol))
    }
}

/// A connection after its handshake.
pub struct Accepted<S> {
    /// Buffers what is written: flush it.
    pub stream: ServerStream<S>,
    /// The subject of the client's verified certificate, if it sent one.
    pub subject: Option<String>,
    /// The subject after the mapping rules; anonymous without a certificate. On an SSL listener an error must end the
    /// connection. On a SASL_SSL listener the login decides the principal instead.
    pub principal: Result<Principal, NoMatchingRule>,
}

/// `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    /// A client may stay anonymous, but a certificate that it sends must be trusted.
    Requested,
    Required,
}

impl Acceptor {
    /// Reads the settings and the stores. Blocks on the disk.
    pub fn new(lookup: Lookup<'_>) -> Result<Self, ConfigError> {
        let client_auth = match value(lookup, "ssl.client.auth").map(|value| value.to_lowercase()).as_deref() {
            None | Some("none") => ClientAuth::None,
            Some("requested") => ClientAuth::Requested,
            Some("required") => ClientAuth::Required,
            Some(other) => {
                return Err(ConfigError(format!("ssl.client.auth is {other:?}; use required, requested or none")));
            }
        };
        let rules = MappingRules::parse(value(lookup, "ssl.principal.mapping.rules").as_deref().unwrap_or("DEFAULT"))?;
        let configure = move |settings: &Settings, stores: &Stores| server_config(settings, stores, client_auth);
        let config = Reloading::load(Settings::read(lookup)?, Box::new(configure))?;
        config.require(Usage::Server);
        Ok(Self { config, client_auth, rules: rules.into() })
    }

    /// Runs the handshake with the current certificates.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Result<Accepted<S>, HandshakeError> {
        self.respond(Hello::read(stream).await?, ()).await
    }

    /// The handshake of an HTTPS server, within ten seconds. A refusal goes to the audit log under the name `api`. If the
    /// server `has_login`, the principal is anonymous.
    pub async fn accept_https<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        peer: SocketAddr,
        api: &str,
        has_login: bool,
    ) -> Option<(ServerStream<S>, Principal)> {
        let reason = match tokio::time::timeout(HTTPS_HANDSHAKE_TIMEOUT, Box::pin(self.accept(stream))).await.ok()? {
            Ok(accepted) if has_login => return Some((accepted.stream, Principal::anonymous())),
            Ok(accepted) => match accepted.principal {
                Ok(principal) => return Some((accepted.stream, principal)),
                Err(error) => error.to_string(),
            },
            Err(HandshakeError::Refused(reason)) => reason,
            Err(HandshakeError::Io(_)) => return None,
        };
        tracing::info!(target: AUDIT, %peer, api, reason, "TLS connection refused");
        None
    }

    /// Completes a handshake. `permit` is dropped after the signature, before any wait for the client.
    pub async fn respond<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        hello: Hello<S>,
        permit: impl Sized,
    ) -> Result<Accepted<S>, HandshakeError> {
        let signed = hello.0.into_stream(Arc::clone(&self.config.current().config));
        drop(permit);
        let stream = signed.await?;
        let unreadable = || HandshakeError::Refused("the subject of the client's certificate cannot be read".into());
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let subject = leaf.map(|leaf| certificate::subject(leaf).ok_or_else(unreadable)).transpose()?;
        let principal =
            subject.as_ref().map_or_else(|| Ok(Principal::anonymous()), |subject| self.principal_of(subject));
        Ok(Accepted { stream, subject, principal })
    }

    /// Checks the store files every second, and never returns. A bad file is logged and changes nothing. Established
    /// connections keep the certificate that they began with.
    pub async fn watch(self) {
        self.config.watch().await;
    }

    /// Why the stores' present content is not in use, if it is not.
    #[must_use]
    pub fn reload_failure(&self) -> Option<ConfigError> {
        self.config.failure()
    }

    /// One step of [`Self::watch`], without the logging. Returns whether changed files were loaded. Blocks on the disk.
    pub fn reload(&self) -> Result<bool, ConfigError> {
        self.config.reload()
    }

    /// Loads the files even if they have not changed, so that a bad one is an error every time. Blocks on the disk.
    pub fn force_reload(&self) -> Result<(), ConfigError> {
        self.config.read_files(true).map(drop)
    }

    #[must_use]
    pub const fn client_auth(&self) -> ClientAuth {
        self.client_auth
    }

    /// The principal of a client with this subject.
    pub fn principal_of(&self, subject: &str) -> Result<Principal, NoMatchingRule> {
        self.rules.principal(subject)
    }

    /// The subject of the listener's current certificate.
    #[must_use]
    pub fn subject(&self) -> String {
        self.config.current().stores.own().map(|own| own.subject.clone()).unwrap_or_default()
    }

    /// The names in the listener's current certificate.
    #[must_use]
    pub fn names(&self) -> Names {
        let current = self.config.current();
        current.stores.identity.as_ref().and_then(|identity| Names::of(identity.cert.first()?)).unwrap_or_default()
    }

    /// The certificates in use with their expiry times: the listener's own, its issuers, then the trusted ones.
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

    /// A warning to log if clients that connect to the advertised `host` will refuse the certificate.
    #[must_use]
    pub fn missing_name_warning(&self, host: &str) -> Option<String> {
        let current = self.config.current();
        let leaf = current.stores.identity.as_ref()?.cert.first()?;
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok()?;
        match ParsedCertificate::try_from(leaf) {
            Ok(parsed) => rustls::client::verify_server_name(&parsed, &name).err()?,
            Err(_) => host_name::verify(&certificate::parse(leaf)?, &name).err()?,
        };
        let kind = if matches!(name, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
        Some(format!(
            "the certificate {:?} has no subject alternative name for {host}, so clients that check host names will \
             refuse it; reissue it with subjectAltName={kind}:{}",
            self.subject(),
            name.to_str(),
        ))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Acceptor");
        fields.field("subject", &self.subject()).field("client_auth", &self.client_auth).finish_non_exhaustive()
    }
}

fn server_config(settings: &Settings, stores: &Stores, client_auth: ClientAuth) -> Result<ServerConfig, ConfigError> {
    let identity = stores.identity.clone().ok_or_else(|| {
        ConfigError("TLS needs ssl.keystore.location, or ssl.keystore.key and ssl.keystore.certificate.chain".into())
    })?;
    // Kafka falls back to the JVM's roots. Then anyone with a certificate from a public authority could log in.
    let verifier = match (client_auth, stores.trust.clone()) {
        (ClientAuth::None, _) => WebPkiClientVerifier::no_client_auth(),
        (_, Some(trust)) => Arc::new(ClientVerifier::new(trust, client_auth == ClientAuth::Required)),
        (ClientAuth::Requested, None) => {
            tracing::warn!("ssl.client.auth=requested has no effect without ssl.truststore.location");
            WebPkiClientVerifier::no_client_auth()
        }
        (ClientAuth::Required, None) => {
            return Err(ConfigError(
                "ssl.client.auth needs ssl.truststore.location or ssl.truststore.certificates; the system's roots do \
                 not identify clients unless you name their file there"
                    .into(),
            ));
        }
    };
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&settings.provider))
        .with_protocol_versions(&settings.versions)
        .map_err(|error| ConfigError(error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.ignore_client_order = true;
    // Kafka's connections are long-lived, and a resumed session would skip the check of an expired certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
