//! The shards of one internal topic: one for each partition that this broker leads.
//!
//! A shard lives for one leader epoch. Another broker may have led between two epochs, so each shard reloads the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use vltava_coordinator::{Coordinator, Outcome, Token, partition_for};
use vltava_host::task;
use vltava_metadata::{ClusterImage, TopicImage};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};

use super::shard::{Shard, ShardHandle, ShardOptions};
use crate::replica_manager::ReplicaManager;

/// Starts and stops shards as leadership moves, and routes keys to them.
pub(crate) struct ShardSet<C: Coordinator> {
    topic: &'static str,
    node_id: BrokerId,
    options: ShardOptions,
    new_coordinator: Box<dyn Fn(PartitionIndex, LeaderEpoch) -> C + Send + Sync>,
    started: StartHook<C>,
    shards: Mutex<Shards<C>>,
}

type StartHook<C> = Box<dyn Fn(PartitionIndex, LeaderEpoch, ShardHandle<C>) + Send + Sync>;

/// The shards as of one image.
struct Shards<C: Coordinator> {
    /// 0 until the topic exists.
    partition_count: i32,
    running: BTreeMap<PartitionIndex, (TopicId, Shard<C>)>,
    /// Includes the partitions whose logs are not created yet.
    led: BTreeSet<PartitionIndex>,
}

impl<C: Coordinator> ShardSet<C> {
    /// Follows the replica manager's images until either is dropped.
    ///
    /// `started` is called when a shard begins to load. Both functions run under the set's lock and must not use the set.
    pub fn start(
        topic: &'static str,
        node_id: BrokerId,
        options: ShardOptions,
        replicas: &Arc<ReplicaManager>,
        new_coordinator: impl Fn(PartitionIndex, LeaderEpoch) -> C + Send + Sync + 'static,
        started: impl Fn(PartitionIndex, LeaderEpoch, ShardHandle<C>) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let set = Arc::new(Self {
            topic,
            node_id,
            options,
            new_coordinator: Box::new(new_coordinator),
            started: Box::new(started),
            shards: Mutex::new(Shards { partition_count: 0, running: BTreeMap::new(), led: BTreeSet::new() }),
        });
        task::spawn(task::critical("coordinators", follow(Arc::downgrade(&set), Arc::downgrade(replicas))));
        set
    }

    /// Has the shards delete their expired state after each interval, until the set is dropped.
    pub fn schedule_expiry(self: &Arc<Self>, replicas: &Arc<ReplicaManager>, name: &'static str, interval: Duration) {
        let mut job = replicas.scheduler().job(name).with_period(interval);
        let set = Arc::downgrade(self);
        let replicas = Arc::downgrade(replicas);
        task::spawn(async move {
            let mut pause = first_expiry_delay(interval);
            loop {
                job.wait(std::mem::replace(&mut pause, interval)).await;
                let Some(shards) = set.upgrade().map(|set| set.handles()) else { return };
                let outcomes =
                    join_all(shards.into_iter().filter(ShardHandle::is_loaded).map(ShardHandle::expire)).await;
                // Nothing expires by an unchecked clock.
                let is_checked = replicas.upgrade().is_some_and(|it| !it.clock().is_unchecked());
                job.succeed_if(
                    outcomes.iter().all(|it| (it.is_ok() && is_checked) || *it == Err(ErrorCode::NotCoordinator)),
                );
            }
        });
    }

    /// The partition that holds a key; `None` until the topic exists.
    pub fn partition_of(&self, key: &str) -> Option<PartitionIndex> {
        let partition_count = self.shards.lock().partition_count;
        (partition_count > 0).then(|| partition_for(key, partition_count))
    }

    /// The shard that holds a key, or NOT_COORDINATOR.
    pub fn shard_of(&self, key: &str) -> Result<ShardHandle<C>, ErrorCode> {
        self.shard(self.partition_of(key).ok_or(ErrorCode::NotCoordinator)?)
    }

    /// The shard of a partition, or NOT_COORDINATOR.
    pub fn shard(&self, partition: PartitionIndex) -> Result<ShardHandle<C>, ErrorCode> {
        self.shards.lock().running.get(&partition).map(|(_, shard)| shard.handle()).ok_or(ErrorCode::NotCoordinator)
    }

    /// As [`ShardSet::shard`], but only in this leader epoch.
    pub fn shard_in(&self, partition: PartitionIndex, leader_epoch: LeaderEpoch) -> Result<ShardHandle<C>, ErrorCode> {
        let shards = self.shards.lock();
        let running = shards.running.get(&partition).filter(|(_, shard)| shard.leader_epoch == leader_epoch);
        running.map(|(_, shard)| shard.handle()).ok_or(ErrorCode::NotCoordinator)
    }

