//! Why records are not written or read. Producers and consumers retry silently, so a command asks the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use tokio::time::{Instant, timeout};
use vltava_client::admin::{ConfigResourceType, QuorumState};
use vltava_client::{Admin, ApiError, Settings};
use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use vltava_types::ErrorCode;

use super::Common;
use crate::console::Console;
use crate::failures::some_of;
use crate::lookup::topic_name;
use crate::watchdog::Watchdog;

/// The time that a command spends after its timeout to find the cause.
const LOOKUP_LIMIT: Duration = Duration::from_secs(2);

/// The time that a command which has failed spends to abort its transaction or to leave its group.
pub const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// A producer's own timeouts, with their defaults.
const PRODUCER_TIMEOUTS: [(&str, Duration); 2] =
    [("max.block.ms", Duration::from_secs(60)), ("delivery.timeout.ms", Duration::from_secs(120))];

/// What a command writes or reads.
pub struct Transfer<'a> {
    pub common: &'a Common,
    /// The values of `--set`.
    pub settings: &'a [String],
    pub topics: &'a [String],
    pub partition: Option<i32>,
    pub is_write: bool,
}

impl Transfer<'_> {
    /// Connects once, to report an unreachable cluster or a lost quorum early. Returns the time that this took.
    pub async fn check_cluster(&self, console: &mut Console<'_>) -> anyhow::Result<Duration> {
        let began = Instant::now();
        self.common.admin_with(self.settings, console).await?;
        Ok(began.elapsed())
    }

    /// The settings that keep a producer from giving up before `--timeout`, for those that the user has not set.
    pub fn producer_timeouts(&self, given: &Settings) -> Vec<(&'static str, String)> {
        let limit = self.common.limit();
        let too_short =
            PRODUCER_TIMEOUTS.iter().filter(|(name, default)| given.get(name).is_none() && *default < limit);
        too_short.map(|(name, _)| (*name, limit.as_millis().to_string())).collect()
    }

    /// Runs a producer's `work` until it stalls: for `--timeout`, or for a longer timeout that the user has set on the
    /// producer. Returns the time that it stalled for as the error.
    pub async fn watch<T>(
        &self,
        watchdog: &Watchdog,
        already_waited: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let given = self.common.settings(self.settings).unwrap_or_default();
        let millis = |name: &str| given.get(name)?.trim().parse().ok().map(Duration::from_millis);
        // The producer's own error is the more exact one, so it gets a moment to come first.
        let chosen = PRODUCER_TIMEOUTS.iter().filter_map(|(name, _)| Some(millis(name)? + CLOSE_LIMIT));
        let limit = chosen.fold(self.common.limit() + millis("linger.ms").unwrap_or_default(), Duration::max);
        watchdog.watch(limit, already_waited, work).await.map_err(|_| limit)
    }

    /// The error of a command that has made no progress for `waited`.
    pub async fn timed_out(&self, waited: Duration) -> anyhow::Error {
        let cause = match self.cause().await {
            None if !self.is_write => self.cause_in_object_store().await,
            cause => cause,
        };
        self.error(waited, &cause.unwrap_or_else(|| "see `vltava doctor`".to_owned()))
    }

    pub fn error(&self, waited: Duration, cause: &str) -> anyhow::Error {
        let topic = some_of(self.topics);
        let seconds = waited.as_secs();
        let problem = match self.is_write {
            true => format!(
                "cannot write to {topic}: no acknowledgement for {seconds} s (unacknowledged records may be written)"
            ),
            false => format!("cannot read {topic}: no progress for {seconds} s"),
        };
        if cause.is_empty() { anyhow!(problem) } else { anyhow!("{problem}; {cause}") }
    }

    /// What is wrong with the cluster, if anything is. Empty if the command has reported the cause already.
    pub async fn cause(&self) -> Option<String> {
        if self.common.has_reported_lost_quorum() {
            return Some(String::new());
        }
        let mut target = self.common.target(self.settings).ok()?;
        target.limit = LOOKUP_LIMIT;
        let mut admin = target.client();
        if let Err(error) = admin.reach_any(Duration::ZERO).await {
            return Some(format!("no broker answers at {} ({error})", target.bootstrap));
        }
        if admin.check_quorum(LOOKUP_LIMIT * 2 / 3).await == QuorumState::Lost {
            return Some("the metadata quorum is lost; see `vltava doctor`".to_owned());
        }
        for topic in admin.topics(Some(self.topics)).await.ok()? {
            if let Some(cause) = self.cause_in_topic(topic, &mut admin).await {
                return Some(cause);
            }
        }
        None
    }

    /// It stalls only the readers of old records.
    pub async fn cause_in_object_store(&self) -> Option<String> {
        let mut target = self.common.target(self.settings).ok()?;
        target.limit = LOOKUP_LIMIT;
        let statuses = vltava_admin::tiering::status(target.client(), Some(self.topics.iter().cloned().collect()));
        timeout(LOOKUP_LIMIT, Box::pin(statuses))
            .await
            .ok()?
            .ok()?
            .iter()
            .find_map(|status| status.read_problem(self.partition))
    }

    async fn cause_in_topic(&self, topic: MetadataResponseTopic, admin: &mut Admin) -> Option<String> {
        let name = topic_name(&topic).to_owned();
        match ApiError::check(topic.error_code, None) {
            Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {
                let topic = if self.topics.len() == 1 { "the topic" } else { &name };
                return Some(format!("{topic} does not exist"));
            }
            Err(error) => return Some(error.to_string()),
            Ok(()) => {}
        }
        let mut partitions = topic.partitions;
        partitions.retain(|partition| self.partition.is_none_or(|index| index == partition.partition_index));
        let names = |is_affected: &dyn Fn(&MetadataResponsePartition) -> bool| {
            let affected = partitions.iter().filter(|partition| is_affected(partition));
            let names = some_of(affected.map(|partition| format!("{name}-{}", partition.partition_index)));
            (!names.is_empty()).then_some(names)
        };
        if let Some(names) = names(&|partition| partition.leader_id < 0) {
            return Some(format!("there is no leader for {names}; see `vltava doctor`"));
        }
        if self.is_write
            && let Some(minimum) = min_insync_replicas(&name, admin).await
            && let Some(names) =
                names(&|partition| partition.isr_nodes.len() < minimum.min(partition.replica_nodes.len()))
        {
            return Some(format!(
                "fewer than min.insync.replicas={minimum} are in sync for {names}; see `vltava doctor`"
            ));
        }
        let brokers = admin.describe_cluster(false).await.ok()?.brokers;
        let addresses: BTreeMap<i32, String> = (brokers.iter())
            .filter(|broker| partitions.iter().any(|partition| partition.leader_id == broker.broker_id))
            .map(|broker| (broker.broker_id, format!("{}:{}", broker.host, broker.port)))
            .collect();
        for (id, address) in addresses {
            if admin.api_versions(id).await.is_err() {
                return Some(format!("broker {id} does not answer at its advertised address {address}"));
            }
        }
        None
    }
}

async fn min_insync_replicas(topic: &str, admin: &mut Admin) -> Option<usize> {
    let topic = admin.describe_configs(None, &[(ConfigResourceType::Topic, topic.to_owned())]).await.ok()?.pop()?;
    topic.configs.iter().find(|config| config.name.as_str() == "min.insync.replicas")?.value.as_ref()?.parse().ok()
}
