//! The long-running jobs of a broker, and their schedule.
//!
//! Invariant: a job holds only the parts that it uses, never the `ReplicaManager`.

pub(super) mod checkpoints;
pub(super) mod cleaner;
pub(super) mod clock_monitor;
pub(super) mod load_reporter;
pub(super) mod maintenance;
pub(super) mod progress;
pub(super) mod repair;
pub(super) mod scrub;
mod snapshots;
pub(super) mod tasks;

use std::future::{Ready, ready};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use vltava_host::schedule::Scheduler;
use vltava_host::task::{JoinHandle, blocking, critical, spawn};

use super::disks::disk_monitor::DiskMonitor;
use super::disks::log_dir_failure::LogDirFailureHandler;
use super::disks::log_dirs::{FREE_SPACE_INTERVAL, LogDirs};
use super::disks::set_aside::SetAsideSweeper;
use super::hosted_partitions::HostedPartitions;
use super::images::apply::ImageApplier;
use super::leadership::isolation::IsolationDetector;
use super::leadership::link_monitor::LinkMonitor;
use super::leadership::promises;
use super::local_broker::LocalBroker;
use super::startup::topic_recorder::TopicRecorder;
use crate::isr;
use crate::partition::PartitionContext;
use checkpoints::Checkpointer;
use cleaner::LogCleaner;
use clock_monitor::ClockMonitor;
use maintenance::Maintenance;
use scrub::Scrubber;
use tasks::{every, every_after};

/// Bounds of the interval between two ticks of the active partitions.
const MIN_TICK: Duration = Duration::from_millis(50);
const MAX_TICK: Duration = Duration::from_millis(500);

/// How often a broker without a session checks which of its partitions it can still serve.
const AUTHORITY_INTERVAL: Duration = Duration::from_millis(250);

/// How often the disks are checked for flushes that hang.
const HUNG_DISK_INTERVAL: Duration = Duration::from_millis(500);

/// How often the logs of in-sync replicas are marked as complete.
///
/// It is short because the next start may reset a log that is not marked. The shutdown's own marking can come too late:
/// a controlled shutdown removes the replica from the ISR first.
const MARK_COMPLETE_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for the first retention check, as in Kafka. A broker that keeps restarting must free its disk too.
const FIRST_RETENTION_DELAY: Duration = Duration::from_secs(30);

/// How often the files of deleted logs are removed, once their delay has passed. Also how often retention runs on a
/// disk that is short of space.
const DELETED_LOGS_INTERVAL: Duration = Duration::from_secs(1);

/// The jobs that run from the broker's first registration until its shutdown.
pub(super) struct Jobs {
    pub scheduler: Scheduler,
    pub applier: Arc<ImageApplier>,
    pub isolation: Arc<IsolationDetector>,
    pub maintenance: Arc<Maintenance>,
    pub cleaner: Arc<LogCleaner>,
    pub checkpointer: Arc<Checkpointer>,
    pub recorder: Arc<TopicRecorder>,
    pub set_aside: Arc<SetAsideSweeper>,
    pub links: Arc<LinkMonitor>,
    pub slow_disks: Arc<DiskMonitor>,
    pub scrubber: Arc<Scrubber>,
    pub log_dir_failures: Arc<LogDirFailureHandler>,
}

