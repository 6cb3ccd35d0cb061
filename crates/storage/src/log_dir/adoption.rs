//! Gives a log the topic id that it has lost.
//!
//! An operator's command only leaves a request, because only the broker knows whether the partition has other replicas,
//! whose records could differ.

use std::path::Path;
use std::sync::Arc;

use vltava_host::fs;
use vltava_types::{LeaderEpoch, TopicId};

use super::{Entry, LoadedLog, LogDir};
use crate::error::{AtPath, none_if_corrupt};
use crate::file::checked_file;
use crate::log::segment_list;
use crate::state::partition_metadata;
use crate::{Log, LogConfig, PartitionName, StorageError};

/// In a partition's directory: the topic id that an operator asks for.
const REQUEST_FILE: &str = "vltava-adopt";

/// Asks the next start to serve the log in this partition's directory under `topic_id`.
pub fn request_adoption(directory: &Path, topic_id: TopicId) -> Result<(), StorageError> {
    if !matches!(Entry::at(directory)?, Entry::Log(_) | Entry::Unfinished(_)) {
        let reason = "not a log in a directory named <topic>-<partition>".to_owned();
        return Err(StorageError::Foreign { path: directory.to_owned(), reason });
    }
    checked_file::write(&directory.join(REQUEST_FILE), &topic_id.to_string())
}

impl LogDir {
    /// The id in the log's `partition.metadata`. Zero if that file is missing or malformed.
    pub fn topic_id_of(&self, partition: &PartitionName) -> Result<TopicId, StorageError> {
        Ok(none_if_corrupt(partition_metadata::read(&self.path.join(partition.to_string())))?.unwrap_or_default())
    }

    /// Whether a topic other than `topic_id` has left files in the log's directory.
    pub fn has_other_topic(&self, partition: &PartitionName, topic_id: TopicId) -> Result<bool, StorageError> {
        Ok(!segment_list::of_other_topics(&self.path.join(partition.to_string()), topic_id)?.is_empty())
    }

    /// See [`request_adoption`].
    #[must_use]
    pub fn is_adoption_requested(&self, partition: &PartitionName, topic_id: TopicId) -> bool {
        checked_file::read(&self.path.join(partition.to_string()).join(REQUEST_FILE)) == Some(topic_id.to_string())
    }

    /// Recovers a log that is not open, and gives it `topic_id`. Refuses a log with a later epoch than the partition's
    /// `leader_epoch`, which the partition cannot have written. Durable on return.
    pub fn adopt(
        self: &Arc<Self>,
        partition: &PartitionName,
        topic_id: TopicId,
        leader_epoch: LeaderEpoch,
        config: Arc<LogConfig>,
    ) -> Result<LoadedLog, StorageError> {
        let path = self.path.join(partition.to_string());
        let other_lists = segment_list::of_other_topics(&path, topic_id)?;
        if !other_lists.is_empty() {
            segment_list::keep_all_segments(&path)?;
        }
        // The files that name a topic stay as they are until the log is accepted.
        let mut loaded = self
            .load_with(partition, false, |options| Log::recover(&path, TopicId::ZERO, config, options, &|_| Ok(())))?;
        loaded.log.flush()?;
        if let Some(latest) = loaded.log.epochs().latest().filter(|latest| latest.epoch > leader_epoch) {
            let reason = format!("the log has leader epoch {}, but the partition only {leader_epoch}", latest.epoch);
            return Err(StorageError::Foreign { path, reason });
        }
        // The own list goes first. Beside another topic's, an outdated one would set confirmed segments aside.
        for lists in [&[segment_list::path_of(&path, topic_id)][..], &other_lists] {
            lists.iter().try_for_each(|list| fs::remove_if_present(list).at(list))?;
            fs::sync_dir(&path).at(&path)?;
        }
        partition_metadata::write(&path, topic_id)?;
        loaded.log.topic_id = topic_id;
        loaded.log.write_segment_list()?;
        fs::remove_if_present(&path.join(REQUEST_FILE)).at(&path)?;
        Ok(loaded)
    }
}
