//! Records what the balancer does, and checks that it repairs nothing early, fills no disk, and stops moving.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_host::fs::Space;
use vltava_metadata::ClusterImage;
use vltava_metadata::balancer::{OwnMove, Reason};
use vltava_types::{BrokerId, TopicPartition};

use super::LIVENESS_LIMIT;
use super::history::History;
use super::plan::{BalancerPlan, Plan};
use crate::cluster::{Cluster, log_dir_disks};

/// How much later than the controller this checker may see an image.
const IMAGE_DELAY: Duration = Duration::from_secs(1);

/// No goal may copy a replica to a disk that is fuller than this.
const FULL_PERCENT: u64 = 90;

/// A replica that is out of sync may be repaired at once if its disk has less available: 2 MiB above the brokers' reserve.
const STALL_BYTES: u64 = (2 << 20) + (64 << 10);

/// A plan can rest on a report of this age, so only a disk that has been full for longer counts.
const MAX_REPORT_AGE: Duration = Duration::from_secs(40);

/// A smaller partition may have been reported as empty.
const MIN_FILLING_BYTES: u64 = 10_000;

const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What the balancer has done in a run.
#[derive(Clone, Debug, Default)]
pub struct Balancing {
    pub moves: Vec<Move>,
    /// The voters after each change.
    pub voters: Vec<BTreeSet<i32>>,
    /// The brokers that were down at a time when all replicas were in sync.
    pub replaced: BTreeSet<i32>,
}

/// A move that has started.
#[derive(Clone, Debug)]
pub struct Move {
    /// Since the start of the cluster.
    pub at: Duration,
    pub topic: String,
    pub reason: Reason,
    /// The brokers that get a new copy.
    pub copies_to: Vec<i32>,
}

#[derive(Default)]
pub struct BalancingChecker {
    pub observed: Balancing,
    image: Arc<ClusterImage>,
    down_since: BTreeMap<BrokerId, Duration>,
    /// Since when a replica on an active broker has been out of sync, as one with a failed log is.
    lagging_since: BTreeMap<(BrokerId, TopicPartition), Duration>,
    /// Since when all of a broker's log directories have been full.
    full_since: BTreeMap<i32, Duration>,
    /// When a broker last had a log directory with less than [`STALL_BYTES`].
    short_of_space_at: BTreeMap<i32, Duration>,
    next_disk_check: Duration,
    /// When the balancer last had a move or a request.
    busy_at: Duration,
}

impl BalancingChecker {
    /// Call it after every step, because a move of a leader is in the image for only one tick of the controller.
    pub fn check(&mut self, cluster: &Cluster, plan: &Plan, history: &mut History, now: Duration) {
        let images = (1..=i32::from(plan.nodes())).filter_map(|id| Some(cluster.view(id)?.image()));
        if let Some(image) = images.max_by_key(|image| image.offset).filter(|it| it.offset > self.image.offset) {
            let before = std::mem::replace(&mut self.image, Arc::clone(&image));
            for (&id, own) in image.balancer.moves.iter().filter(|(id, it)| before.balancer.moves.get(*id) != Some(*it))
            {
                self.record_move(id, own, history, now);
                let violation = plan.balancer.as_ref().and_then(|it| self.check_move(cluster, it, id, own, now));
                violation.into_iter().for_each(|(kind, detail)| history.violate(now, kind, detail));
            }
            // Configured voters are recorded only with their first change.
            let are_initial =
                before.voters.is_empty() && image.voters.iter().map(|id| id.value()).eq(1..=image.voters.len() as i32);
            if before.voters != image.voters && !are_initial {
                history.note(now, format!("the voters are now {:?}", image.voters));
                self.observed.voters.push(image.voters.iter().map(|id| id.value()).collect());
            }
            self.observe_replicas(plan, now);
        }
        let balancer = &self.image.balancer;
        if !balancer.moves.is_empty() || !balancer.brokers.is_empty() || balancer.rebalance.is_some() {
            self.busy_at = now;
        }
        if self.next_disk_check <= now {
            self.next_disk_check = now + DISK_CHECK_INTERVAL;
            let brokers = || 1..=i32::from(plan.brokers);
            let spaces = |broker: i32| log_dir_disks(plan.data_disks).map(move |disk| cluster.space(broker, disk));
            let full = brokers().filter(|broker| spaces(*broker).all(|space| space.is_some_and(is_full)));
            self.full_since = since(&self.full_since, full, now);
            let short = brokers().filter(|broker| spaces(*broker).flatten().any(|it| it.available_bytes < STALL_BYTES));
            self.short_of_space_at.extend(short.map(|broker| (broker, now)));
        }
    }

    /// Describes the balancer's activity, unless it has been idle for several plans since the producers stopped.
    pub fn remaining_activity(&self, plan: &Plan, stopped_at: Duration, now: Duration) -> Option<String> {
        let idle_time = plan.balancer.as_ref()?.interval * 3 + IMAGE_DELAY;
        let balancer = &self.image.balancer;
        let busy_at = self.busy_at;
        let is_idle = busy_at.max(stopped_at) + idle_time <= now;
        (!is_idle).then(|| format!("the balancer was last busy at {busy_at:?}: {balancer:?}"))
    }

