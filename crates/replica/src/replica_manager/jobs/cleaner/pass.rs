//! Drives one compaction pass over one log, step by step and within the cleaner's I/O limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::Instant;
use vltava_host::{clock, task};
use vltava_storage::{CleaningError, CleaningPass, CleaningStats, CleaningStep, PacedJob};

use crate::cleaner_config::CleanerConfig;
use crate::partition::{AfterFailure, Partition};
use crate::quota::Quota;

const LOG_TARGET: &str = "vltava_replica::replica_manager::cleaner::pass";

/// How a pass ended.
pub(super) enum Outcome {
    Cleaned(CleaningStats),
    TryLater,
    Uncleanable,
}

/// The result of one step.
enum Progress {
    /// Bytes read and written.
    Worked(u64),
    /// The disk has no space for the next segment. The segments replaced so far free some when their files are removed.
    DiskFull,
    /// A source segment is gone, so the rest of the pass is not worth finishing.
    LogChanged,
    Done,
}

/// Runs a pass to its end. All passes share `budget`.
pub(super) async fn clean(
    partition: &Arc<Partition>,
    mut pass: CleaningPass,
    config: &CleanerConfig,
    budget: &Quota,
    has_worked: &AtomicBool,
) -> Outcome {
    let started = Instant::now();
    loop {
        let owner = Arc::clone(partition);
        let (returned, progress) = task::blocking(move || {
            let progress = owner.disk().log_dir.pacer().step(PacedJob::Compaction, || {
                let progress = step(&owner, &mut pass);
                let bytes = if let Ok(Progress::Worked(bytes)) = progress { bytes } else { 0 };
                (progress, bytes)
            });
            (pass, progress)
        })
        .await;
        pass = returned;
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
                tracing::info!(
                    target: LOG_TARGET,
                    partition = %partition.name(), keys = stats.keys, bytes_before = stats.bytes_before,
                    bytes_after = stats.bytes_after, elapsed = ?started.elapsed(), "compacted the log"
                );
                return Outcome::Cleaned(stats);
            }
            Ok(Progress::DiskFull) => {
                tracing::warn!(
                    name: "every-30-seconds",
                    target: LOG_TARGET,
                    partition = %partition.name(),
                    "not enough free space to compact the log; will retry"
                );
                return abandon(pass, Outcome::TryLater).await;
            }
            Ok(Progress::LogChanged) => return abandon(pass, Outcome::TryLater).await,
            Err(error) => {
                let after = partition.on_cleaning_failed(&error);
                if after == AfterFailure::Uncleanable {
                    tracing::error!(
                        name: "until-compacted",
                        target: LOG_TARGET,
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

fn step(partition: &Partition, pass: &mut CleaningPass) -> Result<Progress, CleaningError> {
    if !partition.has_space_to_clean(pass.free_space_needed()) {
        return Ok(Progress::DiskFull);
    }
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
        tracing::debug!(target: LOG_TARGET, %error, "cannot remove the files of an abandoned compaction");
    }
    outcome
}
