//! Kafka's checkpoint files of offsets by partition.
//!
//! ```text
//! 0
//! <number of lines that follow>
//! <topic> <partition> <offset>
//! ```

mod limits;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;
use vltava_host::fs;
use vltava_types::{Offset, PartitionIndex};

use crate::error::AtPath;
use crate::{PartitionName, StorageError};

use limits::Limits;

type Offsets = BTreeMap<PartitionName, Offset>;

/// One checkpoint file and its contents. Changes are atomic and durable on return: the file is written under a
/// temporary name and renamed, and the directory is synced. If the disk is full, neither the file nor the contents in
/// memory change.
///
/// Readers see the last completed write. They never wait for a write in progress, because heartbeats are among them.
#[derive(Debug)]
pub struct OffsetCheckpoint {
    path: PathBuf,
    /// The contents of the file.
    offsets: Mutex<BTreeMap<PartitionName, Offset>>,
    /// Held while the file is written, so that writes cannot overtake each other.
    writing: Mutex<()>,
    /// See [`OffsetCheckpoint::remove_file_and_keep_in_memory`].
    has_no_file: AtomicBool,
    limits: Option<Limits>,
}

impl OffsetCheckpoint {
    /// Reads the file; a missing one is empty.
    pub fn open(path: PathBuf) -> Result<Self, StorageError> {
        let offsets = match fs::read(&path) {
            Ok(contents) => parse(&contents).map_err(|reason| StorageError::corrupt(&path, 0, reason))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(error).at(&path),
        };
        Ok(Self::new(path, offsets))
    }

    pub(crate) fn new(path: PathBuf, offsets: BTreeMap<PartitionName, Offset>) -> Self {
        Self {
            path,
            offsets: Mutex::new(offsets),
            writing: Mutex::default(),
            has_no_file: AtomicBool::default(),
            limits: None,
        }
    }

    /// Like [`OffsetCheckpoint::open`], but treats a malformed file as empty, and the next change replaces it. Also
    /// returns whether the file was malformed.
    pub(crate) fn open_or_discard(path: PathBuf) -> Result<(Self, bool), StorageError> {
        match Self::open(path.clone()) {
            Err(error @ StorageError::Corrupt { .. }) => {
                warn!(%error, "ignoring a malformed checkpoint file");
                Ok((Self::new(path, BTreeMap::new()), true))
            }
            outcome => outcome.map(|checkpoint| (checkpoint, false)),
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub fn get(&self, partition: &PartitionName) -> Option<Offset> {
        self.offsets.lock().get(partition).copied()
    }

    /// What the file would contain with these changes.
    pub(crate) fn print_with(&self, changes: impl IntoIterator<Item = (PartitionName, Offset)>) -> String {
        let mut offsets = self.offsets.lock().clone();
        offsets.extend(changes);
        print(&offsets)
    }

    /// The partitions that have an offset.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionName> {
        self.offsets.lock().keys().cloned().collect()
    }

    /// Sets the given offsets and keeps the others. Writes only if something changed.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn update<P: Borrow<PartitionName>>(
        &self,
        changes: impl IntoIterator<Item = (P, Offset)>,
    ) -> Result<(), StorageError> {
        let writing = self.writing.lock();
        let is_changed = |(partition, offset): &(P, Offset)| self.get(partition.borrow()) != Some(*offset);
        let changes: Vec<_> = changes.into_iter().filter(is_changed).collect();
        if changes.is_empty() {
            return Ok(());
        }
        let named = changes.iter().map(|(partition, offset)| (partition.borrow().clone(), *offset));
        self.change(&writing, |offsets| offsets.extend(named))
    }

    /// Like [`OffsetCheckpoint::update`], but always writes, so that the file exists afterwards.
    #[cfg_attr(vltava_sim, track_caller)]
    pub(crate) fn write(&self, changes: impl IntoIterator<Item = (PartitionName, Offset)>) -> Result<(), StorageError> {
        self.change(&self.writing.lock(), |offsets| offsets.extend(changes))
    }

