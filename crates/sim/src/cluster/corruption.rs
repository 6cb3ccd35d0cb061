//! Corrupts or removes segments that were already durable.

use std::io;
use std::path::{Path, PathBuf};

use vltava_crash_tests::is_detectable;
use vltava_host::fs;
use vltava_protocol::batch::{LOG_OVERHEAD, batches};

use super::{Cluster, log_dir};

/// Never corrupted: the metadata log is the voter's own state, which no other replica can restore.
const METADATA: &str = "__cluster_metadata-0";

/// One in this many bit flips targets a batch's leader epoch.
const EPOCH_CHANCE: u64 = 4;

impl Cluster {
    /// Flips one bit in each of up to `segments` random segments. The broker must be down.
    pub fn flip_bits(&mut self, broker: i32, segments: usize) {
        let mut found = self.segments_of(broker);
        for _ in 0..segments.min(found.len()) {
            let (disk, path, length) = found.swap_remove(self.random.below(found.len() as u64) as usize);
            let segment = fs::read(&path).unwrap_or_default();
            let position = match self.random.below(EPOCH_CHANCE) {
                0 => self.draw_epoch_byte(&segment),
                _ => self.random.below(length),
            };
            let bit = self.random.below(8) as u8;
            if is_detectable(&path, &segment, position, bit) {
                self.disk(broker, disk).flip_bit(&path, position, bit).expect("the file was found");
            }
        }
    }

    /// Removes up to `segments` random segments. The broker must be down. Half of the time only the oldest segment of a
    /// log is eligible, because its loss looks like retention.
    pub fn lose_segments(&mut self, broker: i32, segments: usize) {
        let mut found: Vec<_> = self.segments_of(broker).into_iter().map(|(_, path, _)| path).collect();
        if self.random.below(2) == 0 {
            found.sort();
            found.dedup_by(|later, oldest| later.parent() == oldest.parent());
        }
        for _ in 0..segments.min(found.len()) {
            let path = found.swap_remove(self.random.below(found.len() as u64) as usize);
            fs::remove_file(&path).expect("the file was found");
        }
    }

    /// The disk, path and length of each non-empty segment.
    fn segments_of(&self, broker: i32) -> Vec<(usize, PathBuf, u64)> {
        // Skip a disk that has no power or no log directory.
        let in_log_dir = |disk| find_segments(Path::new(&log_dir(broker, disk))).unwrap_or_default();
        let disks = 0..self.disks(broker).len();
        disks.flat_map(|disk| in_log_dir(disk).into_iter().map(move |(path, length)| (disk, path, length))).collect()
    }

    /// Picks a byte of a batch's leader epoch. The CRC does not cover this field, and replicas use it to decide where
    /// to truncate.
    fn draw_epoch_byte(&mut self, segment: &[u8]) -> u64 {
        let positions: Vec<_> = batches(segment).flatten().map(|batch| batch.position).collect();
        let batch = positions.get(self.random.below(positions.len().max(1) as u64) as usize).copied().unwrap_or(0);
        (batch + LOG_OVERHEAD) as u64 + self.random.below(size_of::<i32>() as u64)
    }
}

/// The path and length of each non-empty segment in a log directory.
fn find_segments(log_dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut found = vec![];
    for partition in fs::read_dir(log_dir)? {
        let partition = partition?.path();
        if partition.ends_with(METADATA) || !fs::metadata(&partition)?.is_dir() {
            continue;
        }
        for file in fs::read_dir(&partition)? {
            let file = file?;
            let length = file.metadata()?.len();
            if length > 0 && file.path().extension().is_some_and(|extension| extension == "log") {
                found.push((file.path(), length));
            }
        }
    }
    Ok(found)
}
