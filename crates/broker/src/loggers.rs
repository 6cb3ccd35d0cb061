//! The loggers whose levels clients can change at run time (KIP-412).
//!
//! A logger is a name for some `tracing` targets. Kafka's tool accepts only the names that a broker lists, and none with
//! a colon. Levels belong to the process and are not stored. Only the binary installs a [`LogFilter`], so the simulator's
//! nodes share nothing through it.

use std::sync::OnceLock;

use tracing::Level;

/// The target of the line for each request, at the level DEBUG.
pub const REQUESTS: &str = "requests";

/// The target of the line for each operation that the authorizer allows, at the level DEBUG.
pub const AUTHORIZER: &str = "authorizer";

/// The logger of everything that has no level of its own.
pub(crate) const ROOT: &str = "root";

const CONTROLLER: &[&str] = &["vltava_quorum"];
const CLEANER: &[&str] = &["vltava_replica::replica_manager::jobs::cleaner", "vltava_storage::log::cleaner"];
const COORDINATORS: &[&str] = &["vltava_broker::shards", "vltava_broker::groups", "vltava_broker::transactions"];
const FETCHER: &[&str] = &["vltava_replica::replica_fetcher", "vltava_replica::replica_stream"];
const NETWORK: &[&str] = &["vltava_broker::network"];

/// Each logger's name and targets. A target covers all that begin with it, unless a longer one has a level.
const LOGGERS: &[(&str, &[&str])] = &[
    (ROOT, &[""]),
    ("openraft", &["openraft"]),
    ("vltava", &["vltava"]),
    ("vltava.broker", &["vltava_broker"]),
    ("vltava.mirror", &["vltava_mirror"]),
    ("vltava.peer", &["vltava_peer"]),
    ("vltava.quorum", CONTROLLER),
    ("vltava.registry", &["vltava_registry"]),
    ("vltava.remote", &["vltava_remote"]),
    ("vltava.replica", &["vltava_replica"]),
    ("vltava.security", &["vltava_security"]),
    ("vltava.storage", &["vltava_storage"]),
    // Kafka's names: those of its Log4j configuration, and the classes that operators usually turn to.
    ("kafka", &["vltava"]),
    ("kafka.authorizer.logger", &[AUTHORIZER]),
    ("kafka.cluster.Partition", &["vltava_replica::partition", "vltava_replica::isr"]),
    ("kafka.controller", CONTROLLER),
    ("kafka.coordinator.group.GroupCoordinator", COORDINATORS),
    ("kafka.coordinator.transaction.TransactionCoordinator", COORDINATORS),
    ("kafka.log.LogCleaner", CLEANER),
    ("kafka.log.LogManager", &["vltava_storage"]),
    ("kafka.network.Processor", NETWORK),
    ("kafka.network.RequestChannel$", &[REQUESTS]),
    ("kafka.network.SocketServer", NETWORK),
    ("kafka.request.logger", &[REQUESTS]),
    ("kafka.server.KafkaApis", &["vltava_broker::api"]),
    ("kafka.server.ReplicaFetcherThread", FETCHER),
    ("kafka.server.ReplicaManager", &["vltava_replica"]),
    ("org.apache.kafka", &["vltava"]),
    ("org.apache.kafka.common.network.Selector", NETWORK),
    ("org.apache.kafka.controller", CONTROLLER),
    ("org.apache.kafka.coordinator.group.GroupCoordinatorService", COORDINATORS),
    ("org.apache.kafka.storage.internals.log.LogCleaner", CLEANER),
    ("state.change.logger", &["vltava_replica::partition::role", "vltava_replica::isr"]),
];

static FILTER: OnceLock<Box<dyn LogFilter>> = OnceLock::new();

/// The filter of the process's log. The empty target stands for the default level.
pub trait LogFilter: Send + Sync {
    /// The most verbose level that a target logs.
    fn level(&self, target: &str) -> Level;

    /// Applies all changes at once. `None` returns a target to what the process started with.
    fn change(&self, changes: &[(&'static str, Option<Level>)]);
}

/// Gives the process its loggers. Only the first call counts.
pub fn install(filter: Box<dyn LogFilter>) {
    FILTER.get_or_init(|| filter);
}

/// Each logger's name and level.
pub(crate) fn levels() -> Vec<(&'static str, Level)> {
    let Some(filter) = FILTER.get() else { return vec![] };
    LOGGERS.iter().map(|(name, targets)| (*name, filter.level(targets[0]))).collect()
}

/// `None` if there is no such logger.
pub(crate) fn targets(logger: &str) -> Option<&'static [&'static str]> {
    FILTER.get()?;
    LOGGERS.iter().find(|(name, _)| *name == logger).map(|(_, targets)| *targets)
}

pub(crate) fn change(changes: &[(&'static str, Option<Level>)]) {
    if let Some(filter) = FILTER.get() {
        filter.change(changes);
    }
}

/// The start of a name that a client has chosen, so that a line for each request stays short.
pub(crate) fn abridged(name: &str) -> &str {
    &name[..name.floor_char_boundary(256)]
}
