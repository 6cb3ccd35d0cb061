//! TLS on rustls, configured by Kafka's `ssl.*` settings.
//!
//! An [`Acceptor`] serves one listener and a [`Connector`] opens connections. Both read key stores and trust stores in
//! PEM, PKCS12 or JKS form, and pick up changed files. Neither limits the time of a handshake: the caller does.
//! rustls verifies certificates, except for two kinds that Java accepts and rustls does not; see `trust`.
//!
//! Invariant: a store that fails to reload never replaces the current one.

mod acceptor;
mod authority;
mod between_brokers;
mod certificate;
mod connector;
mod error;
mod host_name;
mod mapping;
mod names;
mod provided;
mod reload;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod trust;
mod usage;
mod verifier;

pub use acceptor::{Accepted, Acceptor, ClientAuth, Hello};
pub use authority::{AuthorityChain, CertificateAuthority, Issued};
pub use certificate::{CertificateInfo, DatedCertificate, StoreKind};
pub use connector::Connector;
pub use error::{ConfigError, HandshakeError};
pub use mapping::NoMatchingRule;
pub use names::Names;
pub use provided::follow_provider;
pub use settings::SETTING_NAMES;
pub(crate) use store::private_key_in;
pub use tokio_rustls::client::TlsStream as ClientStream;
pub use tokio_rustls::server::TlsStream as ServerStream;
pub use verifier::ServerVerifier;

/// Returns the value of a setting such as `ssl.keystore.location`, or `None` if it is not set. The caller resolves
/// listener prefixes. An empty value counts as not set, except for `ssl.endpoint.identification.algorithm`.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The cryptography behind every TLS connection: ring's.
#[must_use]
#[allow(deprecated, reason = "rustls deprecates this provider only for its lack of post-quantum key exchange")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
