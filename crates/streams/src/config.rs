//! An application's settings. Unrecognized settings are passed to its consumers, its producer and its admin client.

use std::path::PathBuf;
use std::time::Duration;

use vltava_client::consumer::IsolationLevel;
use vltava_client::{
    Admin, Consumer, ConsumerConfig, GroupProtocol, ProducerConfig, Security, SettingError, Settings, TransactionConfig,
};

const MIB: usize = 1024 * 1024;

/// The last remedy for everything that prevents exactly-once processing.
pub(crate) const OR_AT_LEAST_ONCE: &str =
    "or set processing.guarantee=at_least_once, which can count records twice after a crash";

/// Client settings on which the processing guarantees depend.
const RESERVED: &[&str] = &[
    "acks",
    "enable.auto.commit",
    "enable.idempotence",
    "group.id",
    "group.protocol",
    "partition.assignment.strategy",
    "partitioner.ignore.keys",
    "transactional.id",
];

/// Settings from the command line, whose arguments are `name=value` pairs. The defaults are this `application.id` and
/// `bootstrap.servers=localhost:9092`.
#[must_use]
pub fn settings_from_args(application_id: &str) -> Settings {
    let mut settings =
        Settings::from_iter([("application.id", application_id), ("bootstrap.servers", "localhost:9092")]);
    for argument in std::env::args_os().skip(1) {
        let argument = argument.to_string_lossy();
        // Any other argument becomes an unknown setting, which the start reports.
        let (name, value) = argument.split_once('=').unwrap_or((&argument, ""));
        settings.set(name, value);
    }
    settings
}

/// The settings that change results, and so apply to the test driver too.
pub(crate) struct Processing {
    pub(crate) application_id: String,
    pub(crate) dead_letter_topic: Option<String>,
    pub(crate) keeps_late_records: bool,
    pub(crate) checks_partitioner: bool,
    pub(crate) max_request_size: usize,
}

pub(crate) struct Config {
    pub(crate) processing: Processing,
    /// Present with exactly-once processing. The instance id completes its transactional id.
    pub(crate) transaction: Option<TransactionConfig>,
    pub(crate) commit_interval: Duration,
    pub(crate) purge_interval: Duration,
    pub(crate) task_timeout: Duration,
    pub(crate) state_directory: PathBuf,
    pub(crate) replication_factor: i16,
    pub(crate) budget: Budget,
    pub(crate) producer: ProducerConfig,
    pub(crate) security: Security,
    consumer: ConsumerConfig,
    has_partition_fetch_bytes: bool,
}

/// `memory.budget.bytes`. The part outside the shares is for decoded records, records in flight and the allocator.
#[derive(Clone, Copy)]
pub(crate) struct Budget(usize);

impl Processing {
    pub(crate) fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        let application_id = settings.take("application.id").unwrap_or_default();
        if application_id.is_empty() {
            return Err(SettingError::Missing("application.id".to_owned()));
        }
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !application_id.bytes().all(is_legal) || application_id.starts_with('.') {
            let problem = "Use letters, digits, '.', '_' and '-', and no '.' at the start".to_owned();
            return Err(SettingError::Invalid { name: "application.id".to_owned(), value: application_id, problem });
        }
        let dead_letter_topic = settings.take("errors.dead.letter.queue.topic.name");
        Ok(Self {
            application_id,
            dead_letter_topic,
            keeps_late_records: settings.flag("errors.dead.letter.queue.late.records", true)?,
            // The producer takes this setting later.
            max_request_size: settings.clone().number("max.request.size", MIB, 0)?,
            checks_partitioner: settings.flag("join.partitioner.check", true)?,
        })
    }
}

