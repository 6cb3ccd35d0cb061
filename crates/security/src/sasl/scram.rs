//! SCRAM (RFC 5802, RFC 7677) as Kafka speaks it: no channel binding, and passwords as UTF-8 without SASLprep.

pub(super) mod client;
mod initial_users;
pub(super) mod server;

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq as _;
use vltava_host::random;

pub use initial_users::{INITIAL_USERS, InitialUser, InitialUserError};

/// The iteration counts that Kafka allows.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;
pub const DEFAULT_ITERATIONS: u32 = 4096;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

/// What a server stores in place of a password. `Debug` omits the keys.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

/// Where a server finds SCRAM credentials.
#[derive(Clone, Copy)]
pub struct ScramUsers<'a> {
    /// Returns the credential of a user.
    pub find: &'a (dyn Fn(ScramMechanism, &str) -> Option<ScramCredential> + Sync),
    /// An unknown user gets a salt derived from this and the name, and fails where a wrong password would. It must be
    /// equal on all nodes and unknown to clients that have not logged in, like the cluster id.
    pub decoy_seed: &'a [u8],
}

impl ScramUsers<'_> {
    /// The reason for the log if `user` turns out to have no credential for `mechanism`. Call it for every user, so
    /// that the time does not show which ones exist.
    pub(super) fn why_no_credential(&self, user: &str, mechanism: &str) -> String {
        let stored = ScramMechanism::ALL.into_iter().filter(|it| (self.find)(*it, user).is_some());
        let stored = Vec::from_iter(stored.map(ScramMechanism::name));
        if stored.is_empty() {
            return "unknown user".to_owned();
        }
        format!("the client uses {mechanism}, but the user has a credential only for {}", stored.join(" and "))
    }
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism with exactly this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism with this code in AlterUserScramCredentials.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.code() == code)
    }

    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The length in bytes of a salted password and of each key.
    #[must_use]
    pub fn key_length(self) -> usize {
        self.hmac_algorithm().digest_algorithm().output_len()
    }

    /// RFC 5802's `SaltedPassword`, which AlterUserScramCredentials carries. Zero iterations count as one.
    #[must_use]
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.key_length()];
        pbkdf2::derive(algorithm, NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
        salted
    }

    fn hmac_algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac_algorithm(), key), message).as_ref().to_vec()
    }

    fn hash(self, message: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac_algorithm().digest_algorithm(), message).as_ref().to_vec()
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }
}

impl ScramCredential {
    /// Derives a credential with a random salt.
    #[must_use]
    pub fn from_password(mechanism: ScramMechanism, password: &str, iterations: u32) -> Self {
        let salt = random_salt();
        let salted_password = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        Self::from_salted_password(mechanism, &salted_password, &salt, iterations)
    }

    #[must_use]
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted_password: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Self {
        Self {
            salt: salt.to_vec(),
            stored_key: mechanism.hash(&mechanism.client_key(salted_password)),
            server_key: mechanism.hmac(salted_password, b"Server Key"),
            iterations,
        }
    }

    /// Equal for equal credentials. It reveals no key, so it does not help to log in.
    #[must_use]
    pub fn fingerprint(&self) -> Vec<u8> {
        ScramMechanism::Sha256.hmac(&self.stored_key, b"Fingerprint")
    }

    /// Compares in constant time.
    #[must_use]
    pub fn has_fingerprint(&self, fingerprint: &[u8]) -> bool {
        self.fingerprint().ct_eq(fingerprint).into()
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

impl ScramUsers<'static> {
    /// For a server without SCRAM users.
    pub const NONE: Self = Self { find: &|_, _| None, decoy_seed: &[] };
}

/// A new salt of the form that Kafka's tools generate.
#[must_use]
pub fn random_salt() -> Vec<u8> {
    random_nonce().into_bytes()
}

pub(super) fn random_nonce() -> String {
    base36(random::bytes())
}

/// The low 130 bits in base 36, which is the form of Kafka's salts and nonces.
fn base36(mut number: [u8; 17]) -> String {
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while digits.is_empty() || number != [0; 17] {
        let mut remainder = 0;
        for byte in &mut number {
            let dividend = remainder << 8 | u32::from(*byte);
            *byte = u8::try_from(dividend / 36).expect("the remainder is below 36");
            remainder = dividend % 36;
        }
        digits.extend(char::from_digit(remainder, 36));
    }
    digits.iter().rev().collect()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// Takes the next attribute of a message, which must be `name=value`.
fn attribute<'a>(attributes: &mut impl Iterator<Item = &'a str>, name: char) -> Option<&'a str> {
    attributes.next()?.strip_prefix(name)?.strip_prefix('=')
}

fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}
