//! IncrementalAlterConfigs for the loggers of this broker. The controller takes no part in it.

use tracing::Level;
use tracing::warn;
use vltava_metadata::controller::{ConfigOperation, ControllerError};
use vltava_types::ErrorCode;

use crate::api::request::refused::refuse;
use crate::loggers;

/// Applies all operations or none.
pub fn alter(operations: &[ConfigOperation], validate_only: bool) -> Result<(), ControllerError> {
    let mut changes = vec![];
    let mut descriptions = vec![];
    for operation in operations {
        let (name, targets, level) = read(operation)?;
        changes.extend(targets.iter().map(|target| (*target, level)));
        descriptions.push(level.map_or_else(|| format!("{name} unset"), |level| format!("{name}={level}")));
    }
    if !validate_only && !changes.is_empty() {
        // Before the change, which may hide warnings.
        warn!("changing log levels until the next restart: {}", descriptions.join(", "));
        loggers::change(&changes);
    }
    Ok(())
}

fn read(operation: &ConfigOperation) -> Result<(&str, &'static [&'static str], Option<Level>), ControllerError> {
    let targets = |name: &str| {
        loggers::targets(name).ok_or_else(|| refuse(ErrorCode::InvalidConfig, format!("Logger {name} does not exist!")))
    };
    let not_allowed = |what: &str| {
        Err(refuse(
            ErrorCode::InvalidRequest,
            format!("{what} operation is not allowed for the BROKER_LOGGER resource"),
        ))
    };
    match operation {
        ConfigOperation::Set { name, value } => Ok((name, targets(name)?, Some(level(name, value)?))),
        ConfigOperation::Delete { name } if name == loggers::ROOT => {
            Err(refuse(ErrorCode::InvalidRequest, "Removing the log level of the root logger is not allowed"))
        }
        ConfigOperation::Delete { name } => Ok((name, targets(name)?, None)),
        ConfigOperation::Append { .. } => not_allowed("APPEND"),
        ConfigOperation::Subtract { .. } => not_allowed("SUBTRACT"),
    }
}

fn level(logger: &str, value: &str) -> Result<Level, ControllerError> {
    match value {
        // The doctor needs every error.
        "FATAL" | "ERROR" => Ok(Level::ERROR),
        "WARN" => Ok(Level::WARN),
        "INFO" => Ok(Level::INFO),
        "DEBUG" => Ok(Level::DEBUG),
        "TRACE" => Ok(Level::TRACE),
        _ => {
            let message = format!(
                "Cannot set the log level of {logger} to {value} as it is not a supported log level. Valid log levels \
                 are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
            );
            Err(refuse(ErrorCode::InvalidConfig, message))
        }
    }
}
