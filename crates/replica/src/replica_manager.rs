//! The partitions that this broker hosts, kept in step with the cluster image.
//!
//! [`ReplicaManager`] connects the parts below and forwards to them. Each part owns its state and holds only the parts
//! that it uses.
//!
//! | job | modules |
//! |---|---|
//! | shared state | `local_broker`, `dynamic_config`, `hosted_partitions` |
//! | start and stop | `startup`, `shutdown` |
//! | applying images | `images` |
//! | periodic work | `jobs` |
//! | log directories | `disks` |
//! | elections, cut links and handovers | `leadership` |
//! | requests between brokers | `peer_requests`, `leader_positions` |
//!
//! One task applies the images, in order. No other task creates a partition, deletes it or changes its role.

mod disks;
mod dynamic_config;
mod hosted_partitions;
mod images;
mod jobs;
mod leader_positions;
mod leadership;
mod local_broker;
mod peer_requests;
mod shutdown;
mod startup;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Duration, Instant};
use vltava_config::BrokerConfig;
use vltava_host::schedule::Scheduler;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{FullReplica, LogEnd, LogEvidence};
use vltava_peer::CallError;
use vltava_peer::disks::{DiskComparison, DisksHandler};
use vltava_peer::failures::TransferFailures;
use vltava_peer::positions::{LagInfo, PositionsHandler, PositionsRequest, WithLogStart};
use vltava_peer::promises::{PromiseHandler, PromiseRequest, PromiseResponse};
use vltava_peer::replica::{FollowerFrames, Hello, LeaderFrame, ReplicaHandler};
use vltava_storage::{LogManager, StorageError};
use vltava_types::{BrokerEpoch, BrokerId, DirectoryId, ErrorCode, MetadataOffset, Offset, TopicPartition};

use disks::disk_monitor::DiskMonitor;
use disks::log_dir_failure::LogDirFailureHandler;
pub use disks::log_dir_status::LogDirStatus;
use disks::log_dirs::LogDirs;
pub use disks::moves::FutureReplica;
use disks::moves::LogMover;
use disks::set_aside::SetAsideSweeper;
pub use disks::set_aside::SetAsideUsage;
use dynamic_config::DynamicConfig;
use hosted_partitions::HostedPartitions;
pub use hosted_partitions::OfflineCause;
use images::apply::ImageApplier;
use images::log_opener::LogOpener;
use images::log_remover::LogRemover;
use images::roles::RoleAssigner;
use jobs::Jobs;
use jobs::checkpoints::Checkpointer;
pub use jobs::cleaner::CleanerStatus;
use jobs::cleaner::LogCleaner;
use jobs::load_reporter::LoadReporter;
use jobs::maintenance::Maintenance;
use jobs::progress::JobProgress;
use jobs::repair::Repairer;
use jobs::scrub::Scrubber;
use jobs::tasks::Tasks;
use leadership::handover::Handovers;
use leadership::isolation::IsolationDetector;
use leadership::link_monitor::LinkMonitor;
use leadership::log_ends::LogEndReporter;
use local_broker::LocalBroker;
use peer_requests::PeerRequests;
use shutdown::LogCloser;
use startup::loading;

use crate::cluster_clock::ClusterClock;
use crate::controller::Controller;
use crate::lost_leaders::may_have_quorum;
use crate::metrics::{FlushDurations, duration_histogram};
use crate::partition::{Partition, PartitionContext, RemoteReader};
use crate::replica_fetcher::Fetchers;

/// All partitions that this broker hosts.
pub struct ReplicaManager {
    broker: Arc<LocalBroker>,
    previous_broker_epoch: BrokerEpoch,
    last_broker_epoch: BrokerEpoch,
    flush_durations: FlushDurations,
    context: Arc<PartitionContext>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    fetchers: Arc<Fetchers>,
    peer_requests: PeerRequests,
    log_ends: Arc<LogEndReporter>,
    mover: Arc<LogMover>,
    dynamic_config: DynamicConfig,
    handovers: Arc<Handovers>,
    jobs: Jobs,
    tasks: Arc<Tasks>,
    closer: Arc<LogCloser>,
}

