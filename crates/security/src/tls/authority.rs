//! Generates a certificate authority and its certificates, for local clusters and tests.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};

use super::ConfigError;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const VALID_DAYS: u32 = 3650;

/// A self-signed authority. It and its certificates have ECDSA P-256 keys and are valid for ten years.
pub struct CertificateAuthority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its unencrypted PKCS#8 key.
pub struct Issued {
    pub certificate_pem: String,
    pub key_pem: String,
}

impl CertificateAuthority {
    pub fn generate(common_name: &str) -> Result<Self, ConfigError> {
        let mut parameters = parameters(common_name, &[])?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        CertifiedIssuer::self_signed(parameters, KeyPair::generate().map_err(failed)?).map(Self).map_err(failed)
    }

    /// The content of a PEM trust store.
    #[must_use]
    pub fn certificate_pem(&self) -> String {
        self.0.pem()
    }

    #[must_use]
    pub fn key_pem(&self) -> String {
        self.0.key().serialize_pem()
    }

    /// A certificate for servers and clients with the subject `CN=common_name`. `hosts` are DNS names and IP addresses.
    pub fn issue(&self, common_name: &str, hosts: &[&str]) -> Result<Issued, ConfigError> {
        self.sign(parameters(common_name, hosts)?)
    }

    pub(super) fn sign(&self, mut parameters: CertificateParams) -> Result<Issued, ConfigError> {
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = parameters.signed_by(&key, &self.0).map_err(failed)?;
        Ok(Issued { certificate_pem: certificate.pem(), key_pem: key.serialize_pem() })
    }
}

impl Issued {
    /// The content of a PEM key store.
    #[must_use]
    pub fn key_store_pem(&self) -> String {
        format!("{}{}", self.key_pem, self.certificate_pem)
    }
}

fn parameters(common_name: &str, hosts: &[&str]) -> Result<CertificateParams, ConfigError> {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    let since_epoch = Duration::from_secs(vltava_host::clock::now().0.unsigned_abs() / 1000);
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch;
    // A peer's clock may be behind.
    parameters.not_before = now - DAY;
    parameters.not_after = now + DAY * VALID_DAYS;
    Ok(parameters)
}

fn failed(error: rcgen::Error) -> ConfigError {
    ConfigError(format!("cannot generate a certificate: {error}"))
}
