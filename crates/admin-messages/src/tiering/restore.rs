//! The messages of a restore.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::inventory::LeftBehind;
use crate::rpc::Failure;

/// Another cluster's directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Source {
    pub directory: String,
    pub cluster_id: Option<String>,
    pub created_at: Option<i64>,
    /// Each with its newest generation.
    pub topics: BTreeMap<String, u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Backups {
    /// The directories with a backup of a whole cluster, without their topics.
    pub sources: Vec<Source>,
    pub own_directory: String,
}

/// A backup point.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Point {
    /// When it was begun, which names it. 0 if the source has saved none.
    pub time: i64,
    /// It has nothing that was written after this time. 0 from older brokers.
    #[serde(default)]
    pub cut_at: i64,
    /// Otherwise it has only the schemas.
    pub is_whole: bool,
    /// The [`Point::cut_at`] of the source's last point with the whole cluster.
    pub last_whole: Option<i64>,
    /// If this cluster has `_schemas` already: the `time` of the point that it was restored from, or else 0.
    #[serde(default)]
    pub registry_time: Option<i64>,
    /// An earlier run has chosen it.
    pub has_newer: bool,
    /// With their ids, and without `_schemas`.
    pub topics: BTreeMap<String, String>,
    pub schemas: Schemas,
    pub left_behind: LeftBehind,
    /// What a restore of only the tiered topics lacks.
    pub left_without_backup: LeftBehind,
}

/// Some consecutive points with the whole cluster, oldest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PointList {
    pub points: Vec<PointSummary>,
    /// How many points precede these.
    pub earlier: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PointSummary {
    /// See [`Point::cut_at`]. For a damaged point, when it was begun.
    pub cut_at: i64,
    pub topics: usize,
    /// Without the tiered segments.
    pub bytes: u64,
    pub damage: Option<String>,
}

/// The newest deleted topic of a name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeletedTopic {
    /// Its id in the last point that has it. `None` if only its tiered segments remain.
    pub id: Option<String>,
    /// The [`Point::time`] of that point, or else of the one to take its schemas from.
    pub time: i64,
    /// For each other deleted topic of this name, newest first: a time for which `--at` takes the last point that has it.
    pub predecessors: Vec<i64>,
    /// The same for this topic, if it has an `id`.
    pub at: i64,
    /// The [`Point::time`] of the last point that may have new schemas for its tiered segments, or 0.
    #[serde(default)]
    pub schemas_until: i64,
}

/// The subjects in a backup point.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SavedSchemas {
    pub subjects: BTreeSet<String>,
    /// The values of the records in `_schemas` for the requested subjects, by version.
    pub versions: BTreeMap<String, BTreeMap<i32, String>>,
    /// The values of their configs' records.
    pub configs: BTreeMap<String, String>,
    /// The last earlier point whose registry differs. Only if the request asks for it.
    #[serde(default)]
    pub earlier: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Schemas {
    /// There are none that this cluster lacks.
    #[default]
    None,
    Restorable,
    /// This cluster's registry has its own, or older ones.
    Conflicting,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SettingsReport {
    pub restored: usize,
    /// Those that this cluster already had, perhaps with another value.
    pub kept: usize,
    /// Describes those with another value.
    pub differences: BTreeSet<String>,
    /// They are ACLs, and this cluster has no authorizer.
    pub is_ignored: bool,
    pub problems: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Options {
    pub replication_factor: Option<i16>,
    pub configs: BTreeMap<String, String>,
    pub skips_damaged: bool,
    pub is_dry_run: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Plan {
    pub partitions: Vec<PartitionReport>,
    pub warnings: Vec<String>,
    /// Of the image that the response is based on.
    pub metadata_offset: i64,
}

impl Plan {
    /// Marks the warning that retention deletes restored records. Brokers of all releases send these words.
    pub const EXPIRED: &str = "deletes its oldest records as soon as they are restored";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    pub topic: String,
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
    /// -1 if it is not known.
    pub max_timestamp: i64,
    /// The start and end of each range that the source lacks.
    pub missing: Vec<(i64, i64)>,
    pub state: State,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Planned,
    Copying { offsets_left: i64, has_leader: bool },
    Stopped(String),
    Finished,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct GroupsReport {
    /// The number of positions that each group was given. The failure is retriable if another broker coordinates it.
    pub groups: BTreeMap<String, Result<usize, Failure>>,
    pub problems: BTreeSet<String>,
}
