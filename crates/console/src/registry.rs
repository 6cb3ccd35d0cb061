//! A user's access to the schema registry.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use vltava_schema_client::{Client, Config};
use vltava_security::tls::Connector;

use crate::sessions::User;
use crate::{Error, RegistryAccess};

/// Well within the time of one read, which shows the records as bytes if the registry does not answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a user's clients, or why there can be none.
pub type Registry = Arc<Result<Config, String>>;

impl RegistryAccess {
    /// `login` is a name and a password.
    pub(crate) fn for_user(&self, login: Option<(&str, &str)>) -> Registry {
        Arc::new(self.config(login).map_err(|cause| format!("cannot use the schema registry: {cause}")))
    }

    fn config(&self, login: Option<(&str, &str)>) -> Result<Config, Box<dyn std::error::Error>> {
        let mut config = Config::new(&self.url)?.with_timeout(TIMEOUT);
        if let Some(trust) = &self.trust {
            config = config.with_tls(Connector::new(&|name| trust.get(name).cloned())?);
        }
        Ok(login.into_iter().fold(config, |config, (name, password)| config.with_basic_auth(name, password)))
    }
}

impl User {
    /// A client for one request. Its cache ends with it, so an idle session holds no schemas and a changed ACL applies.
    pub fn schemas(&self) -> Result<Client, Error> {
        let off = || Error::invalid("this broker serves no schema registry: set vltava.schema.registry.listener");
        let config = self.registry.as_deref().ok_or_else(off)?.clone().map_err(Error::unavailable)?;
        Ok(Client::new(config)?)
    }
}

impl From<vltava_schema_client::Error> for Error {
    fn from(error: vltava_schema_client::Error) -> Self {
        let status = match error.status() {
            // Status 401 would end the session, which is still good for the brokers.
            Some(401 | 403) => StatusCode::FORBIDDEN,
            Some(404) => StatusCode::NOT_FOUND,
            _ if error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}
