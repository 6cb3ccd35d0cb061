//! Handshakes in memory. `tests/security` covers the stores that keytool and OpenSSL write.

mod exceptions;
mod java_peer;
mod patterns;

use std::os::unix::fs::symlink;

use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use vltava_host::fs;

use super::*;

type Pairs<'a> = [(&'a str, &'a str)];

/// Later pairs win.
fn lookup<'a>(pairs: &'a Pairs<'a>) -> impl Fn(&str) -> Option<String> + 'a {
    |name| pairs.iter().rev().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
}

fn identity(issued: &Issued) -> [(&str, &str); 2] {
    [("ssl.keystore.key", &issued.key_pem), ("ssl.keystore.certificate.chain", &issued.certificate_pem)]
}

struct Fixture {
    authority: CertificateAuthority,
    trusted: String,
    server: Issued,
}

impl Fixture {
    fn new() -> Self {
        let authority = CertificateAuthority::generate("authority").unwrap();
        let server = authority.issue("server", &["localhost", "::1"]).unwrap();
        Self { trusted: authority.certificate_pem(), authority, server }
    }

    fn try_acceptor(&self, more: &Pairs<'_>) -> Result<Acceptor, ConfigError> {
        let pairs = [&identity(&self.server)[..], &[("ssl.truststore.certificates", &self.trusted)], more].concat();
        Acceptor::new(&lookup(&pairs))
    }

    fn acceptor(&self, more: &Pairs<'_>) -> Acceptor {
        self.try_acceptor(more).unwrap()
    }

    fn connector(&self, more: &Pairs<'_>) -> Connector {
        Connector::new(&lookup(&[&[("ssl.truststore.certificates", self.trusted.as_str())], more].concat())).unwrap()
    }
}

/// The principal that the server sends to the client, or the client's error.
async fn check(acceptor: &Acceptor, connector: &Connector, host: &str) -> String {
    let (near, far) = tokio::io::duplex(1 << 16);
    let server = async {
        if let Ok(mut accepted) = acceptor.accept(far).await {
            let text = accepted.principal.map_or_else(|error| error.to_string(), |principal| principal.to_string());
            accepted.stream.write_all(text.as_bytes()).await.unwrap();
            accepted.stream.shutdown().await.unwrap();
        }
    };
    let client = async {
        let mut text = String::new();
        connector.connect(host, near).await?.read_to_string(&mut text).await?;
        Ok::<_, HandshakeError>(text)
    };
    tokio::join!(server, client).1.unwrap_or_else(|error| error.to_string())
}

#[track_caller]
fn assert_contains(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[tokio::test]
async fn client_auth_decides_admission_and_the_principal() {
    let fixture = Fixture::new();
    let alice = fixture.connector(&identity(&fixture.authority.issue("alice", &[]).unwrap()));
    let stranger = fixture.connector(&identity(&Fixture::new().authority.issue("alice", &[]).unwrap()));
    let anonymous = fixture.connector(&[]);
    for (client_auth, expected) in [
        ("none", ["User:ANONYMOUS", "User:ANONYMOUS", "User:ANONYMOUS"]),
        ("requested", ["User:CN=alice", "does not trust", "User:ANONYMOUS"]),
        ("required", ["User:CN=alice", "does not trust", "requires a client certificate"]),
    ] {
        let acceptor = fixture.acceptor(&[("ssl.client.auth", client_auth)]);
        for (connector, expected) in [&alice, &stranger, &anonymous].into_iter().zip(expected) {
            assert_contains(check(&acceptor, connector, "localhost").await, expected);
        }
    }
}

#[tokio::test]
async fn without_a_trust_store_a_requested_certificate_gives_no_identity() {
    let fixture = Fixture::new();
    let acceptor = fixture.acceptor(&[("ssl.truststore.certificates", ""), ("ssl.client.auth", "requested")]);
    let alice = fixture.connector(&identity(&fixture.authority.issue("alice", &[]).unwrap()));
    assert_eq!(check(&acceptor, &alice, "localhost").await, "User:ANONYMOUS");
}

#[tokio::test]
async fn without_the_name_check_the_chain_is_still_checked() {
    let fixture = Fixture::new();
    let acceptor = fixture.acceptor(&[]);
    assert_eq!(check(&acceptor, &fixture.connector(&[]), "[::1]").await, "User:ANONYMOUS");
    assert_contains(check(&acceptor, &fixture.connector(&[]), "other").await, "is not valid for other");
    for version in ["TLSv1.2", "TLSv1.3"] {
        let unchecked = [("ssl.endpoint.identification.algorithm", ""), ("ssl.enabled.protocols", version)];
        assert_eq!(check(&acceptor, &fixture.connector(&unchecked), "other").await, "User:ANONYMOUS");
        assert_contains(check(&acceptor, &Fixture::new().connector(&unchecked), "other").await, "trusted authority");
    }
    assert_eq!(acceptor.missing_name_warning("localhost"), None);
    assert_contains(acceptor.missing_name_warning("127.0.0.1").unwrap(), "subjectAltName=IP:127.0.0.1");
}

#[tokio::test]
async fn subjects_have_the_form_of_java() {
    let fixture = Fixture::new();
    let mut parameters = CertificateParams::default();
    let mut name = DistinguishedName::new();
    name.push(DnType::CountryName, "CZ");
    name.push(DnType::OrganizationName, " Říční, a+b=c ");
    name.push(DnType::CommonName, DnValue::BmpString("žofie".try_into().unwrap()));
    name.push(DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]), DnValue::Ia5String("a@b".try_into().unwrap()));
    parameters.distinguished_name = name;
    let connector = fixture.connector(&identity(&fixture.authority.sign(parameters).unwrap()));
    for (rules, expected) in [
        ("DEFAULT", r"User:1.2.840.113549.1.9.1=#1603614062,CN=žofie,O=\ Říční\, a\+b\=c\ ,C=CZ"),
        ("RULE:.*CN=([^,]*).*/$1/U", "User:ŽOFIE"),
        ("RULE:CN=x/x/", "no rule of ssl.principal.mapping.rules matches"),
    ] {
        let acceptor = fixture.acceptor(&[("ssl.client.auth", "required"), ("ssl.principal.mapping.rules", rules)]);
        assert_contains(check(&acceptor, &connector, "localhost").await, expected);
    }
}

