//! Starts the plan's moves as reassignments, and ends or cancels those in progress.

use std::collections::BTreeSet;

use vltava_types::{BrokerId, TopicPartition};

use super::{Balancing, set_vacancy, vacancies};
use crate::balancer::planner::Disk;
use crate::balancer::{BalancerRecord, BrokerState, OwnMove, PlannedMove, Reason, Settings, Vacancy, must_keep};
use crate::controller::draft::{Draft, MAX_ABSENCE_MS};
use crate::controller::elections::partition_update::Election;
use crate::controller::elections::planned_elections;
use crate::controller::handover::Handovers;
use crate::controller::reassignment::{cancel, reassign};
use crate::features::BALANCER_VERSION;
use crate::image::{ClusterImage, PartitionImage};
use crate::record::MetadataRecord;

/// Bounds the size of one decision.
const MAX_STARTS: usize = 200;

/// A move is cancelled if its target's disk fills beyond this, or beyond the configured limit if that is higher.
const MAX_TARGET_PERCENT: u64 = 95;

/// A move counts as stalled once it has come no closer to its end for this long.
const STALL_MS: i64 = 60_000;

/// A move's rate is measured over at least this long. Reports can be a second old.
const MIN_RATE_WINDOW_MS: i64 = 3000;

/// How a move has advanced since this controller first measured it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    first_remaining_bytes: u64,
    began_ms: i64,
    least_remaining_bytes: u64,
    advanced_ms: i64,
    /// When the current window of [`MIN_RATE_WINDOW_MS`] began, and the bytes that were copied by then.
    window: (i64, u64),
    /// What was copied in the previous window, including what producers have added.
    pub recent_bytes_per_second: Option<u64>,
}

/// Records that an operator has chosen a partition's replicas, or has cancelled its reassignment.
pub(in crate::controller) fn on_assigned_by_operator(draft: &mut Draft<'_>, partition: TopicPartition, pins: bool) {
    if draft.image.balancer.moves.contains_key(&partition) {
        forget(draft, partition);
    }
    let balancer = &draft.image.balancer;
    let is_recorded = balancer.pinned.contains_key(&partition) && !balancer.displaced.contains_key(&partition);
    if pins && BALANCER_VERSION.level(&draft.image) >= 1 && !is_recorded {
        draft.push(MetadataRecord::Balancer(BalancerRecord::Pinned { partition, is_pinned: true }));
    }
}

/// Cancels an own move, unless that would drop a new copy that stands in for an absent one. Returns whether it did.
pub(super) fn cancel_move(draft: &mut Draft<'_>, id: TopicPartition) -> bool {
    let partition = partition_of(&draft.image, id);
    let originals = partition.replicas.iter().filter(|replica| !partition.adding_replicas.contains(replica)).count();
    let is_adopted =
        partition.is_reassigning() && draft.image.balancer.moves.get(&id).is_some_and(|own| own.is_adopted);
    !is_adopted && cancel_keeping(draft, id, originals)
}

/// Cancels an own move, unless that would shrink the ISR to less than `in_sync`. Returns whether it did.
fn cancel_keeping(draft: &mut Draft<'_>, id: TopicPartition, in_sync: usize) -> bool {
    let partition = partition_of(&draft.image, id);
    let left = partition.isr.iter().filter(|member| !partition.adding_replicas.contains(member)).count();
    let is_safe = left >= in_sync.min(partition.isr.len());
    let is_cancelled = !partition.is_reassigning() || (is_safe && cancel(draft, id).is_ok());
    if is_cancelled {
        forget(draft, id);
    }
    is_cancelled
}

