//! The safety invariant: a directory belongs to one formation, and an entry that it has committed is never replaced.

use std::collections::{BTreeMap, BTreeSet};

use vltava_quorum::observer::{self, ObservedLog};
use vltava_types::{DirectoryId, Uuid};

#[derive(Default)]
pub(super) struct Checker {
    /// The term and CRC of every committed entry, by formation and index.
    committed: BTreeMap<(Uuid, u64), (u64, u32)>,
    /// The formation and the highest commit index of each directory that has committed anything.
    directories: BTreeMap<DirectoryId, (Uuid, u64)>,
    /// The last state seen of each node's current directory.
    logs: BTreeMap<i32, ObservedLog>,
    /// Wiped directories, whose logs may still be in memory.
    gone: BTreeSet<DirectoryId>,
}

impl Checker {
    pub fn new() -> Self {
        observer::forget_all();
        Self::default()
    }

    pub fn log_of(&self, node: i32) -> Option<&ObservedLog> {
        self.logs.get(&node)
    }

    /// The node's disk is wiped.
    pub fn forget(&mut self, node: i32) {
        self.gone.extend(self.logs.remove(&node).map(|log| log.directory_id));
    }

    pub fn check(&mut self) -> Result<(), String> {
        for log in observer::logs() {
            if !self.gone.contains(&log.directory_id) {
                self.check_log(&log)?;
                self.logs.insert(i32::try_from(log.node_id).expect("a small id"), log);
            }
        }
        Ok(())
    }

    fn check_log(&mut self, log: &ObservedLog) -> Result<(), String> {
        let node = log.node_id;
        if let Some(index) = log.commit_index.filter(|_| log.holds_commit_point) {
            let formation_id = log.formation_id.ok_or(format!("node {node} has entries, but no formation id"))?;
            let (_, highest) = self.directories.entry(log.directory_id).or_insert((formation_id, index));
            *highest = index.max(*highest);
        }
        let Some(&(formation_id, highest)) = self.directories.get(&log.directory_id) else { return Ok(()) };
        if log.formation_id != Some(formation_id) {
            return Err(format!("node {node} has changed its formation"));
        }
        for &(index, term, crc) in log.entries.iter().filter(|(index, ..)| *index <= highest) {
            let known = *self.committed.entry((formation_id, index)).or_insert((term, crc));
            if known != (term, crc) {
                return Err(format!(
                    "node {node} has replaced committed entry {index}: {known:?} by {:?}",
                    (term, crc)
                ));
            }
        }
        Ok(())
    }
}
