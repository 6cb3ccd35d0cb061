//! What a broker does for the schema registry, which is a Kafka client in the same process (ADR 15).
//!
//! The broker connects it to the leader of its topic, decides the ACLs of subjects, and asks it about the schema ids of
//! produced records. The broker itself parses no schema.

mod acls;
mod approvals;
pub(crate) mod protection;
mod topic;
mod validation;
mod writers;

use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};

pub use acls::{Scope, authorize, is_audited};
pub(crate) use topic::check_retention;
pub use topic::{Location, connect, is_known, locate, prepare_write, serve_peer};
pub(crate) use validation::Validation;
pub use validation::{Catalog, SchemaUse, Strategy};
pub use vltava_mirror::Texts;
pub use vltava_protocol::batch::{Part, SchemaId};

use crate::Broker;

/// The client id of a registry outside the brokers. It selects the registry's rules for `_schemas`. Such a client
/// needs the usual ACLs.
pub const CLIENT_ID: &str = "vltava-schema-registry";

/// Tells that client, among the supported features of ApiVersions, that this broker appends its batches conditionally.
pub const CONDITIONAL_APPEND: &str = "vltava.conditional.append";

#[derive(Default)]
pub(crate) struct Schemas {
    catalog: OnceLock<Arc<dyn Catalog>>,
    approvals: RwLock<approvals::Approvals>,
    pub(crate) writers: Mutex<writers::WriterQueue>,
}

impl Schemas {
    pub(crate) fn catalog(&self) -> Result<&dyn Catalog, String> {
        self.catalog.get().map(|catalog| &**catalog).ok_or_else(|| "the schema registry is starting".to_owned())
    }
}

/// Until this is called, topics that validate schema ids refuse records with a retriable error.
pub fn install(broker: &Broker, catalog: Arc<dyn Catalog>) {
    assert!(broker.schemas.catalog.set(catalog).is_ok(), "a broker has one schema registry");
}