impl Balancing {
    /// Forgets the moves that are complete, and cancels those that cannot complete or should not.
    pub(super) fn end_moves(&mut self, draft: &mut Draft<'_>, handovers: &Handovers, settings: &Settings, now_ms: i64) {
        let image = draft.image.clone();
        self.progress.retain(|partition, _| image.balancer.moves.contains_key(partition));
        let failed_copies = std::mem::take(&mut self.failed_copies);
        for (&id, own) in image.balancer.moves.iter() {
            let partition = partition_of(&image, id);
            let copying = Vec::from_iter(copies_in_progress(draft, id, partition, own));
            let doomed = copying.iter().filter(|broker| self.is_doomed(draft, id, **broker, settings, now_ms));
            let doomed = Vec::from_iter(doomed.map(|broker| (*broker, id)));
            let of_leader = partition.leader.and_then(|leader| draft.load(leader));
            // A new controller waits for the report that may have allowed the move.
            let is_known = of_leader.is_some() || partition.leader.is_none();
            let is_draining = |it| matches!(image.balancer.brokers.get(&it), Some(BrokerState::Draining { .. }));
            let is_needed = |it: &BrokerId| must_keep(&image, id, *it, of_leader, is_draining(*it));
            let may_lose_records = is_known && partition.removing_replicas.iter().any(is_needed);
            if !partition.is_reassigning() && copying.is_empty() {
                self.completed_moves += 1;
                forget(draft, id);
                if image
                    .balancer
                    .displaced
                    .get(&id)
                    .is_some_and(|it| it.iter().all(|it| partition.replicas.contains(it)))
                {
                    draft.push(MetadataRecord::Balancer(BalancerRecord::Pinned { partition: id, is_pinned: true }));
                }
                elect_preferred_leader(draft, handovers, id, own.reason);
            } else if may_lose_records && cancel_keeping(draft, id, draft.min_insync_replicas(id.topic_id, partition))
                || !doomed.is_empty() && cancel_move(draft, id)
            {
                self.plan = None;
            } else {
                self.failed_copies.extend(doomed);
                let (bytes, copied_bytes) = measure(draft, id, own);
                let remaining = bytes - copied_bytes;
                // A new controller knows no size until the brokers report, and zero would stay the least remainder.
                if bytes > 0 {
                    let progress = self.progress.entry(id).or_insert(Progress::new(remaining, copied_bytes, now_ms));
                    progress.update(remaining, copied_bytes, now_ms);
                }
            }
        }
        self.plan.take_if(|_| !self.failed_copies.is_subset(&failed_copies));
    }

    /// Urgent moves do not wait for the others' places, and a move that cannot advance takes none.
    pub(super) fn start_moves(&mut self, draft: &mut Draft<'_>, now_ms: i64) {
        let Some(plan) = self.plan.as_mut().filter(|plan| !plan.basis.purpose.is_advice && !plan.moves.is_empty())
        else {
            return;
        };
        let image = &draft.image;
        let advancing = image.balancer.moves.iter().filter(|(id, own)| {
            let is_rebuilding = own.directories.iter().any(|it| self.rebuilding_since_ms.contains_key(&(it.0, **id)));
            is_rebuilding || obstacle(draft, **id).is_none()
        });
        let mut running = Vec::from_iter(advancing.map(|(_, own)| own.reason));
        for _ in 0..MAX_STARTS {
            let has_place = |next: &mut PlannedMove| {
                let competing = running.iter().filter(|reason| reason.is_urgent() || !next.reason.is_urgent());
                competing.count() < max_moves(&draft.image, next.reason, &plan.basis.settings)
            };
            let Some(next) = plan.moves.pop_front_if(has_place) else { break };
            if start(draft, &next, plan.basis.purpose.rebalance.is_some()) {
                running.push(next.reason);
                let copies = next.directories.iter().map(|(broker, _)| (*broker, next.partition));
                let rebuilt = copies.filter(|replica| self.offline_since_ms.contains_key(replica));
                self.rebuilding_since_ms.extend(rebuilt.map(|replica| (replica, now_ms)));
            } else if next.reason >= Reason::Bytes && !is_current(&draft.image, &next) {
                // The later steps count on this one. Without it they may add to the imbalance, and plans would undo each other.
                plan.moves.clear();
            }
        }
    }

