//! Reports the sizes and the traffic of this broker's replicas to the balancer, paces its moves, and carries out
//! those between this broker's log directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_host::{fs, task};
use vltava_metadata::ClusterImage;
use vltava_metadata::balancer::{CORDONED_LOG_DIRS, DirectoryLoad, LoadReport, ReplicaLoad, Settings};
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_metadata::features::BALANCER_VERSION;
use vltava_types::{DirectoryId, Offset, TopicPartition};

use crate::disk::Disk;
use crate::move_pace::{self, Pace};
use crate::replica_manager::disks::log_dirs::LogDirs;
use crate::replica_manager::disks::moves::LogMover;
use crate::replica_manager::dynamic_config::DynamicConfig;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::local_broker::LocalBroker;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time between two reports, and that while a replica here is moving.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const MOVING_REPORT_INTERVAL: Duration = Duration::from_secs(1);

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Traffic is averaged over about this time, so that a burst counts for little.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(300);

/// How long after `log.segment.delete.delay.ms` a removed replica's files are taken to be gone.
const DELETION_TIME: Duration = Duration::from_secs(30);

pub(crate) struct LoadReporter {
    broker: Arc<LocalBroker>,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    mover: Arc<LogMover>,
    measured_at: Instant,
    replicas: BTreeMap<TopicPartition, Measured>,
    /// When each removed replica was missed, with its directory and size.
    removed: Vec<(Instant, DirectoryId, u64)>,
    /// The moves between directories that this has started.
    relocating: BTreeSet<TopicPartition>,
    dynamic_config: DynamicConfig,
    pace: Pace,
    paced_at: Instant,
    /// What producers had written to each moving partition by then.
    produced_bytes: BTreeMap<TopicPartition, u64>,
}

struct Measured {
    directory_id: DirectoryId,
    size_bytes: u64,
    future_bytes: u64,
    high_watermark: Offset,
    /// All that clients have written and read.
    client_bytes: u64,
    bytes_per_second: f64,
}

impl LoadReporter {
    pub fn new(
        broker: &Arc<LocalBroker>,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        mover: &Arc<LogMover>,
        dynamic_config: &DynamicConfig,
    ) -> Self {
        Self {
            broker: Arc::clone(broker),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            mover: Arc::clone(mover),
            measured_at: Instant::now(),
            replicas: BTreeMap::new(),
            removed: vec![],
            relocating: BTreeSet::new(),
            dynamic_config: dynamic_config.clone(),
            pace: Pace::default(),
            paced_at: Instant::now(),
            produced_bytes: BTreeMap::new(),
        }
    }

