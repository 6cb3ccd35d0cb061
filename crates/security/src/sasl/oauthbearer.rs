//! OAUTHBEARER (RFC 7628, KIP-255, KIP-768): the client presents a JSON Web Token that an issuer has signed.

mod assertion;
mod endpoint;
mod grant;
mod key_set;
mod ring_provider;
mod strimzi;
mod token_source;
mod validator;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};
use vltava_types::TimestampMs;

pub(super) use token_source::TokenSource;
pub(super) use validator::Validator;

use crate::sasl::gs2;
use crate::sasl::outcome::{AuthenticationError, Login, Step};

/// All that a client learns about a rejected token.
pub(super) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
pub(super) const ERROR_ACKNOWLEDGEMENT: &[u8] = b"\x01";

/// Bounds the JSON that a server parses for a client that has not logged in.
const MAX_TOKEN_BYTES: usize = 64 * 1024;

type Claims = Map<String, Value>;

/// The client's message. Like Kafka's built-in validators, the server ignores its extensions (KIP-342).
pub(super) struct Request<'a> {
    authorization_id: Option<String>,
    pub token: &'a str,
}

impl<'a> Request<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (authorization_id, pairs) = gs2::split(str::from_utf8(message).ok()?)?;
        let mut token = None;
        for pair in pairs.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01') {
            if let ("auth", value) = pair.split_once('=')? {
                let (scheme, value) = value.split_once(' ')?;
                if !scheme.eq_ignore_ascii_case("Bearer") || token.replace(value.trim_start_matches(' ')).is_some() {
                    return None;
                }
            }
        }
        Some(Self { authorization_id, token: token? })
    }

    /// Completes the exchange for the login that the token proves.
    pub fn accept(self, login: Login) -> Result<Step, AuthenticationError> {
        let user = login.principal.name();
        match self.authorization_id {
            Some(id) if id != user => {
                let id: String = id.chars().take(100).collect();
                Err(AuthenticationError::other_authorization_id(user).with_message(format!(
                    "Authentication failed: Client requested an authorization id ({id}) that is different from the \
                     token's principal name ({user})"
                )))
            }
            _ => Ok(Step::Done { response: Vec::new(), login }),
        }
    }
}

/// Decodes the header (0) or the claims (1) of a token, without verifying anything.
fn unverified_part(token: &str, index: usize) -> Option<Claims> {
    let part = token.split('.').nth(index)?.trim_end_matches('=');
    vltava_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// A claim in seconds since the epoch, which may have a fraction.
fn time_claim(claims: &Claims, name: &str) -> Option<TimestampMs> {
    claims.get(name)?.as_f64().map(|seconds| TimestampMs((seconds * 1000.0) as i64))
}