    /// Makes sure that the partition's offset is at most `offset`.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn lower(&self, partition: &PartitionName, offset: Offset) -> Result<(), StorageError> {
        let writing = self.writing.lock();
        if self.get(partition).is_none_or(|known| known <= offset) {
            return Ok(());
        }
        self.change(&writing, |offsets| _ = offsets.insert(partition.clone(), offset))
    }

    /// Removes the partition's offset.
    #[cfg_attr(vltava_sim, track_caller)]
    pub fn remove(&self, partition: &PartitionName) -> Result<(), StorageError> {
        let writing = self.writing.lock();
        if self.get(partition).is_none() {
            return Ok(());
        }
        self.change(&writing, |offsets| _ = offsets.remove(partition))
    }

    /// Removes the offsets of the partitions, with one write.
    #[cfg_attr(vltava_sim, track_caller)]
    pub(crate) fn remove_all(&self, partitions: &BTreeSet<PartitionName>) -> Result<(), StorageError> {
        let writing = self.writing.lock();
        if !partitions.iter().any(|partition| self.get(partition).is_some()) {
            return Ok(());
        }
        self.change(&writing, |offsets| offsets.retain(|partition, _| !partitions.contains(partition)))
    }

    /// Removes the file, which works on a full disk. From then on the offsets are kept only in memory.
    pub(crate) fn remove_file_and_keep_in_memory(&self) -> Result<(), StorageError> {
        let _writing = self.writing.lock();
        self.has_no_file.store(true, Ordering::Relaxed);
        fs::remove_if_present(&self.path).at(&self.path)
    }

    /// Applies a change atomically to the file and to memory. The cost is linear in the number of partitions.
    #[cfg_attr(vltava_sim, track_caller)]
    fn change(
        &self,
        _writing: &MutexGuard<'_, ()>,
        change: impl FnOnce(&mut BTreeMap<PartitionName, Offset>),
    ) -> Result<(), StorageError> {
        let old = self.offsets.lock().clone();
        let mut changed = old.clone();
        change(&mut changed);
        self.limits.iter().try_for_each(|limits| limits.before_change(&old, &changed))?;
        if !self.has_no_file.load(Ordering::Relaxed) {
            fs::write_atomically(&self.path, print(&changed).as_bytes()).at_or_full(&self.path)?;
        }
        let lowered = self.limits.iter().try_for_each(|limits| limits.after_change(&old, &changed));
        *self.offsets.lock() = changed;
        lowered
    }
}

fn print(offsets: &BTreeMap<PartitionName, Offset>) -> String {
    let mut text = format!("0\n{}\n", offsets.len());
    for (PartitionName { topic, partition }, offset) in offsets {
        text.push_str(&format!("{topic} {partition} {offset}\n"));
    }
    text
}

fn parse(contents: &[u8]) -> Result<BTreeMap<PartitionName, Offset>, String> {
    let text = std::str::from_utf8(contents).map_err(|_| "not text".to_owned())?;
    let mut lines = text.lines();
    if lines.next() != Some("0") {
        return Err("unknown version".to_owned());
    }
    let count: usize = lines.next().and_then(|line| line.parse().ok()).ok_or("no line count")?;
    let mut offsets = BTreeMap::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let (Some(topic), Some(partition), Some(offset), None) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            return Err(format!("malformed line: {line}"));
        };
        let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse()) else {
            return Err(format!("malformed line: {line}"));
        };
        if partition < 0 || offset < 0 {
            return Err(format!("negative partition or offset: {line}"));
        }
        offsets.insert(PartitionName::new(topic, PartitionIndex(partition)), Offset(offset));
    }
    if offsets.len() != count {
        return Err(format!("{count} lines were expected, {} found", offsets.len()));
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use vltava_host::fs;
    use vltava_types::{Offset, PartitionIndex};

    use super::{OffsetCheckpoint, parse};
    use crate::PartitionName;

    #[test]
    fn file_has_kafkas_format_and_survives_reopening() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("replication-offset-checkpoint");
        let checkpoint = OffsetCheckpoint::open(path.clone()).expect("a missing file is empty");
        let partition = |index| PartitionName::new("orders", PartitionIndex(index));
        checkpoint.update([(partition(1), Offset(7)), (partition(0), Offset(3))]).expect("written");
        checkpoint.lower(&partition(1), Offset(5)).expect("written");
        checkpoint.lower(&partition(0), Offset(5)).expect("written");
        assert_eq!(vltava_host::fs::read_to_string(&path).expect("the file"), "0\n2\norders 0 3\norders 1 5\n");
        let reopened = OffsetCheckpoint::open(path).expect("the file is well-formed");
        assert_eq!(reopened.get(&partition(1)), Some(Offset(5)));
        reopened.remove(&partition(1)).expect("written");
        assert_eq!(reopened.get(&partition(1)), None);
    }

    /// A slow write may outlast the broker's session with the controller, so heartbeats must not wait for it.
    #[test]
    fn reads_do_not_wait_for_a_write() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let checkpoint = OffsetCheckpoint::open(directory.path().join("slow")).expect("a missing file is empty");
        let partition = |index| PartitionName::new("orders", PartitionIndex(index));
        let pipe = directory.path().join("slow.tmp");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());
        // More than the pipe's buffer holds, so that the write blocks.
        let changes = (0..10_000).map(|index| (partition(index), Offset(7)));
        let seen = std::thread::scope(|scope| {
            scope.spawn(|| checkpoint.update(changes).expect_err("a pipe cannot be flushed"));
            let mut written = fs::OpenOptions::new().read(true).open(&pipe).expect("opened by the writer, too");
            let (sender, seen) = mpsc::channel();
            let checkpoint = &checkpoint;
            scope.spawn(move || sender.send(checkpoint.get(&partition(0))));
            let seen = seen.recv_timeout(Duration::from_secs(60));
            std::io::copy(&mut written, &mut std::io::sink()).expect("readable");
            seen
        });
        assert_eq!(seen, Ok(None), "an unfinished write is not visible");
    }

    #[test]
    fn malformed_files_are_refused() {
        for text in [
            "",
            "1\n0\n",
            "0\n",
            "0\n2\na 0 1\n",
            "0\n1\na 0\n",
            "0\n1\na 0 1 2\n",
            "0\n1\na x 1\n",
            "0\n1\na 0 -1\n",
            "0\n1\na -1 1\n",
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
