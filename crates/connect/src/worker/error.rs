//! Why a worker refuses a request.

use vltava_connect_api::ConfigError;

#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("Connector {0} not found")]
    NotFound(String),
    #[error("Connector {0} already exists")]
    AlreadyExists(String),
    #[error("Connector configuration is invalid: {0}")]
    Config(ConfigError),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Failed(#[from] anyhow::Error),
}

impl From<ConfigError> for WorkerError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}
