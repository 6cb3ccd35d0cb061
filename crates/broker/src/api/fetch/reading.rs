//! Reads the partitions of a Fetch within its byte limits, and waits for more records.
//!
//! Each planned partition is read once. After that, a wake-up costs only as much as the partitions that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use vltava_types::{ErrorCode, Offset, TopicPartition};

use super::target::{Allowance, Target};
use super::{Limits, PerPartition, authorize, bytes, end_of_wait};
use crate::api::request::access::AccessContext;
use crate::api::request::memory::PRIVATE_BYTES;
use crate::fetch::sessions::{PartitionKey, Plan, Position, TopicKey};
use crate::fetch::unsent_records::MAX_SHARE;

/// The memory of one partition of a waiting request, excluding its topic name.
const WAITING_PARTITION_BYTES: usize = 512;

/// A request that found no memory for its records ends after this long, so that its client asks again.
const MEMORY_BACKOFF: Duration = Duration::from_millis(250);

/// How long a request waits for this broker to learn of a leader epoch that its client knows already.
const ELECTION_WAIT: Duration = Duration::from_millis(100);

/// A fetch without any records gets this many downloads ahead of those of other fetches. They fill one response.
const URGENT_DOWNLOADS: usize = 4;

/// A response is full once the next batch of this many partitions has not fit. Finding a batch takes file reads.
const MAX_MISFITS: usize = 8;

/// After this many bytes of cold reads, a response takes only warm records. That bounds its wait for the disk, and the
/// pages that must stay cached until it is sent.
const MAX_COLD_BYTES: usize = 16 << 20;

/// A request yields its thread after about as much work as copying this many bytes.
const TURN_BYTES: usize = 512 << 10;

/// The work of reading a partition's offsets, and that of finding its records.
const OFFSETS_WORK_BYTES: usize = 2 << 10;
const SEARCH_WORK_BYTES: usize = 16 << 10;

/// The reads of one request.
pub struct Reading<'a> {
    context: &'a AccessContext<'a>,
    limits: &'a Limits,
    plan: Plan,
    /// In the order of the plan's partitions.
    targets: Vec<Target>,
    /// The indexes of the targets that wait for a download.
    pending: BTreeSet<usize>,
    /// The indexes of the targets whose new records were only counted.
    outdated: BTreeSet<usize>,
    totals: Totals,
    max_copied_bytes: usize,
    must_report: bool,
    misfits: usize,
    /// A partition whose cold records were left out counts with its limit, which bounds the searches.
    cold_bytes: usize,
    /// Since the request last yielded.
    work_bytes: usize,
}

/// Sums over the targets.
#[derive(Default)]
struct Totals {
    found_bytes: usize,
    copied_bytes: usize,
    with_backlog: usize,
    gone: usize,
}

/// What a read does with a partition that has returned records already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Count,
    Reread,
}

impl<'a> Reading<'a> {
    pub fn new(context: &'a AccessContext<'a>, limits: &'a Limits, plan: Plan) -> Self {
        Self {
            context,
            limits,
            targets: Vec::with_capacity(plan.partitions.len()),
            plan,
            pending: BTreeSet::new(),
            outdated: BTreeSet::new(),
            totals: Totals::default(),
            max_copied_bytes: context.broker.unsent_records.share(),
            must_report: false,
            misfits: 0,
            cold_bytes: 0,
            work_bytes: 0,
        }
    }

    /// Authorizes and reads the partitions of the plan that have no target yet.
    pub async fn read_added(&mut self) {
        let context = self.context;
        let first = self.targets.len();
        let added = &self.plan.partitions[first..];
        self.targets.extend(added.iter().map(|(key, position)| Target::new(context, key, *position)));
        authorize(context, added, &mut self.targets[first..]);
        for index in first..self.targets.len() {
            if let Some(client_rack) = &self.limits.client_rack {
                self.targets[index].choose_replica(context, client_rack);
            }
            self.totals.add(&self.targets[index]);
            self.read(index, Mode::Reread).await;
        }
        if self.awaits_first_download() {
            for target in self.pending.iter().take(URGENT_DOWNLOADS).map(|index| &self.targets[*index]) {
                if let Some(partition) = &target.partition {
                    context.broker.remote.expedite(partition, Offset(target.position.fetch_offset));
                }
            }
        }
    }

    /// Follows changes until the response is ready, the deadline passes, leaders change, or another request needs the
    /// memory or the session.
    pub async fn wait_for(&mut self, min_bytes: usize, deadline: Instant) {
        if self.is_enough(min_bytes) || Instant::now() >= deadline {
            return;
        }
        let context = self.context;
        context.budget.shrink_to(waiting_bytes(&self.plan.partitions));
        let total_partitions = self.plan.total_partitions;
        let deadline = self.shorten(deadline);
        let mut ended = std::pin::pin!(end_of_wait(context, total_partitions, deadline));
        let mut indexes = BTreeMap::<TopicPartition, usize>::new();
        let mut indexed = 0;
        while !self.is_enough(min_bytes) {
            tokio::select! {
                biased;
                () = &mut ended => return,
                () = self.plan.watcher.wait() => {}
            }
            indexes.extend((indexed..self.targets.len()).filter_map(|index| Some((self.targets[index].id?, index))));
            indexed = self.targets.len();
            // The end of one download may let another begin.
            let mut changed: PerPartition<usize> = self.pending.iter().copied().collect();
            if self.plan.take_changes(|id| changed.extend(indexes.get(&id).copied())).is_err() {
                return;
            }
            changed.sort_unstable();
            changed.dedup();
            self.max_copied_bytes = context.broker.unsent_records.share();
            for index in changed {
                self.read(index, Mode::Count).await;
            }
            let was_private = context.budget.used() <= PRIVATE_BYTES;
            if !context.budget.try_charge(waiting_bytes(&self.plan.partitions[indexed..])) {
                // They stay active in the session, and the next request waits for their memory.
                self.plan.partitions.truncate(indexed);
                return;
            }
            if was_private && PRIVATE_BYTES < context.budget.used() {
                // From now on, other requests may need its memory.
                ended.set(end_of_wait(context, total_partitions, deadline));
            }
            self.read_added().await;
        }
    }

