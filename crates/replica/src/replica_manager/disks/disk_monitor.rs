//! Takes a log directory that is much slower than the other replicas' out of the path of writes.
//!
//! While a directory is slow, this broker asks the brokers that share its partitions for their flush times. Where enough
//! of them are faster, it hands over its leadership, and tells the leader not to wait for it as a follower.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Duration, Instant};
use tracing::{info, warn};
use vltava_host::events::emit;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::Plane;
use vltava_peer::client::{NodeAddress, NodeChannel};
use vltava_peer::disks::{self, DiskComparison};
use vltava_replication::{IsrProposal, required_without_slow_replica};
use vltava_types::{BrokerId, TopicPartition, mutation};

use super::log_dirs::LogDirs;
use crate::disk::Disk;
use crate::events::LogDirEvent;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::jobs::tasks::Tasks;
use crate::replica_manager::leadership::handover::Handovers;
use crate::replica_manager::local_broker::LocalBroker;

/// Also the age up to which another broker's flush time is used.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a broker still counts as faster, so that noise does not move replicas in and out of the ISR.
const HOLD: Duration = Duration::from_secs(8);

/// For the same reason, a broker that counts as faster may take this many times as long as one that does not yet.
const HYSTERESIS: u32 = 5;

/// How often the controller is told that a disk has not recovered. It remembers that for a minute.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct DiskMonitor {
    broker: Arc<LocalBroker>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    handovers: Arc<Handovers>,
    state: Mutex<State>,
    slow_log_dirs: AtomicU64,
    lacks_cpu: AtomicBool,
    calls: Tasks,
    probes: Tasks,
}

#[derive(Default)]
struct State {
    /// By index in [`LogDirs::disks`].
    verdicts: BTreeMap<usize, Verdict>,
    peers: BTreeMap<BrokerId, Peer>,
    last_request: Option<Instant>,
}

#[derive(Default)]
struct Verdict {
    /// When each broker's disks were last seen to be much faster.
    faster: BTreeMap<BrokerId, Instant>,
    /// Stays set until the disk has shown fast flushes.
    is_slow: bool,
    lacks_cpu: bool,
}

/// The channels of the task that calls one broker. The task ends when this is dropped.
struct Peer {
    endpoint: Endpoint,
    request: watch::Sender<DiskComparison>,
    flush_time: watch::Receiver<Option<(Duration, Instant)>>,
}

/// What one check sends.
#[derive(Default)]
struct Round {
    handovers: BTreeMap<TopicPartition, IsrProposal>,
    /// The brokers to call, each with the partitions that it leads and that should not wait for this broker.
    calls: BTreeMap<BrokerId, Vec<TopicPartition>>,
}

impl DiskMonitor {
    pub const INTERVAL: Duration = Duration::from_millis(500);

