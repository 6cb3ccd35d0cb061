//! The outcomes of a step of an exchange, which all mechanisms share.

use vltava_types::TimestampMs;

use crate::Principal;
use crate::sasl::Mechanism;

/// What a server does after a client's message.
#[derive(Debug)]
pub enum Step {
    /// Send this and wait for the next message.
    Continue(Vec<u8>),
    /// Send `response`, which may be empty. The client is authenticated.
    Done { response: Vec<u8>, login: Login },
}

/// A successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub principal: Principal,
    /// When the token expires. Passwords do not.
    pub expires_at: Option<TimestampMs>,
}

impl Login {
    pub(super) fn unlimited(user: &str) -> Self {
        Self { principal: Principal::user(user), expires_at: None }
    }
}

/// A failed login. `Display` gives the reason for the server's log; it may say whether the user exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct AuthenticationError {
    reason: String,
    user: Option<String>,
    message: Option<String>,
}

impl AuthenticationError {
    /// The name that the client claimed, truncated to 100 characters.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The text for the client, in Kafka's words. It is the same for an unknown user and a wrong password.
    #[must_use]
    pub fn client_message(&self, mechanism: Mechanism, reauthenticating: bool) -> String {
        let phase = if reauthenticating { "re-authentication" } else { "authentication" };
        self.message.clone().unwrap_or_else(|| {
            format!("Authentication failed during {phase} due to invalid credentials with SASL mechanism {mechanism}")
        })
    }

    pub(super) fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), user: None, message: None }
    }

    pub(super) fn malformed() -> Self {
        Self::new("malformed SASL message")
    }

    pub(super) fn other_authorization_id(user: &str) -> Self {
        Self::new("the authorization id is not the user's name")
            .with_user(user)
            .with_message("Authentication failed: Client requested an authorization id that is different from username")
    }

    pub(super) fn with_user(self, user: &str) -> Self {
        Self { user: Some(user.chars().take(100).collect()), ..self }
    }

    pub(super) fn with_message(self, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..self }
    }
}

/// Why a client cannot complete a login. The message never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// A later attempt may succeed.
    #[error("cannot get an OAUTHBEARER token: {0}")]
    TokenUnavailable(String),
    /// The token endpoint rejected the client's credentials.
    #[error("cannot get an OAUTHBEARER token: {0}")]
    TokenRefused(String),
    #[error("{0}")]
    InvalidChallenge(&'static str),
}
