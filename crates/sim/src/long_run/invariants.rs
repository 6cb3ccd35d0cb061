//! Checks the invariants of the replication protocol that clients cannot observe. Between simulation steps it reads the
//! internal state of all running brokers, and compares it across brokers and with earlier states.

mod cleanup;
mod metadata;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use vltava_broker::Broker;
use vltava_broker::partition::{Inspection, InspectionSummary, LeaderInspection, Partition};
use vltava_metadata::{ClusterImage, PartitionImage};
use vltava_node::NodeView;
use vltava_protocol::batch::{batches, records};
use vltava_storage::{ReadLimits, StorageError};
use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicPartition};

use self::cleanup::Cleanup;
use self::metadata::check_partition;
use super::history::Violation;
use super::plan::{Plan, TopicKind};
use crate::cluster::Cluster;

/// The number of recent metadata images that are kept for comparison across brokers.
const MAX_IMAGES: usize = 400;

const READ_BYTES: usize = 256 * 1024;

/// The interval between two full scans of a compacted log.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

type Violations = Vec<(&'static str, String)>;

/// Checks the invariants against the state that it has observed so far.
#[derive(Default)]
pub struct InvariantChecker {
    /// The first image observed at each metadata offset.
    images: BTreeMap<i64, Arc<ClusterImage>>,
    newest: Arc<ClusterImage>,
    /// The metadata offset of each broker's image.
    applied: BTreeMap<i32, i64>,
    leaders: BTreeMap<(TopicPartition, LeaderEpoch), i32>,
    replicas: BTreeMap<(i32, TopicPartition), Replica>,
    /// The highest high watermark that any replica had.
    committed_to: BTreeMap<TopicPartition, Offset>,
    /// The highest partition epoch that any leader has seen. It can be ahead of `newest`: a controller that is shutting
    /// down can still answer a leader, but its image is no longer observed.
    leader_partition_epochs: BTreeMap<TopicPartition, PartitionEpoch>,
    /// The partition epoch and high watermark of each current leader whose ISR is below `min.insync.replicas`.
    stalled: BTreeMap<TopicPartition, (PartitionEpoch, Offset)>,
    /// A summary of each broker's replicas at the last check, in the broker's order. Used to skip unchanged replicas.
    summaries: BTreeMap<i32, Vec<(TopicPartition, *const Partition, InspectionSummary)>>,
    /// The metadata offset at the last check.
    seen_metadata: i64,
    /// A hash of each committed batch by base offset. Compaction rewrites batches, so compacted topics have one per
    /// record.
    committed: BTreeMap<TopicPartition, BTreeMap<i64, u64>>,
    /// The end of the committed records that a replica had on disk when its process ended. They must survive the
    /// restart.
    durable_committed: BTreeMap<(i32, TopicPartition), Offset>,
    /// Replicas that suffered a disk fault and that the controller has not yet removed from the ISR and ELR.
    possibly_incomplete: BTreeSet<(i32, TopicPartition)>,
    /// Replicas that have ever suffered a disk fault. The broker may detect the corruption much later.
    corrupted: BTreeSet<(i32, TopicPartition)>,
    /// The log directory of each replica when its broker's process ended.
    log_dirs: BTreeMap<(i32, TopicPartition), PathBuf>,
    cleanup: Cleanup,
}

/// The last observed state of one replica in one incarnation of its broker.
struct Replica {
    partition: Weak<Partition>,
    high_watermark: Offset,
    log_start_offset: Offset,
    resets: u64,
    /// The lower of its durable offset and its high watermark, when it last had a log.
    durable_committed: Offset,
    /// The log has been compared with the other replicas below this offset.
    compared_to: Offset,
    /// The time of the next full scan, if the log is compacted.
    next_scan: Duration,
}

impl InvariantChecker {
    /// The newest image that any broker had.
    #[must_use]
    pub fn newest(&self) -> &Arc<ClusterImage> {
        &self.newest
    }

    /// Records what each replica must still have after a restart. Call it just before the broker's process ends.
    pub fn on_process_ends(&mut self, cluster: &Cluster, broker: i32) {
        let view = cluster.view(broker);
        for partition in view.as_ref().and_then(NodeView::broker).iter().flat_map(|broker| broker.replicas.partitions())
        {
            let id = partition.id();
            let committed_to = self.committed_to.get(&id).copied().unwrap_or_default();
            self.log_dirs.insert((broker, id), partition.disk().log_dir.path().to_owned());
            let offsets = partition.inspect().offsets;
            // Above its own high watermark, an out-of-sync replica may hold divergent records from an old leader.
            let known_to = if self.is_in_sync(broker, id) { committed_to } else { offsets.high_watermark };
            let durable_committed = match partition.is_online() {
                // An empty log may be reset to the base offset of the batch that contains its start offset.
                true if offsets.log_start_offset == offsets.log_end_offset => None,
                true => Some(offsets.durable_offset.min(known_to)),
                // The disk has failed, perhaps during the truncation of divergent records. Use the last known value.
                false => self.replicas.get(&(broker, id)).map(|replica| replica.durable_committed),
            };
            // A replica that was reassigned away is deleted when the broker starts.
            let image = self.newest.partition(id.topic_id, id.partition);
            let is_assigned = image.is_some_and(|image| image.replicas.contains(&BrokerId(broker)));
            if let Some(durable_committed) =
                durable_committed.filter(|_| is_assigned && !self.possibly_incomplete.contains(&(broker, id)))
            {
                self.durable_committed.insert((broker, id), durable_committed);
            }
        }
        self.applied.remove(&broker);
        self.replicas.retain(|(of, _), _| *of != broker);
    }

    /// Records that a broker's clock is now skewed by `offset_ms`.
    pub fn on_clock_set(&mut self, broker: i32, offset_ms: i64) {
        self.cleanup.on_clock_set(broker, offset_ms);
    }

    /// Records that a stopped broker's disk has lost or changed durable data, which exempts its replicas from some
    /// checks. `log_dir` identifies the disk; `None` means all disks.
    pub fn on_data_loss(&mut self, broker: i32, log_dir: Option<String>) {
        let log_dirs = &self.log_dirs;
        let is_hit = |id: TopicPartition| match (&log_dir, log_dirs.get(&(broker, id))) {
            (Some(hit), Some(path)) => path.as_path() == Path::new(hit),
            _ => true,
        };
        self.durable_committed.retain(|(of, id), _| *of != broker || !is_hit(*id));
        let hosted = self.newest.partitions().filter(|(_, partition)| partition.replicas.contains(&BrokerId(broker)));
        // The disk may still hold replicas that were reassigned away.
        let had = log_dirs.keys().filter(|(of, _)| *of == broker).map(|(_, id)| *id);
        let hit: BTreeSet<_> =
            hosted.map(|(id, _)| id).chain(had).filter(|id| is_hit(*id)).map(|id| (broker, id)).collect();
        self.possibly_incomplete.extend(&hit);
        self.corrupted.extend(hit);
        // It may also hold even older logs, which the broker reuses if their partitions are assigned to it again.
        let any = self.newest.partitions().map(|(id, _)| id).filter(|id| is_hit(*id));
        self.corrupted.extend(any.map(|id| (broker, id)));
    }

    /// Returns the invariants that are violated now.
    pub fn check(&mut self, cluster: &Cluster, plan: &Plan, now: Duration) -> Vec<Violation> {
        let mut found = Violations::new();
        let running: Vec<(i32, Arc<Broker>)> = (1..=i32::from(plan.nodes()))
            .filter_map(|id| {
                let view = cluster.view(id)?;
                self.check_image(id, &view.image(), &mut found);
                Some((id, Arc::clone(view.broker()?)))
            })
            .collect();
        let inspected = self.inspect(&running);
        for (id, partition, inspection) in &inspected {
            self.check_offsets(*id, partition, inspection, &mut found);
            self.check_durability(*id, partition, inspection, plan, &mut found);
            if let Some(leads) = &inspection.leads {
                let epoch = self.leader_partition_epochs.entry(partition.id()).or_default();
                *epoch = (*epoch).max(leads.partition_epoch);
            }
        }
        for (id, partition, inspection) in &inspected {
            self.check_role(*id, partition, inspection, plan, &mut found);
            self.compare_log(*id, partition, inspection, plan, &mut found);
            self.check_cleanup(*id, partition, inspection, now, &mut found);
        }
        to_violations(found, now)
    }

    /// Inspects all replicas of each partition with a replica that has changed since the last check. Inspects every
    /// replica if the metadata has changed.
    fn inspect(&mut self, running: &[(i32, Arc<Broker>)]) -> Vec<(i32, Arc<Partition>, Inspection)> {
        let offset = self.newest.offset.value();
        let has_image = std::mem::replace(&mut self.seen_metadata, offset) != offset;
        let hosted =
            || running.iter().flat_map(|(id, broker)| broker.replicas.partitions().into_iter().map(|p| (*id, p)));
        let mut changed = BTreeSet::new();
        for (id, broker) in running {
            let known = self.summaries.entry(*id).or_default();
            let summarize =
                |partition: &Arc<Partition>| (partition.id(), Arc::as_ptr(partition), partition.inspection_summary());
            let partitions = broker.replicas.partitions();
            let is_same_set = known.len() == partitions.len()
                && known.iter().zip(&partitions).all(|(known, partition)| known.1 == Arc::as_ptr(partition));
            if !is_same_set {
                // Replicas were added or removed. This is rare, so inspect all of the broker's partitions.
                *known = partitions.iter().map(summarize).collect();
                changed.extend(known.iter().map(|(partition, ..)| *partition));
                continue;
            }
            for (known, partition) in known.iter_mut().zip(&partitions) {
                let now = summarize(partition);
                if *known != now {
                    changed.insert(now.0);
                    *known = now;
                }
            }
        }
        if changed.is_empty() && !has_image {
            return vec![];
        }
        hosted()
            .filter(|(_, partition)| has_image || changed.contains(&partition.id()))
            .map(|(broker, partition)| {
                let inspection = partition.inspect();
                (broker, partition, inspection)
            })
            .collect()
    }

    fn check_image(&mut self, broker: i32, image: &Arc<ClusterImage>, found: &mut Violations) {
        let offset = image.offset.value();
        let before = self.applied.insert(broker, offset);
        if before.is_some_and(|before| offset < before) {
            found.push(("metadata-went-back", format!("broker {broker} went from {before:?} to {offset}")));
        }
        if before == Some(offset) {
            return;
        }
        match self.images.get(&offset) {
            Some(known) if !Arc::ptr_eq(known, image) && known != image => {
                found
                    .push(("metadata-divergence", format!("broker {broker} has a different image at offset {offset}")));
            }
            Some(_) => {}
            None => {
                self.images.insert(offset, Arc::clone(image));
                if self.images.len() > MAX_IMAGES {
                    self.images.pop_first();
                }
            }
        }
        if offset > self.newest.offset.value() {
            let before = std::mem::replace(&mut self.newest, Arc::clone(image));
            for (id, partition) in image.partitions() {
                let earlier = before.partition(id.topic_id, id.partition).map(Arc::as_ref);
                // A replica that is reassigned away and back starts with an empty log.
                let had = earlier.map_or(&[][..], |earlier| &earlier.replicas);
                for gone in had.iter().filter(|replica| !partition.replicas.contains(replica)) {
                    self.durable_committed.remove(&(gone.value(), id));
                }
                if let Some(violation) = check_partition(image, id, partition, earlier) {
                    found.push(("metadata-shape", format!("at {offset}: {violation}: {partition:?}")));
                }
            }
        }
    }

    fn check_offsets(&mut self, broker: i32, partition: &Arc<Partition>, seen: &Inspection, found: &mut Violations) {
        let offsets = seen.offsets;
        let is_ordered = offsets.log_start_offset <= offsets.high_watermark
            && offsets.high_watermark <= offsets.log_end_offset
            && offsets.durable_offset <= offsets.log_end_offset;
        let describe = || format!("{} on broker {broker}: {offsets:?}", partition.name());
        if !is_ordered {
            found.push(("offsets-out-of-order", describe()));
        }
        let id = partition.id();
        // A replica that is being reset moves first to the leader's log start offset, and then back to the base offset
        // of the batch that contains it. It may have fetched records again before it is inspected.
        let was_reset = self.replicas.get(&(broker, id)).is_some_and(|replica| replica.resets != seen.resets);
        let is_being_reset =
            (was_reset || offsets.log_start_offset == offsets.log_end_offset) && !self.is_in_sync(broker, id);
        let fresh = Replica {
            partition: Arc::downgrade(partition),
            high_watermark: offsets.high_watermark,
            log_start_offset: offsets.log_start_offset,
            resets: seen.resets,
            durable_committed: Offset(0),
            compared_to: Offset(0),
            next_scan: Duration::ZERO,
        };
        let replica = self.replicas.entry((broker, id)).or_insert(fresh);
        if replica.partition.as_ptr() != Arc::as_ptr(partition) {
            replica.partition = Arc::downgrade(partition);
            replica.compared_to = Offset(0);
        } else if self.corrupted.contains(&(broker, id)) {
            // The replica may truncate corrupt records and fetch them again.
            replica.compared_to = replica.compared_to.min(offsets.high_watermark);
        } else if is_being_reset {
            replica.compared_to = Offset(0);
        } else if offsets.high_watermark < replica.high_watermark {
            found.push(("high-watermark-went-back", format!("{} from {}", describe(), replica.high_watermark)));
        } else if offsets.log_start_offset < replica.log_start_offset {
            found.push(("log-start-went-back", format!("{} from {}", describe(), replica.log_start_offset)));
        }
        replica.high_watermark = offsets.high_watermark;
        replica.log_start_offset = offsets.log_start_offset;
        replica.resets = seen.resets;
        if seen.log.is_some() {
            replica.durable_committed = offsets.durable_offset.min(offsets.high_watermark);
        }
        let committed_to = self.committed_to.entry(id).or_default();
        // If a log has lost its oldest segments, its high watermark is raised to its new start, committed or not.
        if offsets.log_start_offset < offsets.high_watermark || !self.corrupted.contains(&(broker, id)) {
            *committed_to = (*committed_to).max(offsets.high_watermark);
        }
    }

    /// Committed records that were on disk when a process ended must be present after the restart.
    fn check_durability(
        &mut self,
        broker: i32,
        partition: &Arc<Partition>,
        seen: &Inspection,
        plan: &Plan,
        found: &mut Violations,
    ) {
        let id = partition.id();
        let name = partition.name();
        let Some(image) = self.newest.partition(id.topic_id, id.partition) else { return };
        if !may_be_elected(image, broker) {
            self.possibly_incomplete.remove(&(broker, id));
        }
        let Some(durable_committed) = self.durable_committed.remove(&(broker, id)) else { return };
        if self.corrupted.contains(&(broker, id)) || seen.log.is_none() {
            return;
        }
        // An incomplete compacted log is reset as soon as a leader answers, which may happen before this first check.
        let topic = plan.topic(&self.newest.topics[&id.topic_id].name);
        let was_reset = topic.is_none_or(|topic| topic.kind == TopicKind::Compacted)
            && !may_be_elected(image, broker)
            && partition.disk().log_dir.is_marked_reset(name);
        if seen.offsets.log_end_offset < durable_committed && !was_reset {
            let end = seen.offsets.log_end_offset;
            found.push((
                "lost-durable",
                format!("{name}: broker {broker} had flushed to {durable_committed}, but ends at {end}"),
            ));
        }
    }

    /// No two brokers lead in the same epoch, and the leader and every electable replica have all committed records.
    fn check_role(
        &mut self,
        broker: i32,
        partition: &Arc<Partition>,
        seen: &Inspection,
        plan: &Plan,
        found: &mut Violations,
    ) {
        let id = partition.id();
        let name = partition.name();
        if seen.leads.is_some() {
            let leader = *self.leaders.entry((id, seen.leader_epoch)).or_insert(broker);
            if leader != broker {
                let detail = format!("{name} is led by {leader} and {broker} in epoch {}", seen.leader_epoch);
                found.push(("two-leaders", detail));
            }
        }
        let Some(image) = self.newest.partition(id.topic_id, id.partition) else { return };
        if self.leader_partition_epochs.get(&id).is_some_and(|epoch| image.partition_epoch < *epoch) {
            return;
        }
        let committed_to = self.committed_to.get(&id).copied().unwrap_or_default();
        let is_current_leader = seen.leads.is_some() && image.leader_epoch == seen.leader_epoch;
        if let Some(leads) = seen.leads.as_ref().filter(|_| is_current_leader)
            && let Some(missing) = image.isr.iter().find(|member| !leads.maximal_isr.contains(member))
        {
            let detail =
                format!("{name}: {missing} is in the ISR, but not in leader {broker}'s maximal ISR: {leads:?}");
            found.push(("isr-not-covered", detail));
        }
        if let Some(leads) = seen.leads.as_ref().filter(|_| is_current_leader) {
            self.check_stall(id, seen, leads, plan, found);
            if let Some(latest) = leads.latest_offset.filter(|latest| *latest < committed_to) {
                let detail =
                    format!("{name}: leader {broker} reports latest offset {latest}, but {committed_to} is committed");
                found.push(("watermark-went-back", detail));
            }
        }
        if !self.is_electable(broker, id, seen) {
            return;
        }
        let topic = plan.topic(&self.newest.topics[&id.topic_id].name);
        if topic.is_some_and(|topic| topic.kind == TopicKind::Kept) && seen.offsets.log_start_offset > Offset(0) {
            let start = seen.offsets.log_start_offset;
            found.push(("incomplete-candidate", format!("{name}: electable broker {broker} starts at {start}")));
        }
        let flushes = topic.is_none_or(|topic| topic.flushes());
        let (what, has) = match flushes {
            true => ("on disk", seen.offsets.durable_offset),
            false => ("in its log", seen.offsets.log_end_offset),
        };
        if has < committed_to {
            let detail = format!("{name}: electable broker {broker} has {has} {what}, but {committed_to} is committed");
            found.push(("incomplete-candidate", detail));
        }
    }

    fn is_in_sync(&self, broker: i32, id: TopicPartition) -> bool {
        let image = self.newest.partition(id.topic_id, id.partition);
        image.is_some_and(|partition| partition.isr.contains(&BrokerId(broker)))
    }

    /// Whether the broker leads the partition or could be elected at any moment. False while the newest observed image
    /// is behind a leader's partition epoch, because its ISR may be stale.
    fn is_electable(&self, broker: i32, id: TopicPartition, seen: &Inspection) -> bool {
        let Some(image) = self.newest.partition(id.topic_id, id.partition) else { return false };
        if seen.log.is_none()
            || self.leader_partition_epochs.get(&id).is_some_and(|epoch| image.partition_epoch < *epoch)
        {
            return false;
        }
        let is_complete = !self.possibly_incomplete.contains(&(broker, id));
        let is_current_leader = seen.leads.is_some() && image.leader_epoch == seen.leader_epoch;
        may_be_elected(image, broker) && is_complete || is_current_leader
    }

    /// The high watermark must not advance while the ISR is below `min.insync.replicas` (KIP-966).
    fn check_stall(
        &mut self,
        id: TopicPartition,
        seen: &Inspection,
        leads: &LeaderInspection,
        plan: &Plan,
        found: &mut Violations,
    ) {
        let Some(image) = self.newest.partition(id.topic_id, id.partition) else { return };
        let Some(topic) = plan.topic(&self.newest.topics[&id.topic_id].name) else { return };
        let required = (topic.min_insync_replicas as usize).min(image.filled_replicas());
        if leads.isr.len() >= required {
            self.stalled.remove(&id);
            return;
        }
        let now = (leads.partition_epoch, seen.offsets.high_watermark);
        let before = self.stalled.insert(id, now);
        if before.is_some_and(|before| before.0 == now.0 && before.1 < now.1) {
            let detail = format!("{}-{} with isr {:?} commits up to {}", topic.name, id.partition, leads.isr, now.1);
            found.push(("committed-below-min-isr", detail));
        }
    }

    /// On an electable replica, retention and compaction must not remove a record early or restore a deleted key.
    fn check_cleanup(
        &mut self,
        broker: i32,
        partition: &Partition,
        seen: &Inspection,
        now: Duration,
        found: &mut Violations,
    ) {
        let id = partition.id();
        let name = partition.name();
        if !self.is_electable(broker, id, seen) || !partition.is_online() {
            return;
        }
        if let Some(offset) = self.cleanup.deleted_early(id, seen.offsets.log_start_offset, now) {
            found.push(("deleted-early", format!("{name} on broker {broker} has deleted {offset}")));
        }
        let (Some(log), Some(replica)) = (&seen.log, self.replicas.get_mut(&(broker, id))) else { return };
        if replica.next_scan <= now {
            replica.next_scan = now + SCAN_INTERVAL;
            let violation = self.cleanup.check_compaction(id, log, self.committed_to[&id], now);
            found.extend(violation.map(|(kind, detail)| (kind, format!("{name} on broker {broker}: {detail}"))));
        }
    }

    /// All replicas have the same records below their own high watermark. An electable replica also has them below the
    /// highest high watermark of any replica.
    fn compare_log(
        &mut self,
        broker: i32,
        partition: &Arc<Partition>,
        seen: &Inspection,
        plan: &Plan,
        found: &mut Violations,
    ) {
        let id = partition.id();
        let name = partition.name();
        let committed_to = match self.is_electable(broker, id, seen) {
            true => self.committed_to.get(&id).copied().unwrap_or_default().min(seen.offsets.log_end_offset),
            false => Offset(0),
        };
        let end_offset = seen.offsets.high_watermark.max(committed_to);
        let (Some(log), Some(replica)) = (&seen.log, self.replicas.get_mut(&(broker, id))) else { return };
        let is_corrupted = self.corrupted.contains(&(broker, id));
        let mut offset = replica.compared_to.max(log.log_start_offset());
        let Some(topic) = self.newest.topic(id.topic_id) else { return };
        let kind = plan.topic(&topic.name).map(|topic| topic.kind);
        let has_gaps = kind.is_none_or(|kind| kind == TopicKind::Compacted);
        let committed = self.committed.entry(id).or_default();
        while offset < end_offset {
            let limits = ReadLimits { max_bytes: READ_BYTES, end_offset, at_least_one_batch: true };
            let bytes = match log.read(offset, limits) {
                Ok(bytes) => bytes,
                Err(StorageError::Truncated) => break,
                Err(StorageError::Corrupt { .. }) if is_corrupted => break,
                Err(error) => {
                    found.push(("unreadable-log", format!("{name} on broker {broker} at {offset}: {error}")));
                    break;
                }
            };
            if bytes.is_empty() {
                break;
            }
            for view in batches(&bytes) {
                let Ok(view) = view else { break };
                // A replica that has detected the gap goes offline and resets its log.
                if !has_gaps && view.header.base_offset > offset && partition.is_online() {
                    let at = view.header.base_offset;
                    found.push(("hole-in-log", format!("{name} on broker {broker} has nothing from {offset} to {at}")));
                }
                offset = offset.max(view.header.next_offset());
                let mut compare = |at: Offset, hash: u64| {
                    if *committed.entry(at.value()).or_insert(hash) != hash {
                        found.push(("log-mismatch", format!("{name} on broker {broker} has different data at {at}")));
                    }
                };
                if kind == Some(TopicKind::Retained) {
                    self.cleanup.on_retained_batch(id, view.header.base_offset, view.header.max_timestamp);
                }
                if !has_gaps {
                    // Replicas hold identical bytes, and the read has verified the CRC, so comparing CRCs is enough.
                    let length = view.header.next_offset().value() - view.header.base_offset.value();
                    compare(view.header.base_offset, u64::from(view.header.crc) << 32 | length.unsigned_abs());
                    continue;
                }
                let batch = bytes.slice(view.position..view.position + view.bytes.len());
                let Ok(batch) = records(&batch, READ_BYTES) else { continue };
                for record in batch.flatten() {
                    let mut hasher = DefaultHasher::new();
                    (&record.key, &record.value, record.timestamp).hash(&mut hasher);
                    compare(record.offset, hasher.finish());
                    if kind == Some(TopicKind::Compacted) {
                        self.cleanup.on_compacted_record(id, record);
                    }
                }
            }
        }
        replica.compared_to = offset;
    }
}

/// Whether the broker is in the ISR or ELR, so that the controller can elect it without comparing logs (KIP-966).
fn may_be_elected(partition: &PartitionImage, broker: i32) -> bool {
    partition.isr.iter().chain(&partition.eligible_leader_replicas).any(|member| member.value() == broker)
}

fn to_violations(found: Violations, now: Duration) -> Vec<Violation> {
    found.into_iter().map(|(kind, detail)| Violation { at: now, kind, detail }).collect()
}