    /// Whether a copy to this broker should be given up.
    fn is_doomed(
        &self,
        draft: &Draft<'_>,
        id: TopicPartition,
        broker: BrokerId,
        settings: &Settings,
        now_ms: i64,
    ) -> bool {
        let image = &draft.image;
        let (since_ms, timeout_ms) =
            match (self.down_since_ms.get(&broker), self.rebuilding_since_ms.get(&(broker, id))) {
                // Its new log counts as offline until the throttle lets the leader answer.
                (None, Some(since_ms)) => {
                    (draft.load(broker).and_then(|it| it.find(id)).is_none().then_some(since_ms), MAX_ABSENCE_MS)
                }
                (down, _) => (
                    down.or(self.offline_since_ms.get(&(broker, id))),
                    settings.dead_broker_timeout_ms.min(MAX_ABSENCE_MS),
                ),
            };
        let target = image.balancer.target_directory(id, broker);
        let is_unusable = draft.load(broker).is_some_and(|report| {
            let Some(directory) = report.directories.iter().find(|it| Some(it.directory_id) == target) else {
                return target.is_some();
            };
            let percent = directory.used_percent();
            let is_full = percent >= MAX_TARGET_PERCENT
                && percent > settings.max_disk_percent
                && directory.available_bytes < Disk::AMPLE_BYTES;
            // A copy from the leader goes to another directory instead.
            let is_refused = !partition_of(image, id).adding_replicas.contains(&broker)
                && draft.is_directory_cordoned(broker, directory.directory_id);
            // An empty replica fills nothing.
            is_refused || (is_full && measure_one(draft, id, broker) > 1 << 20)
        });
        since_ms.is_some_and(|since_ms| now_ms.saturating_sub(*since_ms) >= timeout_ms)
            || image.balancer.brokers.contains_key(&broker)
            || is_unusable
    }
}

impl Progress {
    const fn new(remaining_bytes: u64, copied_bytes: u64, now_ms: i64) -> Self {
        Self {
            first_remaining_bytes: remaining_bytes,
            began_ms: now_ms,
            least_remaining_bytes: remaining_bytes,
            advanced_ms: now_ms,
            window: (now_ms, copied_bytes),
            recent_bytes_per_second: None,
        }
    }

    const fn update(&mut self, remaining_bytes: u64, copied_bytes: u64, now_ms: i64) {
        let (began_ms, copied_before) = self.window;
        if now_ms - began_ms >= MIN_RATE_WINDOW_MS {
            let copied = copied_bytes.saturating_sub(copied_before);
            self.recent_bytes_per_second = Some(copied.saturating_mul(1000) / (now_ms - began_ms).unsigned_abs());
            self.window = (now_ms, copied_bytes);
        }
        if remaining_bytes < self.least_remaining_bytes {
            (self.least_remaining_bytes, self.advanced_ms) = (remaining_bytes, now_ms);
        }
    }

    /// `None` until the move has advanced, and has run long enough for its first burst to say little.
    pub(super) fn bytes_per_second(&self, now_ms: i64) -> Option<u64> {
        let gained = self.first_remaining_bytes - self.least_remaining_bytes;
        let elapsed_ms = Some(now_ms - self.began_ms).filter(|ms| *ms >= MIN_RATE_WINDOW_MS)?;
        Some(gained.saturating_mul(1000) / elapsed_ms.unsigned_abs()).filter(|rate| *rate > 0)
    }

    pub(super) const fn is_stalled(&self, now_ms: i64) -> bool {
        now_ms - self.advanced_ms >= STALL_MS
    }
}

