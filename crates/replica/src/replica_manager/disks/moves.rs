//! Moves replicas between this broker's log directories (AlterReplicaLogDirs, KIP-113).
//!
//! Each move is a task that copies the log to a future log while the replica keeps serving. Once the copy is close to
//! the log end, the partition copies the rest under its lock and switches over. A crash before the switch loses only
//! the copy, and the next start begins the move again.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{error, info};
use vltava_host::task;
use vltava_storage::{Copied, FutureLog};
use vltava_types::{ErrorCode, TopicPartition};

use super::log_dirs::LogDirs;
use crate::disk::{Disk, Writer};
use crate::partition::{COPY_BYTES, Partition, RelocationError};
use crate::quota::Quota;
use crate::replica_manager::dynamic_config::DynamicConfig;
use crate::replica_manager::hosted_partitions::HostedPartitions;
use crate::replica_manager::jobs::tasks::Tasks;

/// How often a move checks whether its full target has free space again.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// How often a throttled move checks whether it was cancelled or its limit has changed.
const THROTTLE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct LogMover {
    config: DynamicConfig,
    log_dirs: Arc<LogDirs>,
    partitions: Arc<HostedPartitions>,
    tasks: Arc<Tasks>,
    in_progress: Mutex<BTreeMap<TopicPartition, Arc<Move>>>,
    /// Limits what all moves together copy.
    quota: Quota,
}

/// A replica that is being moved, as DescribeLogDirs reports it for the target directory.
pub struct FutureReplica {
    pub partition: Arc<Partition>,
    pub size_bytes: u64,
    /// How far the copy is behind the log that it will replace.
    pub offset_lag: i64,
}

/// The target and the progress of one move.
struct Move {
    target: Arc<Disk>,
    is_balancing: bool,
    is_cancelled: AtomicBool,
    size_bytes: AtomicU64,
    log_end_offset: AtomicI64,
}

impl LogMover {
    pub fn new(
        config: &DynamicConfig,
        log_dirs: &Arc<LogDirs>,
        partitions: &Arc<HostedPartitions>,
        tasks: &Arc<Tasks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: config.clone(),
            log_dirs: Arc::clone(log_dirs),
            partitions: Arc::clone(partitions),
            tasks: Arc::clone(tasks),
            in_progress: Mutex::default(),
            quota: Quota::default(),
        })
    }

    /// Starts to move a replica to the directory at `path`, and cancels its move to any other directory.
    pub fn start_move(self: &Arc<Self>, id: TopicPartition, path: &Path) -> Result<(), ErrorCode> {
        self.start(id, path, false)
    }

    /// Like [`LogMover::start_move`], within the balancer's throttle.
    pub fn start_balancing_move(self: &Arc<Self>, id: TopicPartition, path: &Path) -> Result<(), ErrorCode> {
        self.start(id, path, true)
    }

    fn start(self: &Arc<Self>, id: TopicPartition, path: &Path, is_balancing: bool) -> Result<(), ErrorCode> {
        let Some(target) = self.log_dirs.disk_at(path) else {
            let is_configured = self.log_dirs.configured().iter().any(|configured| configured == path);
            return Err(if is_configured { ErrorCode::KafkaStorageError } else { ErrorCode::LogDirNotFound });
        };
        if target.has_failed.load(Ordering::Acquire) {
            return Err(ErrorCode::KafkaStorageError);
        }
        let partition = self.partitions.get(id).ok_or(ErrorCode::ReplicaNotAvailable)?;
        if !partition.is_online() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if !Arc::ptr_eq(&partition.disk(), target) && self.config.is_cordoned(path) {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }
        let mut in_progress = self.in_progress.lock();
        if in_progress.get(&id).is_some_and(|current| Arc::ptr_eq(&current.target, target)) {
            return Ok(());
        }
        if let Some(superseded) = in_progress.remove(&id) {
            superseded.is_cancelled.store(true, Ordering::Release);
        }
        if Arc::ptr_eq(&partition.disk(), target) {
            return Ok(());
        }
        let log_move = Arc::new(Move {
            target: Arc::clone(target),
            is_balancing,
            is_cancelled: AtomicBool::new(false),
            size_bytes: AtomicU64::new(0),
            log_end_offset: AtomicI64::new(partition.local_log_start_offset().value()),
        });
        in_progress.insert(id, Arc::clone(&log_move));
        drop(in_progress);
        info!(partition = %partition.name(), to = %path.display(), "moving the replica");
        self.tasks.spawn(run(Arc::downgrade(self), partition, log_move));
        Ok(())
    }

    /// Starts again the moves that a restart interrupted.
    pub fn resume_interrupted_moves(self: &Arc<Self>) {
        for disk in self.log_dirs.disks() {
            for name in disk.log_dir.take_interrupted_moves() {
                let hosted = self.partitions.all().into_iter().find(|partition| partition.name().shortened() == name);
                let resumed = hosted.map(|partition| self.start_move(partition.id(), disk.log_dir.path()));
                if !matches!(resumed, Some(Ok(()))) {
                    info!(
                        partition = %name,
                        "abandoned a move that a restart interrupted"
                    );
                }
            }
        }
    }

    /// The replicas that are being moved to this disk.
    pub fn future_replicas_on(&self, disk: &Arc<Disk>) -> Vec<FutureReplica> {
        let in_progress = self.in_progress.lock();
        let to_disk = in_progress.iter().filter(|(_, log_move)| Arc::ptr_eq(&log_move.target, disk));
        let future = |(id, log_move): (&TopicPartition, &Arc<Move>)| {
            let partition = self.partitions.get(*id)?;
            if Arc::ptr_eq(&partition.disk(), disk) {
                // The move has just completed.
                return None;
            }
            let copied = log_move.log_end_offset.load(Ordering::Acquire);
            Some(FutureReplica {
                size_bytes: log_move.size_bytes.load(Ordering::Acquire),
                offset_lag: (partition.log_end_offset().value() - copied).max(0),
                partition,
            })
        };
        to_disk.filter_map(future).collect()
    }

    /// How long moves must wait under the current limit.
    fn throttle_time(&self, log_move: &Move) -> Duration {
        let rate = self.config.rate("replica.alter.log.dirs.io.max.bytes.per.second");
        self.quota.pause(if log_move.is_balancing { rate.min(self.config.balancer_rate()) } else { rate })
    }

    /// Forgets a move that has ended, unless a newer move of the partition has superseded it.
    fn on_move_ended(&self, id: TopicPartition, log_move: &Arc<Move>) {
        let mut in_progress = self.in_progress.lock();
        if in_progress.get(&id).is_some_and(|current| Arc::ptr_eq(current, log_move)) {
            in_progress.remove(&id);
        }
    }

    #[cfg(test)]
    pub fn is_idle(&self) -> bool {
        self.in_progress.lock().is_empty()
    }
}

