//! The server's two steps of SCRAM.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq as _;

use crate::sasl::gs2;
use crate::sasl::outcome::{AuthenticationError, Login, Step};
use crate::sasl::scram::{self, DEFAULT_ITERATIONS, ScramCredential, ScramMechanism, ScramUsers, attribute};

/// The server keeps parts of the first message until the second. Real ones have about a hundred bytes.
const MAX_FIRST_MESSAGE_BYTES: usize = 8 * 1024;

/// A server that has sent its challenge and waits for the client's proof.
pub(in crate::sasl) struct Challenged {
    mechanism: ScramMechanism,
    user: String,
    /// The error is the reason for the log. The client must not learn it.
    credential: Result<ScramCredential, String>,
    header: String,
    client_nonce: String,
    /// The client's nonce and the server's.
    nonce: String,
    /// The start of RFC 5802's `AuthMessage`.
    first_messages: String,
}

impl Challenged {
    /// Reads the client's first message and returns the challenge.
    pub fn new(
        mechanism: ScramMechanism,
        message: &[u8],
        users: ScramUsers<'_>,
        server_nonce: &str,
    ) -> Result<(Self, Vec<u8>), AuthenticationError> {
        let first = ClientFirst::parse(message).ok_or_else(AuthenticationError::malformed)?;
        if first.authorization_id.is_some_and(|id| id != first.user) {
            return Err(AuthenticationError::other_authorization_id(&first.user));
        }
        if first.uses_delegation_token {
            return Err(AuthenticationError::new("delegation tokens are not supported").with_user(&first.user));
        }
        // Derived for every user, so that both cases take the same time.
        let decoy = mechanism.hmac(users.decoy_seed, first.user.as_bytes());
        let decoy_salt = scram::base36(*decoy.first_chunk().expect("a digest has at least 32 bytes"));
        let why_missing = users.why_no_credential(&first.user, mechanism.name());
        let credential = (users.find)(mechanism, &first.user).ok_or(why_missing);
        let (salt, iterations) = match &credential {
            Ok(credential) => (credential.salt.as_slice(), credential.iterations),
            Err(_) => (decoy_salt.as_bytes(), DEFAULT_ITERATIONS),
        };
        let nonce = format!("{}{server_nonce}", first.nonce);
        let challenge = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        let challenged = Self {
            mechanism,
            user: first.user,
            credential,
            header: first.header.to_owned(),
            client_nonce: first.nonce.to_owned(),
            nonce,
            first_messages: format!("{},{challenge}", first.bare),
        };
        Ok((challenged, challenge.into_bytes()))
    }

    /// Checks the client's final message.
    pub fn verify(self, message: &[u8]) -> Result<Step, AuthenticationError> {
        let fail = |reason: &str| AuthenticationError::new(reason).with_user(&self.user);
        let last = ClientFinal::parse(message).ok_or_else(|| AuthenticationError::malformed().with_user(&self.user))?;
        // Kafka does not check the channel binding, so some clients send the plain header whatever they began with.
        if last.channel_binding != self.header.as_bytes() && last.channel_binding != gs2::PLAIN_HEADER.as_bytes() {
            return Err(fail("the channel binding differs from the first message"));
        }
        // librdkafka before 2.6.1 repeats its own nonce in front of the combined one.
        if last.nonce != self.nonce && last.nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(fail("the nonce differs from the challenge"));
        }
        let mechanism = self.mechanism;
        let signed = format!("{},{}", self.first_messages, last.without_proof);
        let stored_key = self.credential.as_ref().map_or(&[][..], |credential| &credential.stored_key);
        let client_key = scram::xor(&last.proof, &mechanism.hmac(stored_key, signed.as_bytes()));
        let matches = bool::from(mechanism.hash(&client_key).ct_eq(stored_key));
        let credential = self.credential.as_ref().map_err(|reason| fail(reason))?;
        if !matches || last.proof.len() != mechanism.key_length() {
            return Err(fail("wrong password"));
        }
        let signature = mechanism.hmac(&credential.server_key, signed.as_bytes());
        let response = format!("v={}", STANDARD.encode(signature)).into_bytes();
        Ok(Step::Done { response, login: Login::unlimited(&self.user) })
    }
}

struct ClientFirst<'a> {
    header: &'a str,
    /// The message without its header.
    bare: &'a str,
    authorization_id: Option<String>,
    user: String,
    nonce: &'a str,
    uses_delegation_token: bool,
}

impl<'a> ClientFirst<'a> {
    fn parse(message: &'a [u8]) -> Option<Self> {
        let message = str::from_utf8(message).ok().filter(|message| message.len() <= MAX_FIRST_MESSAGE_BYTES)?;
        let (authorization_id, bare) = gs2::split(message)?;
        let mut attributes = bare.split(',');
        let user = gs2::unescape(attribute(&mut attributes, 'n')?)?;
        let nonce = attribute(&mut attributes, 'r').filter(|nonce| scram::is_nonce(nonce))?;
        let mut uses_delegation_token = false;
        for extension in attributes {
            let (name, value) = extension.split_once('=')?;
            uses_delegation_token |= name == "tokenauth" && value.eq_ignore_ascii_case("true");
        }
        Some(Self { header: message.strip_suffix(bare)?, bare, authorization_id, user, nonce, uses_delegation_token })
    }
}

struct ClientFinal<'a> {
    without_proof: &'a str,
    channel_binding: Vec<u8>,
    nonce: &'a str,
    proof: Vec<u8>,
}

impl<'a> ClientFinal<'a> {
    fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut attributes = without_proof.split(',');
        let channel_binding = STANDARD.decode(attribute(&mut attributes, 'c')?).ok()?;
        let nonce = attribute(&mut attributes, 'r')?;
        Some(Self { without_proof, channel_binding, nonce, proof: STANDARD.decode(proof).ok()? })
    }
}
