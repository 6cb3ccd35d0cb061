//! PEM text as Kafka accepts it. Inline settings have lost their line breaks, which strict parsers require.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs8::der::Decode as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::pkcs12;

const BEGIN: &str = "-----BEGIN ";
const CONVERT: &str = "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in key.pem -out new-key.pem`";

/// The sections of a PEM text, as labels and undecoded bodies.
pub(super) struct Pem(Vec<(String, String)>);

impl Pem {
    /// `None` if the bytes are not PEM.
    pub fn parse(bytes: &[u8]) -> Option<Result<Self, String>> {
        // PEM is ASCII, so this also removes byte order marks and decodes UTF-16.
        let text: String = bytes.iter().filter(|byte| (1..128).contains(*byte)).copied().map(char::from).collect();
        text.contains(BEGIN).then(|| text.split(BEGIN).skip(1).map(section).collect::<Result<_, _>>().map(Self))
    }

    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let sections = self.0.iter().filter(|(label, _)| label == "CERTIFICATE" || label == "X509 CERTIFICATE");
        sections.map(|(label, body)| decode(label, body).map(CertificateDer::from)).collect()
    }

    pub fn private_key(&self, password: Option<&str>) -> Result<Option<PrivateKeyDer<'static>>, String> {
        let mut keys = self.0.iter().filter(|(label, _)| label.ends_with("PRIVATE KEY"));
        let Some((label, body)) = keys.next() else {
            return Ok(None);
        };
        if keys.next().is_some() {
            return Err("it holds more than one private key".into());
        }
        if body.contains("Proc-Type:") {
            return Err(format!("the private key has OpenSSL's traditional encryption; {CONVERT}"));
        }
        let der = decode(label, body)?;
        Ok(Some(match label.as_str() {
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(der.into()),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.into()),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or("the private key is encrypted, and ssl.key.password is not set")?;
                PrivateKeyDer::Pkcs8(decrypt(&der, password)?.into())
            }
            _ => return Err(format!("a {label} is not supported; use an RSA, ECDSA or Ed25519 key in PKCS#8 form")),
        }))
    }
}

/// The private key in a PEM text. Errors call the password by the name of its setting.
pub(crate) fn private_key_in(
    text: &str,
    password: Option<&str>,
    setting: &str,
) -> Result<PrivateKeyDer<'static>, String> {
    let key = Pem::parse(text.as_bytes()).ok_or("it is not in PEM format")??.private_key(password);
    key.map_err(|problem| problem.replace("ssl.key.password", setting))?.ok_or_else(|| "it holds no private key".into())
}

fn section(text: &str) -> Result<(String, String), String> {
    let is_label =
        |label: &str| label.len() < 40 && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b' ');
    let (label, rest) =
        text.split_once("-----").filter(|(label, _)| is_label(label)).ok_or("a BEGIN line is malformed")?;
    let (body, _) = rest
        .split_once(&format!("-----END {label}-----"))
        .ok_or_else(|| format!("a {label} section has no END line; the text is incomplete"))?;
    Ok((label.to_owned(), body.to_owned()))
}

fn decode(label: &str, body: &str) -> Result<Vec<u8>, String> {
    // Environment variables often carry line breaks as the two characters `\n`.
    let mut base64 = body.replace("\\n", "").replace("\\r", "");
    base64.retain(|character| !character.is_ascii_whitespace());
    STANDARD.decode(base64).map_err(|_| format!("a {label} section is not valid Base64"))
}

fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, String> {
    const WRONG_PASSWORD: &str = "ssl.key.password does not decrypt the private key";
    let unsupported = || format!("the private key's encryption is not supported; {CONVERT}");
    if let Ok(key) = EncryptedPrivateKeyInfoRef::from_der(encrypted)
        && key.encryption_algorithm.pbes2().is_some()
    {
        return key.decrypt(password).map(|key| key.as_bytes().to_vec()).map_err(|_| WRONG_PASSWORD.into());
    }
    // Keys for Kafka on Java 17 use PBE-SHA1-3DES, a scheme of PKCS12 that only the PKCS12 library implements.
    match Pkcs12Archive::from_pkcs12(&pkcs12::of_encrypted_key(encrypted), password) {
        Ok(archive) => archive.keys.first().map(|bag| bag.key.as_der().to_vec()).ok_or_else(unsupported),
        Err(p12_keystore::error::Error::UnsupportedEncryptionScheme) => Err(unsupported()),
        Err(_) => Err(WRONG_PASSWORD.into()),
    }
}
