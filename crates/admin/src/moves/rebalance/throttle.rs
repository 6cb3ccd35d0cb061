//! The replication throttle of a rebalance, in the configs that `kafka-reassign-partitions --throttle` uses (KIP-73).

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{ConfigResourceType, Partition};
use vltava_client::{Admin, ApiError};
use vltava_types::ErrorCode;

use crate::Notices;
use crate::failures::cannot;
use crate::moves::throttles::{self, Ends, FOLLOWER_REPLICAS, LEADER_REPLICAS};
use crate::moves::{Assignment, Move, Operation, names};

/// By topic, the name and the value of each list of throttled replicas that is not empty.
type Lists = BTreeMap<String, Vec<(String, String)>>;

pub struct Throttle {
    /// As they were before this run.
    found: Lists,
    bytes_per_second: i64,
    /// The partitions that this run or an interrupted one has throttled.
    partitions: BTreeSet<Partition>,
    /// Whether this run has set its rate, which may differ from that of an interrupted run.
    is_rate_set: bool,
}

impl Throttle {
    /// Finds the partitions that are throttled already. Changes nothing.
    pub async fn read(admin: &mut Admin, assignment: &Assignment, bytes_per_second: i64) -> anyhow::Result<Self> {
        let mut partitions = BTreeSet::new();
        let found = throttled_replicas(admin, assignment).await?;
        for (topic, lists) in &found {
            let replicas = lists.iter().flat_map(|(_, list)| list.split(','));
            let indexes = replicas.filter_map(|replica| replica.split_once(':')?.0.trim().parse().ok());
            partitions.extend(indexes.map(|index| (topic.clone(), index)));
        }
        Ok(Self { found, bytes_per_second, partitions, is_rate_set: false })
    }

    pub const fn found(&self) -> &Lists {
        &self.found
    }

    pub fn covers(&self, partition: &Partition) -> bool {
        self.partitions.contains(partition)
    }
}

impl Operation for Throttle {
    fn replan(&self, _: &Assignment) -> Option<Vec<Move>> {
        None
    }

    /// All of them, because the rebalance removes their throttles too.
    fn awaited(&self, assignment: &Assignment) -> BTreeSet<Partition> {
        assignment.adding.keys().cloned().collect()
    }

    /// Throttles `batch` before it starts. The configs list only the moves in progress, so that they stay short.
    async fn prepare(&mut self, admin: &mut Admin, assignment: &Assignment, batch: &[Move]) -> anyhow::Result<()> {
        if self.is_rate_set && batch.is_empty() {
            return Ok(());
        }
        let mut ends = Ends::new();
        for (partition, adding) in assignment.adding.iter().filter(|(partition, _)| self.covers(partition)) {
            let sources = assignment.hosted[partition].replicas.iter().copied().filter(|id| !adding.contains(id));
            ends.insert(partition.clone(), (sources.collect(), adding.iter().copied().collect()));
        }
        for next in batch.iter().filter(|next| next.added().next().is_some()) {
            ends.insert(next.partition.clone(), (next.from.iter().copied().collect(), next.added().collect()));
        }
        throttles::limit(self.bytes_per_second, &ends, admin).await.map_err(cannot("set the throttle"))?;
        self.partitions = ends.into_keys().collect();
        self.is_rate_set = true;
        Ok(())
    }

    /// Removes the replication throttles of all brokers and topics, including those that an interrupted run has left.
    /// They stay while a throttled move can still copy, which would otherwise take all the bandwidth.
    async fn clean_up(
        &mut self,
        admin: &mut Admin,
        cancelled: &[Partition],
        notices: &mut dyn Notices,
    ) -> anyhow::Result<()> {
        let assignment = Assignment::read(admin).await?;
        let current = Self::read(admin, &assignment, self.bytes_per_second).await?;
        let copying =
            assignment.adding.keys().filter(|partition| current.covers(partition) && assignment.is_copying(partition));
        let copying = names(copying.filter(|partition| !cancelled.contains(partition)));
        if !copying.is_empty() {
            return Ok(notices.notice(format!("the throttle stays for the moves in progress: {copying}"))?);
        }
        let brokers = assignment.brokers.iter().map(|broker| broker.broker_id).collect();
        throttles::clear_rates(brokers, admin).await.map_err(cannot("remove the throttle"))?;
        for topic in throttled_replicas(admin, &assignment).await?.into_keys() {
            admin.restart_time_limit();
            let outcome = throttles::clear_topics(BTreeSet::from([topic]), admin).await;
            throttles::unless_deleted(outcome).map_err(cannot("remove the throttle"))?;
        }
        Ok(())
    }
}

/// A list is `*` or `partition:broker,...`.
async fn throttled_replicas(admin: &mut Admin, assignment: &Assignment) -> anyhow::Result<Lists> {
    let topics: BTreeSet<&String> = assignment.hosted.keys().map(|(topic, _)| topic).collect();
    let topics: Vec<_> = topics.into_iter().map(|topic| (ConfigResourceType::Topic, topic.clone())).collect();
    let mut throttled = BTreeMap::new();
    for page in topics.chunks(500) {
        for topic in admin.describe_configs(None, page).await.map_err(cannot("read the throttles"))? {
            match ApiError::check(topic.error_code, topic.error_message.as_ref()) {
                Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => continue,
                outcome => outcome.map_err(|error| cannot("read the throttles")(error.into()))?,
            }
            let lists =
                topic.configs.iter().filter(|c| [LEADER_REPLICAS, FOLLOWER_REPLICAS].contains(&c.name.as_str()));
            let lists = lists.filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())));
            let lists: Vec<_> = lists.filter(|(_, list)| !list.is_empty()).collect();
            if !lists.is_empty() {
                throttled.insert(topic.resource_name.to_string(), lists);
            }
        }
    }
    Ok(throttled)
}
