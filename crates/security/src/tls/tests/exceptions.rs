//! Version 1 certificates and certificates in the trust store: each case for both sides and both TLS versions.
//! `tests/security/test_certificates.py` compares the decisions with Java's.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pkcs8::der::asn1::{AnyRef, BitStringRef};
use pkcs8::der::{Decode as _, Encode as _, Tag};
use rcgen::{BasicConstraints, GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints, SigningKey as _, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

/// A certificate and its key.
struct Party {
    parameters: CertificateParams,
    key: KeyPair,
    der: Vec<u8>,
}

fn named(common_name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters
}

fn authority(common_name: &str) -> CertificateParams {
    let mut parameters = named(common_name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

fn valid(from_year: i32, until_year: i32) -> CertificateParams {
    let mut parameters = named("localhost");
    (parameters.not_before, parameters.not_after) = (date_time_ymd(from_year, 1, 1), date_time_ymd(until_year, 1, 1));
    parameters
}

impl Party {
    fn version_3(parameters: CertificateParams, issuer: Option<&Self>) -> Self {
        let key = KeyPair::generate().unwrap();
        let (name, signer) = issuer.map_or((&parameters, &key), |issuer| (&issuer.parameters, &issuer.key));
        let der = parameters.signed_by(&key, &Issuer::from_params(name, signer)).unwrap().der().to_vec();
        Self { parameters, key, der }
    }

    /// Signs the fields from the serial number to the key again, without the version and the extensions.
    fn version_1(parameters: CertificateParams, issuer: Option<&Self>) -> Self {
        let mut party = Self::version_3(parameters, issuer);
        let parts = Vec::<AnyRef<'_>>::from_der(&party.der).unwrap();
        let signed = parts[0].decode_as::<Vec<AnyRef<'_>>>().unwrap()[1..7].to_vec().to_der().unwrap();
        let signature = issuer.unwrap_or(&party).key.sign(&signed).unwrap();
        let signature = BitStringRef::from_bytes(&signature).unwrap().to_der().unwrap();
        let content = [signed, parts[1].to_der().unwrap(), signature].concat();
        party.der = AnyRef::new(Tag::Sequence, &content).unwrap().to_der().unwrap();
        party
    }

    fn pem(&self) -> String {
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(&self.der))
    }
}

/// Whether `trusted` as the trust store admits a peer that presents `chain` and signs with its first member's key.
/// All four handshakes must agree.
async fn admits(trusted: &[&Party], chain: &[&Party]) -> bool {
    let own = CertificateAuthority::generate("own").unwrap().issue("own", &[]).unwrap();
    let trusted: String = trusted.iter().map(|party| party.pem()).collect();
    let pairs =
        [&identity(&own)[..], &[("ssl.truststore.certificates", &trusted), ("ssl.client.auth", "required")]].concat();
    let acceptor = Acceptor::new(&lookup(&pairs)).unwrap();
    let connector = Connector::new(&lookup(&pairs)).unwrap();
    let key =
        crypto_provider().key_provider.load_private_key(PrivateKeyDer::Pkcs8(chain[0].key.serialize_der().into()));
    let chain = chain.iter().map(|party| CertificateDer::from(party.der.clone())).collect();
    let peer = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap())));
    let mut results = Vec::new();
    for version in [&TLS12, &TLS13] {
        results.push(admits_client(&acceptor, &peer, version).await);
        results.push(admits_server(&connector, &peer, version).await);
    }
    assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
    results[0]
}

async fn admits_client(
    acceptor: &Acceptor,
    peer: &Arc<SingleCertAndKey>,
    version: &'static SupportedProtocolVersion,
) -> bool {
    let config = ClientConfig::builder_with_provider(crypto_provider().into())
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::unauthenticated()))
        .with_client_cert_resolver(peer.clone());
    let (near, far) = tokio::io::duplex(1 << 16);
    let client = TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), near);
    tokio::join!(acceptor.accept(far), client).0.is_ok()
}

async fn admits_server(
    connector: &Connector,
    peer: &Arc<SingleCertAndKey>,
    version: &'static SupportedProtocolVersion,
) -> bool {
    let config = ServerConfig::builder_with_provider(crypto_provider().into())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(peer.clone());
    let (near, far) = tokio::io::duplex(1 << 16);
    tokio::join!(connector.connect("localhost", near), TlsAcceptor::from(Arc::new(config)).accept(far)).0.is_ok()
}

#[tokio::test]
async fn a_version_1_leaf_needs_a_trusted_authoritys_signature() {
    for make in [Party::version_1, Party::version_3] {
        let root = make(authority("root"), None);
        let namesake = make(authority("root"), None);
        let leaf = Party::version_1(named("localhost"), Some(&root));
        assert!(admits(&[&root], &[&leaf]).await);
        assert!(admits(&[&namesake, &root], &[&leaf, &root]).await);
        assert!(!admits(&[&namesake], &[&leaf, &root]).await);
        assert!(!admits(&[&make(authority("other"), None)], &[&leaf, &root]).await);
        assert!(!admits(&[&root], &[&Party::version_1(named("localhost"), None)]).await);
    }
}

