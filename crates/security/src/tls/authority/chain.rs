//! The certificates of an authority, without its key.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use vltava_types::TimestampMs;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

use crate::tls::settings::Settings;
use crate::tls::trust::Trust;
use crate::tls::verifier::ClientVerifier;
use crate::tls::{ConfigError, certificate, crypto_provider, store};

const PEM_LINE_CHARACTERS: usize = 64;

/// The certificate of the authority that signs, followed by its issuers. Peers trust the last one.
///
/// Invariant: there is at least one certificate, and each can be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorityChain(pub(super) Vec<CertificateDer<'static>>);

impl AuthorityChain {
    /// Ignores a key in the text.
    pub fn from_pem(text: &str) -> Result<Self, ConfigError> {
        certificates_in(text).map(Self)
    }

    #[must_use]
    pub fn pem(&self) -> String {
        self.0.iter().map(|der| pem(der)).collect()
    }

    /// The content of a PEM trust store.
    #[must_use]
    pub fn root_pem(&self) -> String {
        pem(self.root())
    }

    /// When the first of the certificates expires.
    #[must_use]
    pub fn expires_at(&self) -> TimestampMs {
        let seconds = self.parsed().map(|certificate| certificate.validity().not_after.timestamp()).min();
        TimestampMs(seconds.unwrap_or_default().saturating_mul(1000))
    }

    /// Whether a PEM key store has a certificate from this authority that is valid at `now`.
    #[must_use]
    pub fn has_issued(&self, key_store: &str, now: TimestampMs) -> bool {
        let Ok(chain) = certificates_in(key_store) else { return false };
        let signer = Self(vec![self.0[0].clone()]);
        chain[1..] == *self.intermediates() && signer.verify(&chain[0], false, now).is_ok()
    }

    /// Why some clients will refuse what this authority issues.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        if !self.ends_in_root() {
            return Some("the authority's file lacks the root certificate, which Node.js and librdkafka need");
        }
        let is_strict = |certificate: X509Certificate<'_>| {
            let has_key_usage = matches!(certificate.key_usage(), Ok(Some(_)));
            let has_constraints = matches!(certificate.basic_constraints(), Ok(Some(extension)) if extension.critical);
            has_key_usage && has_constraints && key_identifier(&certificate).is_some()
        };
        if !self.parsed().all(is_strict) {
            return Some(
                "the authority lacks a key usage, a key identifier or critical basic constraints, which Python 3.13 needs",
            );
        }
        None
    }

    /// Checks a certificate as a node would.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        is_server: bool,
        now: TimestampMs,
    ) -> Result<(), rustls::Error> {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0.unsigned_abs()));
        let trust = Arc::new(Trust::new(std::slice::from_ref(self.root())));
        if is_server {
            let algorithms = crypto_provider().signature_verification_algorithms;
            trust.verify_server(leaf, self.intermediates(), None, now, &algorithms)?;
        }
        ClientVerifier::new(trust, true).verify_client_cert(leaf, self.intermediates(), now).map(drop)
    }

    /// The certificates that follow an issued one in a key store.
    pub(super) fn intermediates(&self) -> &[CertificateDer<'static>] {
        if self.ends_in_root() { &self.0[..self.0.len() - 1] } else { &self.0 }
    }

    pub(super) fn signer(&self) -> X509Certificate<'_> {
        self.parsed().next().expect("a chain has a certificate")
    }

    fn root(&self) -> &CertificateDer<'static> {
        self.0.last().expect("a chain has a certificate")
    }

    fn ends_in_root(&self) -> bool {
        certificate::parse(self.root()).is_some_and(|last| last.subject().as_raw() == last.issuer().as_raw())
    }

    fn parsed(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.0.iter().filter_map(|der| certificate::parse(der))
    }
}

pub(super) fn key_identifier(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
        _ => None,
    })
}

/// Returns at least one certificate.
pub(super) fn certificates_in(text: &str) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    store::trusted(text.as_bytes(), &Settings::read(&|_| None)?).map_err(ConfigError)
}

pub(super) fn pem(certificate: &[u8]) -> String {
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in certificate.chunks(PEM_LINE_CHARACTERS / 4 * 3) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text + "-----END CERTIFICATE-----\n"
}
