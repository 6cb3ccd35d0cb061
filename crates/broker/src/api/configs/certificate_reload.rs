//! Reloads a listener's stores when a client sets their location to the path that they already have, as Kafka does.

use vltava_host::task;
use vltava_metadata::ConfigResource;
use vltava_metadata::controller::{ConfigOperation, ControllerError};
use vltava_security::tls;
use vltava_types::ErrorCode;

use crate::Broker;
use crate::api::request::refused::refuse;

/// Carries out the operations that only restate this broker's store settings, and returns the others. Nothing is stored
/// for them, so the properties file stays the only source of these settings.
pub async fn take_reloads(
    broker: &Broker,
    resource: &ConfigResource,
    operations: Vec<ConfigOperation>,
    validate_only: bool,
) -> Result<Vec<ConfigOperation>, ControllerError> {
    if *resource != ConfigResource::Broker(broker.node_id) {
        return Ok(operations);
    }
    let mut others = Vec::new();
    for operation in operations {
        match restated_listener(broker, &operation) {
            None => others.push(operation),
            Some(_) if validate_only => {}
            Some(tls) => {
                let reloaded = task::blocking(move || tls.force_reload()).await;
                reloaded.map_err(|error| refuse(ErrorCode::InvalidRequest, error.to_string()))?;
            }
        }
    }
    Ok(others)
}

fn restated_listener(broker: &Broker, operation: &ConfigOperation) -> Option<tls::Acceptor> {
    let ConfigOperation::Set { name, value } = operation else { return None };
    let (listener, name) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let is_store_setting = ["ssl.key.", "ssl.keystore.", "ssl.truststore."].iter().any(|start| name.starts_with(start));
    if !is_store_setting || broker.config.listener_setting(listener, name)?.trim() != value.trim() {
        return None;
    }
    broker.security.get()?.listener(&listener.to_ascii_uppercase())?.tls().cloned()
}