    /// Whether the balancer is working off a backlog: it has started a move lately, and has not started more since the
    /// producers stopped than there are replicas. With one move at a time, that can take minutes.
    pub fn is_advancing(&self, stopped_at: Duration, now: Duration) -> bool {
        let moves = Vec::from_iter(self.observed.moves.iter().filter(|started| started.at >= stopped_at));
        let replicas: usize = self.image.partitions().map(|(_, partition)| partition.replicas.len()).sum();
        moves.len() <= replicas && moves.last().is_some_and(|last| now < last.at + LIVENESS_LIMIT)
    }

    fn record_move(&mut self, id: TopicPartition, own: &OwnMove, history: &mut History, now: Duration) {
        let topic = self.image.topic_name(id.topic_id).unwrap_or_default().to_owned();
        let copies_to = Vec::from_iter(own.directories.iter().map(|(broker, _)| broker.value()));
        let index = id.partition;
        let reason = own.reason;
        let target = self.image.partition(id.topic_id, index).into_iter().flat_map(|it| it.target_replicas());
        let target = Vec::from_iter(target.map(BrokerId::value));
        history
            .note(now, format!("the balancer moves {topic}-{index} to {target:?}: {reason:?}, new on {copies_to:?}"));
        self.observed.moves.push(Move { at: now, topic, reason, copies_to });
    }

    fn check_move(
        &self,
        cluster: &Cluster,
        settings: &BalancerPlan,
        id: TopicPartition,
        own: &OwnMove,
        now: Duration,
    ) -> Option<(&'static str, String)> {
        let partition = self.image.partition(id.topic_id, id.partition)?;
        let name = format!("{}-{}", self.image.topic_name(id.topic_id)?, id.partition);
        let lagging = || self.lagging_since.iter().filter(|((_, of), _)| *of == id);
        let absent_since = self.down_since.values().chain(lagging().map(|(_, since)| since));
        let longest_absence = absent_since.map(|since| now - *since).max();
        let is_early = longest_absence < Some(settings.dead_broker_timeout - IMAGE_DELAY);
        let lacks_space = lagging().any(|((broker, _), _)| {
            self.short_of_space_at.get(&broker.value()).is_some_and(|at| now < *at + MAX_REPORT_AGE)
        });
        if own.reason == Reason::Repair && is_early && !lacks_space {
            return Some(("early-repair", format!("{name} is repaired after {longest_absence:?}: {partition:?}")));
        }
        let is_full = |id: &&BrokerId| self.full_since.get(&id.value()).is_some_and(|at| *at + MAX_REPORT_AGE < now);
        // A redirected move keeps the directories of its earlier copies.
        let is_new = |broker: &&BrokerId| !self.lagging_since.contains_key(&(**broker, id));
        let target = partition.adding_replicas.iter().filter(is_new).find(is_full)?;
        let bytes = cluster.view(partition.leader?.value())?.broker()?.replicas.partition(id)?.size_bytes();
        let detail = format!("{name} has {bytes} bytes, and moves to broker {target}, whose disks are full");
        (bytes >= MIN_FILLING_BYTES && !partition.isr.contains(target)).then_some(("fills-disk", detail))
    }

    fn observe_replicas(&mut self, plan: &Plan, now: Duration) {
        let image = &self.image;
        let down = (1..=i32::from(plan.brokers)).map(BrokerId).filter(|id| !image.is_active(*id));
        self.down_since = since(&self.down_since, down, now);
        let lagging = image.partitions().flat_map(|(id, partition)| {
            let is_lagging = |it: &&BrokerId| image.is_active(**it) && !partition.isr.contains(it);
            partition.replicas.iter().filter(is_lagging).map(move |broker| (*broker, id))
        });
        self.lagging_since = since(&self.lagging_since, lagging, now);
        let is_replicated = image.partitions().all(|(_, it)| it.isr.len() == it.replicas.len() && !it.is_reassigning());
        if is_replicated && !self.observed.moves.is_empty() {
            self.observed.replaced.extend(self.down_since.keys().map(|id| id.value()));
        }
    }
}

impl Balancing {
    /// The number of moves for each reason.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<Reason, usize> {
        let mut counts = BTreeMap::new();
        self.moves.iter().for_each(|started| *counts.entry(started.reason).or_default() += 1);
        counts
    }
}

fn is_full(space: Space) -> bool {
    ((space.total_bytes - space.available_bytes) * 100).checked_div(space.total_bytes) > Some(FULL_PERCENT)
}

/// When each of `current` began, given the earlier answer.
fn since<K: Ord + Copy>(
    before: &BTreeMap<K, Duration>,
    current: impl Iterator<Item = K>,
    now: Duration,
) -> BTreeMap<K, Duration> {
    current.map(|key| (key, before.get(&key).copied().unwrap_or(now))).collect()
}