/// The ISR changes that the controller has accepted from this broker since the broker started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrChanges {
    pub shrinks: u64,
    pub expansions: u64,
}

impl ReplicaManager {
    /// Opens and recovers all logs. Nothing is served until [`ReplicaManager::on_registered`].
    ///
    /// The directories in `logs` must be locked and have their `meta.properties`.
    pub async fn open(
        config: Arc<BrokerConfig>,
        controller: Arc<dyn Controller>,
        logs: LogManager,
    ) -> Result<Arc<Self>, StorageError> {
        let context = PartitionContext::new(config.node_id);
        let broker = Arc::new(LocalBroker::new(config, controller));
        let loaded = loading::load_all(&broker, &logs).await?;
        let manager = Arc::new(Self::assemble(broker, context, logs, loaded));
        // This precedes the creation of any log, so that the next start notices if that log's directory is missing.
        manager.log_dirs.record_known_directories().await;
        Ok(manager)
    }

    /// Connects the parts, each after those that it uses.
    fn assemble(
        broker: Arc<LocalBroker>,
        context: Arc<PartitionContext>,
        logs: LogManager,
        loaded: loading::Loaded,
    ) -> Self {
        let loading::Loaded { found, absent, offline, previous_broker_epoch, last_broker_epoch } = loaded;
        if !found.is_empty() {
            context.inherit_promises();
        }
        let flush_durations = FlushDurations::new_with_constructor(duration_histogram);
        let log_dirs = LogDirs::new(&broker.config, logs, &flush_durations);
        let partitions = Arc::<HostedPartitions>::default();
        let tasks = Arc::<Tasks>::default();
        let (assigned_sender, assigned) = watch::channel(Arc::default());
        let (applied_sender, applied) = watch::channel(Arc::default());
        let config = DynamicConfig::new(&broker.config, &applied);
        let rates = config.clone();
        let throttled_rate = move || rates.rate("follower.replication.throttled.rate");
        let fetchers = Arc::new(Fetchers::new(broker.clone(), log_dirs.disks(), throttled_rate));

        let log_ends = LogEndReporter::new(&broker, &context, &log_dirs, &partitions);
        let mover = LogMover::new(&config, &log_dirs, &partitions, &tasks);
        let remover = LogRemover::new(&log_dirs);
        let opener = LogOpener::new(&broker, &context, &log_dirs, &partitions, &remover, found, absent);
        let roles = RoleAssigner::new(&broker, &partitions, &fetchers, &log_ends, &remover);
        let repairer = Repairer::new(&broker, &fetchers);
        let progress = JobProgress::load(&log_dirs);
        let checkpointer = Checkpointer::new(broker.id(), &log_dirs, &partitions, &progress, &assigned, &applied);
        let closer =
            LogCloser::new(&broker, previous_broker_epoch, &log_dirs, &partitions, &opener, &remover, &checkpointer);
        let handovers = Handovers::new(&broker, &partitions);
        let jobs = Jobs {
            scheduler: Scheduler::default(),
            links: LinkMonitor::new(&broker, &context, &handovers),
            slow_disks: DiskMonitor::new(&broker, &log_dirs, &partitions, &handovers),
            recorder: Arc::clone(opener.recorder()),
            set_aside: SetAsideSweeper::new(&broker, &log_dirs, &partitions, &applied),
            applier: ImageApplier::new(&broker, roles, opener, remover, &mover, assigned_sender, applied_sender),
            isolation: IsolationDetector::new(&broker, &context, &partitions, &applied),
            maintenance: Maintenance::new(
                &broker,
                &config,
                &context,
                &log_dirs,
                &partitions,
                &progress,
                repairer,
                &assigned,
            ),
            cleaner: LogCleaner::new(&config, &partitions, &context.clock),
            checkpointer,
            scrubber: Scrubber::new(&broker, &partitions, &progress, &applied),
            log_dir_failures: LogDirFailureHandler::new(&broker, &context, &log_dirs, &partitions, &fetchers, offline),
        };
        Self {
            peer_requests: PeerRequests::new(&broker, &config, &partitions),
            broker,
            previous_broker_epoch,
            last_broker_epoch,
            flush_durations,
            context,
            log_dirs,
            partitions,
            fetchers,
            log_ends,
            mover,
            dynamic_config: config,
            handovers,
            jobs,
            tasks,
            closer,
        }
    }

