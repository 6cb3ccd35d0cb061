//! Replaces the metadata log of a stopped node, after a majority of the voters has lost its disks (ADR 21).
//!
//! Invariant: a recovered quorum is a new formation. It reuses no epoch or producer id, and trusts no ISR.
//!
//! # Crash safety
//!
//! 1. The new log is built in a staging directory beside the old one. Its state file is written last.
//! 2. The old log is set aside.
//! 3. The staging directory takes the log's name.
//!
//! A node refuses to start while a staging directory exists. Before step 2 the old log is unchanged, and the next attempt
//! starts over. After it, [`complete_interrupted`] performs step 3.

pub(crate) mod duplicate;
pub(crate) mod successor;
mod surviving_log;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use vltava_host::{fs, random};
use vltava_metadata::{ClusterImage, codec};
use vltava_storage::SetAsideReason;
use vltava_types::Uuid;

use crate::QuorumConfig;
use crate::raft::types::{Member, Membership, SnapshotMeta, StoredMembership, Vote, log_id};
use crate::store::log_store::{LOG_DIRECTORY, create_log};
use crate::store::reserve::Reserve;
use crate::store::snapshot::Snapshots;
use crate::store::state_file::{STATE_FILE, StateFile};

pub use successor::{RunningQuorum, check_quorum_is_down, has_recovered_node};
pub use surviving_log::SurvivingLog;

const STAGING_DIRECTORY: &str = "vltava-recovered-metadata";

/// Gives the node a log of a new formation that starts with `image`, and has the node as its only voter. Returns where
/// the old log is kept.
pub fn install_image(config: &QuorumConfig, image: &ClusterImage) -> io::Result<Option<PathBuf>> {
    replace_log(config, |staging, state| {
        let term = image.term.unsigned_abs();
        let last = Some(log_id(term, image.offset.0.unsigned_abs()));
        let endpoint = config.voters.get(&config.node_id).unwrap_or(&config.peer).clone();
        let members = BTreeMap::from([(state.node_id, Member { directory_id: state.directory_id, endpoint })]);
        let membership =
            Membership::new(vec![BTreeSet::from([state.node_id])], members).expect("the voter is a member");
        let meta = SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, membership) };
        Snapshots::new(staging.to_owned()).write(&meta, &codec::encode_records(&image.to_records()))?;
        state.cluster_id.clone_from(&image.cluster_id);
        state.formation_id = Some(Uuid::from_random(random::bytes()));
        state.vote = Some(Vote::new(term, state.node_id));
        (state.committed, state.purged) = (last, last);
        Ok(())
    })
}

/// Gives the node an empty log, with which it joins the recovered quorum. Returns where the old log is kept.
pub fn install_empty_log(config: &QuorumConfig) -> io::Result<Option<PathBuf>> {
    replace_log(config, |_, _| Ok(()))
}

/// Whether a replacement of the log in this directory has begun and not ended.
#[must_use]
pub fn is_interrupted(metadata_log_dir: &Path) -> bool {
    fs::metadata(metadata_log_dir.join(STAGING_DIRECTORY)).is_ok()
}

/// Completes a replacement that was interrupted after the old log was set aside, and discards any other.
pub fn complete_interrupted(metadata_log_dir: &Path) -> io::Result<()> {
    let staging = metadata_log_dir.join(STAGING_DIRECTORY);
    let log = metadata_log_dir.join(LOG_DIRECTORY);
    if !exists(&staging)? {
        return Ok(());
    }
    if exists(&staging.join(STATE_FILE))? && !exists(&log)? {
        fs::rename(&staging, &log)?;
    } else {
        fs::remove_dir_all(&staging)?;
    }
    fs::sync_dir(metadata_log_dir)
}

/// The new log has a new directory id, so the node refuses every request that the old quorum addresses to it.
fn replace_log(
    config: &QuorumConfig,
    fill: impl FnOnce(&Path, &mut StateFile) -> io::Result<()>,
) -> io::Result<Option<PathBuf>> {
    let directory = &config.metadata_log_dir;
    let staging = directory.join(STAGING_DIRECTORY);
    let log = directory.join(LOG_DIRECTORY);
    let mut state = StateFile::new(u64::try_from(config.node_id.value()).map_err(io::Error::other)?);
    fs::create_private_dir_durably(directory)?;
    // Frees the old log's reserve, in case the disk is full.
    Reserve::new(&log, 0);
    create_log(&staging)?;
    fill(&staging, &mut state)?;
    state.write(&staging)?;
    fs::sync_dir(directory)?;
    let kept = exists(&log)?.then(|| vltava_storage::set_aside(&log, SetAsideReason::Metadata));
    let kept = kept.transpose().map_err(io::Error::other)?;
    fs::rename(&staging, &log)?;
    fs::sync_dir(directory)?;
    Ok(kept)
}

fn exists(path: &Path) -> io::Result<bool> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}