async fn run(mover: Weak<LogMover>, partition: Arc<Partition>, log_move: Arc<Move>) {
    let source = partition.disk();
    let outcome = copy_and_switch(&mover, &partition, &log_move).await;
    let from = source.log_dir.path().display();
    let to = log_move.target.log_dir.path().display();
    match outcome {
        Ok(true) => info!(partition = %partition.name(), %from, %to, "moved the replica"),
        Ok(false) => info!(partition = %partition.name(), %to, "the move was cancelled"),
        Err(error) => {
            error!(partition = %partition.name(), %to, %error, "cannot move the replica");
            match &error {
                RelocationError::Offline => {}
                RelocationError::Source(error) => drop(partition.on_read_error(error)),
                RelocationError::Target(error) => log_move.target.on_error(error),
            }
        }
    }
    if let Some(mover) = mover.upgrade() {
        mover.on_move_ended(partition.id(), &log_move);
    }
}

/// Returns true if the replica was moved, and false if the move was cancelled.
async fn copy_and_switch(
    mover: &Weak<LogMover>,
    partition: &Arc<Partition>,
    log_move: &Move,
) -> Result<bool, RelocationError> {
    let mut future = run_blocking(partition, log_move, |partition, target| partition.begin_relocation(target)).await?;
    // Whether the last step reached the log end of that moment.
    let mut was_at_end = false;
    loop {
        let target_has_failed = log_move.target.has_failed.load(Ordering::Acquire);
        if log_move.is_cancelled.load(Ordering::Acquire) || target_has_failed {
            remove_future_log(log_move, future).await;
            return Ok(false);
        }
        if !log_move.target.room.admits(Writer::Follower, COPY_BYTES) {
            sleep(FULL_DISK_PAUSE).await;
            continue;
        }
        if let Some(pause) = mover.upgrade().map(|mover| mover.throttle_time(log_move)).filter(|pause| !pause.is_zero())
        {
            sleep(pause.min(THROTTLE_PAUSE)).await;
            continue;
        }
        if std::mem::take(&mut was_at_end) {
            // The partition blocks appends while it copies the records that have arrived since.
            let switch = move |partition: &Arc<Partition>, target: &Arc<Disk>| partition.relocate(future, target);
            match run_blocking(partition, log_move, switch).await? {
                Some(unfinished) => future = unfinished,
                None => return Ok(true),
            }
        }
        let copied;
        (future, copied) = run_blocking(partition, log_move, move |partition, _| {
            let mut future = future;
            let copied = partition.copy_to(&mut future);
            (future, copied)
        })
        .await;
        log_move.size_bytes.store(future.size_bytes(), Ordering::Release);
        log_move.log_end_offset.store(future.log_end_offset().value(), Ordering::Release);
        match copied {
            Ok(Copied { bytes, is_everything }) => {
                was_at_end = is_everything;
                log_move.target.room.on_appended(usize::try_from(bytes).unwrap_or(usize::MAX));
                if let Some(mover) = mover.upgrade() {
                    mover.quota.record(bytes);
                }
            }
            Err(RelocationError::Target(error)) if error.is_full() => log_move.target.on_error(&error),
            Err(error) => {
                remove_future_log(log_move, future).await;
                return Err(error);
            }
        }
    }
}

/// Runs `work` on a blocking thread, with the partition and the target disk.
async fn run_blocking<T: Send + 'static>(
    partition: &Arc<Partition>,
    log_move: &Move,
    work: impl FnOnce(&Arc<Partition>, &Arc<Disk>) -> T + Send + 'static,
) -> T {
    let partition = Arc::clone(partition);
    let target = Arc::clone(&log_move.target);
    task::blocking(move || work(&partition, &target)).await
}

async fn remove_future_log(log_move: &Move, future: FutureLog) {
    let target = Arc::clone(&log_move.target);
    task::blocking(move || {
        if let Err(error) = target.log_dir.remove_future(future) {
            target.on_error(&error);
        }
    })
    .await;
}