#[tokio::test]
async fn a_version_1_leaf_needs_a_direct_issuer_without_name_constraints() {
    let root = Party::version_3(authority("root"), None);
    let intermediate = Party::version_3(authority("intermediate"), Some(&root));
    let leaf = Party::version_1(named("localhost"), Some(&intermediate));
    assert!(!admits(&[&root], &[&leaf, &intermediate]).await);
    assert!(admits(&[&intermediate], &[&leaf]).await);

    let mut constrained = authority("root");
    let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".into())];
    constrained.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    let constrained = Party::version_3(constrained, None);
    assert!(!admits(&[&constrained], &[&Party::version_1(named("localhost"), Some(&constrained))]).await);
}

#[tokio::test]
async fn a_trusted_certificate_admits_only_itself() {
    let root = Party::version_3(authority("root"), None);
    for make in [Party::version_1, Party::version_3] {
        for (parameters, issuer) in [(named("localhost"), Some(&root)), (authority("localhost"), None)] {
            let listed = make(parameters.clone(), issuer);
            let namesake = make(parameters, issuer);
            assert!(admits(&[&listed], &[&listed]).await);
            assert!(!admits(&[&listed], &[&namesake, &listed]).await);
        }
    }
}

#[tokio::test]
async fn dates_are_checked() {
    let root = Party::version_3(authority("root"), None);
    for (parameters, expected) in [(valid(2000, 2001), false), (valid(2999, 3000), false), (valid(2000, 3000), true)] {
        let leaf = Party::version_1(parameters.clone(), Some(&root));
        assert_eq!(admits(&[&root], &[&leaf]).await, expected);
        let listed = Party::version_3(parameters, None);
        assert_eq!(admits(&[&listed], &[&listed]).await, expected);
    }
}

#[test]
fn no_byte_of_a_certificate_can_be_altered() {
    let root = Party::version_3(authority("root"), None);
    let listed = Party::version_3(named("listed"), None);
    let trust = trust::Trust::new(&[root.der.clone().into(), listed.der.clone().into()]);
    let algorithms = crypto_provider().signature_verification_algorithms;
    let now = rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_700_000_000));
    let is_accepted = |der: Vec<u8>| trust.verify_server(&der.into(), &[], None, now, &algorithms).is_ok();
    for der in [Party::version_1(named("localhost"), Some(&root)).der, listed.der] {
        assert!(is_accepted(der.clone()));
        assert!(!is_accepted([&der[..], &[0]].concat()));
        for position in 0..der.len() {
            let mut altered = der.clone();
            altered[position] ^= 1;
            assert!(!is_accepted(altered), "byte {position}");
        }
    }
}

#[tokio::test]
async fn a_leaf_cannot_issue_certificates() {
    let root = Party::version_3(authority("root"), None);
    let mut not_an_authority = named("client");
    not_an_authority.is_ca = IsCa::ExplicitNoCa;
    let mut signs_no_certificates = authority("client");
    signs_no_certificates.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature];
    for leaf in [
        Party::version_1(named("client"), Some(&root)),
        Party::version_3(not_an_authority, Some(&root)),
        Party::version_3(named("client"), None),
        Party::version_3(signs_no_certificates, None),
    ] {
        for make in [Party::version_1, Party::version_3] {
            let mut server = named("localhost");
            server.subject_alt_names = vec![rcgen::SanType::DnsName("localhost".try_into().unwrap())];
            let issued = make(server.clone(), Some(&leaf));
            assert!(!admits(&[&root], &[&issued, &leaf]).await);
            assert!(!admits(&[&root, &leaf], &[&issued, &leaf]).await);
            assert!(admits(&[&root, &leaf], &[&make(server, Some(&root))]).await);
        }
    }
}

#[tokio::test]
async fn the_peer_must_prove_that_it_has_the_key() {
    let root = Party::version_3(authority("root"), None);
    let signed = Party::version_1(named("localhost"), Some(&root));
    let listed = Party::version_3(named("localhost"), None);
    for leaf in [&signed, &listed] {
        let without_key =
            Party { parameters: named("localhost"), key: KeyPair::generate().unwrap(), der: leaf.der.clone() };
        assert!(admits(&[&root, &listed], &[leaf]).await);
        assert!(!admits(&[&root, &listed], &[&without_key]).await);
    }
}

#[tokio::test]
async fn the_common_name_counts_as_the_host_name() {
    let root = Party::version_3(authority("root"), None);
    let leaf = Party::version_1(named("*.example.com"), Some(&root));
    let key = leaf.key.serialize_pem();
    let chain = leaf.pem();
    let acceptor = Acceptor::new(&lookup(&[("ssl.keystore.key", &key), ("ssl.keystore.certificate.chain", &chain)]));
    let acceptor = acceptor.unwrap();
    for trusted in [root.pem(), leaf.pem()] {
        let connector = Connector::new(&lookup(&[("ssl.truststore.certificates", &trusted)])).unwrap();
        assert_eq!(check(&acceptor, &connector, "A.example.com").await, "User:ANONYMOUS");
        for host in ["example.com", "a.b.example.com", "a.example.org", "127.0.0.1"] {
            assert_contains(check(&acceptor, &connector, host).await, "is not valid for");
            assert!(acceptor.missing_name_warning(host).is_some());
        }
    }
    assert_eq!(acceptor.missing_name_warning("a.example.com"), None);
}
