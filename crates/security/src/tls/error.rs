//! Errors of configuration and handshakes, in words that name the setting to change.

use std::io;

use rustls::{AlertDescription, CertificateError};

const REISSUE: &str = "reissue it with `printf 'basicConstraints=CA:FALSE\\nsubjectAltName=DNS:HOST\\n' > v3.ext && \
    openssl x509 -x509toreq -in cert.pem -signkey key.pem | \
    openssl x509 -req -CA ca.pem -CAkey ca.key -CAcreateserial -days 365 -extfile v3.ext -out new-cert.pem`";

/// A setting, or a store that it names, cannot be used. The message holds no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(super) String);

/// Why a TLS connection was not established.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The connection broke. Another attempt may succeed.
    #[error("the connection ended during the TLS handshake: {0}")]
    Io(io::Error),
    /// One side refused the other. Another attempt with the same settings fails too.
    #[error("the TLS handshake failed: {0}")]
    Refused(String),
}

impl HandshakeError {
    /// The refusal behind an I/O error of a TLS stream, if there is one. In TLS 1.3 a client learns only from its first
    /// read that the server refused its certificate.
    #[must_use]
    pub fn refusal_in(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().map(|error| Self::Refused(explain(error)))
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::refusal_in(&error).unwrap_or(Self::Io(error))
    }
}

fn explain(error: &rustls::Error) -> String {
    use rustls::Error;
    match error {
        Error::InvalidCertificate(error) => explain_certificate(error),
        Error::AlertReceived(alert) => explain_alert(*alert),
        Error::NoCertificatesPresented => "the client sent no certificate, and ssl.client.auth is required".to_owned(),
        Error::InvalidMessage(detail) => {
            format!("the peer does not speak TLS ({detail:?}); check security.protocol and the port")
        }
        Error::PeerIncompatible(detail) => format!(
            "the peer shares no TLS version or cipher suite with this side ({detail:?}); check ssl.enabled.protocols \
             and ssl.cipher.suites"
        ),
        other => other.to_string(),
    }
}

fn explain_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the peer's certificate is not signed by a trusted authority; add it or its issuer's certificate to the \
             trust store (ssl.truststore.location). An issuer needs CA:TRUE, or must be self-signed version 1"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "the peer's certificate is not valid for {}: it names [{}]; reissue it with that subject \
             alternative name, or set ssl.endpoint.identification.algorithm to an empty value",
            expected.to_str(),
            presented.join(", ").escape_debug().to_string().replace("\\\"", ""),
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the peer's certificate lacks a usage: a server needs serverAuth, and a client or a node needs clientAuth, \
             which public authorities omit"
                .to_owned()
        }
        // rustls passes these on from its verifier without a variant of its own.
        CertificateError::Other(other) => match format!("{:?}", other.0).as_str() {
            "UnsupportedCertVersion" => {
                "a certificate of the peer's chain is not X.509 version 3; add it to the trust store".to_owned()
            }
            "CaUsedAsEndEntity" => {
                format!("the certificate is that of an authority (CA:TRUE); add it to the trust store, or {REISSUE}")
            }
            reason => format!("the certificate is refused ({reason}); {REISSUE}"),
        },
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            format!("the certificate is signed with an unsupported algorithm, such as SHA-1, DSA or P-521; {REISSUE}")
        }
        other => format!("the certificate is refused: {other}"),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let cause = match alert {
        AlertDescription::CertificateRequired => "the peer requires a client certificate; set ssl.keystore.location",
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "the peer does not trust the authority that signed this side's certificate"
        }
        AlertDescription::CertificateExpired => "the peer finds this side's certificate expired or not yet valid",
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            "the peer refused this side's certificate; its log says why"
        }
        AlertDescription::UnsupportedCertificate => {
            "the peer refused this side's certificate, which may lack the usage clientAuth or serverAuth; its log says why"
        }
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            "the peer refused the handshake; check ssl.enabled.protocols, ssl.cipher.suites and the client certificate"
        }
        _ => "the peer refused the handshake",
    };
    format!("{cause} (alert {alert:?})")
}
