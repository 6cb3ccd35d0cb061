//! The steps of a backup point. Every broker finishes one before any broker begins the next.
//!
//! While commits are held, every committed transaction has all its markers and offsets, and no other has any. The order
//! of the cuts covers applications without transactions: a position is taken before the records that it accounts for,
//! and a record before its schema.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use vltava_admin_messages::inventory::Kind;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The time of the point that is being taken.
    pub time: i64,
    pub step: Step,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Uploads large backlogs. `damaged` names the directories whose saved segments must not be kept.
    Prepare {
        store_id: u64,
        previous: i64,
        is_whole: bool,
        damaged: BTreeSet<String>,
    },
    /// Holds new commits for at most this long, and waits for the markers of earlier ones.
    Hold {
        max_pause_ms: u64,
    },
    Groups,
    Cut(Stage),
    /// Fails unless the hold has lasted, and the transaction coordinators are the same.
    Release,
    /// Uploads the cuts, and then the broker's part.
    Save,
    Abandon,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    Positions,
    Records,
    Schemas,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Reply {
    /// The partitions that the step has covered.
    pub covered: Vec<Covered>,
    /// The broker's image after the step.
    pub metadata_offset: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Covered {
    pub topic_id: String,
    pub partition: i32,
    pub leader_epoch: i32,
    pub end_offset: i64,
}

impl Stage {
    /// `None` for the coordinators' topics. Connect's offsets are recognized by their customary names.
    pub fn of(topic: &str) -> Option<Self> {
        match Kind::of_topic(topic) {
            Kind::Offsets | Kind::Producers => None,
            Kind::Schemas => Some(Self::Schemas),
            Kind::RedrivePositions => Some(Self::Positions),
            _ if topic.contains("offsets") => Some(Self::Positions),
            _ => Some(Self::Records),
        }
    }
}
