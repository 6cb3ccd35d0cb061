//! The requests about mirrors, and their responses.

use std::collections::{BTreeMap, BTreeSet};

use crate::inventory::Kind;
use crate::mirrors::omissions::Omission;
use crate::rpc::Service;
use serde::{Deserialize, Serialize};

pub const MIRRORS: Service = Service::new(
    0x564c,
    "this cluster does not support mirrors; --bootstrap-server must name the Vltava cluster that receives the copy",
);

/// Has no `Debug`, because it can hold credentials.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// Empty to describe all mirrors.
    pub mirror: String,
    pub action: Action,
}

/// An action that changes metadata returns the offset of the first image that shows the change.
#[derive(Serialize, Deserialize)]
pub enum Action {
    /// Returns this broker's [`Description`](crate::mirrors::status::Description).
    Describe,
    /// Returns the offset of this broker's image.
    MetadataOffset,
    /// Checks that this broker could reach the source with these settings.
    Connect {
        settings: Settings,
        is_new: bool,
    },
    /// Returns an [`Assessment`].
    Assess(Settings),
    Create {
        id: i64,
        settings: Settings,
    },
    Update(Settings),
    Resume,
    Delete,
    /// Follows the source's topics, ACLs and quotas now, and returns a [`Survey`] of the topics that match.
    Survey {
        pattern: String,
        /// Also looks for [`Survey::omissions`].
        #[serde(default)]
        takes_inventory: bool,
    },
    /// Replaces this cluster's own ACLs and quotas with the source's, and returns those that differed, each with whether it is replaced.
    ReplaceRights {
        is_dry_run: bool,
    },
    /// Copies the offsets of the groups that this broker coordinates now, and returns [`CopiedOffsets`].
    CopyOffsets {
        topics: BTreeSet<String>,
        /// Not in a forced promotion, whose source may have lost its offsets.
        follows_deletions: bool,
        /// For `verify`, whose source is still in use.
        #[serde(default)]
        is_comparison: bool,
    },
    /// Returns a checksum of each group's offsets on the source, in the topics that match.
    OffsetChecksums {
        pattern: String,
    },
    /// Starts to compare the partitions that this broker leads with the source, unless this run has already done so.
    Verify {
        run: i64,
        partitions: BTreeSet<(String, i32)>,
    },
    SetPhase {
        topics: BTreeSet<String>,
        phase: Phase,
    },
    Promote {
        /// Each with the end offsets of its copy.
        topics: BTreeMap<String, Vec<i64>>,
        phase: Phase,
        finishes_mirror: bool,
    },
}

/// The settings to give a mirror. `None` keeps the current value, or the default.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub source: Option<String>,
    pub source_config: Option<BTreeMap<String, String>>,
    pub topics: Option<String>,
    pub exclude: Option<String>,
    pub copies_acls: Option<bool>,
    pub copies_quotas: Option<bool>,
    pub skips_deleted: Option<bool>,
    /// Bytes per second for each broker, or 0 for no limit.
    pub throttle: Option<i64>,
    pub is_paused: Option<bool>,
    #[serde(default)]
    pub leaves_behind: Option<BTreeSet<Kind>>,
}

/// How far a topic's promotion has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Mirroring,
    Frozen {
        attempt: i64,
    },
    Aborting,
}

/// What a mirror would and would not carry over.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Assessment {
    pub findings: Vec<Finding>,
    /// For all replicas here. `None` if the source does not report its sizes.
    pub needed_bytes: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Finding {
    pub kind: String,
    pub name: String,
    pub is_carried_over: bool,
    pub detail: String,
}

/// The source's topics at one time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Survey {
    pub topics: BTreeMap<String, Vec<SourceOffsets>>,
    /// The topics that cannot be followed, with the reasons.
    pub skipped: BTreeMap<String, String>,
    /// The configs, ACLs and quotas that cannot be copied.
    pub warnings: Vec<String>,
    /// Those of groups are in [`CopiedOffsets`].
    #[serde(default)]
    pub omissions: BTreeSet<Omission>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceOffsets {
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CopiedOffsets {
    /// The partitions of `__consumer_offsets` whose groups were copied, and how many there are in all.
    pub partitions: BTreeSet<i32>,
    pub partition_count: usize,
    /// The groups that now have the source's offsets.
    pub groups: BTreeSet<String>,
    /// About the groups whose members here keep them from getting those offsets.
    pub refusals: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
    /// The queues and group configs that differ from the source's.
    #[serde(default)]
    pub omissions: BTreeSet<Omission>,
}