impl Config {
    pub(crate) fn from_settings(mut settings: Settings) -> Result<Self, SettingError> {
        if let Some(name) = RESERVED.iter().find(|name| settings.get(name).is_some()) {
            return Err(SettingError::Conflict(format!("{name} cannot be set in a Streams application")));
        }
        let processing = Processing::from_settings(&mut settings)?;
        let id = &processing.application_id;
        let guarantees = [("at_least_once", false), ("exactly_once_v2", true)];
        let is_exactly_once = settings.choice("processing.guarantee", true, &guarantees)?;
        let commit_interval = settings.millis("commit.interval.ms", if is_exactly_once { 100 } else { 1_000 })?;
        let mut transaction = None;
        if is_exactly_once {
            let config = transaction.insert(TransactionConfig::new(id));
            config.timeout = settings.millis("transaction.timeout.ms", 10_000)?;
            if config.timeout <= commit_interval {
                return Err(conflict(&format!(
                    "exactly-once processing needs commit.interval.ms below transaction.timeout.ms, which is {}: lower \
                     the interval or raise the timeout; {OR_AT_LEAST_ONCE}",
                    config.timeout.as_millis()
                )));
            }
        } else if settings.get("transaction.timeout.ms").is_some() {
            return Err(conflict(
                "transaction.timeout.ms has no effect with processing.guarantee=at_least_once: remove one of them",
            ));
        }
        let state_directory =
            settings.take("state.dir").map_or_else(|| std::env::temp_dir().join("vltava-streams"), PathBuf::from);
        let budget = Budget(settings.number("memory.budget.bytes", 64 * MIB, MIB)?);
        let purge_interval = settings.millis("repartition.purge.interval.ms", 30_000)?;
        let task_timeout = settings.millis("task.timeout.ms", 300_000)?;
        let replication_factor = settings.number("replication.factor", -1, -1)?;
        let security = Security::from_settings(&mut settings)?;
        settings.set_default("client.id", id);

        let mut of_consumer = settings.clone();
        let has_partition_fetch_bytes = of_consumer.get("max.partition.fetch.bytes").is_some();
        of_consumer.set("group.id", id);
        of_consumer.set("enable.auto.commit", "false");
        of_consumer.set_default("allow.auto.create.topics", "false");
        of_consumer.set_default("auto.offset.reset", "earliest");
        of_consumer.set_default("isolation.level", "read_committed");
        of_consumer.set_default("max.poll.records", "1000");
        of_consumer.set_default("fetch.max.wait.ms", "100");
        of_consumer.set_default("fetch.max.bytes", (budget.0 / 32).min(50 * MIB).to_string());
        let consumer = ConsumerConfig::from_settings(&mut of_consumer)?;
        if is_exactly_once && consumer.isolation_level != IsolationLevel::ReadCommitted {
            return Err(conflict(&format!(
                "exactly-once processing needs isolation.level=read_committed: remove isolation.level; {OR_AT_LEAST_ONCE}"
            )));
        }

        let has_buffer_memory = settings.get("buffer.memory").is_some();
        settings.set_default("batch.size", "65536");
        let mut producer = ProducerConfig::from_settings(&mut settings)?;
        if !producer.enable_idempotence {
            return Err(conflict("retries must be above 0, and max.in.flight.requests.per.connection at most 5"));
        }
        if !has_buffer_memory {
            producer.buffer_memory = (budget.0 / 32).max(producer.max_request_size);
        }
        if let Some(unknown) = settings.names().find(|name| of_consumer.get(name).is_some()) {
            let is_of_registry = vltava_schema_client::Config::is_setting(unknown);
            let advice = if is_of_registry { "; pass the settings to schemas::use_registry first" } else { "" };
            return Err(SettingError::Conflict(format!("unknown setting {unknown}{advice}")));
        }
        Ok(Self {
            state_directory: state_directory.join(id),
            processing,
            transaction,
            commit_interval,
            purge_interval,
            task_timeout,
            replication_factor,
            budget,
            producer,
            security,
            consumer,
            has_partition_fetch_bytes,
        })
    }

    pub(crate) fn admin(&self) -> Admin {
        let ConsumerConfig { bootstrap_servers, connection, .. } = &self.consumer;
        Admin::with_security(bootstrap_servers, connection.clone(), self.security.clone(), connection.timeout)
    }

    /// Creates the group's consumer, which may be assigned all `partitions` input partitions.
    pub(crate) fn consumer(&self, partitions: usize) -> Consumer {
        self.consumer_from(self.consumer.clone(), partitions)
    }

    pub(crate) fn restore_consumer(&self, partitions: usize) -> Consumer {
        let config = ConsumerConfig {
            group_id: None,
            group_instance_id: None,
            isolation_level: IsolationLevel::ReadCommitted,
            auto_offset_reset: vltava_client::consumer::OffsetReset::None,
            max_poll_records: 5_000,
            ..self.consumer.clone()
        };
        self.consumer_from(config, partitions)
    }

    /// For the group's offsets and the high watermarks. It never joins, and does not wait for open transactions.
    pub(crate) fn observing_consumer(&self) -> Consumer {
        let config = ConsumerConfig { isolation_level: IsolationLevel::ReadUncommitted, ..self.consumer.clone() };
        self.consumer_from(config, 1)
    }

    fn consumer_from(&self, mut config: ConsumerConfig, partitions: usize) -> Consumer {
        if !self.has_partition_fetch_bytes {
            config.max_partition_fetch_bytes = (self.budget.0 / 16 / partitions.max(1)).clamp(16 * 1024, MIB) as i32;
        }
        Consumer::with_security(config, GroupProtocol::Classic, self.security.clone())
    }
}

impl Budget {
    /// For the changes since the last checkpoint, in all stores together.
    pub(crate) const fn write_cache_bytes(self) -> usize {
        self.0 / 8 * 3
    }

    /// For the pages of the state file.
    pub(crate) const fn page_cache_bytes(self) -> usize {
        self.0 / 8
    }
}

fn conflict(message: &str) -> SettingError {
    SettingError::Conflict(message.to_owned())
}