#[tokio::test]
async fn versions_and_cipher_suites_restrict_the_handshake() {
    let fixture = Fixture::new();
    let aes = ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384");
    for (server, client, expected) in [
        (("ssl.enabled.protocols", "TLSv1.2, TLSv1.1"), ("ssl.protocol", "TLSv1.3"), "User:"),
        (("ssl.enabled.protocols", "TLSv1.3"), ("ssl.protocol", "TLSv1.2"), "refused the handshake"),
        (aes, aes, "User:"),
        (("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"), aes, "User:"),
        (("ssl.provider", "Conscrypt"), ("ssl.protocol", "TLSv1.1"), "User:"),
        (aes, ("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256"), "refused the handshake"),
    ] {
        assert_contains(
            check(&fixture.acceptor(&[server]), &fixture.connector(&[client]), "localhost").await,
            expected,
        );
    }
}

#[test]
fn inline_pem_needs_no_line_breaks() {
    let fixture = Fixture::new();
    for separator in ["", " ", "\\n", " \r\n"] {
        let key = fixture.server.key_pem.replace('\n', separator);
        assert_eq!(fixture.acceptor(&[("ssl.keystore.key", &key)]).subject(), "CN=server");
    }
}

#[test]
fn wrong_settings_name_their_cause_and_no_secret() {
    let fixture = Fixture::new();
    let key = fixture.server.key_pem.as_str();
    let other_key = fixture.authority.key_pem();
    let cases: &[(&Pairs<'_>, &str)] = &[
        (&[("ssl.keystore.key", "")], "must be set together"),
        (&[("ssl.keystore.key", ""), ("ssl.keystore.certificate.chain", "")], "TLS needs ssl.keystore.location"),
        (&[("ssl.keystore.key", &other_key)], "does not belong to the certificate"),
        (&[("ssl.keystore.key", &key[..100])], "has no END line"),
        (&[("ssl.keystore.key", &fixture.trusted)], "holds no private key"),
        (&[("ssl.keystore.location", "a.p12")], "are both set"),
        (&[("ssl.truststore.certificates", key)], "holds no certificate"),
        (&[("ssl.truststore.certificates", "text")], "not in PEM, PKCS12 or JKS format"),
        (&[("ssl.truststore.certificates", ""), ("ssl.truststore.location", key)], "takes a path"),
        (&[("ssl.truststore.certificates", ""), ("ssl.truststore.location", "absent")], "absent: No such file"),
        (&[("ssl.truststore.certificates", ""), ("ssl.client.auth", "required")], "needs ssl.truststore.location"),
        (&[("ssl.client.auth", "yes")], "use required, requested or none"),
        (&[("ssl.enabled.protocols", "TLSv1")], "must list TLSv1.2 or TLSv1.3"),
        (&[("ssl.cipher.suites", "AES128-SHA")], "choose from TLS_AES_256_GCM_SHA384"),
        (&[("ssl.provider", "BCFIPS")], "not FIPS certified"),
        (&[("ssl.keystore.type", "PKCS11")], "ssl.keystore.type=PKCS11 is not supported"),
    ];
    for (pairs, cause) in cases {
        let error = fixture.try_acceptor(pairs).unwrap_err().to_string();
        assert_contains(&error, cause);
        assert!(!error.contains(&key[30..60]), "{error}");
    }
}

#[tokio::test]
async fn changed_files_are_loaded_and_bad_ones_change_nothing() {
    let fixture = Fixture::new();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keystore.pem");
    let mut version = 0;
    // Swaps a symbolic link, as Kubernetes does.
    let mut publish = |content: &str| {
        version += 1;
        let file = directory.path().join(version.to_string());
        let link = directory.path().join("link");
        fs::write(&file, content).unwrap();
        symlink(file, &link).unwrap();
        fs::rename(link, &path).unwrap();
    };
    let store = |name| fixture.authority.issue(name, &["localhost"]).unwrap().key_store_pem();
    publish(&store("first"));
    let file = [("ssl.keystore.location", path.to_str().unwrap())];
    let no_inline = [("ssl.keystore.key", ""), ("ssl.keystore.certificate.chain", "")];
    let acceptor = fixture.acceptor(&[&file[..], &no_inline, &[("ssl.client.auth", "required")]].concat());
    let connector = fixture.connector(&file);
    assert_eq!(acceptor.reload(), Ok(false));

    let mut expired = CertificateParams::default();
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let expired = fixture.authority.sign(expired).unwrap().key_store_pem();
    for (content, cause) in [(&store("cut")[..400], "has no END line"), (&expired, "has expired")] {
        publish(content);
        assert_contains(acceptor.reload().unwrap_err(), cause);
        assert_eq!(acceptor.reload(), Ok(false));
        assert_eq!(check(&acceptor, &connector, "localhost").await, "User:CN=first");
    }

    publish(&store("second"));
    assert_eq!(acceptor.reload(), Ok(true));
    assert_eq!(check(&acceptor, &connector, "localhost").await, "User:CN=second");
    let certificates = acceptor.certificates();
    let listed: Vec<_> = certificates.iter().map(|info| (info.store, info.subject.as_str())).collect();
    assert_eq!(listed, [(StoreKind::KeyStore, "CN=second"), (StoreKind::TrustStore, "CN=authority")]);
    assert_eq!((certificates[0].expires_at.0 - vltava_host::clock::now().0 + 3_600_000) / 86_400_000, 3650);
}

#[tokio::test]
async fn provided_pem_follows_a_new_authority_and_a_mismatched_pair_changes_nothing() {
    const SETTINGS: [&str; 3] = ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates"];
    let directory = tempfile::tempdir().unwrap();
    let publish = |fixture: &Fixture, count| {
        let texts = [&fixture.server.key_pem, &fixture.server.certificate_pem, &fixture.trusted];
        for (name, text) in SETTINGS.iter().zip(texts).take(count) {
            fs::write(directory.path().join(name), text).unwrap();
        }
    };
    let old = Fixture::new();
    let new = Fixture::new();
    publish(&old, 3);
    let values = SETTINGS.map(|name| {
        let path = directory.path().join(name);
        let read = move || fs::read_to_string(&path).map_err(|error| error.to_string());
        follow_provider(name, "${reference}", read().unwrap(), read)
    });
    let pairs: Vec<_> = SETTINGS.into_iter().zip(values.iter().map(String::as_str)).collect();
    let acceptor = old.acceptor(&pairs);
    let connector = old.connector(&pairs);

    publish(&new, 1);
    assert_contains(acceptor.reload().unwrap_err(), "does not belong to the certificate");
    assert_eq!(check(&acceptor, &connector, "localhost").await, "User:ANONYMOUS");
    assert!(acceptor.reload_failure().is_some() && connector.reload_failure().is_some());

    publish(&new, 3);
    assert_eq!((acceptor.reload(), acceptor.reload_failure()), (Ok(true), None));
    for connector in [&connector, &new.connector(&[]), &old.connector(&pairs)] {
        assert_eq!(check(&acceptor, connector, "localhost").await, "User:ANONYMOUS");
    }
    assert_eq!(connector.reloads(), 1);
    assert_eq!(Vec::from_iter(acceptor.names().alternatives), ["DNS:localhost", "IP:::1"]);
}