    /// The epoch in the clean-shutdown markers, which the broker sends when it registers. It is [`BrokerEpoch::NONE`]
    /// if any directory was shut down uncleanly or has lost records.
    #[must_use]
    pub const fn previous_broker_epoch(&self) -> BrokerEpoch {
        self.previous_broker_epoch
    }

    /// The epoch of the last run according to the log directories, however that run ended. The controller takes any other
    /// than that of its last registration as a sign of damage.
    #[must_use]
    pub const fn last_broker_epoch(&self) -> BrokerEpoch {
        self.last_broker_epoch
    }

    /// Records that the broker has registered with this epoch.
    ///
    /// The first call starts the background tasks. They skip the images that precede the registration, because those
    /// may make this broker a leader on the basis of its logs before the restart.
    pub fn on_registered(self: &Arc<Self>, broker_epoch: BrokerEpoch) {
        if self.broker.replace_epoch(broker_epoch) == BrokerEpoch::NONE {
            self.tasks.extend(self.jobs.spawn(&self.broker, &self.context, &self.log_dirs, &self.partitions));
            let reporter =
                LoadReporter::new(&self.broker, &self.log_dirs, &self.partitions, &self.mover, &self.dynamic_config);
            self.tasks.spawn(vltava_host::task::critical("load reports", reporter.run()));
        } else {
            self.fetchers.on_registered();
        }
        let recording = Arc::clone(&self.log_dirs).record_broker_epoch(Arc::clone(&self.broker));
        self.tasks.extend(vec![vltava_host::task::spawn(recording)]);
    }

    /// Records how long a Produce request has taken. The balancer's moves slow down while they prolong that.
    pub fn on_produced(&self, took: std::time::Duration) {
        self.dynamic_config.move_pace.on_produced(took);
    }

