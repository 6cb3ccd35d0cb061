//! A share consumer's settings, by Kafka's names.

use std::time::Duration;

use crate::{Options, SettingError, Settings};

/// Settings of consumers that a share group has as group configs, or not at all. Kafka refuses them too.
const UNSUPPORTED: [&str; 9] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "isolation.level",
    "partition.assignment.strategy",
    "session.timeout.ms",
];

/// How many records a member locks at once: `share.acquire.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireMode {
    /// Whole batches, from all leaders in parallel. Records beyond `max.poll.records` stay locked for the next poll.
    BatchOptimized,
    /// At most `max.poll.records`, from one leader at a time.
    RecordLimit,
}

/// The fields are named after Kafka's consumer configs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareConsumerConfig {
    pub bootstrap_servers: String,
    pub connection: Options,
    pub group_id: String,
    pub acquire_mode: AcquireMode,
    /// `share.acknowledgement.mode=implicit`: a poll or commit accepts the unacknowledged records of earlier polls.
    /// Unlike in Kafka, the default is `explicit`.
    pub accepts_implicitly: bool,
    pub max_poll_records: usize,
    /// The member leaves the group after this long without a poll or commit, and rejoins at its next poll.
    pub max_poll_interval: Duration,
    pub fetch_min_bytes: i32,
    pub fetch_max_bytes: i32,
    pub fetch_max_wait: Duration,
    pub allow_auto_create_topics: bool,
    pub retry_backoff: Duration,
    /// Asks for committed records, whatever the group's level. Kafka ignores that.
    #[doc(hidden)]
    pub wants_only_committed: bool,
}

impl ShareConsumerConfig {
    /// The default settings.
    #[must_use]
    pub fn new(bootstrap_servers: &str, group_id: &str) -> Self {
        let mut settings = [("bootstrap.servers", "unset"), ("group.id", "unset")].into_iter().collect();
        let defaults = Self::from_settings(&mut settings).expect("the defaults are consistent");
        Self { bootstrap_servers: bootstrap_servers.to_owned(), group_id: group_id.to_owned(), ..defaults }
    }

    /// Takes the share consumer's settings and leaves the rest. Read a [`Security`](crate::Security) first.
    pub fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        if let Some(name) = UNSUPPORTED.iter().find(|name| settings.get(name).is_some()) {
            return Err(SettingError::Conflict(format!("{name} cannot be set when using a share group.")));
        }
        let (bootstrap_servers, connection) = settings.connection("vltava-share-consumer")?;
        // As in Kafka, it is accepted although share groups read only from leaders.
        settings.take("client.rack");
        let group_id = settings.take("group.id").filter(|id| !id.is_empty());
        let acquire = [("batch_optimized", AcquireMode::BatchOptimized), ("record_limit", AcquireMode::RecordLimit)];
        let acknowledge = [("explicit", false), ("implicit", true)];
        Ok(Self {
            bootstrap_servers,
            connection,
            group_id: group_id.ok_or_else(|| SettingError::Missing("group.id".to_owned()))?,
            acquire_mode: settings.choice("share.acquire.mode", AcquireMode::BatchOptimized, &acquire)?,
            accepts_implicitly: settings.choice("share.acknowledgement.mode", false, &acknowledge)?,
            max_poll_records: settings.number("max.poll.records", 500, 1)?,
            max_poll_interval: settings.millis("max.poll.interval.ms", 300_000)?,
            fetch_min_bytes: settings.number("fetch.min.bytes", 1, 0)?,
            fetch_max_bytes: settings.number("fetch.max.bytes", 50 * 1024 * 1024, 1)?,
            fetch_max_wait: settings.millis("fetch.max.wait.ms", 500)?,
            allow_auto_create_topics: settings.flag("allow.auto.create.topics", true)?,
            retry_backoff: settings.millis("retry.backoff.ms", 100)?,
            wants_only_committed: false,
        })
    }
}