    pub fn awaits_first_download(&self) -> bool {
        self.totals.found_bytes == 0 && !self.pending.is_empty()
    }

    /// Reads the records that were only counted. Returns one target for each partition of the plan.
    pub async fn finish(mut self) -> (Plan, Vec<Target>) {
        while let Some(index) = self.outdated.pop_first() {
            self.read(index, Mode::Reread).await;
        }
        (self.plan, self.targets)
    }

    async fn read(&mut self, index: usize, mode: Mode) {
        if self.work_bytes >= TURN_BYTES && !self.context.budget.is_blocking() {
            self.work_bytes = 0;
            tokio::task::yield_now().await;
        }
        if let Some(partition) = &self.targets[index].partition {
            partition.wait_for_short_queue().await;
            self.plan.watcher.watch(partition);
        }
        self.totals.remove(&self.targets[index]);
        let allowance = self.allowance(&self.targets[index]);
        let broker = self.context.broker;
        let target = &mut self.targets[index];
        if mode == Mode::Count && target.count_new_records(broker, self.limits, allowance).await {
            self.outdated.insert(index);
        } else {
            target.read(broker, self.limits, allowance).await;
            self.outdated.remove(&index);
            self.work_bytes += target.copied_bytes();
            if target.was_cold {
                self.cold_bytes +=
                    if allowance.may_block { target.found_bytes } else { bytes(target.position.max_bytes) };
            }
        }
        self.on_read(index, allowance);
    }

    /// What the other targets leave for this one, which must not be in the totals. The first partition with records
    /// returns at least one batch, however large, so that a consumer always makes progress (KIP-74).
    fn allowance(&self, target: &Target) -> Allowance {
        let Totals { found_bytes, copied_bytes, .. } = self.totals;
        let at_least_one_batch = found_bytes == 0 || target.found_bytes > 0;
        let is_full = !at_least_one_batch && (self.misfits >= MAX_MISFITS || self.cold_bytes >= self.limits.max_bytes);
        Allowance {
            records: if is_full { 0 } else { self.limits.max_bytes.saturating_sub(found_bytes) },
            // Other requests may have used up memory meanwhile.
            copied: self.max_copied_bytes.saturating_sub(copied_bytes).min(self.context.broker.unsent_records.share()),
            at_least_one_batch,
            may_block: at_least_one_batch || self.cold_bytes < MAX_COLD_BYTES,
        }
    }

    fn on_read(&mut self, index: usize, allowance: Allowance) {
        let target = &self.targets[index];
        self.totals.add(target);
        self.must_report |= target.must_report();
        if target.is_pending {
            self.pending.insert(index);
        } else {
            self.pending.remove(&index);
        }
        let has_searched = allowance.records > 0 && (target.found_bytes > 0 || target.has_backlog);
        self.work_bytes += if has_searched { SEARCH_WORK_BYTES } else { OFFSETS_WORK_BYTES };
        let is_limited = allowance.records.min(allowance.copied) < bytes(target.position.max_bytes);
        // A remote read searches no file, and starts the download for a later request.
        self.misfits += usize::from(has_searched && is_limited && target.found_bytes == 0 && !target.is_remote());
    }

    fn shorten(&self, deadline: Instant) -> Instant {
        let waits = self.targets.iter().filter_map(|target| match target.result {
            Err(ErrorCode::UnknownLeaderEpoch) => Some(ELECTION_WAIT),
            _ => target.lacked_memory.then_some(MEMORY_BACKOFF),
        });
        waits.min().map_or(deadline, |wait| deadline.min(Instant::now() + wait))
    }

    fn is_enough(&self, min_bytes: usize) -> bool {
        let Totals { found_bytes, copied_bytes, with_backlog, gone } = self.totals;
        // A batch may have exceeded the remaining memory share, and waiting would not make it fit.
        let share = self.context.broker.unsent_records.share();
        let is_full = copied_bytes >= share / 2 || (copied_bytes > 0 && share < MAX_SHARE);
        // Reads return whole batches, so a full response is usually a little smaller than its limit.
        let has_backlog = found_bytes > 0 && with_backlog > 0;
        found_bytes >= min_bytes || is_full || has_backlog || self.must_report || gone == self.plan.total_partitions
    }
}

impl Totals {
    fn add(&mut self, target: &Target) {
        self.found_bytes += target.found_bytes;
        self.copied_bytes += target.copied_bytes();
        self.with_backlog += usize::from(target.has_backlog);
        self.gone += usize::from(target.is_gone());
    }

    fn remove(&mut self, target: &Target) {
        self.found_bytes -= target.found_bytes;
        self.copied_bytes -= target.copied_bytes();
        self.with_backlog -= usize::from(target.has_backlog);
        self.gone -= usize::from(target.is_gone());
    }
}

fn waiting_bytes(partitions: &[(PartitionKey, Position)]) -> usize {
    let name_bytes = |key: &PartitionKey| if let TopicKey::Name(name) = &key.topic { name.len() } else { 0 };
    partitions.iter().map(|(key, _)| WAITING_PARTITION_BYTES + name_bytes(key)).sum()
}
