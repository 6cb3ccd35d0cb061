//! What the registry needs from the broker that it runs in, or from its client of the cluster.

use futures::future::BoxFuture;
use vltava_acl::{Operation, Requester};
use vltava_client::{Connection, Options};
use vltava_security::sasl::{ScramCredential, ScramMechanism};
use vltava_types::{BrokerId, TopicId};

/// The broker, as its registry sees it.
pub trait Host: Send + Sync {
    fn cluster_id(&self) -> String;

    /// Whether this broker knows of `_schemas`. Asks no other node.
    fn has_topic(&self) -> bool;

    /// The leader of `_schemas`. `None` only if the topic certainly does not exist.
    fn leader(&self) -> BoxFuture<'_, Result<Option<Leader>, LogError>>;

    /// A connection on which Produce appends only at the batch's base offset, and else fails with OFFSET_OUT_OF_RANGE.
    fn connect(&self, broker: BrokerId, options: Options) -> BoxFuture<'_, Result<Connection, LogError>>;

    /// Asks for the creation of `_schemas` if it is missing, and checks that it keeps its records.
    fn prepare_write(&self) -> BoxFuture<'_, Result<(), LogError>>;

    /// Decides an operation on a subject, or with `None` on the whole registry.
    fn allows(&self, requester: Requester<'_>, operation: Operation, subject: Option<&str>) -> bool;

    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential>;

    /// The finalized level of `schema.version`.
    fn feature_level(&self) -> i16 {
        1
    }

    /// Whether changes go to the audit log.
    fn is_audited(&self) -> bool;
}

/// The broker that leads `_schemas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub topic_id: TopicId,
    pub broker: BrokerId,
}

/// Why `_schemas` cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogError {
    /// A later attempt may succeed. A write may have taken effect.
    Transient(String),
    /// An operator must act.
    Permanent(String),
    /// The leader refuses writes by policy, as for a mirrored topic.
    ReadOnly(String),
}

impl LogError {
    pub(crate) fn cause(&self) -> &str {
        let (Self::Transient(cause) | Self::Permanent(cause) | Self::ReadOnly(cause)) = self;
        cause.trim_end_matches('.')
    }
}
