//! `quorum-state`: the directory's identity, and Raft's durable state other than the log.
//!
//! The file is replaced atomically and durably. Only the log's writer replaces it, so its updates and the log's writes
//! reach the disk in the order that Raft requires.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use vltava_host::{fs, random};
use vltava_types::DirectoryId;

use crate::membership::history::FormationId;
use crate::membership::voter_logs::VoterCommits;
use crate::raft::types::{LogId, Vote, log_id, term_of};

/// The file's name within the log's directory, as in Kafka.
pub(crate) const STATE_FILE: &str = "quorum-state";

const VERSION: u32 = 1;

/// The start of the CRC line. No value contains a line break.
const CRC: &str = "\ncrc=";

/// The contents of `quorum-state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateFile {
    pub node_id: u64,
    /// Drawn at random when the file is created. Wiping the directory loses it, so that the node cannot vote under its
    /// old identity.
    pub directory_id: DirectoryId,
    /// Empty until this node has become part of a cluster.
    pub cluster_id: String,
    /// Stored before the first vote or entry, or when an older cluster gains one.
    pub formation_id: Option<FormationId>,
    pub vote: Option<Vote>,
    /// A lower bound of the commit index. It is written lazily, because Raft learns the current one by itself.
    pub committed: Option<LogId>,
    /// Everything up to this, inclusive, has been removed from the log.
    pub purged: Option<LogId>,
    /// Written as lazily as the commit index. Earlier releases ignore it.
    pub voter_commits: VoterCommits,
}

impl StateFile {
    /// The state of an empty log, with a new directory id.
    pub fn new(node_id: u64) -> Self {
        Self {
            node_id,
            directory_id: DirectoryId::from_random(random::bytes()),
            cluster_id: String::new(),
            formation_id: None,
            vote: None,
            committed: None,
            purged: None,
            voter_commits: VoterCommits::new(),
        }
    }

    /// Reads the directory's state file. If there is none, creates one with a new directory id, durably.
    pub fn open_or_create(directory: &Path, node_id: u64) -> io::Result<Self> {
        if let Some(state) = Self::read_if_present(directory)? {
            return Ok(state);
        }
        let state = Self::new(node_id);
        state.write(directory)?;
        Ok(state)
    }

    pub fn read_if_present(directory: &Path) -> io::Result<Option<Self>> {
        let file = path(directory);
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        std::str::from_utf8(&bytes).ok().and_then(Self::parse).map(Some).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{} is not a quorum-state file", file.display()))
        })
    }

    /// Replaces the file. Durable on return.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        fs::write_atomically(&path(directory), self.format().as_bytes())
    }

    /// The second line is the CRC of those after it.
    pub(crate) fn format(&self) -> String {
        let mut text =
            format!("node.id={}\ndirectory.id={}\ncluster.id={}\n", self.node_id, self.directory_id, self.cluster_id);
        if let Some(formation_id) = &self.formation_id {
            let _ = writeln!(text, "formation.id={formation_id}");
        }
        if let Some(vote) = &self.vote {
            let leader = &vote.leader_id;
            let _ = writeln!(text, "vote={},{},{}", leader.term, leader.voted_for, vote.committed);
        }
        for (name, log_id) in [("committed", &self.committed), ("purged", &self.purged)] {
            if let Some(log_id) = log_id {
                let _ = writeln!(text, "{name}={},{}", term_of(log_id), log_id.index);
            }
        }
        for (directory_id, log_id) in &self.voter_commits {
            let _ = writeln!(text, "witnessed={directory_id},{},{}", term_of(log_id), log_id.index);
        }
        format!("version={VERSION}{CRC}{}\n{text}", crc32c::crc32c(text.as_bytes()))
    }

    /// Files of earlier releases have no CRC.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if let Some((_, rest)) = text.split_once(CRC) {
            let (crc, covered) = rest.split_once('\n')?;
            if parse(crc) != Some(crc32c::crc32c(covered.as_bytes())) {
                return None;
            }
        }
        Self::parse_values(text)
    }

    pub(crate) fn parse_values(text: &str) -> Option<Self> {
        let get = |name: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once('='));
            lines.find(|(key, _)| *key == name).map(|(_, value)| value.trim())
        };
        if get("version")?.parse() != Ok(VERSION) {
            return None;
        }
        let vote = match get("vote") {
            None => None,
            Some(vote) => {
                let [term, node_id, committed] = fields(vote)?;
                let term = parse(term)?;
                let node_id = parse(node_id)?;
                Some(if parse(committed)? { Vote::new_committed(term, node_id) } else { Vote::new(term, node_id) })
            }
        };
        let voter_commits = text.lines().filter_map(|line| line.strip_prefix("witnessed=")).map(|value| {
            let [directory_id, term, index] = fields(value)?;
            Some((DirectoryId(parse(directory_id)?), log_id(parse(term)?, parse(index)?)))
        });
        let log_id = |name| match get(name) {
            None => Some(None),
            Some(value) => {
                let [term, index] = fields(value)?;
                Some(Some(log_id(parse(term)?, parse(index)?)))
            }
        };
        Some(Self {
            node_id: parse(get("node.id")?)?,
            directory_id: DirectoryId(parse(get("directory.id")?)?),
            cluster_id: get("cluster.id")?.to_owned(),
            formation_id: get("formation.id").map(str::parse).transpose().ok()?,
            vote,
            committed: log_id("committed")?,
            purged: log_id("purged")?,
            voter_commits: voter_commits.collect::<Option<_>>()?,
        })
    }
}

