//! Chooses the logs that get a producer snapshot, to bound what a start after a crash and a truncation replay.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use vltava_storage::StorageError;

use crate::disk::Disk;
use crate::partition::Partition;

pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// The bytes after the newest snapshot from which a log gets another.
const MAX_LOG_BACKLOG: u64 = if cfg!(vltava_sim) { 2 << 10 } else { 16 << 20 };

/// While all logs of a directory together have more, those with the most get a snapshot too.
const MAX_DIRECTORY_BACKLOG: u64 = 16 * MAX_LOG_BACKLOG;

/// For each directory. A snapshot takes two syncs, or four after an aborted transaction.
const MAX_SNAPSHOTS_PER_TURN: usize = 32;

/// One turn for the partitions on `disk`. A state that is not committed yet is written in a later turn.
pub(super) fn take_due(partitions: &[Arc<Partition>], disk: &Arc<Disk>) -> Result<(), StorageError> {
    let on_disk = || partitions.iter().filter(|partition| Arc::ptr_eq(&partition.disk(), disk));
    for partition in due(on_disk().map(|partition| (partition, partition.snapshot_backlog(disk))).collect()) {
        partition.capture_producers();
    }
    match on_disk().try_for_each(|partition| partition.write_captured_producers(disk)) {
        // Snapshots only save time, and a later turn tries again.
        Err(error) if error.is_full() => Ok(()),
        outcome => outcome,
    }
}

fn due<T>(mut backlogs: Vec<(T, u64)>) -> impl Iterator<Item = T> {
    backlogs.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let mut total: u64 = backlogs.iter().map(|(_, bytes)| bytes).sum();
    backlogs.into_iter().take(MAX_SNAPSHOTS_PER_TURN).map_while(move |(log, bytes)| {
        let is_due = MAX_LOG_BACKLOG <= bytes || MAX_DIRECTORY_BACKLOG < total;
        total -= bytes;
        is_due.then_some(log)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backlogs are in sixteenths of a log's limit.
    fn check(backlogs: &[u64], expected: impl IntoIterator<Item = usize>) {
        let backlogs = backlogs.iter().map(|share| share * MAX_LOG_BACKLOG / 16).enumerate().collect();
        assert_eq!(Vec::from_iter(due(backlogs)), Vec::from_iter(expected));
    }

    #[test]
    fn logs_over_their_limit_are_due_largest_first() {
        check(&[15, 16, 0, 40], [3, 1]);
    }

    #[test]
    fn small_backlogs_are_due_until_the_directory_is_within_its_limit() {
        check(&[1; 256], []);
        check(&[1; 259], 0..3);
    }

    #[test]
    fn a_turn_takes_few_snapshots_however_many_are_due() {
        check(&[20; 2000], 0..32);
    }
}
