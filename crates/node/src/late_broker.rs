//! Answers the coordinators and schema registries of other brokers, which may arrive before this node's broker exists.

use std::sync::{Arc, OnceLock, Weak};

use vltava_broker::{Broker, schemas, shares};
use vltava_peer::shares::HandlerSource;
use vltava_peer::transactions::{Results, TransactionsHandler, Verify, WriteMarkers};
use vltava_peer::{CallError, registry};

/// Refuses calls while no broker runs; the caller retries.
#[derive(Default)]
pub struct LateBroker {
    broker: OnceLock<Weak<Broker>>,
}

impl LateBroker {
    pub fn set(&self, broker: &Arc<Broker>) {
        assert!(self.broker.set(Arc::downgrade(broker)).is_ok(), "a node has one broker");
    }

    pub fn registry_handler(self: Arc<Self>) -> registry::Handler {
        Arc::new(move |connection, peer, closing| {
            if let Ok(broker) = self.get() {
                schemas::serve_peer(broker, connection, peer, closing);
            }
        })
    }

    pub fn shares_handler(self: Arc<Self>) -> HandlerSource {
        Box::new(move |cluster_id| shares::handler(self.get()?, cluster_id))
    }

    pub fn backup_handler(self: Arc<Self>) -> vltava_peer::backup::Handler {
        Box::new(move |cluster_id, step| {
            let broker = self.get();
            Box::pin(async move { broker?.backup_step(cluster_id, step).await })
        })
    }

    pub fn readers_handler(self: Arc<Self>) -> vltava_peer::readers::Handler {
        Box::new(move |request| {
            let broker = self.get();
            Box::pin(async move { vltava_broker::groups::readers::describe(broker?, request).await })
        })
    }

    fn get(&self) -> Result<Arc<Broker>, CallError> {
        self.broker.get().and_then(Weak::upgrade).ok_or_else(|| CallError::Refused("no broker runs here".to_owned()))
    }
}

impl TransactionsHandler for LateBroker {
    async fn verify(&self, request: Verify) -> Result<Results, CallError> {
        self.get()?.verify(request).await
    }

    async fn write_markers(&self, request: WriteMarkers) -> Result<Results, CallError> {
        self.get()?.write_markers(request).await
    }
}