    /// Never ends.
    pub async fn run(mut self) {
        let mut reported: Arc<ClusterImage> = Arc::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            let image = self.broker.committed_image();
            self.adjust_pace(&image);
            if BALANCER_VERSION.level(&image) < 1 || !self.is_due(&reported, &image) {
                continue;
            }
            self.relocate(&image);
            let measured_on = Arc::clone(&image);
            let report;
            (self, report) = task::blocking(move || self.measure(&measured_on)).await;
            let response =
                self.broker.controller.call(ControllerRequest::ReportLoad(report), Instant::now() + REPORT_TIMEOUT);
            if matches!(response.await, Ok(ControllerResponse::ReportLoad(Ok(())))) {
                reported = image;
            }
        }
    }

    fn adjust_pace(&mut self, image: &ClusterImage) {
        let elapsed = self.paced_at.elapsed();
        if elapsed < move_pace::PERIOD {
            return;
        }
        let moving = image.balancer.moves.keys().filter_map(|id| self.partitions.get(*id));
        let produced = moving.map(|it| (it.id(), it.traffic().produced_bytes.load(Ordering::Relaxed)));
        let before = std::mem::replace(&mut self.produced_bytes, produced.collect());
        let written = before.iter().filter_map(|(id, before)| self.produced_bytes.get(id)?.checked_sub(*before));
        let written = written.sum::<u64>() as f64 / elapsed.as_secs_f64();
        self.dynamic_config.move_pace.adjust(&mut self.pace, !image.balancer.moves.is_empty(), written as u64);
        self.paced_at = Instant::now();
    }

    /// A new controller and an operator's request wait for new reports.
    fn is_due(&self, reported: &ClusterImage, image: &ClusterImage) -> bool {
        let before = &reported.balancer;
        let after = &image.balancer;
        let id = self.broker.id();
        let is_asked = (before.is_paused, &before.brokers, &before.rebalance, before.pinned.len())
            != (after.is_paused, &after.brokers, &after.rebalance, after.pinned.len());
        let is_moving = || after.moves.keys().any(|partition| self.broker.assignment(*partition, image).is_some());
        let interval =
            Duration::from_millis(Settings::read(&self.broker.config.with_image(image)).interval_ms.unsigned_abs());
        is_asked
            || reported.term != image.term
            || reported.broker(id) != image.broker(id)
            || self.measured_at.elapsed()
                >= interval.min(if is_moving() { MOVING_REPORT_INTERVAL } else { REPORT_INTERVAL })
    }

    /// Starts the balancer's moves between directories, and cancels those that it has given up.
    fn relocate(&mut self, image: &ClusterImage) {
        let started = std::mem::take(&mut self.relocating);
        for &id in image.balancer.moves.keys().chain(&started) {
            let Some(partition) = self.partitions.get(id) else { continue };
            let current = partition.disk();
            let wanted = image.balancer.target_directory(id, self.broker.id());
            let target = self.log_dirs.healthy_disks().find(|disk| Some(disk.log_dir.directory_id()) == wanted);
            match target.filter(|target| !Arc::ptr_eq(target, &current)) {
                Some(target) if self.mover.start_balancing_move(id, target.log_dir.path()).is_ok() => {
                    self.relocating.insert(id);
                }
                // A move to the current directory cancels any other. If it fails, the replica is offline.
                None if started.contains(&id) => _ = self.mover.start_move(id, current.log_dir.path()),
                Some(_) | None => {}
            }
        }
    }

    /// Blocks while a disk does.
    fn measure(mut self, image: &ClusterImage) -> (Self, LoadReport) {
        let now = Instant::now();
        let config = Arc::clone(&self.broker.config);
        let elapsed = now - std::mem::replace(&mut self.measured_at, now);
        let mut before = std::mem::take(&mut self.replicas);
        let futures = self.log_dirs.healthy_disks().flat_map(|disk| self.mover.future_replicas_on(disk));
        let futures = BTreeMap::from_iter(futures.map(|future| (future.partition.id(), future.size_bytes)));
        for partition in self.partitions.all() {
            let disk = partition.disk();
            let traffic = partition.traffic();
            if disk.has_failed.load(Ordering::Acquire) {
                continue;
            }
            let client_bytes =
                traffic.produced_bytes.load(Ordering::Relaxed) + traffic.fetched_bytes.load(Ordering::Relaxed);
            let directory_id = disk.log_dir.directory_id();
            let (counted, rate) =
                before.get(&partition.id()).map_or((0, 0.0), |it| (it.client_bytes, it.bytes_per_second));
            let decay = (-elapsed.div_duration_f64(TRAFFIC_WINDOW)).exp();
            let bytes_per_second =
                rate * decay + client_bytes.saturating_sub(counted) as f64 / TRAFFIC_WINDOW.as_secs_f64();
            let measured = Measured {
                directory_id,
                size_bytes: partition.size_bytes(),
                future_bytes: futures.get(&partition.id()).copied().unwrap_or(0),
                high_watermark: partition.high_watermark(),
                client_bytes,
                bytes_per_second,
            };
            self.replicas.insert(partition.id(), measured);
        }
        before.retain(|id, was| self.replicas.get(id).is_none_or(|is| is.directory_id != was.directory_id));
        self.removed.extend(before.into_values().map(|was| (now, was.directory_id, was.size_bytes)));
        let delay_ms = config.with_image(image).broker_number("log.segment.delete.delay.ms").unwrap_or(0);
        let kept_for = Duration::from_millis(delay_ms.unsigned_abs()).saturating_add(DELETION_TIME);
        self.removed.retain(|(at, ..)| now - *at < kept_for);
        let report = LoadReport {
            broker_id: self.broker.id(),
            broker_epoch: self.broker.epoch(),
            applied: image.offset,
            is_controller: config.roles.controller,
            cordoned: config.properties.get(CORDONED_LOG_DIRS).cloned().unwrap_or_default(),
            directories: self.log_dirs.healthy_disks().map(|disk| self.directory(disk)).collect(),
            move_limit: Some(self.dynamic_config.move_limit()),
        };
        (self, report)
    }

    fn directory(&self, disk: &Disk) -> DirectoryLoad {
        let directory_id = disk.log_dir.directory_id();
        let path = disk.log_dir.path();
        // As for appends, a file system that does not report its space is not full.
        let unknown = fs::Space { total_bytes: 1 << 56, available_bytes: 1 << 56 };
        let space = fs::usable_space(path).ok().filter(|space| space.total_bytes > 0).unwrap_or(unknown);
        // Directories on one file system each get a part, so that its space is promised only once.
        let is_sharing = |other: &&Arc<Disk>| is_same_file_system(path, other.log_dir.path());
        let sharing = self.log_dirs.healthy_disks().filter(is_sharing).count().max(1) as u64;
        let replicas = self.replicas.iter().filter(|(_, replica)| replica.directory_id == directory_id);
        let replicas = replicas.map(|(&partition, replica)| ReplicaLoad {
            partition,
            size_bytes: replica.size_bytes,
            future_bytes: replica.future_bytes,
            high_watermark: replica.high_watermark,
            is_ready_for_election: false,
            bytes_per_second: replica.bytes_per_second as u64,
        });
        DirectoryLoad {
            directory_id,
            path: path.display().to_string(),
            total_bytes: space.total_bytes / sharing,
            available_bytes: space.available_bytes.saturating_sub(self.broker.config.storage.disk_reserve_bytes)
                / sharing,
            freeing_bytes: self.removed.iter().filter(|(_, id, _)| *id == directory_id).map(|(.., bytes)| bytes).sum(),
            replicas: replicas.collect(),
        }
    }
}

fn is_same_file_system(one: &Path, other: &Path) -> bool {
    #[cfg(not(vltava_sim))]
    {
        let device = |path| fs::metadata(path).ok().map(|it| std::os::unix::fs::MetadataExt::dev(&it));
        device(one).is_some_and(|device_of_one| Some(device_of_one) == device(other))
    }
    #[cfg(vltava_sim)]
    (one == other)
}
