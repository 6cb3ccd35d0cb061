//! Opens PKCS12 stores as Java does: the key may have its own password, and certificates that are not encrypted need none.

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode as _, Encode as _};

use super::Password;
use super::ber::{encode, to_der};

const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
const EXPLICIT: u8 = 0xa0;
const VERSION_3: &[u8] = b"\x02\x01\x03";
/// The object identifiers 1.2.840.113549.1.7.1 and 1.2.840.113549.1.12.10.1.2 in DER.
const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SHROUDED_KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";

/// `key_password` is `None` for a trust store, whose keys are not needed.
pub(super) fn decode(
    bytes: &[u8],
    password: Password<'_>,
    key_password: Option<Password<'_>>,
) -> Result<Pkcs12Archive, String> {
    let der = to_der(bytes).ok_or_else(|| unreadable("it is incomplete"))?;
    let key_password = key_password.map(|own| if own.value.is_some() { own } else { password });
    match Pkcs12Archive::from_pkcs12(&der, password.value.unwrap_or_default()) {
        Ok(archive) if key_password.is_none_or(|own| own.value == password.value || password.value.is_none()) => {
            return Ok(archive);
        }
        Err(Error::MacError(_)) if password.value.is_some() || key_password.is_some() => return Err(password.refused()),
        // The library checks the MAC before it decrypts anything. Without a password, Java skips that check too.
        Ok(_) | Err(_) => {}
    }
    let mut archive = Pkcs12Archive::default();
    for (safe, is_encrypted) in safes(&der).ok_or_else(|| unreadable("it has an unknown structure"))? {
        // Keys are encrypted one by one, in a safe that is not.
        let password = if is_encrypted { password } else { key_password.unwrap_or(password) };
        match Pkcs12Archive::from_pkcs12(&without_mac(&safe), password.value.unwrap_or_default()) {
            Ok(part) => {
                archive.keys.extend(part.keys);
                archive.certs.extend(part.certs);
            }
            Err(_) if !is_encrypted && key_password.is_none() => {}
            Err(error @ Error::UnsupportedEncryptionScheme) => return Err(unreadable(error)),
            Err(_) => return Err(password.refused()),
        }
    }
    Ok(archive)
}

/// A store (RFC 7292, section 4) whose only bag is this `EncryptedPrivateKeyInfo`.
pub(super) fn of_encrypted_key(key: &[u8]) -> Vec<u8> {
    without_mac(&data(&encode(SEQUENCE, &typed(SHROUDED_KEY_BAG, key))))
}

/// The store's `ContentInfo` values in DER, and whether each is encrypted.
fn safes(store: &[u8]) -> Option<Vec<(Vec<u8>, bool)>> {
    let authenticated_safe = content(*Vec::<AnyRef<'_>>::from_der(store).ok()?.get(1)?)?;
    let normalized = |safe: AnyRef<'_>| match content(safe) {
        Some(bags) => Some((data(&bags), false)),
        None => Some((safe.to_der().ok()?, true)),
    };
    Vec::<AnyRef<'_>>::from_der(&authenticated_safe).ok()?.into_iter().map(normalized).collect()
}

/// What a `ContentInfo` of the type `data` holds, in DER.
fn content(info: AnyRef<'_>) -> Option<Vec<u8>> {
    let explicit = AnyRef::from_der(info.value().strip_prefix(DATA)?).ok()?;
    to_der(AnyRef::from_der(explicit.value()).ok()?.value())
}

fn without_mac(safe: &[u8]) -> Vec<u8> {
    encode(SEQUENCE, &[VERSION_3, &data(&encode(SEQUENCE, safe))].concat())
}

fn data(content: &[u8]) -> Vec<u8> {
    typed(DATA, &encode(OCTET_STRING, content))
}

fn typed(oid: &[u8], content: &[u8]) -> Vec<u8> {
    encode(SEQUENCE, &[oid, &encode(EXPLICIT, content)].concat())
}

fn unreadable(cause: impl std::fmt::Display) -> String {
    format!(
        "it cannot be read as PKCS12 ({cause}); if the file is intact, rewrite it with `keytool -importkeystore \
         -srckeystore old.p12 -destkeystore new.p12`"
    )
}