/// Why a move in progress cannot advance.
pub(super) fn obstacle(draft: &Draft<'_>, id: TopicPartition) -> Option<String> {
    let partition = partition_of(&draft.image, id);
    let target = |test: &dyn Fn(BrokerId) -> bool| partition.target_replicas().find(|broker| test(*broker));
    if partition.leader.is_none() {
        Some("there is no leader to copy from".to_owned())
    } else if let Some(down) = target(&|broker| !draft.image.is_active(broker)) {
        Some(format!("a target replica is on fenced or unregistered broker {down}"))
    } else if let Some(offline) = target(&|broker| draft.is_offline(broker, id)) {
        Some(format!("a target replica is offline on broker {offline}"))
    } else {
        let is_copying =
            target(&|it| partition.adding_replicas.contains(&it) && !partition.isr.contains(&it)).is_some();
        let lagging = target(&|broker| !partition.isr.contains(&broker));
        let lagging = lagging.filter(|_| partition.is_reassigning() && !is_copying)?;
        Some(format!("the replica on broker {lagging} is not in sync; see `vltava doctor`"))
    }
}

/// The bytes of a move's new copies, and how many of them are copied.
pub(super) fn measure(draft: &Draft<'_>, id: TopicPartition, own: &OwnMove) -> (u64, u64) {
    let partition = partition_of(&draft.image, id);
    let size = partition.isr.iter().map(|member| measure_one(draft, id, *member)).max().unwrap_or(0);
    let copying = Vec::from_iter(copies_in_progress(draft, id, partition, own));
    let copied = own.directories.iter().map(|(broker, _)| {
        let is_new = is_copied_from_leader(partition, own, *broker);
        match draft.load(*broker).and_then(|report| report.find(id)) {
            Some((_, replica)) if copying.contains(broker) => {
                size.min(if is_new { replica.size_bytes } else { replica.future_bytes })
            }
            None if !partition.isr.contains(broker) => 0,
            _ => size,
        }
    });
    (size.saturating_mul(own.directories.len() as u64), copied.fold(0, u64::saturating_add))
}

/// The brokers whose limit applies to a move: the leader, and those that copy between their log directories.
pub(super) fn senders(draft: &Draft<'_>, id: TopicPartition, own: &OwnMove) -> BTreeSet<BrokerId> {
    let partition = partition_of(&draft.image, id);
    let sender = |broker| if is_copied_from_leader(partition, own, broker) { partition.leader } else { Some(broker) };
    copies_in_progress(draft, id, partition, own).filter_map(sender).collect()
}

fn measure_one(draft: &Draft<'_>, id: TopicPartition, broker: BrokerId) -> u64 {
    draft.load(broker).and_then(|report| report.find(id)).map_or(0, |(_, replica)| replica.size_bytes)
}

/// The brokers that are still copying, from the leader or between their log directories.
fn copies_in_progress<'a>(
    draft: &'a Draft<'_>,
    id: TopicPartition,
    partition: &'a PartitionImage,
    own: &'a OwnMove,
) -> impl Iterator<Item = BrokerId> + 'a {
    let is_in_progress = move |(broker, directory): &&(BrokerId, _)| {
        if is_copied_from_leader(partition, own, *broker) {
            return !partition.isr.contains(broker);
        }
        let found = draft.load(*broker).and_then(|report| report.find(id));
        partition.replicas.contains(broker) && found.is_some_and(|(current, _)| current.directory_id != *directory)
    };
    own.directories.iter().filter(is_in_progress).map(|(broker, _)| *broker)
}

/// Otherwise the broker copies between its log directories, or has finished.
fn is_copied_from_leader(partition: &PartitionImage, own: &OwnMove, broker: BrokerId) -> bool {
    let is_rebuilt =
        own.reason == Reason::Repair && partition.replicas.contains(&broker) && !partition.isr.contains(&broker);
    is_rebuilt || partition.adding_replicas.contains(&broker)
}

fn is_current(image: &ClusterImage, planned: &PlannedMove) -> bool {
    let current = image.partition(planned.partition.topic_id, planned.partition.partition);
    current.is_some_and(|current| current.partition_epoch == planned.partition_epoch)
}