    pub fn new(
        broker: &Arc<LocalBroker>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        handovers: &Arc<Handovers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            handovers: Arc::clone(handovers),
            state: Mutex::default(),
            slow_log_dirs: AtomicU64::new(0),
            lacks_cpu: AtomicBool::new(false),
            calls: Tasks::default(),
            probes: Tasks::default(),
        })
    }

    pub fn slow_log_dirs(&self) -> u64 {
        self.slow_log_dirs.load(Ordering::Relaxed)
    }

    /// Whether directories are slow only because this broker is short of CPU.
    pub fn lacks_cpu(&self) -> bool {
        self.lacks_cpu.load(Ordering::Relaxed)
    }

    pub async fn check(self: Arc<Self>) {
        if !self.handovers.are_enabled() || mutation::is_off("slow-disk") {
            return;
        }
        if let Some(partitions) = self.compare() {
            let handovers = Arc::clone(&self.handovers);
            let reason = if self.lacks_cpu() { "this broker is short of CPU" } else { "this broker's disk is slow" };
            drop(self);
            handovers.request(&partitions, reason).await;
        }
    }

    /// Returns the request for the controller, if one is due.
    fn compare(&self) -> Option<BTreeMap<TopicPartition, IsrProposal>> {
        let image = self.broker.committed_image();
        let mut round = Round::default();
        let State { verdicts, peers, last_request } = &mut *self.state.lock();
        for (index, (disk, timer)) in self.log_dirs.timed_disks().enumerate() {
            let verdict = verdicts.entry(index).or_default();
            if disk.has_failed.load(Ordering::Acquire) {
                *verdict = Verdict::default();
                continue;
            }
            if verdict.is_slow {
                timer.probe_if_due(disk.log_dir.path(), &self.probes);
            }
            timer.probe_cpu(&self.probes);
            let times = timer.times();
            let limit = times.faster_below(disk.flusher.stalled_for().max(timer.probing_for()), timer.now_ms());
            let faster = peers.iter().filter(|(id, peer)| {
                let slack = if verdict.faster.contains_key(*id) { HYSTERESIS } else { 1 };
                limit.is_some_and(|limit| peer.flushes_within(limit * slack))
            });
            let faster: BTreeSet<BrokerId> = faster.map(|(id, _)| *id).collect();
            verdict.faster.extend(faster.iter().map(|id| (*id, Instant::now())));
            verdict.faster.retain(|_, seen| seen.elapsed() < HOLD);
            let is_suspect = limit.is_some() || !verdict.faster.is_empty();
            let is_avoided = is_suspect && self.plan(&image, disk, verdict, &faster, &mut round);
            let lacks_cpu = times.lacks_cpu(verdict.is_slow.then_some(verdict.lacks_cpu));
            verdict.set_slow(disk, is_avoided || (verdict.is_slow && !times.has_recovered()), lacks_cpu);
        }
        self.call_peers(&image, peers, round.calls);

        let slow = verdicts.values().filter(|verdict| verdict.is_slow).count();
        self.lacks_cpu.store(slow > 0 && verdicts.values().all(|it| !it.is_slow || it.lacks_cpu), Ordering::Relaxed);
        self.slow_log_dirs.store(slow as u64, Ordering::Relaxed);
        let is_reminder_due = slow > 0 && last_request.is_none_or(|sent| sent.elapsed() >= REMINDER_INTERVAL);
        if round.handovers.is_empty() && !is_reminder_due {
            return None;
        }
        *last_request = Some(Instant::now());
        Some(round.handovers)
    }

    /// Adds the partitions of a slow disk to the round. Returns whether any has enough faster replicas in sync.
    fn plan(
        &self,
        image: &ClusterImage,
        disk: &Arc<Disk>,
        verdict: &Verdict,
        faster_now: &BTreeSet<BrokerId>,
        round: &mut Round,
    ) -> bool {
        let mut is_avoided = false;
        let mut configs = BTreeMap::new();
        for partition in self.partitions.all().iter().filter(|partition| Arc::ptr_eq(&partition.disk(), disk)) {
            let id = partition.id();
            let Some(state) = self.broker.assignment(id, image) else { continue };
            for member in state.isr.iter().filter(|member| **member != self.broker.id()) {
                round.calls.entry(*member).or_default();
            }
            let config = configs.entry(id.topic_id).or_insert_with(|| self.broker.partition_config(image, id.topic_id));
            let faster = state.isr.iter().filter(|member| verdict.faster.contains_key(member)).count();
            if faster < required_without_slow_replica(config.min_in_sync_replicas(state)) {
                continue;
            }
            is_avoided = true;
            match state.leader.filter(|leader| *leader != self.broker.id()) {
                Some(leader) => round.calls.entry(leader).or_default().push(id),
                None => round.handovers.extend(partition.handover_if_slow(faster_now).map(|request| (id, request))),
            }
        }
        is_avoided
    }

    /// Each broker has its own task, so that a silent one delays no other.
    fn call_peers(
        &self,
        image: &ClusterImage,
        peers: &mut BTreeMap<BrokerId, Peer>,
        calls: BTreeMap<BrokerId, Vec<TopicPartition>>,
    ) {
        let mut known = std::mem::take(peers);
        for (id, slow_replicas) in calls {
            let Some(endpoint) = image.broker(id).map(|broker| &broker.peer) else { continue };
            let request = DiskComparison::new(image.cluster_id.clone(), self.broker.id(), id, slow_replicas);
            let peer = known.remove(&id).filter(|peer| peer.endpoint == *endpoint);
            let peer = peer.unwrap_or_else(|| Peer::start(id, endpoint, request.clone(), &self.calls));
            peer.request.send_replace(request);
            peers.insert(id, peer);
        }
    }
}

impl Verdict {
    fn set_slow(&mut self, disk: &Disk, is_slow: bool, lacks_cpu: bool) {
        let log_dir = disk.log_dir.path().display();
        let has_same_cause = std::mem::replace(&mut self.lacks_cpu, lacks_cpu) == lacks_cpu;
        if self.is_slow != is_slow {
            emit(if is_slow { LogDirEvent::Slow { lacks_cpu } } else { LogDirEvent::Fast }.at(&disk.log_dir));
        }
        match (std::mem::replace(&mut self.is_slow, is_slow), is_slow) {
            (true, true) if has_same_cause => {}
            (_, true) if lacks_cpu => warn!(
                %log_dir,
                "this broker is short of CPU, and flushes much more slowly than others; check its CPU limit and load"
            ),
            (_, true) => warn!(
                %log_dir,
                journal_dir = disk.log_dir.journal().journal_dir().map(|path| tracing::field::display(path.display())),
                "the log directory flushes much more slowly than other brokers'; check or replace its disk"
            ),
            (true, false) => info!(%log_dir, "the log directory is no longer slow"),
            (false, false) => {}
        }
    }
}

impl Peer {
    fn start(id: BrokerId, endpoint: &Endpoint, first: DiskComparison, tasks: &Tasks) -> Self {
        let (request, mut requests) = watch::channel(first);
        let (answers, flush_time) = watch::channel(None);
        let channel = NodeChannel::new(&NodeAddress::new(id, endpoint), Plane::Data);
        tasks.spawn(async move {
            while requests.changed().await.is_ok() {
                let request = requests.borrow_and_update().clone();
                let sent = Instant::now();
                let answer = disks::compare(channel.clone(), request, CALL_TIMEOUT).await;
                answers.send_replace(answer.ok().map(|time| (time, sent)));
            }
        });
        Self { endpoint: endpoint.clone(), request, flush_time }
    }

    fn flushes_within(&self, limit: Duration) -> bool {
        self.flush_time.borrow().is_some_and(|(time, asked)| time <= limit && asked.elapsed() <= CALL_TIMEOUT)
    }
}
