//! What a registry in a process of its own does before it serves.

use vltava_schema::Level;

use crate::decide::{self, Decision};
use crate::error::{Code, Error};
use crate::records::Config;
use crate::state::State;
use crate::{LogError, Registry};

impl Registry {
    /// Reads the log to its end.
    pub async fn load(&self) -> Result<(), LogError> {
        self.0.reader.current().await.map(drop).map_err(log_error)
    }

    /// Stores the registry's compatibility level unless one is stored, and returns the level that applies.
    ///
    /// A default that only one process knew would make the registries of a cluster decide differently.
    pub async fn initialize_compatibility(&self, level: Level) -> Result<Level, LogError> {
        let decide = move |state: &State| {
            let stored = state.own_config(None).and_then(|config| config.compatibility_level);
            if stored.is_some() || level == Level::default() {
                return Ok(Decision { records: vec![], response: stored.unwrap_or(level) });
            }
            let change = Config { compatibility_level: Some(level), ..Config::default() };
            Ok(Decision { records: decide::set_config(state, None, &change, false)?.records, response: level })
        };
        Ok(self.0.writer.commit(&self.0.reader, decide).await.map_err(log_error)?.response)
    }
}

fn log_error(Error { code, message }: Error) -> LogError {
    if code == Code::Unavailable { LogError::Transient(message) } else { LogError::Permanent(message) }
}