/// Starts a move unless its partition has changed since the plan. Returns whether it did.
fn start(draft: &mut Draft<'_>, planned: &PlannedMove, is_requested: bool) -> bool {
    let &PlannedMove { partition: id, reason, .. } = planned;
    let is_pinned = draft.image.balancer.pinned.contains_key(&id);
    let current = draft.image.partition(id.topic_id, id.partition);
    let is_reassigning = current.is_some_and(|current| current.is_reassigning());
    let is_adopted = draft.image.balancer.moves.get(&id).map_or(is_reassigning, |own| own.is_adopted);
    let before = Vec::from_iter(current.into_iter().flat_map(|current| current.target_replicas()));
    let is_displaced = draft.image.balancer.displaced.contains_key(&id);
    let keeps_pin = reason.is_urgent() || (is_displaced && reason <= Reason::Racks && !is_requested);
    if !is_current(&draft.image, planned)
        || (is_pinned && !keeps_pin && !is_requested)
        || reassign(draft, id, &planned.to, true).is_err()
    {
        return false;
    }
    for &broker in before.iter().filter(|broker| reason == Reason::Repair && !planned.to.contains(broker)) {
        if !draft.image.is_active(broker) {
            set_vacancy(draft, broker, Some(Vacancy::Joining));
        }
    }
    if is_requested && !reason.is_urgent() {
        vacancies::on_used_by_operator(draft, id);
    }
    if is_pinned && !keeps_pin {
        draft.push(MetadataRecord::Balancer(BalancerRecord::Pinned { partition: id, is_pinned: false }));
    } else if is_pinned && !is_displaced && vacancies::are_recorded(&draft.image) {
        draft.push(MetadataRecord::Balancer(BalancerRecord::Displaced { partition: id, assigned: before }));
    }
    let earlier = draft.image.balancer.moves.get(&id).into_iter().flat_map(|own| &own.directories);
    let directories = earlier.filter(|(broker, _)| planned.to.contains(broker)).chain(&planned.directories);
    // A drain whose target is replaced stays a drain.
    let is_drain = draft.image.balancer.moves.get(&id).is_some_and(|own| own.reason == Reason::Drain);
    let own = OwnMove {
        reason: if is_drain { Reason::Drain } else { reason },
        directories: directories.copied().collect(),
        is_adopted,
    };
    draft.push(MetadataRecord::Balancer(BalancerRecord::Move { partition: id, own: Some(own) }));
    true
}

/// A reassignment keeps a leader that is still a replica. It stays if its election could lose `acks=1` records.
fn elect_preferred_leader(draft: &mut Draft<'_>, handovers: &Handovers, id: TopicPartition, reason: Reason) {
    let is_wanted = (draft.config.auto_leader_rebalance_enable || draft.image.balancer.rebalance.is_some())
        && planned_elections::are_enabled(&draft.image);
    let mut update = draft.update(id);
    if is_wanted && !reason.is_urgent() && update.target.preferred_leader().is_some_and(|it| !handovers.is_impaired(it))
    {
        update.election = Election::Preferred;
        draft.apply(update);
    }
}

fn max_moves(image: &ClusterImage, reason: Reason, settings: &Settings) -> usize {
    let of_drains = image.balancer.brokers.iter().filter_map(|(id, state)| match state {
        BrokerState::Draining { max_moves } if image.replica_count(*id) > 0 => Some(*max_moves),
        _ => None,
    });
    let requested = match reason {
        Reason::Repair => None,
        Reason::Drain => of_drains.max(),
        _ => image.balancer.rebalance.as_ref().map(|rebalance| rebalance.max_moves),
    };
    requested.map_or(settings.max_moves, usize::from)
}

fn forget(draft: &mut Draft<'_>, partition: TopicPartition) {
    draft.push(MetadataRecord::Balancer(BalancerRecord::Move { partition, own: None }));
}

pub(super) fn partition_of(image: &ClusterImage, id: TopicPartition) -> &PartitionImage {
    image.partition(id.topic_id, id.partition).expect("a move is forgotten with its topic")
}
