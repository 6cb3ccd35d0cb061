//! Opens the metadata log, and replaces a damaged one by the quorum's.
//!
//! A node that has lost a part of its log, snapshot or state file must not act under its old directory id. It sets the
//! whole directory aside and joins as a wiped node does ([`crate::membership::identity`]). It does so only once another node leads
//! its cluster, because until then the damaged log may be the best copy.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;
use tracing::{error, warn};
use vltava_host::{fs, task};
use vltava_metadata::Endpoint;
use vltava_peer::raft::DescribeResponse;
use vltava_protocol::batch::batches;
use vltava_storage::{SetAsideReason, StorageError, Survey};
use vltava_types::BrokerId;

use super::log_store::{LOG_DIRECTORY, LogStore, invalid_data};
use super::snapshot::Snapshots;
use super::state_file::StateFile;
use crate::handle::QuorumConfig;
use crate::membership::discovery::Answer;
use crate::membership::history::{self, FormationId};
use crate::raft::peers::{describe, dial};
use crate::raft::types::{broker_id, term_of};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A waiting node logs once in this many polls.
const POLLS_PER_REPORT: u32 = 20;

/// The node and cluster that a metadata log belongs to.
struct Owner {
    node_id: BrokerId,
    cluster_id: String,
    formation_id: Option<FormationId>,
}

impl Owner {
    fn is_in_cluster_of(&self, other: &DescribeResponse) -> bool {
        other.cluster_id == self.cluster_id
            && history::may_join(self.formation_id, history::id_from_wire(&other.formation_id))
    }
}

/// The node that the metadata log below this directory belongs to, if its `quorum-state` file is intact.
#[must_use]
pub fn metadata_log_owner(metadata_log_dir: &Path) -> Option<BrokerId> {
    Some(broker_id(StateFile::read_if_present(&metadata_log_dir.join(LOG_DIRECTORY)).ok()??.node_id))
}