    /// Whether a key's shard is about to serve here, or may be because this broker does not know the topic yet.
    pub fn is_starting(&self, key: &str) -> bool {
        let Some(partition) = self.partition_of(key) else { return true };
        let is_led = self.shards.lock().led.contains(&partition);
        is_led && !self.shard(partition).is_ok_and(|shard| shard.is_loaded())
    }

    /// Every shard on this broker.
    pub fn handles(&self) -> Vec<ShardHandle<C>> {
        self.shards.lock().running.values().map(|(_, shard)| shard.handle()).collect()
    }

    /// Sends each shard one event with its keys, and returns those keys with the shard's outcome.
    pub async fn ask_each(
        &self,
        keys: Vec<String>,
        event: impl Fn(Token, Vec<String>) -> C::Event + Clone + Send + 'static,
    ) -> Vec<(Vec<String>, Outcome<C::Response>)> {
        let mut by_partition: BTreeMap<Option<PartitionIndex>, Vec<String>> = BTreeMap::new();
        for key in keys {
            by_partition.entry(self.partition_of(&key)).or_default().push(key);
        }
        let asked = by_partition.into_iter().map(|(partition, keys)| {
            let event = event.clone();
            let shard = partition.map_or(Err(ErrorCode::NotCoordinator), |partition| self.shard(partition));
            async move {
                let asked_keys = keys.clone();
                let outcome = match shard {
                    Ok(shard) => shard.ask(move |token| event(token, asked_keys)).await,
                    Err(error) => Err(error),
                };
                (keys, outcome)
            }
        });
        join_all(asked).await
    }

    /// Starts and stops shards to match the partitions that this broker leads in `image`.
    fn apply(&self, image: &ClusterImage, replicas: &ReplicaManager) {
        let topic = image.topic_by_name(self.topic);
        let mut shards = self.shards.lock();
        shards.partition_count =
            topic.map_or(0, |topic| i32::try_from(topic.partitions.len()).expect("a partition count fits in an i32"));
        let led = topic.map(|topic| self.led_partitions(topic)).unwrap_or_default();
        shards.led = led.keys().copied().collect();
        // Another broker may have led between two epochs, so a shard never outlives its epoch.
        shards.running.retain(|partition, (topic_id, shard)| {
            let is_same_topic = topic.is_some_and(|topic| topic.topic_id == *topic_id);
            is_same_topic && led.get(partition) == Some(&shard.leader_epoch) && !shard.has_ended()
        });
        let Some(topic) = topic else { return };
        for (partition, leader_epoch) in led {
            if shards.running.contains_key(&partition) {
                continue;
            }
            let id = TopicPartition { topic_id: topic.topic_id, partition };
            // The log is not created yet, or its directory is offline and the controller will elect another leader.
            let Some(log) = replicas.partition(id) else { continue };
            let coordinator = (self.new_coordinator)(partition, leader_epoch);
            let shard = Shard::start(coordinator, log, leader_epoch, self.options);
            (self.started)(partition, leader_epoch, shard.handle());
            shards.running.insert(partition, (topic.topic_id, shard));
        }
    }

    fn led_partitions(&self, topic: &TopicImage) -> BTreeMap<PartitionIndex, LeaderEpoch> {
        let led = (0..).zip(&topic.partitions).filter(|(_, partition)| partition.leader == Some(self.node_id));
        led.map(|(index, partition)| (PartitionIndex(index), partition.leader_epoch)).collect()
    }
}

async fn follow<C: Coordinator>(set: Weak<ShardSet<C>>, replicas: Weak<ReplicaManager>) {
    let Some((mut assigned, mut applied)) =
        replicas.upgrade().map(|replicas| (replicas.assigned_images(), replicas.applied_images()))
    else {
        return;
    };
    loop {
        applied.mark_unchanged();
        let image = Arc::clone(&assigned.borrow_and_update());
        let (Some(set), Some(replicas)) = (set.upgrade(), replicas.upgrade()) else { return };
        set.apply(&image, &replicas);
        drop((set, replicas));
        // An assigned image moves leadership at once; new logs exist only when it has been applied.
        let changed = tokio::select! {
            changed = assigned.changed() => changed,
            changed = applied.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// A broker may be restarted more often than its interval, so the first check is early. But operators suspend the expiry
/// with a very long interval, and that must also delay the first check.
fn first_expiry_delay(interval: Duration) -> Duration {
    if interval <= Duration::from_hours(24) { interval.min(Duration::from_secs(30)) } else { interval }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_expiry_is_early_unless_the_interval_exceeds_a_day() {
        let delays = [1, 600, 86_400, 86_401].map(|seconds| first_expiry_delay(Duration::from_secs(seconds)).as_secs());
        assert_eq!(delays, [1, 30, 30, 86_401]);
    }
}