fn path(directory: &Path) -> PathBuf {
    directory.join(STATE_FILE)
}

fn fields<const N: usize>(text: &str) -> Option<[&str; N]> {
    text.split(',').collect::<Vec<_>>().try_into().ok()
}

fn parse<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_survive_writing_and_reading() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut state = StateFile::open_or_create(directory.path(), 3).expect("a new file");
        assert_eq!(StateFile::open_or_create(directory.path(), 3).expect("the same file"), state);
        state.cluster_id = "4L6g3nShT-eMCtK--X86sw".to_owned();
        state.formation_id = Some(FormationId::from_random([9; 16]));
        state.vote = Some(Vote::new_committed(7, 2));
        state.committed = Some(log_id(7, 100));
        state.purged = Some(log_id(3, 12));
        state.write(directory.path()).expect("written");
        assert_eq!(StateFile::open_or_create(directory.path(), 3).expect("the same file"), state);
    }

    #[test]
    fn a_flipped_bit_is_harmless_or_an_error() {
        let new = StateFile {
            node_id: 3,
            directory_id: DirectoryId::from_random([7; 16]),
            cluster_id: "4L6g3nShT-eMCtK--X86sw".to_owned(),
            formation_id: None,
            vote: None,
            committed: None,
            purged: None,
            voter_commits: VoterCommits::new(),
        };
        let used = StateFile {
            formation_id: Some(FormationId::from_random([9; 16])),
            vote: Some(Vote::new_committed(7, 2)),
            committed: Some(log_id(7, 100)),
            purged: Some(log_id(3, 12)),
            voter_commits: [(DirectoryId::from_random([8; 16]), log_id(7, 99))].into(),
            ..new.clone()
        };
        for state in [new, used] {
            let original = state.format().into_bytes();
            for bit in 0..original.len() * 8 {
                let mut corrupt = original.clone();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                let read = std::str::from_utf8(&corrupt).ok().and_then(StateFile::parse);
                assert!(read.is_none_or(|read| read == state), "{}", String::from_utf8_lossy(&corrupt));
            }
        }
    }

    #[test]
    fn a_new_directory_is_a_new_identity() {
        let identities = [(); 2].map(|()| {
            let directory = tempfile::tempdir().expect("a temporary directory");
            StateFile::open_or_create(directory.path(), 1).expect("a new file").directory_id
        });
        assert_ne!(identities[0], identities[1]);
    }

    #[test]
    fn a_corrupt_file_is_an_error_and_not_a_new_identity() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write_atomically(&path(directory.path()), b"version=1\nnode.id=x\n").expect("written");
        assert!(StateFile::open_or_create(directory.path(), 1).is_err());
    }
}
