//! Decodes key stores and trust stores. The content decides the format, because `.jks` files are often PKCS12.

mod ber;
mod jceks;
mod pem;
mod pkcs12;

use std::sync::Arc;

use jks::decoder::Decoder;
use p12_keystore::Pkcs12Archive;
use ring::digest;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::settings::Settings;
use super::{certificate, verifier};
use pem::Pem;
pub(crate) use pem::private_key_in;

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
const DER_SEQUENCE: u8 = 0x30;

type Chain = Vec<CertificateDer<'static>>;

/// The private key and certificate chain in a key store.
pub(super) fn identity(bytes: &[u8], settings: &Settings) -> Result<Arc<CertifiedKey>, String> {
    let password = Password { setting: "ssl.keystore.password", value: settings.key_store_password.as_deref() };
    let key_password = Password { setting: "ssl.key.password", value: settings.key_password.as_deref() };
    let (key, chain) = match Store::decode(bytes, password, Some(key_password))? {
        Store::Pem(pem) => (pem.private_key(key_password.value)?, pem.certificates()?),
        Store::Certificate(_) => (None, Vec::new()),
        Store::Pkcs12(archive) => pkcs12_identity(&archive),
        Store::Jks(entries) => jks_identity(&entries, password, key_password)?,
    };
    let key = key.ok_or("it holds no private key; a key store needs the key and its certificate chain")?;
    if chain.is_empty() {
        return Err("it holds no certificate; a key store needs the key and its certificate chain".into());
    }
    let key = settings.provider.key_provider.load_private_key(key).map_err(
        |_| "the private key is not supported; use RSA with 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519",
    )?;
    // This side's own certificate is not verified, so its version and extensions do not matter.
    let certified = verifier::public_key(&chain[0]).map_err(|_| "its certificate is corrupt")?;
    if key.public_key() != Some(certified) {
        return Err("the private key does not belong to the certificate".into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// The certificates that a trust store trusts. As in Java, a key entry's own certificate is among them.
pub(super) fn trusted(bytes: &[u8], settings: &Settings) -> Result<Chain, String> {
    let password = Password { setting: "ssl.truststore.password", value: settings.trust_store_password.as_deref() };
    let certificates: Chain = match Store::decode(bytes, password, None)? {
        Store::Pem(pem) => pem.certificates()?,
        Store::Certificate(certificate) => vec![certificate],
        Store::Pkcs12(archive) => {
            // OpenSSL does not mark certificates as trusted, as keytool does. A key's issuers are never trusted, even if
            // the key could not be decrypted and only its certificate shows that it is there.
            let has_key = !archive.keys.is_empty() || archive.certs.iter().any(|bag| bag.local_key_id.is_some());
            (archive.certs.iter())
                .filter(|bag| !has_key || bag.trusted || bag.local_key_id.is_some())
                .map(|bag| bag.cert.as_der().to_vec().into())
                .collect()
        }
        Store::Jks(entries) => (entries.iter())
            .filter_map(|entry| match entry {
                jks::Entry::TrustedCertificate(entry) => Some(&entry.certificate),
                jks::Entry::PrivateKey(entry) => entry.certificate_chain.first(),
            })
            .map(|certificate| certificate.content.clone().into())
            .collect(),
    };
    if certificates.is_empty() {
        return Err("it holds no certificate".into());
    }
    match certificates.iter().position(|der| certificate::parse(der).is_none()) {
        Some(index) => Err(format!("entry {}: the certificate is corrupt", index + 1)),
        None => Ok(certificates),
    }
}

enum Store {
    Pem(Pem),
    /// One certificate in DER form, as `keytool -exportcert` writes it.
    Certificate(CertificateDer<'static>),
    Pkcs12(Pkcs12Archive),
    Jks(Vec<jks::Entry>),
}

impl Store {
    fn decode(bytes: &[u8], password: Password<'_>, key_password: Option<Password<'_>>) -> Result<Self, String> {
        if bytes.is_empty() {
            Err("it is empty".into())
        } else if bytes.starts_with(&JKS_MAGIC) || bytes.starts_with(&JCEKS_MAGIC) {
            decode_jks(bytes, password).map(Self::Jks)
        } else if let Some(pem) = Pem::parse(bytes) {
            pem.map(Self::Pem)
        } else if certificate::parse(bytes).is_some() {
            Ok(Self::Certificate(bytes.to_vec().into()))
        } else if bytes[0] == DER_SEQUENCE {
            pkcs12::decode(bytes, password, key_password).map(Self::Pkcs12)
        } else {
            Err("it is not in PEM, PKCS12 or JKS format".into())
        }
    }
}

#[derive(Clone, Copy)]
struct Password<'a> {
    setting: &'static str,
    value: Option<&'a str>,
}

impl Password<'_> {
    fn refused(self) -> String {
        match self.value {
            Some(_) => format!("{} is wrong, or the file is corrupt", self.setting),
            None => format!("it has a password, and {} is not set", self.setting),
        }
    }
}

fn pkcs12_identity(archive: &Pkcs12Archive) -> (Option<PrivateKeyDer<'static>>, Chain) {
    let Some(key) = first_key(archive.keys.iter()) else {
        return (None, Vec::new());
    };
    let key_id = key.local_key_id.as_ref().map(|id| &id.0);
    let leaf = archive.certs.iter().find(|bag| bag.local_key_id.as_ref() == key_id);
    // Bags have no order, so the chain follows the issuers' names.
    let mut chain: Vec<_> = leaf.map(|bag| &bag.cert).into_iter().collect();
    while let Some(last) = chain.last().filter(|last| last.issuer() != last.subject())
        && let Some(issuer) =
            archive.certs.iter().find(|bag| bag.cert.subject() == last.issuer() && !chain.contains(&&bag.cert))
    {
        chain.push(&issuer.cert);
    }
    let chain = chain.iter().map(|certificate| certificate.as_der().to_vec().into()).collect();
    (Some(PrivateKeyDer::Pkcs8(key.key.as_der().to_vec().into())), chain)
}

/// As in Java, a store is read without its integrity check if no password is given.
fn decode_jks(bytes: &[u8], password: Password<'_>) -> Result<Vec<jks::Entry>, String> {
    const CORRUPT: &str = "the JKS store is corrupt";
    let (mut content, stored_digest) = bytes.split_last_chunk::<{ digest::SHA1_OUTPUT_LEN }>().ok_or(CORRUPT)?;
    // The library would check the digest only after it has allocated by the lengths in a corrupt file.
    if let Some(value) = password.value {
        let input = [&utf16(value), jks::common::WHITENER_MESSAGE, content].concat();
        if digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &input).as_ref() != stored_digest {
            return Err(password.refused());
        }
    }
    let mut read_entries = || -> jks::Result<_> {
        let mut header = Decoder::new(&mut content);
        let _magic = header.read_u32()?;
        let version = header.read_u32()?;
        let count = header.read_u32()?;
        let read_entry = |_| {
            check_chain_length(content)?;
            Ok(Decoder::new(&mut content).read_entry(version)?.1)
        };
        (0..count).map(read_entry).collect()
    };
    read_entries().map_err(|error| format!("{CORRUPT} ({error})"))
}

/// The library reserves memory for as many certificates as a key's entry claims, and a failure would end the process.
fn check_chain_length(mut entry: &[u8]) -> jks::Result<()> {
    let mut decoder = Decoder::new(&mut entry);
    if decoder.read_u32()? != jks::common::PRIVATE_KEY_TAG {
        return Ok(());
    }
    let _alias = decoder.read_string()?;
    let _created = decoder.read_u64()?;
    let key_bytes = decoder.read_u32()?;
    let mut chain = entry.get(key_bytes as usize..).unwrap_or_default();
    let count = Decoder::new(&mut chain).read_u32()?;
    if count as usize > chain.len() {
        return Err(jks::KeyStoreError::Other(format!("a key claims {count} certificates")));
    }
    Ok(())
}

fn jks_identity(
    entries: &[jks::Entry],
    password: Password<'_>,
    key_password: Password<'_>,
) -> Result<(Option<PrivateKeyDer<'static>>, Chain), String> {
    let keys = entries.iter().filter_map(|entry| match entry {
        jks::Entry::PrivateKey(entry) => Some(entry),
        jks::Entry::TrustedCertificate(_) => None,
    });
    let Some(entry) = first_key(keys) else {
        return Ok((None, Vec::new()));
    };
    let store_password = password.value.ok_or_else(|| password.refused())?;
    let secret = key_password.value.unwrap_or(store_password);
    let key = jks::keyprotector::decrypt(&entry.private_key, &utf16(secret), <[u8]>::to_vec).ok();
    let key = key.or_else(|| jceks::decrypt(&entry.private_key, secret)).ok_or_else(|| key_password.refused())?;
    let chain = entry.certificate_chain.iter().map(|certificate| certificate.content.clone().into()).collect();
    Ok((Some(PrivateKeyDer::Pkcs8(key.into())), chain))
}

fn first_key<T>(mut keys: impl Iterator<Item = T>) -> Option<T> {
    let first = keys.next();
    if keys.next().is_some() {
        tracing::warn!("the key store holds several private keys; only the first is used");
    }
    first
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store with one key and one certificate, which claims a chain of `chain_length`.
    fn store(chain_length: u32) -> Vec<u8> {
        let header = [0xfeed_feed, 2, 1, jks::common::PRIVATE_KEY_TAG].map(u32::to_be_bytes).concat();
        let key = b"\0\x05alias\0\0\0\0\0\0\0\0\0\0\0\x03key";
        let digest = [0; digest::SHA1_OUTPUT_LEN];
        [&header[..], key, &chain_length.to_be_bytes(), b"\0\x05X.509\0\0\0\x04leaf", &digest].concat()
    }

    #[test]
    fn only_a_complete_jks_store_has_entries() {
        let decode = |bytes: &[u8]| decode_jks(bytes, Password { setting: "password", value: None });
        let complete = store(1);
        let [jks::Entry::PrivateKey(entry)] = &decode(&complete).unwrap()[..] else { panic!("expected one key") };
        assert_eq!((&entry.private_key[..], &entry.certificate_chain[0].content[..]), (&b"key"[..], &b"leaf"[..]));
        for length in 0..complete.len() {
            assert!(decode(&complete[..length]).is_err(), "{length} bytes");
        }
        assert!(decode(&store(u32::MAX)).is_err());
    }
}
