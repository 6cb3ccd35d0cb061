//! Java's JKS format: its entries, its integrity check and its key protection.

use bytes::Buf as _;
use pkcs8::der::Decode as _;
use pkcs8::der::asn1::AnyRef;
use ring::digest::{self, Digest, SHA1_OUTPUT_LEN};
use rustls::pki_types::CertificateDer;

const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERTIFICATE_TAG: u32 = 2;
/// Java hashes this text between the password and the content.
const INTEGRITY_SALT: &[u8] = b"Mighty Aphrodite";

/// A private key with its chain, or one trusted certificate.
pub(super) struct Entry {
    pub protected_key: Option<Vec<u8>>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// Whether the digest at the end of `store` matches its content and the password.
pub(super) fn is_intact(store: &[u8], password: &str) -> bool {
    store
        .split_last_chunk::<SHA1_OUTPUT_LEN>()
        .is_some_and(|(content, stored)| hash(password, &[INTEGRITY_SALT, content].concat()).as_ref() == stored)
}

/// `None` if the store is corrupt, or holds another kind of entry. Allocates only for bytes that are present.
pub(super) fn entries(store: &[u8]) -> Option<Vec<Entry>> {
    let mut reader = Reader(store.split_last_chunk::<SHA1_OUTPUT_LEN>()?.0);
    let (_magic, version, count) = (reader.number()?, reader.number()?, reader.number()?);
    (0..count).map(|_| reader.entry(version)).collect()
}

/// The PKCS#8 key in an `EncryptedPrivateKeyInfo`. `None` if the password is wrong or the entry is corrupt.
pub(super) fn decrypt(protected: &[u8], password: &str) -> Option<Vec<u8>> {
    let [_algorithm, data] = Vec::<AnyRef<'_>>::from_der(protected).ok()?[..] else { return None };
    let (salt, rest) = data.value().split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mut key = Vec::new();
    let mut key_stream = hash(password, salt);
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(key_stream.as_ref()).map(|(byte, mask)| byte ^ mask));
        key_stream = hash(password, key_stream.as_ref());
    }
    (hash(password, &key).as_ref() == checksum).then_some(key)
}

fn hash(password: &str, data: &[u8]) -> Digest {
    let mut input: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    input.extend_from_slice(data);
    digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &input)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entry(&mut self, version: u32) -> Option<Entry> {
        let (tag, _alias, _created) = (self.number()?, self.text()?, self.0.try_get_u64().ok()?);
        let (protected_key, count) = match tag {
            PRIVATE_KEY_TAG => (Some(self.bytes()?.to_vec()), self.number()?),
            TRUSTED_CERTIFICATE_TAG => (None, 1),
            _ => return None,
        };
        let chain = (0..count).map(|_| self.certificate(version)).collect::<Option<_>>()?;
        Some(Entry { protected_key, chain })
    }

    fn certificate(&mut self, version: u32) -> Option<CertificateDer<'static>> {
        let _certificate_type = match version {
            1 => None,
            2 => Some(self.text()?),
            _ => return None,
        };
        Some(self.bytes()?.to_vec().into())
    }

    fn number(&mut self) -> Option<u32> {
        self.0.try_get_u32().ok()
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.0.try_get_u16().ok()?;
        self.0.split_off(..usize::from(length))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store with one key and one certificate, which claims a chain of `chain_length`.
    fn store(chain_length: u32) -> Vec<u8> {
        let header = [0xfeed_feed, 2, 1, PRIVATE_KEY_TAG].map(u32::to_be_bytes).concat();
        let key = b"\0\x05alias\0\0\0\0\0\0\0\0\0\0\0\x03key";
        [&header[..], key, &chain_length.to_be_bytes(), b"\0\x05X.509\0\0\0\x04leaf", &[0; SHA1_OUTPUT_LEN]].concat()
    }

    #[test]
    fn only_a_complete_store_has_entries() {
        let complete = store(1);
        let entry = &entries(&complete).expect("the store is complete")[0];
        assert_eq!(entry.protected_key.as_deref(), Some(&b"key"[..]));
        assert_eq!(entry.chain, [CertificateDer::from(&b"leaf"[..])]);
        for length in 0..complete.len() {
            assert!(entries(&complete[..length]).is_none(), "{length} bytes");
        }
        assert!(entries(&store(u32::MAX)).is_none());
    }
}