impl Jobs {
    /// Spawns the tasks of all jobs.
    pub fn spawn(
        &self,
        broker: &Arc<LocalBroker>,
        context: &Arc<PartitionContext>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
    ) -> Vec<JoinHandle<()>> {
        let Self { applier, isolation, maintenance, cleaner, checkpointer, scrubber, log_dir_failures, .. } = self;
        let storage = &broker.config.storage;
        let tick_interval = (broker.config.replication.replica_lag_time_max / 2).clamp(MIN_TICK, MAX_TICK);
        let checkpoint_interval =
            storage.recovery_point_checkpoint_interval.min(storage.log_start_offset_checkpoint_interval);

        let job = |name| self.scheduler.job(name);
        let retention_interval = storage.retention_check_interval;

        let isr_changes = send_isr_changes(Arc::clone(broker), Arc::clone(context), Arc::downgrade(partitions));
        let ticks = every(job("replica-checks"), tick_interval, maintenance, inline(Maintenance::tick));
        let pauses = [retention_interval.min(FIRST_RETENTION_DELAY), retention_interval];
        let retention =
            every_after(job("retention"), pauses, maintenance, |it, _| blocking(move || it.apply_retention()));
        let deleted_logs = every(job("deleted-logs"), DELETED_LOGS_INTERVAL, maintenance, Maintenance::free_space);
        let high_watermarks =
            every(job("high-watermarks"), storage.high_watermark_checkpoint_interval, checkpointer, |it| {
                blocking(move || it.checkpoint_high_watermarks())
            });
        let checkpoints =
            every(job("checkpoints"), checkpoint_interval, checkpointer, |it| blocking(move || it.checkpoint_logs()));
        let snapshots = every(job("producer-snapshots"), snapshots::INTERVAL, checkpointer, |it| {
            blocking(move || it.snapshot_producers())
        });
        let complete_logs = every(job("complete-logs"), MARK_COMPLETE_INTERVAL, checkpointer, |it| {
            blocking(move || it.mark_in_sync_logs_complete())
        });
        let log_starts = Checkpointer::run_for_log_starts(Arc::downgrade(checkpointer), Arc::clone(context));
        let sweeps = job("set-aside").with_period(self.set_aside.interval());
        let set_aside = every_after(sweeps, [self.set_aside.check_interval(); 2], &self.set_aside, |it, elapsed| {
            blocking(move || it.sweep_if_due(elapsed))
        });
        let free_space = every(job("free-space"), FREE_SPACE_INTERVAL, log_dirs, inline(LogDirs::refresh_free_space));
        // A task of its own, because the others may be waiting for the disk that hangs.
        let hung_disks =
            every(job("hung-disks"), HUNG_DISK_INTERVAL, maintenance, inline(Maintenance::step_down_on_hung_disks));
        let slow_disks =
            every(job("slow-disks"), DiskMonitor::INTERVAL, &self.slow_disks, |it| it.check().map(|()| true));
        let links = every(job("links"), LinkMonitor::INTERVAL, &self.links, |it| it.check().map(|()| true));
        let authority = every(
            job("authority"),
            AUTHORITY_INTERVAL,
            isolation,
            inline(IsolationDetector::wake_unconfirmed_partitions),
        );
        let failed_disks = LogDirFailureHandler::run(Arc::downgrade(log_dir_failures), log_dirs.disk_failure());
        // A leader whose clock is behind would write records that expire at once, so roles wait for the other clocks.
        let mut clocks = ClockMonitor::new(broker, &context.clock);
        let applier = Arc::downgrade(applier);
        let images = clocks.first_comparison().then(move |()| ImageApplier::run(applier));

        vec![
            spawn(critical("clocks", clocks.run())),
            spawn(critical("images", images)),
            spawn(critical("isr", isr_changes)),
            spawn(IsolationDetector::run(Arc::downgrade(isolation))),
            spawn(authority),
            spawn(critical("promises", promises::renew(Arc::clone(broker), Arc::clone(context)))),
            spawn(critical("replicas", ticks)),
            spawn(retention),
            spawn(deleted_logs),
            spawn(LogCleaner::run(Arc::downgrade(cleaner), job("compaction"))),
            spawn(high_watermarks),
            spawn(checkpoints),
            spawn(snapshots),
            spawn(complete_logs),
            spawn(TopicRecorder::run(Arc::downgrade(&self.recorder))),
            spawn(set_aside),
            spawn(critical("log starts", log_starts)),
            spawn(critical("space", free_space)),
            spawn(critical("flushes", hung_disks)),
            spawn(critical("links", links)),
            spawn(critical("slow disks", slow_disks)),
            spawn(Scrubber::run(Arc::downgrade(scrubber), self.scheduler.clone())),
            spawn(critical("failed disks", failed_disks)),
        ]
    }
}

/// A job that neither waits nor fails.
fn inline<O>(work: fn(&O)) -> impl Fn(Arc<O>) -> Ready<bool> {
    move |owner| {
        work(&owner);
        ready(true)
    }
}

async fn send_isr_changes(
    broker: Arc<LocalBroker>,
    context: Arc<PartitionContext>,
    partitions: Weak<HostedPartitions>,
) {
    let controller = Arc::clone(&broker.controller);
    let partition = move |id| partitions.upgrade()?.get(id);
    isr::send_proposals(&context.isr_proposals, controller, broker.id(), || broker.epoch(), partition).await;
}
