//! What a disk does to what was safely on it.

use std::io;
use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_protocol::batch::{LOG_OVERHEAD, batches};

use super::{Cluster, log_dir};

/// The metadata's log is the voter's own, and no other replica can give it back.
const METADATA: &str = "__cluster_metadata-0";

/// One bit of so many is one of a leader epoch.
const EPOCH_CHANCE: u64 = 4;

impl Cluster {
    /// Turns a bit over in each of so many segments of the broker's partitions, which must have no process.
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
            if is_noticeable(&path, &segment, position, bit) {
                self.disk(broker, disk).flip_bit(&path, position, bit).expect("the file was found");
            }
        }
    }

    /// Removes so many segments of the broker's partitions, which must have no process. Every second time they are the oldest of
    /// their logs, which looks like the work of retention.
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

    /// Each with its disk and its length.
    fn segments_of(&self, broker: i32) -> Vec<(usize, PathBuf, u64)> {
        // A disk without power, or without partitions, has nothing to offer.
        let in_log_dir = |disk| find_segments(Path::new(&log_dir(broker, disk))).unwrap_or_default();
        let disks = 0..self.disks(broker).len();
        disks.flat_map(|disk| in_log_dir(disk).into_iter().map(move |(path, length)| (disk, path, length))).collect()
    }

    /// Of a batch's leader epoch: no CRC covers it, and by it replicas decide what to cut off.
    fn draw_epoch_byte(&mut self, segment: &[u8]) -> u64 {
        let positions: Vec<_> = batches(segment).flatten().map(|batch| batch.position).collect();
        let batch = positions.get(self.random.below(positions.len().max(1) as u64) as usize).copied().unwrap_or(0);
        (batch + LOG_OVERHEAD) as u64 + self.random.below(size_of::<i32>() as u64)
    }
}

/// Whether anything tells that the bit at `position` of a segment is turned over. No CRC covers where a batch begins, in
/// Kafka's format: the batches around it tell, unless it would lie in a gap between them, or is its segment's last.
#[must_use]
pub fn is_noticeable(path: &Path, segment: &[u8], position: u64, bit: u8) -> bool {
    let file_name = path.file_stem().and_then(|name| name.to_str()).expect("a segment's name");
    let mut lowest: i64 = file_name.parse().expect("a base offset");
    let mut walk = batches(segment).flatten().peekable();
    while let Some(batch) = walk.next() {
        let byte = (position as usize).wrapping_sub(batch.position);
        if byte < size_of::<i64>() {
            let mut bytes = batch.header.base_offset.value().to_be_bytes();
            bytes[byte] ^= 1 << (bit % 8);
            let begins = i64::from_be_bytes(bytes);
            let ends = begins.saturating_add(i64::from(batch.header.last_offset_delta));
            return begins < lowest || walk.peek().is_some_and(|next| next.header.base_offset.value() <= ends);
        }
        lowest = batch.header.next_offset().value();
    }
    true
}

/// Segments that hold something, each with its length.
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
