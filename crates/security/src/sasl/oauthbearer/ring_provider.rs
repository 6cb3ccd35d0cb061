//! Lets `jsonwebtoken` verify signatures with ring. Only public-key algorithms exist here, so a token cannot have a
//! public key used as an HMAC secret.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, signature};
use ring::signature::{self as rings, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs the provider, unless the process has one.
pub(super) fn install() {
    if CryptoProvider::try_get_default().is_none() {
        // This fails only if another thread was first.
        let _ = PROVIDER.install_default();
    }
}

struct Verifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    if algorithm.family() != key.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(Verifier { algorithm: *algorithm, key: key.clone() }))
}

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), signature::Error> {
        let rsa = |parameters| match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let key = RsaPublicKeyComponents { n: without_leading_zeros(n), e: without_leading_zeros(e) };
                key.verify(parameters, message, signature).is_ok()
            }
            DecodingKeyKind::SecretOrDer(_) => false,
        };
        let curve = |algorithm: &'static dyn VerificationAlgorithm| {
            let point = self.key.try_get_as_bytes();
            point.is_ok_and(|point| UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok())
        };
        let is_valid = match self.algorithm {
            Algorithm::RS256 => rsa(&rings::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&rings::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&rings::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&rings::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&rings::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&rings::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(&rings::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&rings::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&rings::ED25519),
            _ => false,
        };
        if is_valid { Ok(()) } else { Err(signature::Error::new()) }
    }
}

/// Issuers written in Java often publish a modulus with a sign byte, which ring rejects.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
