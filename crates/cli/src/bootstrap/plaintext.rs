//! A [`Target`] without TLS or SASL, for callers that build it field by field.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::{Admin, ClientError, Options, Security};

use super::Target;
use crate::console::Console;
use crate::error::Failure;

/// Where a plaintext cluster is, and how to talk to it. The tools use [`Target`].
#[derive(Clone, Debug)]
pub struct Connection {
    /// `host:port`, separated by commas.
    pub bootstrap: String,
    pub options: Options,
    /// How long one command may take (`default.api.timeout.ms`).
    pub limit: Duration,
}

impl Connection {
    /// As [`Target::new`], but refuses TLS and SASL.
    pub fn new(bootstrap: &str, command_config: Option<&str>) -> Result<Self, Failure> {
        Self::of(Target::new(bootstrap, command_config)?)
    }

    /// As [`Target::from_settings`], but refuses TLS and SASL.
    pub fn from_settings(bootstrap: &str, settings: &BTreeMap<String, String>) -> Result<Self, Failure> {
        Self::of(Target::from_settings(bootstrap, settings)?)
    }

    /// As [`Target::admin`].
    pub async fn admin(&self, console: &mut Console<'_>) -> Result<Admin, ClientError> {
        let Self { bootstrap, options, limit } = self.clone();
        Target { bootstrap, options, limit, security: Security::default() }.admin(console).await
    }

    fn of(Target { bootstrap, options, limit, security }: Target) -> Result<Self, Failure> {
        match security.protocol() {
            vltava_security::SecurityProtocol::Plaintext => Ok(Self { bootstrap, options, limit }),
            protocol => Err(Failure::Message(format!("security.protocol={protocol} needs bootstrap::Target"))),
        }
    }
}
