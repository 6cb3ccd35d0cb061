//! The Ed25519 key by which one broker process proves its identity to others. It is never stored.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use vltava_host::random;

pub struct NodeKey {
    pair: Ed25519KeyPair,
    public: String,
}

impl NodeKey {
    #[must_use]
    pub fn generate() -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(&random::bytes::<32>()).expect("a seed has 32 bytes");
        Self { public: URL_SAFE_NO_PAD.encode(pair.public_key()), pair }
    }

    /// The public key, in Base64.
    #[must_use]
    pub fn public(&self) -> &str {
        &self.public
    }

    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.pair.sign(message).as_ref().to_vec()
    }

    /// Whether the holder of the key `public` has signed `message`.
    #[must_use]
    pub fn verify(public: &str, message: &[u8], signature: &[u8]) -> bool {
        let Ok(key) = URL_SAFE_NO_PAD.decode(public) else { return false };
        UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_ok()
    }
}