/// Opens the log. If it is damaged, waits without limit for a leader among the other configured nodes.
pub(crate) async fn open_or_replace(config: &QuorumConfig, node_id: u64) -> io::Result<LogStore> {
    let directory = config.metadata_log_dir.join(LOG_DIRECTORY);
    let problem = match open(config, node_id, directory.clone()).await {
        Err(error) if is_damage(&error) => format!("{} is damaged: {error}", directory.display()),
        opened => return opened,
    };
    let refuse = |advice| Err(io::Error::new(io::ErrorKind::InvalidData, format!("{problem}; {advice}")));
    let voters = config.voters.iter().filter(|(id, _)| **id != config.node_id).map(|(_, endpoint)| endpoint);
    let servers = config.bootstrap_servers.iter().filter(|server| **server != config.peer);
    let others: Vec<Endpoint> = voters.chain(servers).cloned().collect();
    if others.is_empty() || config.voters.keys().eq([&config.node_id]) {
        return refuse("it may be the only copy, so delete nothing and see `vltava quorum recover`");
    }
    let parent = config.metadata_log_dir.clone();
    let owner = task::blocking(move || read_owner(&parent)).await;
    let Some(owner) = owner.filter(|owner| owner.node_id == config.node_id) else {
        return refuse(
            "neither quorum-state nor meta.properties names this node. If the directory is this node's, \
                       run `vltava quorum rejoin`",
        );
    };
    for polls in 0u32.. {
        let leaders = other_leaders(node_id, &others).await;
        if leaders.iter().any(|leader| owner.is_in_cluster_of(leader)) {
            break;
        }
        if !leaders.is_empty() {
            return refuse(
                "its quorum-state or meta.properties names another cluster than the leader's. If the directory \
                 belongs to the leader's cluster, run `vltava quorum rejoin`",
            );
        }
        if polls.is_multiple_of(POLLS_PER_REPORT) {
            error!(
                name: "has-own-check",
                "{problem}; this node waits to copy the metadata from a leader of cluster {}. Start the other voters; \
                 if they cannot form a majority, see `vltava quorum recover`",
                owner.cluster_id
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    warn!("{problem}; this node sets it aside, keeps its partitions and joins the quorum again");
    let set_aside = move || vltava_storage::set_aside(&directory, SetAsideReason::Metadata);
    task::blocking(set_aside).await.map_err(io::Error::other)?;
    LogStore::open(&config.metadata_log_dir, node_id, config.reserve_bytes).await
}

async fn open(config: &QuorumConfig, node_id: u64, directory: PathBuf) -> io::Result<LogStore> {
    task::blocking(move || check_files(&directory)).await?;
    LogStore::open(&config.metadata_log_dir, node_id, config.reserve_bytes).await
}

/// Checks that the state file, the snapshot and the log fit together. It only reads, because recovery would truncate
/// the intact entries that follow a corrupt one.
fn check_files(directory: &Path) -> io::Result<()> {
    let Some(state) = StateFile::read_if_present(directory)? else { return Ok(()) };
    let snapshot = Snapshots::new(directory.to_owned()).read_newest()?.and_then(|snapshot| snapshot.meta.last_log_id);
    if snapshot < state.purged {
        return Err(invalid_data("no snapshot holds the entries that were purged from the metadata log"));
    }
    let end = intact_end(directory, state.purged.map_or(0, |purged| purged.index + 1))?;
    if state.committed.is_some_and(|committed| end <= committed.index) {
        return Err(invalid_data("the metadata log lacks entries that were committed"));
    }
    // Only a founder's first entry precedes the first vote.
    let term = state.vote.map(|vote| vote.leader_id.term);
    if term < snapshot.as_ref().map(term_of) || (term.is_none() && end > 1) {
        return Err(invalid_data("quorum-state is older than the metadata log"));
    }
    Ok(())
}

/// The end of the consecutive entries from index `start` on that have a valid CRC.
fn intact_end(directory: &Path, start: u64) -> io::Result<u64> {
    let mut end = start;
    for path in segments(directory)? {
        for batch in batches(&fs::read(path)?).map_while(Result::ok).take_while(|batch| batch.verify_crc().is_ok()) {
            end += u64::from(u64::try_from(batch.header.base_offset.value()) == Ok(end));
        }
    }
    Ok(end)
}

/// The log's segment files, oldest first.
pub(crate) fn segments(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    Ok(paths)
}

/// False for a failed or full disk, which a new directory would not cure.
fn is_damage(error: &io::Error) -> bool {
    match error.get_ref().and_then(|source| source.downcast_ref::<StorageError>()) {
        Some(error) => !error.is_io() && !error.is_full(),
        None => error.kind() == io::ErrorKind::InvalidData,
    }
}

fn read_owner(metadata_log_dir: &Path) -> Option<Owner> {
    let state = StateFile::read_if_present(&metadata_log_dir.join(LOG_DIRECTORY)).ok().flatten();
    if let Some(state) = state.filter(|state| !state.cluster_id.is_empty()) {
        let StateFile { node_id, cluster_id, formation_id, .. } = state;
        return Some(Owner { node_id: broker_id(node_id), cluster_id, formation_id });
    }
    let properties = Survey::of(metadata_log_dir).ok()?.meta_properties?;
    Some(Owner { node_id: properties.node_id, cluster_id: properties.cluster_id, formation_id: None })
}

/// Only the leader's own answer counts, because a follower remembers its last leader across a restart.
async fn other_leaders(node_id: u64, others: &[Endpoint]) -> Vec<DescribeResponse> {
    let clients: Vec<_> = others.iter().map(dial).collect();
    let mut answers = describe(clients).await;
    let dial_leader = |Answer { endpoint, description }: &Answer| {
        description.leader_id.filter(|leader| ![node_id, description.node_id].contains(leader))?;
        let port = u16::try_from(description.leader_port).ok()?;
        Some(dial(&Endpoint { host: description.leader_host.clone(), port, ..endpoint.clone() }))
    };
    let leaders: Vec<_> = answers.iter().filter_map(dial_leader).collect();
    answers.extend(describe(leaders).await);
    let descriptions = answers.into_iter().map(|answer| answer.description);
    descriptions.filter(|other| other.leader_id == Some(other.node_id) && other.node_id != node_id).collect()
}
