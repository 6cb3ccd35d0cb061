//! What metrics and tools see of one broker's tiered storage.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub broker_id: i32,
    /// Whether this broker has a client for an object store.
    pub is_enabled: bool,
    /// Why this broker cannot use the object store, if it is configured or any topic is tiered.
    pub store_problem: Option<String>,
    /// Why topics' configs or groups' positions could not be saved for a restore.
    pub catalog_problem: Option<String>,
    /// Why obsolete objects could not be deleted.
    pub deletion_problem: Option<String>,
    /// Why the cluster's claim to its directory could not be replaced.
    pub claim_problem: Option<String>,
    /// The cluster's directory in the store.
    pub directory: Option<String>,
    /// Whether the cluster has stopped writing, because another one from the same disks writes to that directory.
    pub is_second_writer: bool,
    /// Another cluster's directories, from which this one still has to copy segments.
    pub former_directories: Vec<String>,
    /// The object with which a backup or clone vetoes this cluster's deletions.
    pub hold: Option<String>,
    /// Whether deletions wait for `vltava store fork` or `adopt`, because the cluster has other disks or addresses than before.
    pub may_be_copy: bool,
    pub cached_bytes: usize,
    /// The tiered partitions that this broker leads.
    pub partitions: Vec<PartitionStatus>,
    pub backup: BackupStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    pub is_enabled: bool,
    /// Of the newest point that has the whole cluster.
    pub age_ms: Option<u64>,
    pub is_overdue: bool,
    /// Why the last attempt failed, also if it would have saved only the schemas.
    pub problem: Option<String>,
    /// Why old points could not be deleted.
    pub expiry_problem: Option<String>,
    /// Why the restore of a partition that is not tiered does not advance.
    pub restore_problem: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionStatus {
    pub topic: String,
    pub partition: i32,
    pub log_start_offset: i64,
    pub local_log_start_offset: i64,
    /// The first offset that is not uploaded.
    pub pending_offset: i64,
    pub high_watermark: i64,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub remote_segments: usize,
    /// The closed segments that are not uploaded, as in Kafka's copy lag.
    pub lag_segments: usize,
    pub lag_bytes: u64,
    pub upload_problem: Option<String>,
    pub read_problem: Option<String>,
    /// Why segments cannot be copied from a former directory.
    pub move_problem: Option<String>,
    /// Whether the leader has yet to look in the store for the segments that were uploaded before its start.
    pub is_unconfirmed: bool,
    /// Names an object of such a segment that the store lacks.
    pub missing_problem: Option<String>,
    /// Offsets that consumers skip.
    pub gap_problem: Option<String>,
}

impl Status {
    /// Why uploaded records cannot be read, in the partitions with this index or in any.
    #[must_use]
    pub fn read_problem(&self, index: Option<i32>) -> Option<String> {
        self.partitions.iter().filter(|it| index.is_none_or(|index| index == it.partition)).find_map(|it| {
            let problem =
                self.store_problem.as_ref().or(it.read_problem.as_ref()).filter(|_| it.has_remote_only_records())?;
            Some(format!("partition {}-{} cannot be read from the object store: {problem}", it.topic, it.partition))
        })
    }
}

impl PartitionStatus {
    #[must_use]
    pub const fn has_remote_only_records(&self) -> bool {
        self.log_start_offset < self.local_log_start_offset
    }
}
