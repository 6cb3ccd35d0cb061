//! Drives one compaction pass over one log, step by step and within the cleaner's I/O limit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio::time::Instant;
use tracing::{debug, error, info};
use vltava_host::{clock, task};
use vltava_storage::{CleaningError, CleaningPass, CleaningStats, CleaningStep, PacedJob};

use super::report_removal;
use crate::cleaner_config::CleanerConfig;
use crate::disk::CleanerSpace;
use crate::partition::{AfterFailure, Partition};
use crate::quota::Quota;
use crate::replica_manager::hosted_partitions::HostedPartitions;

/// How a pass ended.
pub(super) enum Outcome {
    Cleaned(CleaningStats),
    TryLater,
    /// The next cleaned segment has this size, and does not fit.
    NoSpace(u64),
    Uncleanable,
}

/// The result of one step.
enum Progress {
    /// Bytes read and written.
    Worked(u64),
    /// The next cleaned segment has this size, and does not fit.
    NoSpace(u64),
    /// A source segment is gone, so the rest of the pass is not worth finishing.
    LogChanged,
    Done,
}

/// Runs a pass to its end. All passes share `budget`.
pub(super) async fn clean(
    partition: &Arc<Partition>,
    partitions: &Weak<HostedPartitions>,
    mut pass: CleaningPass,
    config: &CleanerConfig,
    budget: &Quota,
    has_worked: &AtomicBool,
) -> Outcome {
    let started = Instant::now();
    let mut space = CleanerSpace::new(partition.disk());
    loop {
        let owner = Arc::clone(partition);
        let partitions = Weak::clone(partitions);
        let progress;
        (pass, space, progress) = task::blocking(move || {
            let progress = step_within_space(&owner, &partitions, &mut pass, &mut space);
            (pass, space, progress)
        })
        .await;
        match progress {
            Ok(Progress::Worked(bytes)) => {
                has_worked.store(true, Ordering::Relaxed);
                let pause = budget.pause_after(bytes, config.max_bytes_per_second, Instant::now());
                if pause.is_zero() {
                    tokio::task::yield_now().await;
                } else {
                    tokio::time::sleep(pause).await;
                }
            }
            Ok(Progress::Done) => {
                let stats = pass.stats();
                info!(
                    partition = %partition.name(), keys = stats.keys, bytes_before = stats.bytes_before,
                    bytes_after = stats.bytes_after, elapsed = ?started.elapsed(), "compacted the log"
                );
                return Outcome::Cleaned(stats);
            }
            Ok(Progress::NoSpace(bytes)) => {
                let outcome = abandon(pass, Outcome::NoSpace(bytes)).await;
                space.set_used(0);
                let missing_mib = bytes.saturating_sub(space.disk().room.for_cleaner()).div_ceil(1 << 20).max(1);
                error!(
                    name: "until-compacted",
                    partition = %partition.name(), log_dir = %space.disk().log_dir.path().display(),
                    "the log cannot be compacted until its disk has {missing_mib} MiB more free space"
                );
                return outcome;
            }
            Ok(Progress::LogChanged) => return abandon(pass, Outcome::TryLater).await,
            Err(error) => {
                let after = partition.on_cleaning_failed(&error);
                if after == AfterFailure::Uncleanable {
                    error!(
                        name: "until-compacted",
                        partition = %partition.name(), %error,
                        "the log cannot be compacted and grows until this is resolved"
                    );
                    return abandon(pass, Outcome::Uncleanable).await;
                }
                return abandon(pass, Outcome::TryLater).await;
            }
        }
    }
}

/// Takes a step if the rest of the cleaned segment fits. That is checked before every step, so the pass gives way when
/// producers need the space.
fn step_within_space(
    partition: &Partition,
    partitions: &Weak<HostedPartitions>,
    pass: &mut CleaningPass,
    space: &mut CleanerSpace,
) -> Result<Progress, CleaningError> {
    let disk = Arc::clone(space.disk());
    let fits = |pass: &CleaningPass| pass.free_space_needed() <= disk.room.for_cleaner();
    if !fits(pass) {
        let hosted = partitions.upgrade().map(|partitions| partitions.all()).unwrap_or_default();
        for neighbour in hosted.iter().filter(|neighbour| Arc::ptr_eq(&neighbour.disk(), &disk)) {
            report_removal(neighbour, neighbour.remove_all_deleted_files());
        }
        disk.refresh_free_space();
    }
    let output_bytes = pass.output_bytes();
    let progress = if fits(pass) {
        disk.log_dir.pacer().step(PacedJob::Compaction, || {
            let progress = step(partition, pass);
            let bytes = if let Ok(Progress::Worked(bytes)) = progress { bytes } else { 0 };
            (progress, bytes)
        })?
    } else if pass.reduce_space_needed()? {
        Progress::Worked(0)
    } else {
        Progress::NoSpace(output_bytes + pass.free_space_needed())
    };
    if pass.output_bytes() < output_bytes {
        // If the disk is short of space, the replaced segments go before the new one counts against the producers.
        report_removal(partition, partition.remove_deleted_files(clock::now()));
    }
    space.set_used(pass.output_bytes());
    Ok(progress)
}

fn step(partition: &Partition, pass: &mut CleaningPass) -> Result<Progress, CleaningError> {
    Ok(match pass.step()? {
        CleaningStep::Worked { bytes } => Progress::Worked(bytes),
        CleaningStep::Replace(cleaned) => {
            if partition.replace_segments(&cleaned, clock::now())? {
                Progress::Worked(0)
            } else {
                Progress::LogChanged
            }
        }
        CleaningStep::Done(cleaned) => {
            partition.on_cleaned(&cleaned);
            Progress::Done
        }
    })
}

async fn abandon(pass: CleaningPass, outcome: Outcome) -> Outcome {
    // If this fails, the files are removed when the log is next opened.
    if let Err(error) = task::blocking(move || pass.abandon()).await {
        debug!(%error, "cannot remove the files of an abandoned compaction");
    }
    outcome
}
