//! Decides whether a peer's certificate is trusted.
//!
//! rustls verifies every chain, with two exceptions that Java accepts and rustls does not:
//! - a certificate that is itself in the trust store;
//! - an X.509 version 1 certificate that a trusted authority signed directly. It has no extensions to check.
//!
//! For those, libraries check the signature and the dates, and [`host_name`] checks the name.
//!
//! Invariant: no other module decides on trust, and a trusted leaf issues nothing.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use pkcs8::der::Decode as _;
use pkcs8::der::asn1::AnyRef;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use super::{certificate, host_name};

/// Java refuses handshake messages above 32 KiB.
const MAX_ISSUER_NAMES_BYTES: usize = 30_000;

/// The content of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    /// The certificates that may issue others.
    pub authorities: Arc<RootCertStore>,
    /// The names by which a client chooses its certificate. Without any, it may send any.
    pub issuer_names: Vec<DistinguishedName>,
    certificates: HashSet<Vec<u8>>,
}

impl Trust {
    /// Skips corrupt certificates.
    pub fn new(certificates: &[CertificateDer<'_>]) -> Self {
        let mut authorities = RootCertStore::empty();
        let mut names = Vec::new();
        let mut trusted = HashSet::new();
        for der in certificates {
            let Some(parsed) = certificate::parse(der) else { continue };
            let is_authority = may_issue(&parsed) && authorities.add(der.clone()).is_ok();
            names.push(if is_authority { parsed.subject() } else { parsed.issuer() }.as_raw().to_vec());
            trusted.insert(der.to_vec());
        }
        names.sort();
        names.dedup();
        if names.iter().map(|name| name.len() + 2).sum::<usize>() > MAX_ISSUER_NAMES_BYTES {
            names.clear();
        }
        let issuer_names = names.into_iter().map(DistinguishedName::from).collect();
        Self { authorities: Arc::new(authorities), issuer_names, certificates: trusted }
    }

    /// The system's root certificates, if it has any.
    pub fn system() -> Option<Arc<Self>> {
        static SYSTEM: LazyLock<Arc<Trust>> =
            LazyLock::new(|| Arc::new(Trust::new(&rustls_native_certs::load_native_certs().certs)));
        (!SYSTEM.is_empty()).then(|| Arc::clone(&SYSTEM))
    }

    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    pub fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.contains(certificate.as_ref())
    }

    /// Checks a server's chain, and its name if one is given.
    pub fn verify_server(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: Option<&ServerName<'_>>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        if let Some(verified) = self.verify_exception(leaf, now, algorithms)? {
            return name.map_or(Ok(()), |name| host_name::verify(&verified, name));
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.authorities, intermediates, now, algorithms.all)?;
        name.map_or(Ok(()), |name| verify_server_name(&parsed, name))
    }

    /// Returns the certificate if it is one of the two exceptions and valid, and `None` if rustls must decide.
    pub fn verify_exception<'a>(
        &self,
        leaf: &'a CertificateDer<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<Option<X509Certificate<'a>>, Error> {
        let Some(parsed) = certificate::parse(leaf) else { return Ok(None) };
        if !self.contains(leaf) {
            if parsed.version() != X509Version::V1 {
                return Ok(None);
            }
            self.verify_version_1(leaf, &parsed, algorithms)?;
        }
        let now = i64::try_from(now.as_secs()).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
        match now.ok_or(Error::FailedToGetCurrentTime)? {
            now if parsed.validity().is_valid_at(now) => Ok(Some(parsed)),
            now if now < parsed.validity().not_before => Err(CertificateError::NotValidYet.into()),
            _ => Err(CertificateError::Expired.into()),
        }
    }

    fn verify_version_1(
        &self,
        der: &[u8],
        leaf: &X509Certificate<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        let parts = Vec::<AnyRef<'_>>::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        let [_, algorithm_id, _] = parts[..] else { return Err(CertificateError::BadEncoding) };
        let signature = &leaf.signature_value;
        if !leaf.extensions().is_empty() || leaf.signature != leaf.signature_algorithm || signature.unused_bits != 0 {
            return Err(CertificateError::BadEncoding);
        }
        let candidates: Vec<_> =
            algorithms.all.iter().filter(|known| known.signature_alg_id().as_ref() == algorithm_id.value()).collect();
        if candidates.is_empty() {
            return Err(CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: algorithm_id.value().to_vec(),
                supported_algorithms: algorithms.all.iter().map(|known| known.signature_alg_id()).collect(),
            });
        }
        let issuer = AnyRef::from_der(leaf.issuer().as_raw()).map_err(|_| CertificateError::BadEncoding)?;
        // Nothing here enforces name constraints, so an authority that has them is not used.
        let mut issuers = (self.authorities.roots.iter())
            .filter(|authority| authority.subject.as_ref() == issuer.value() && authority.name_constraints.is_none());
        let is_signed = issuers.any(|authority| {
            RawPublicKeyEntity::try_from(&webpki::spki_for_anchor(authority)).is_ok_and(|key| {
                let signed = leaf.tbs_certificate.as_ref();
                candidates.iter().any(|algorithm| key.verify_signature(**algorithm, signed, &signature.data).is_ok())
            })
        });
        if is_signed { Ok(()) } else { Err(CertificateError::UnknownIssuer) }
    }
}

/// rustls lets any trusted certificate issue others. Then the owner of a trusted client certificate could make one with
/// any subject. As in Java, version 3 needs `CA:TRUE` and a key usage that allows it. Version 1 cannot say so, and counts
/// only if it is self-issued.
fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    if certificate.version() == X509Version::V1 {
        return certificate.subject().as_raw() == certificate.issuer().as_raw();
    }
    certificate.is_ca()
        && certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}
