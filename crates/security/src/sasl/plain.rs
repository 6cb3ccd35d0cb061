//! PLAIN (RFC 4616): one message with the user's name and password.

use std::collections::BTreeMap;

use ring::digest::{self, Digest, SHA256};
use subtle::ConstantTimeEq as _;

use crate::sasl::jaas::{JaasContext, PLAIN_MODULE};
use crate::sasl::outcome::{AuthenticationError, Login, Step};
use crate::sasl::scram::ScramUsers;

/// The users that a JAAS configuration declares. Passwords are compared by digest, so that time reveals no length.
pub(super) struct Users(BTreeMap<String, Digest>);

impl Users {
    /// The first entry that declares a user wins.
    pub fn new(jaas: &JaasContext) -> Self {
        let mut users = BTreeMap::new();
        for (name, password) in jaas.modules(PLAIN_MODULE).flat_map(|module| module.options_with_prefix("user_")) {
            users.entry(name.to_owned()).or_insert_with(|| digest::digest(&SHA256, password.as_bytes()));
        }
        Self(users)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The messages for the client are Kafka's.
    pub fn authenticate(&self, message: &[u8], scram_users: ScramUsers<'_>) -> Result<Step, AuthenticationError> {
        let fields: Vec<&[u8]> = message.splitn(5, |byte| *byte == 0).take(4).collect();
        let [authorization_id, user, password] = fields[..] else {
            let text = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", fields.len());
            return Err(AuthenticationError::malformed().with_message(text));
        };
        if user.is_empty() {
            return Err(AuthenticationError::malformed().with_message("Authentication failed: username not specified"));
        }
        if password.is_empty() {
            return Err(AuthenticationError::malformed().with_message("Authentication failed: password not specified"));
        }
        let name = String::from_utf8_lossy(user);
        let given = digest::digest(&SHA256, password);
        let expected = self.0.get(&*name).filter(|_| name.as_bytes() == user);
        let matches = bool::from(expected.unwrap_or(&given).as_ref().ct_eq(given.as_ref()));
        if expected.is_none() || !matches {
            let why_missing = scram_users.why_no_credential(&name, "PLAIN");
            let error = AuthenticationError::new(if matches { &why_missing } else { "wrong password" });
            return Err(error.with_user(&name).with_message("Authentication failed: Invalid username or password"));
        }
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(AuthenticationError::other_authorization_id(&name));
        }
        Ok(Step::Done { response: Vec::new(), login: Login::unlimited(&name) })
    }
}

pub(super) fn message(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}
