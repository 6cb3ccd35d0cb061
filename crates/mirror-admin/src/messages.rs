//! The requests about mirrors, and their responses.
//!
//! Kafka has no API for them. A message is JSON in a tagged field (KIP-482) of an IncrementalAlterConfigs request
//! without resources, or of its response. A broker without mirrors ignores the field. Every request can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use vltava_client::ClientError;
use vltava_protocol::messages::{TaggedField, TaggedFields};

/// Far above the tags that Kafka assigns.
const TAG: u32 = 0x564c;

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
    /// Returns this broker's [`Description`](crate::status::Description).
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
    },
    /// Copies the offsets of the groups that this broker coordinates now, and returns [`CopiedOffsets`].
    CopyOffsets {
        topics: BTreeSet<String>,
        /// Not in a forced promotion, whose source may have lost its offsets.
        follows_deletions: bool,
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
}

/// Why a request failed, in words for the administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub message: String,
    pub is_retriable: bool,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retriable: false }
    }

    pub fn retriable(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retriable: true }
    }

    /// The answer of Kafka, and of a release without mirrors.
    #[must_use]
    pub fn unsupported() -> Self {
        Self::new(
            "this cluster does not support mirrors; --bootstrap-server must name the Vltava cluster that receives the copy",
        )
    }

    #[must_use]
    pub fn context(self, context: impl std::fmt::Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self { message: error.to_string(), is_retriable: error.is_retriable() }
    }
}

/// The tagged fields that carry a message.
pub fn encode(message: &impl Serialize) -> TaggedFields {
    let json = serde_json::to_vec(message).expect("the keys of all maps are strings or numbers");
    TaggedFields::from_sorted(vec![TaggedField::new(TAG, json.into())]).expect("one field is sorted")
}

#[must_use]
pub fn is_present(fields: &TaggedFields) -> bool {
    fields.contains_tag(TAG)
}

/// The inverse of [`encode`].
pub fn decode<T: DeserializeOwned>(fields: &TaggedFields) -> Result<T, Failure> {
    let field = fields.iter().find(|field| field.tag() == TAG).ok_or_else(Failure::unsupported)?;
    // The parser's own message can quote a credential.
    serde_json::from_slice(field.data()).map_err(|_| Failure::new("the message is malformed, or from a newer release"))
}
