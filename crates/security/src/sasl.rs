//! SASL for servers and clients: PLAIN, SCRAM and OAUTHBEARER, configured by Kafka's settings and JAAS.
//!
//! An exchange turns one message into the next. The caller carries the messages, in Kafka requests or otherwise:
//!
//! ```
//! # use vltava_security::sasl::*;
//! # async fn log_in(client: &ClientConfig, server: &ServerConfig, users: ScramUsers<'_>)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! let (mut client_side, mut message) = client.begin().await?;
//! let mut server_side = server.begin(client.mechanism()).ok_or("the mechanism is not enabled")?;
//! let login = loop {
//!     match server_side.step(&message, users).await? {
//!         Step::Continue(challenge) => message = client_side.step(&challenge)?.ok_or("the client has finished")?,
//!         Step::Done { response, login } => {
//!             client_side.step(&response)?; // With SCRAM, this authenticates the server.
//!             break login;
//!         }
//!     }
//! };
//! println!("{} logged in", login.principal);
//! # Ok(()) }
//! ```
//!
//! The mechanisms do no I/O. Only OAUTHBEARER ever waits: a client for its token, a server for the issuer's keys.

mod classes;
mod client;
mod gs2;
mod jaas;
mod oauthbearer;
mod outcome;
mod plain;
pub mod scram;
mod server;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt;

pub use client::{ClientConfig, ClientExchange};
pub use jaas::{JaasError, JaasFile, LoginModule};
pub use outcome::{AuthenticationError, ClientError, Login, Step};
pub use scram::{ScramCredential, ScramMechanism, ScramUsers};
pub use server::{ServerConfig, ServerExchange};
pub(crate) use settings::items;
pub use settings::{ConfigError, Lookup};

/// The SASL mechanisms that Vltava implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(ScramMechanism::Sha256), Self::Scram(ScramMechanism::Sha512), Self::OAuthBearer];

    /// The mechanism with exactly this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The mechanism that `value` of the setting `name` selects, in any case.
    pub fn from_setting(name: &str, value: &str) -> Result<Self, ConfigError> {
        let value = value.trim().to_ascii_uppercase();
        Self::from_name(&value).ok_or_else(|| {
            let what = if value == "GSSAPI" { "GSSAPI (Kerberos, Kafka's default)" } else { &value };
            let problem = format!("{what} is not supported; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER");
            ConfigError::new(name, problem)
        })
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(scram) => scram.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
