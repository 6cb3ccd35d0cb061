//! Signs a certificate in an authority's name.
//!
//! rcgen cannot repeat every issuer's name, such as `DC=example,DC=com`, and reads only PKCS#8 keys. It therefore writes
//! a draft, whose issuer and signature this module replaces.

use rustls::SignatureScheme;
use rustls::pki_types::{AlgorithmIdentifier, alg_id};
use rustls::sign::SigningKey;
use x509_parser::asn1_rs::{Any, FromDer as _};

const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;

const ALGORITHMS: [(SignatureScheme, AlgorithmIdentifier); 4] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, alg_id::ECDSA_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, alg_id::ECDSA_SHA384),
    (SignatureScheme::RSA_PKCS1_SHA256, alg_id::RSA_PKCS1_SHA256),
    (SignatureScheme::ED25519, alg_id::ED25519),
];

/// All three byte strings are DER: two certificates and a name.
pub(super) fn sign(draft: &[u8], issuer: &[u8], key: &dyn SigningKey) -> Option<Vec<u8>> {
    let (signer, algorithm) =
        ALGORITHMS.iter().find_map(|(scheme, algorithm)| Some((key.choose_scheme(&[*scheme])?, algorithm)))?;
    let algorithm = element(SEQUENCE, algorithm.as_ref());

    // The fields begin with the version, the serial number, the algorithm and the issuer (RFC 5280, section 4.1).
    let fields = content(content(draft)?)?;
    let from_algorithm = skip(skip(fields)?)?;
    let from_validity = skip(skip(from_algorithm)?)?;
    let before_algorithm = &fields[..fields.len() - from_algorithm.len()];
    let signed = element(SEQUENCE, &[before_algorithm, &algorithm, issuer, from_validity].concat());

    // A bit string begins with the number of its unused bits.
    let signature = element(BIT_STRING, &[vec![0], signer.sign(&signed).ok()?].concat());
    Some(element(SEQUENCE, &[signed, algorithm, signature].concat()))
}

/// The content of the first element.
fn content(der: &[u8]) -> Option<&[u8]> {
    Any::from_der(der).ok().map(|(_, element)| element.data)
}

/// What follows the first element.
fn skip(der: &[u8]) -> Option<&[u8]> {
    Any::from_der(der).ok().map(|(rest, _)| rest)
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut der = vec![tag];
    if content.len() < 0x80 {
        der.push(content.len() as u8);
    } else {
        let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        der.push(0x80 | length.len() as u8);
        der.extend(length);
    }
    der.extend(content);
    der
}
