//! Generates or loads a certificate authority, and issues certificates with it.

mod chain;
mod signature;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod,
    KeyPair, KeyUsagePurpose,
};
use rustls::sign::SigningKey;
use vltava_host::clock;
use vltava_types::TimestampMs;

use super::{ConfigError, crypto_provider, private_key_in, verifier};
pub use chain::AuthorityChain;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const VALID_DAYS: u32 = 3650;

/// An authority with its key. The certificates that it issues have ECDSA P-256 keys.
pub struct CertificateAuthority {
    chain: AuthorityChain,
    key: Arc<dyn SigningKey>,
    key_pem: String,
}

/// A certificate and its unencrypted PKCS#8 key.
pub struct Issued {
    /// Any intermediate authorities follow the certificate.
    pub certificate_pem: String,
    pub key_pem: String,
}

impl CertificateAuthority {
    /// A self-signed authority with an ECDSA P-256 key, valid for ten years.
    pub fn generate(common_name: &str) -> Result<Self, ConfigError> {
        let mut parameters = parameters(common_name, &[], VALID_DAYS)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = parameters.self_signed(&key).map_err(failed)?;
        Self::load(AuthorityChain(vec![certificate.der().clone()]), &key.serialize_pem(), None)
    }

    /// An existing authority. `password` decrypts its key.
    pub fn load(chain: AuthorityChain, key_pem: &str, password: Option<&str>) -> Result<Self, ConfigError> {
        let refuse = |problem: &str| ConfigError(problem.to_owned());
        let key = private_key_in(key_pem, password, "the key's password").map_err(ConfigError)?;
        let key = crypto_provider().key_provider.load_private_key(key).map_err(|_| {
            refuse("the key is not supported; use RSA with 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519")
        })?;
        if key.public_key() != verifier::public_key(&chain.0[0]).ok() {
            return Err(refuse("the key does not belong to the authority's first certificate"));
        }
        let signer = chain.signer();
        let forbids_signing = matches!(signer.key_usage(), Ok(Some(usage)) if !usage.value.key_cert_sign());
        let is_version_1 = signer.extensions().is_empty();
        if forbids_signing || !(signer.is_ca() || is_version_1) {
            return Err(refuse("the certificate is not an authority's: it needs CA:TRUE and the usage keyCertSign"));
        }
        drop(signer);
        if chain.expires_at() <= clock::now() {
            return Err(refuse("the authority has expired"));
        }
        Ok(Self { chain, key, key_pem: key_pem.to_owned() })
    }

    #[must_use]
    pub fn chain(&self) -> &AuthorityChain {
        &self.chain
    }

    /// The content of a PEM trust store.
    #[must_use]
    pub fn certificate_pem(&self) -> String {
        self.chain.root_pem()
    }

    #[must_use]
    pub fn key_pem(&self) -> String {
        self.key_pem.clone()
    }

    /// As [`Self::issue_for_node`], for ten years.
    pub fn issue(&self, common_name: &str, hosts: &[&str]) -> Result<Issued, ConfigError> {
        self.issue_for_node(common_name, hosts, VALID_DAYS)
    }

    /// A certificate for servers and clients with the subject `CN=common_name`. `hosts` are DNS names and IP addresses.
    /// It expires after `days`, or with the authority.
    pub fn issue_for_node(&self, common_name: &str, hosts: &[&str], days: u32) -> Result<Issued, ConfigError> {
        self.verified(self.sign(parameters(common_name, hosts, days)?)?, true)
    }

    /// A certificate that no server can use. It expires after `days`, or with the authority.
    pub fn issue_for_client(&self, common_name: &str, days: u32) -> Result<Issued, ConfigError> {
        let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.verified(self.sign_for(usages, parameters(common_name, &[], days)?)?, false)
    }

    pub(super) fn sign(&self, parameters: CertificateParams) -> Result<Issued, ConfigError> {
        self.sign_for(vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth], parameters)
    }

    fn sign_for(
        &self,
        usages: Vec<ExtendedKeyUsagePurpose>,
        mut parameters: CertificateParams,
    ) -> Result<Issued, ConfigError> {
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = usages;
        let last_valid = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(self.chain.expires_at());
        parameters.not_after = parameters.not_after.min(last_valid);

        let signer = self.chain.signer();
        let mut issuer = CertificateParams::default();
        if let Some(identifier) = chain::key_identifier(&signer) {
            issuer.key_identifier_method = KeyIdMethod::PreSpecified(identifier);
            parameters.use_authority_key_identifier_extension = true;
        }
        let key = KeyPair::generate().map_err(failed)?;
        let draft = parameters.signed_by(&key, &Issuer::new(issuer, &key)).map_err(failed)?;
        let certificate = signature::sign(draft.der(), signer.subject().as_raw(), &*self.key)
            .ok_or_else(|| failed("the authority's key does not sign"))?;

        let mut certificate_pem = chain::pem(&certificate);
        certificate_pem.extend(self.chain.intermediates().iter().map(|der| chain::pem(der)));
        Ok(Issued { certificate_pem, key_pem: key.serialize_pem() })
    }

    /// A loaded authority may have a broken chain, or constraints on names and usages.
    fn verified(&self, issued: Issued, is_server: bool) -> Result<Issued, ConfigError> {
        let certificates = chain::certificates_in(&issued.certificate_pem)?;
        match self.chain.verify(&certificates[0], is_server, clock::now()) {
            Ok(()) => Ok(issued),
            Err(error) => Err(ConfigError(format!(
                "nodes would refuse this authority's certificate ({error}); check the order of the authority's chain, \
                 and that it allows the host's name, serverAuth and clientAuth"
            ))),
        }
    }
}

impl Issued {
    /// The content of a PEM key store.
    #[must_use]
    pub fn key_store_pem(&self) -> String {
        format!("{}{}", self.key_pem, self.certificate_pem)
    }

    /// The content of a PKCS12 key store.
    pub fn key_store_pkcs12(&self, password: &str) -> Result<Vec<u8>, ConfigError> {
        const ALIAS: &str = "vltava";
        let key = private_key_in(&self.key_pem, None, "the key's password").map_err(failed)?;
        let key = PrivateKey::from_der(key.secret_der()).map_err(failed)?;
        let mut certificates = Vec::new();
        for der in chain::certificates_in(&self.certificate_pem)? {
            certificates.push(Certificate::from_der(&der).map_err(failed)?);
        }
        let mut store = KeyStore::new();
        store.add_entry(ALIAS, KeyStoreEntry::PrivateKeyChain(PrivateKeyChain::new(ALIAS, key, certificates)));
        store.writer(password).write().map_err(failed)
    }
}

fn parameters(common_name: &str, hosts: &[&str], days: u32) -> Result<CertificateParams, ConfigError> {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(clock::now());
    // A peer's clock may be behind.
    parameters.not_before = now - DAY;
    parameters.not_after = now + DAY * days.min(VALID_DAYS);
    Ok(parameters)
}

fn since_epoch(time: TimestampMs) -> Duration {
    Duration::from_secs(time.0.unsigned_abs() / 1000)
}

fn failed(error: impl Display) -> ConfigError {
    ConfigError(format!("cannot generate a certificate: {error}"))
}