    /// The epoch of this broker's registration, or [`BrokerEpoch::NONE`] before the first one.
    #[must_use]
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.broker.epoch()
    }

    /// The wall clock, checked against those of other nodes.
    #[must_use]
    pub fn clock(&self) -> &ClusterClock {
        &self.context.clock
    }

    /// The scheduler of all periodic jobs of this broker.
    #[must_use]
    pub const fn scheduler(&self) -> &Scheduler {
        &self.jobs.scheduler
    }

    /// The set-aside data of each directory, by reason. It is measured every ten seconds.
    #[must_use]
    pub fn set_aside_usage(&self) -> Vec<SetAsideUsage> {
        self.jobs.set_aside.usage()
    }

    /// The log directories that were online after start-up.
    #[must_use]
    pub fn disks(&self) -> &[Arc<crate::disk::Disk>] {
        self.log_dirs.disks()
    }

    /// Lets fetches read from the object store. Only the first call has an effect.
    pub fn set_remote_reader(&self, reader: Weak<dyn RemoteReader>) {
        self.context.remote_reader.get_or_init(|| reader);
    }

    /// Keeps the uploaded records of these partitions on disk until [`ReplicaManager::on_store_listed`]. Before this call,
    /// all partitions keep theirs.
    pub fn await_confirmation(&self, partitions: impl Iterator<Item = TopicPartition>) {
        const ALL: Range<Offset> = Offset(0)..Offset(i64::MAX);
        *self.context.unconfirmed_uploads.lock() = Some(partitions.map(|id| (id, vec![ALL])).collect());
    }

    /// The object store has the partition's uploaded records, except for those in the ordered ranges of `missing`.
    pub fn on_store_listed(&self, id: TopicPartition, missing: Vec<Range<Offset>>) {
        if let Some(unconfirmed) = &mut *self.context.unconfirmed_uploads.lock() {
            if missing.is_empty() {
                unconfirmed.remove(&id);
            } else {
                unconfirmed.insert(id, missing);
            }
        }
    }

    /// Lets local retention delete uploaded records, once they are confirmed.
    pub fn on_store_claimed(&self) {
        self.context.is_store_claimed.store(true, Ordering::Release);
    }

    /// Keeps uploaded records on disk again, because another cluster may delete their objects.
    pub fn on_store_lost(&self) {
        self.context.is_store_claimed.store(false, Ordering::Release);
    }

    /// The partition, if this broker hosts it.
    #[must_use]
    pub fn partition(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        self.partitions.get(id)
    }

    /// All hosted partitions.
    #[must_use]
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.all()
    }

    /// Each image once its leader and follower roles are applied, so that this broker serves no partition that has
    /// another leader. New partitions may not have their logs yet.
    #[must_use]
    pub fn assigned_images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.jobs.applier.assigned_images()
    }

    /// Each image once it is fully applied, including the logs of new partitions. The first image is empty.
    #[must_use]
    pub fn applied_images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.jobs.applier.applied_images()
    }

    /// Every configured log directory, for DescribeLogDirs.
    #[must_use]
    pub fn log_dirs(&self) -> Vec<LogDirStatus> {
        disks::log_dir_status::describe(&self.log_dirs, &self.partitions.all(), &self.mover)
    }

    /// Starts to move a replica to the log directory at `path` while the replica keeps serving. If the replica is
    /// already there, this cancels any move in progress.
    pub fn alter_log_dir(self: &Arc<Self>, id: TopicPartition, path: &Path) -> Result<(), ErrorCode> {
        self.mover.start_move(id, path)
    }

    /// Whether any online log directory has free space for producers.
    #[must_use]
    pub fn has_writable_log_dir(&self) -> bool {
        self.log_dirs.is_any_writable()
    }

    /// The replicas whose log directory is too full for producers, ordered by partition.
    #[must_use]
    pub fn full_replicas(&self) -> Vec<FullReplica> {
        if self.log_dirs.is_any_full() { self.partitions.full_replicas() } else { vec![] }
    }

    #[must_use]
    pub const fn flush_durations(&self) -> &FlushDurations {
        &self.flush_durations
    }

    /// The failed transfers between this broker and others.
    #[must_use]
    pub fn transfer_failures(&self) -> &TransferFailures {
        &self.broker.transfer_failures
    }

    #[must_use]
    pub fn isr_changes(&self) -> IsrChanges {
        IsrChanges {
            shrinks: self.context.isr_shrinks.load(Ordering::Relaxed),
            expansions: self.context.isr_expansions.load(Ordering::Relaxed),
        }
    }

    /// How many leaderships this broker has handed over because it was cut off or its disk was slow.
    #[must_use]
    pub fn handovers(&self) -> u64 {
        self.handovers.completed()
    }

    /// The in-sync followers that keep delaying this broker's commits, with their lags in milliseconds.
    #[must_use]
    pub fn delaying_followers(&self) -> Vec<(BrokerId, i64)> {
        self.context.follower_links.delaying()
    }

    /// For each follower, the longest that commits were seen to wait for it since the previous call, in milliseconds.
    #[must_use]
    pub fn take_longest_follower_lags(&self) -> Vec<(BrokerId, i64)> {
        self.context.follower_links.take_longest_lags().into_iter().collect()
    }

    /// The longest flush of any log directory since the previous call.
    #[must_use]
    pub fn take_longest_flush(&self) -> std::time::Duration {
        self.log_dirs.timed_disks().map(|(_, timer)| timer.take_longest()).max().unwrap_or_default()
    }

    /// Whether a shortage of CPU explains [`ReplicaManager::slow_log_dirs`].
    #[must_use]
    pub fn lacks_cpu(&self) -> bool {
        self.jobs.slow_disks.lacks_cpu()
    }

    /// The durations of the latest flushes of each online log directory.
    #[must_use]
    pub fn latest_flushes(&self) -> Vec<(std::path::PathBuf, Vec<std::time::Duration>)> {
        let online = self.log_dirs.timed_disks().filter(|(disk, _)| !disk.has_failed.load(Ordering::Acquire));
        online.map(|(disk, timer)| (disk.log_dir.path().to_owned(), timer.latest())).collect()
    }

    /// How many log directories flush much more slowly than the other replicas'.
    #[must_use]
    pub fn slow_log_dirs(&self) -> u64 {
        self.jobs.slow_disks.slow_log_dirs()
    }

    #[must_use]
    pub fn cleaner_status(&self) -> CleanerStatus {
        self.jobs.cleaner.status()
    }

    /// The log directories that have failed since start-up, for heartbeats.
    #[must_use]
    pub fn offline_log_dirs(&self) -> Vec<DirectoryId> {
        self.jobs.log_dir_failures.offline_log_dirs()
    }

    /// The partitions whose local replica is offline, for heartbeats: its directory has failed or hangs, or its log is
    /// corrupt or could not be opened.
    #[must_use]
    pub fn offline_partitions(&self) -> Vec<TopicPartition> {
        self.partitions.offline()
    }

    /// [`ReplicaManager::offline_partitions`], each with its cause.
    #[must_use]
    pub fn offline_causes(&self) -> BTreeMap<TopicPartition, OfflineCause> {
        self.partitions.offline_causes()
    }

    /// The log ends of leaderless partitions, for the next heartbeat. Those that do not fit follow in later heartbeats.
    #[must_use]
    pub fn log_ends(&self) -> Vec<LogEnd> {
        self.report_logs().0
    }

    /// [`ReplicaManager::log_ends`] with the rest of what a heartbeat says about the logs.
    #[must_use]
    pub fn report_logs(&self) -> (Vec<LogEnd>, LogEvidence) {
        self.log_ends.next_report()
    }

    /// Waits, for a limited time, until the controller has recorded the partition's last DeleteRecords.
    pub async fn wait_for_recorded_deletion(&self, partition: TopicPartition) {
        self.log_ends.wait_for_deletion(partition).await;
    }

    /// Records that the controller has answered a heartbeat that reported `partitions` as offline. The metadata up to
    /// `decided` holds everything that the controller had decided by then.
    pub fn on_offline_known(&self, partitions: &[TopicPartition], decided: MetadataOffset) {
        let reported = partitions.iter().filter_map(|id| self.partition(*id));
        reported.for_each(|partition| partition.on_corruption_reported(decided));
    }

    /// Notified when [`ReplicaManager::offline_partitions`] or [`ReplicaManager::log_ends`] has a change to report.
    #[must_use]
    pub fn offline_changed(&self) -> Arc<Notify> {
        Arc::clone(&self.context.offline_changed)
    }

    /// Waits until the broker must stop, and returns the reason: all log directories have failed, or the one that holds
    /// the metadata log has.
    pub async fn failed(&self) -> String {
        self.jobs.log_dir_failures.wait_for_fatal_failure().await
    }

    /// Records whether the controller has fenced this broker. A fenced broker serves no produce or fetch requests,
    /// because another broker may lead its partitions.
    pub fn set_fenced(&self, fenced: bool) {
        if self.context.is_fenced.swap(fenced, Ordering::AcqRel) != fenced {
            tracing::info!(fenced, "the controller changed the fencing state of this broker");
        }
    }

    /// Extends the session with the controller until `end`, after a heartbeat response. After `end`, its leaders
    /// need the promises of their followers.
    pub fn extend_lease(&self, end: Instant) {
        self.context.extend_lease(end);
    }

    /// Whether the broker is unfenced and its lease is valid. Otherwise time alone can end a replica's service.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.context.is_serving()
    }

    /// Whether clients are served at this moment: the broker is neither fenced nor cut off.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.context.is_serving() || self.context.serves_without_session()
    }

    /// Whether other brokers may lead this broker's partitions by now, regardless of its image: it is fenced, or it is
    /// cut off from the controller and from all brokers while the other voters may still have a quorum.
    #[must_use]
    pub fn may_be_replaced(&self) -> bool {
        self.context.may_be_replaced()
    }

    /// Whether the controller or another broker has said that this one is fenced.
    #[must_use]
    pub fn is_known_fenced(&self) -> bool {
        self.context.is_known_fenced()
    }

    /// Whether the session ended so long ago that clients should be offered this broker's committed records again. The
    /// other nodes may be switched off, which looks the same as a network partition.
    #[must_use]
    pub fn may_be_last_survivor(&self) -> bool {
        self.context.may_be_last_survivor()
    }

    /// How long ago the session expired, if another node has been unreachable since. `None` if all of them answer
    /// probes, as during a slow controller election.
    #[must_use]
    pub fn isolated_for(&self) -> Option<Duration> {
        self.jobs.isolation.isolated_for()
    }

    /// How long ago the session expired, if a quorum and some brokers may be working beyond a network partition.
    #[must_use]
    pub fn split_for(&self) -> Option<Duration> {
        self.jobs.isolation.split_for()
    }

    /// If the session has only just expired, waits until [`ReplicaManager::isolated_for`] reflects the first probes.
    pub async fn wait_for_first_probes(&self) {
        self.jobs.isolation.wait_for_first_probes().await;
    }

    /// The leaders in `image` that have probably just died, and that the controller should replace in a moment. Empty
    /// if there is no quorum to do that.
    #[must_use]
    pub fn lost_leaders(&self, image: &ClusterImage) -> BTreeSet<BrokerId> {
        let lost = self.broker.lost_leaders.lock().awaiting_election(image, Instant::now());
        let may_elect = || self.context.is_serving() && may_have_quorum(&self.broker.controller.voters(), image, &lost);
        if lost.is_empty() || may_elect() { lost } else { BTreeSet::new() }
    }

    /// Prepares a controlled shutdown. From now on `acks=1` waits for the high watermark. Returns when the followers have
    /// the earlier records, or after `limit`.
    pub async fn wait_for_followers(&self, limit: Duration) {
        self.context.is_stopping.store(true, Ordering::Release);
        let successors = leadership::succession::wait_for_followers(&self.partitions, limit).await;
        *self.context.successors.lock() = successors;
    }

    /// Stops replication, flushes and closes all logs, writes the checkpoints and then the clean-shutdown markers.
    /// Returns whether the shutdown was clean.
    pub async fn shut_down(self: &Arc<Self>) -> bool {
        // Aborting the image task would stop neither its running code nor its blocking work, so wait for it first.
        let _permit = self.jobs.applier.stop().await;
        self.tasks.abort_all();
        self.fetchers.stop();
        self.closer.close_all().await
    }

    /// Whether a lack of space or file descriptors has made [`ReplicaManager::shut_down`] unclean.
    #[must_use]
    pub fn was_full_at_shutdown(&self) -> bool {
        self.closer.was_full()
    }

    /// A number that grows while [`ReplicaManager::shut_down`] makes progress.
    #[must_use]
    pub fn shutdown_steps(&self) -> u64 {
        self.closer.steps()
    }
}

