//! The key protection of JCEKS stores, Sun's `PBEWithMD5AndTripleDES`. The rest of the format is that of JKS.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt as _, KeyIvInit as _};
use des::TdesEde3;
use md5::{Digest as _, Md5};
use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::Decode as _;
use pkcs8::der::asn1::AnyRef;

const MAX_ITERATIONS: u32 = 5_000_000;

/// The PKCS#8 key in an `EncryptedPrivateKeyInfo`. `None` if the password is wrong or the entry is corrupt.
pub(super) fn decrypt(protected: &[u8], password: &str) -> Option<Vec<u8>> {
    let [algorithm, encrypted] = Vec::<AnyRef<'_>>::from_der(protected).ok()?[..] else { return None };
    let [_, parameters] = algorithm.decode_as::<Vec<AnyRef<'_>>>().ok()?[..] else { return None };
    let [salt, iterations] = parameters.decode_as::<Vec<AnyRef<'_>>>().ok()?[..] else { return None };
    let iterations = iterations.decode_as::<u32>().ok().filter(|count| (1..=MAX_ITERATIONS).contains(count))?;
    let (first, second) = salt.value().split_at_checked(4)?;
    let derive = |half: &[u8]| {
        (0..iterations)
            .fold(half.to_vec(), |last, _| Md5::new_with_prefix(last).chain_update(password).finalize().to_vec())
    };
    let derived = [derive(first), derive(second)].concat();
    let (key, iv) = derived.split_at(24);
    let cipher = cbc::Decryptor::<TdesEde3>::new_from_slices(key, iv).ok()?;
    // One wrong password in 256 gives valid padding.
    cipher.decrypt_padded_vec::<Pkcs7>(encrypted.value()).ok().filter(|key| PrivateKeyInfoRef::from_der(key).is_ok())
}
