//! The client's three steps of SCRAM.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;

use crate::sasl::gs2;
use crate::sasl::outcome::ClientError;
use crate::sasl::scram::{self, ITERATIONS, ScramCredential, ScramMechanism, attribute};

/// A user's name and password.
pub(in crate::sasl) struct Identity {
    mechanism: ScramMechanism,
    user: String,
    password: String,
    /// Salting takes milliseconds by design, and every broker sends the same salt.
    last_salted: Mutex<Option<Salted>>,
}

struct Salted {
    salt: Vec<u8>,
    iterations: u32,
    password: Vec<u8>,
}

impl Identity {
    /// The credentials as HTTP's basic authentication joins them.
    pub fn user_info(&self) -> String {
        format!("{}:{}", self.user, self.password)
    }

    pub fn new(mechanism: ScramMechanism, user: &str, password: &str) -> Self {
        Self { mechanism, user: user.to_owned(), password: password.to_owned(), last_salted: Mutex::new(None) }
    }

    pub fn credential(&self) -> (String, ScramCredential) {
        (self.user.clone(), ScramCredential::from_password(self.mechanism, &self.password, scram::DEFAULT_ITERATIONS))
    }

    pub fn last_salt(&self) -> Option<Vec<u8>> {
        self.last_salted.lock().as_ref().map(|last| last.salt.clone())
    }

    fn salted_password(&self, salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut last = self.last_salted.lock();
        last.take_if(|last| last.salt != salt || last.iterations != iterations);
        let derive = || self.mechanism.salted_password(self.password.as_bytes(), salt, iterations);
        last.get_or_insert_with(|| Salted { salt: salt.to_vec(), iterations, password: derive() }).password.clone()
    }
}

/// A client that has sent its first message.
pub(in crate::sasl) struct Started {
    identity: Arc<Identity>,
    nonce: String,
    bare: String,
}

/// A client that has sent its proof, and expects this signature from the server.
pub(in crate::sasl) struct Proved(Vec<u8>);

impl Started {
    pub fn new(identity: Arc<Identity>, nonce: String) -> (Self, Vec<u8>) {
        let bare = format!("n={},r={nonce}", gs2::escape(&identity.user));
        let message = format!("{}{bare}", gs2::PLAIN_HEADER).into_bytes();
        (Self { identity, nonce, bare }, message)
    }

    pub fn prove(self, challenge: &[u8]) -> Result<(Proved, Vec<u8>), ClientError> {
        let malformed = || ClientError::InvalidChallenge("the SCRAM challenge is malformed");
        let challenge = str::from_utf8(challenge).map_err(|_| malformed())?;
        let (nonce, salt, iterations) = parse_challenge(challenge).ok_or_else(malformed)?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(ClientError::InvalidChallenge("the server's nonce does not extend the client's"));
        }
        if !ITERATIONS.contains(&iterations) {
            return Err(ClientError::InvalidChallenge("the SCRAM iteration count is not between 4096 and 16384"));
        }
        let mechanism = self.identity.mechanism;
        let salted_password = self.identity.salted_password(&salt, iterations);
        let credential = ScramCredential::from_salted_password(mechanism, &salted_password, &salt, iterations);
        let without_proof = format!("c={},r={nonce}", STANDARD.encode(gs2::PLAIN_HEADER));
        let signed = format!("{},{challenge},{without_proof}", self.bare);
        let signature = mechanism.hmac(&credential.stored_key, signed.as_bytes());
        let proof = scram::xor(&mechanism.client_key(&salted_password), &signature);
        let message = format!("{without_proof},p={}", STANDARD.encode(proof)).into_bytes();
        Ok((Proved(mechanism.hmac(&credential.server_key, signed.as_bytes())), message))
    }
}

impl Proved {
    pub fn verify(self, message: &[u8]) -> Result<(), ClientError> {
        let signature = str::from_utf8(message).ok().and_then(|message| attribute(&mut message.split(','), 'v'));
        match signature.and_then(|signature| STANDARD.decode(signature).ok()) {
            Some(signature) if bool::from(signature.ct_eq(&self.0)) => Ok(()),
            _ => Err(ClientError::InvalidChallenge("the server did not prove that it has the user's credential")),
        }
    }
}

fn parse_challenge(challenge: &str) -> Option<(&str, Vec<u8>, u32)> {
    let mut attributes = challenge.split(',');
    let nonce = attribute(&mut attributes, 'r').filter(|nonce| scram::is_nonce(nonce))?;
    let salt = STANDARD.decode(attribute(&mut attributes, 's')?).ok()?;
    Some((nonce, salt, attribute(&mut attributes, 'i')?.parse().ok()?))
}
