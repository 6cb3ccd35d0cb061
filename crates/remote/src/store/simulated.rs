//! Lets the simulator supply the object store.

use std::cell::RefCell;
use std::sync::Arc;

use vltava_config::BrokerConfig;
use vltava_types::BrokerId;

use super::Store;

type Factory = Box<dyn Fn(BrokerId) -> Arc<dyn Store>>;

#[derive(Debug, thiserror::Error)]
#[error("no simulated store is installed")]
pub(crate) struct ConnectError;

thread_local! {
    static FACTORY: RefCell<Option<Factory>> = const { RefCell::new(None) };
}

/// Applies to the brokers that start on this thread.
pub fn install(factory: impl Fn(BrokerId) -> Arc<dyn Store> + 'static) {
    FACTORY.set(Some(Box::new(factory)));
}

pub(crate) fn connect(config: &BrokerConfig) -> Result<Arc<dyn Store>, ConnectError> {
    FACTORY.with_borrow(|factory| Ok(factory.as_ref().ok_or(ConnectError)?(config.node_id)))
}
