//! `vltava-log-start-epochs`: the [start epoch](crate::Log::start_epoch) of each log that deletions have emptied.
//!
//! After its checksum, the file has a line `<topic>-<partition> <topic id> <log start offset> <epoch>` for each. It is
//! written before `log-start-offset-checkpoint`. A line applies only to a log with that id and that start offset.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use vltava_types::{LeaderEpoch, Offset, TopicId};

use crate::file::checked_file;
use crate::{PartitionName, StorageError};

const FILE_NAME: &str = "vltava-log-start-epochs";

/// No record below `offset` had a later epoch than `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartEpoch {
    pub topic_id: TopicId,
    pub offset: Offset,
    pub epoch: LeaderEpoch,
}

#[derive(Debug)]
pub(crate) struct StartEpochs {
    path: PathBuf,
    /// The contents of the file.
    entries: Mutex<BTreeMap<PartitionName, StartEpoch>>,
    /// Held while the file is written. Readers do not wait for it.
    writing: Mutex<()>,
}

impl StartEpochs {
    /// A missing or corrupt file is empty.
    pub fn open(log_dir: &Path) -> Self {
        let path = log_dir.join(FILE_NAME);
        let entries = checked_file::read(&path).unwrap_or_default().lines().filter_map(parse).collect();
        Self { path, entries: Mutex::new(entries), writing: Mutex::default() }
    }

    pub fn get(&self, partition: &PartitionName) -> Option<StartEpoch> {
        self.entries.lock().get(partition).copied()
    }

    /// Sets or removes entries, and writes the file if that changes it. Durable on return.
    pub fn update<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a PartitionName, Option<StartEpoch>)>,
    ) -> Result<(), StorageError> {
        let _writing = self.writing.lock();
        let mut changes = changes.into_iter().filter(|(partition, start)| self.get(partition) != *start).peekable();
        if changes.peek().is_none() {
            return Ok(());
        }
        let mut entries = self.entries.lock().clone();
        for (partition, start) in changes {
            match start {
                Some(start) => entries.insert(partition.clone(), start),
                None => entries.remove(partition),
            };
        }
        let lines = entries.iter().map(|(name, it)| format!("{name} {} {} {}\n", it.topic_id, it.offset, it.epoch));
        checked_file::write(&self.path, &String::from_iter(lines))?;
        *self.entries.lock() = entries;
        Ok(())
    }
}

fn parse(line: &str) -> Option<(PartitionName, StartEpoch)> {
    let mut words = line.split(' ');
    let partition = words.next()?.parse().ok()?;
    let topic_id = TopicId(words.next()?.parse().ok()?);
    let offset = Offset(words.next()?.parse().ok()?);
    let epoch = LeaderEpoch(words.next()?.parse().ok()?);
    Some((partition, StartEpoch { topic_id, offset, epoch }))
}
