//! TLS to the database.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use rustls::client::WantsClientCert;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ConfigBuilder};
use tokio_postgres_rustls::MakeRustlsConnect;
use vltava_security::tls::{ServerVerifier, crypto_provider};

/// Which server certificates are accepted.
pub(crate) enum Trust {
    /// PostgreSQL's `prefer` and `require` encrypt, but do not authenticate the server.
    Any,
    System,
    File(PathBuf),
}

impl Trust {
    pub(crate) fn connector(&self) -> anyhow::Result<MakeRustlsConnect> {
        Ok(MakeRustlsConnect::new(self.builder("sslrootcert in connection.url")?.with_no_client_auth()))
    }

    /// `setting` names the root certificates in errors.
    pub(crate) fn builder(&self, setting: &str) -> anyhow::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
        let verifier = match self {
            Self::Any => Some(ServerVerifier::unauthenticated()),
            Self::System => ServerVerifier::trusting(&rustls_native_certs::load_native_certs().certs),
            Self::File(path) => {
                let certificates: Vec<_> = CertificateDer::pem_file_iter(path)
                    .and_then(Iterator::collect)
                    .with_context(|| format!("cannot read sslrootcert {}", path.display()))?;
                ServerVerifier::trusting(&certificates)
            }
        };
        let verifier =
            verifier.with_context(|| format!("there is no root certificate; set {setting} to a PEM file"))?;
        Ok(ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier)))
    }
}