impl ReplicaHandler for ReplicaManager {
    async fn follow(&self, hello: Hello, frames: FollowerFrames, updates: mpsc::Sender<LeaderFrame>) {
        self.peer_requests.serve_follower(&self.context, hello, frames, updates).await;
    }
}

impl PositionsHandler for ReplicaManager {
    async fn find(&self, request: PositionsRequest) -> Result<Vec<Result<LagInfo, ErrorCode>>, CallError> {
        let found = self.find_with_log_starts(request).await?;
        Ok(found.into_iter().map(|found| found.map(|(lag_info, _)| lag_info)).collect())
    }

    async fn find_with_log_starts(&self, request: PositionsRequest) -> Result<Vec<WithLogStart>, CallError> {
        self.peer_requests.find_positions(request).await
    }
}

impl PromiseHandler for ReplicaManager {
    fn promise(&self, request: &PromiseRequest) -> Result<PromiseResponse, CallError> {
        if !self.peer_requests.is_recipient(request.recipient, &request.cluster_id) {
            return Err(CallError::Refused("the request is addressed to another broker".to_owned()));
        }
        // A restarted broker's image can be older than the elections that its previous process knew.
        if !self.broker.is_registered_in(&self.broker.committed_image()) {
            return Err(CallError::Refused("this broker is not registered yet".to_owned()));
        }
        Ok(leadership::promises::give(&self.broker, &self.context, request))
    }
}

impl DisksHandler for ReplicaManager {
    fn compare_disks(&self, request: &DiskComparison) -> Result<Duration, CallError> {
        self.peer_requests.on_slow_replicas(request)?;
        Ok(self.log_dirs.flush_time())
    }
}

impl Drop for ReplicaManager {
    fn drop(&mut self) {
        self.tasks.abort_all();
    }
}

#[cfg(test)]
mod tests;
