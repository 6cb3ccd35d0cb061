//! Keeps the logs of different clusters apart.
//!
//! Raft assumes that all its nodes share one history. A node that has lost its disk can form a second cluster with the
//! same cluster id, node ids, terms and indexes, whose leader would overwrite the logs of the first. Two rules prevent that:
//!
//! - Each formation has a random id. A node stores it before its first vote or entry, and then refuses every request that
//!   carries another one. A cluster formed by an earlier release gains an id with `controller.version` 2.
//! - A node never follows a leader whose log lacks or contradicts a committed entry, or one of the leader's own term.
//!   This covers clusters without an id, and a sole voter that was restored from a backup and therefore has the right id.

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use vltava_metadata::MetadataRecord;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_types::{Uuid, mutation};

use crate::raft::encoding::encode_payload;
use crate::raft::types::{Entry, LogId, StoredMembership, TypeConfig, term_of};

/// The level of `controller.version` from which every cluster has a formation id.
const FORMATION_ID_LEVEL: i16 = 2;

/// The operator's remedy for a node whose log has another history than its quorum's.
pub(crate) const REMEDY: &str = "if you have just run `vltava quorum recover`, run `vltava quorum rejoin` on the nodes that \
                                 it shuts out. If a voter was restored from a backup, those nodes have the newer \
                                 metadata: stop all nodes, and run `vltava quorum recover` on one of them. Otherwise a \
                                 node probably formed a new cluster after it lost its disk. If a majority of the original \
                                 voters still has its logs, stop that node, empty its directories, and list all \
                                 controllers in its controller.quorum.bootstrap.servers. If not, delete nothing, and \
                                 see docs/operate/data-directories.md";

/// Identifies one formation of a cluster, whatever its cluster id.
pub(crate) type FormationId = Uuid;

/// Whether two nodes are known to belong to different formations.
pub(crate) fn differ(own: Option<FormationId>, other: Option<FormationId>) -> bool {
    own.zip(other).is_some_and(|(own, other)| own != other) && !mutation::is_off("formation-id")
}

/// Whether a node may ask this leader to add it. A leader of the node's own formation has its id.
pub(crate) fn may_join(own: Option<FormationId>, leader: Option<FormationId>) -> bool {
    own.is_none() || own == leader || mutation::is_off("formation-id")
}

/// The id that a cluster gains when these records finalize the feature level. Every node derives the same one, because all
/// have the same membership at that entry. It is unique because directory ids are random.
pub(crate) fn id_from_upgrade(records: &[MetadataRecord], membership: &StoredMembership) -> Option<FormationId> {
    let finalizes = |record: &MetadataRecord| {
        matches!(record, MetadataRecord::FeatureLevel { name, level }
            if name == CONTROLLER_VERSION.name && *level >= FORMATION_ID_LEVEL)
    };
    records.iter().find(|record| finalizes(record))?;
    Some(membership.get_node(&membership.voter_ids().min()?)?.directory_id.0)
}

/// Identifies a log entry in a join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryDigest {
    pub log_id: LogId,
    /// The payload's CRC. `None` if the entry has been purged.
    pub crc: Option<u32>,
}

impl EntryDigest {
    pub fn of(entry: &Entry) -> Self {
        Self { log_id: entry.log_id, crc: Some(crc32c::crc32c(&encode_payload(&entry.payload))) }
    }

    /// Whether a leader's log may contain this entry. `entry` is the leader's entry at the same index. An entry that
    /// the leader has purged cannot be compared, and is assumed to match.
    pub fn is_contained(self, entry: Option<&Entry>, purged: Option<LogId>) -> bool {
        let is_purged = entry.is_none() && purged.is_some_and(|purged| self.log_id.index < purged.index);
        is_purged || self.matches(entry, purged) || mutation::is_off("committed-entries")
    }

    /// Like [`EntryDigest::is_contained`], but false if the entry cannot be compared.
    pub fn matches(self, entry: Option<&Entry>, purged: Option<LogId>) -> bool {
        match entry.map(Self::of) {
            Some(own) => own.log_id == self.log_id && (self.crc.is_none() || own.crc == self.crc),
            None => purged == Some(self.log_id),
        }
    }
}

/// A leader whose log has contradicted this node's. Its heartbeats may not show that, so it is refused for its whole term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RefusedLeader {
    pub node_id: u64,
    pub directory_id: Bytes,
    pub term: u64,
}

/// The summary of its log that a node sends in a join request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogSummary {
    /// The last entry known to be committed. After a crash, this may be a second out of date.
    pub committed: Option<EntryDigest>,
    pub last: Option<EntryDigest>,
}

impl LogSummary {
    /// The entries that the leader of this term must hold.
    pub fn required(self, term: u64) -> impl Iterator<Item = EntryDigest> {
        self.committed.into_iter().chain(self.last.filter(|last| term_of(&last.log_id) >= term))
    }
}

/// The index of the first required entry that a leader's request contradicts. `required` returns this node's entry at
/// an index if the leader must hold it too.
pub(crate) fn contradicted_index(
    request: &AppendEntriesRequest<TypeConfig>,
    required: impl Fn(u64) -> Option<Entry>,
) -> Option<u64> {
    if mutation::is_off("committed-entries") {
        return None;
    }
    let previous = request.prev_log_id.filter(|id| required(id.index).is_some_and(|own| own.log_id != *id));
    let is_replaced = |entry: &&Entry| {
        required(entry.log_id.index).is_some_and(|own| own.log_id != entry.log_id || own.payload != entry.payload)
    };
    previous.or_else(|| request.entries.iter().find(is_replaced).map(|entry| entry.log_id)).map(|id| id.index)
}

/// Empty for a node without an id.
pub(crate) fn id_to_wire(id: Option<FormationId>) -> Bytes {
    id.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default()
}

pub(crate) fn id_from_wire(bytes: &[u8]) -> Option<FormationId> {
    bytes.try_into().ok().map(Uuid)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use vltava_types::DirectoryId;

    use super::*;
    use crate::raft::types::{Member, Membership, Payload, RecordSet, Vote, log_id};

    fn entry(term: u64, index: u64, records: &'static str) -> Entry {
        Entry { log_id: log_id(term, index), payload: Payload::Normal(RecordSet { term, records: records.into() }) }
    }

    #[test]
    fn a_leader_may_repeat_committed_entries_but_not_replace_them() {
        let check = |prev_log_id, entries| {
            let vote = Vote::new_committed(3, 1);
            let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: None };
            contradicted_index(&request, |index| (index <= 5).then(|| entry(1, index, "ours")))
        };
        assert_eq!(check(Some(log_id(1, 4)), vec![entry(1, 5, "ours"), entry(3, 6, "new")]), None);
        assert_eq!(check(Some(log_id(3, 9)), vec![]), None, "beyond the commit index, Raft decides");
        assert_eq!(check(Some(log_id(2, 4)), vec![]), Some(4));
        assert_eq!(check(Some(log_id(1, 4)), vec![entry(3, 5, "ours")]), Some(5));
        assert_eq!(check(None, vec![entry(1, 0, "theirs")]), Some(0), "equal terms prove nothing");
    }

    #[test]
    fn a_leader_must_hold_the_commit_point_of_a_node_that_joins() {
        let point = EntryDigest::of(&entry(2, 7, "ours"));
        assert!(point.is_contained(Some(&entry(2, 7, "ours")), None));
        assert!(!point.is_contained(Some(&entry(2, 7, "theirs")), None));
        assert!(!point.is_contained(Some(&entry(1, 7, "ours")), None));
        assert!(!point.is_contained(None, Some(log_id(1, 3))), "the leader's log is shorter");
        assert!(!point.is_contained(None, Some(log_id(3, 7))));
        assert!(point.is_contained(None, Some(log_id(2, 7))));
        assert!(point.is_contained(None, Some(log_id(2, 8))));
        assert!(EntryDigest { crc: None, ..point }.is_contained(Some(&entry(2, 7, "any")), None));
    }

    #[test]
    fn a_longer_log_does_not_prove_a_common_history() {
        let last = EntryDigest::of(&entry(2, 7, "ours"));
        assert!(last.matches(Some(&entry(2, 7, "ours")), None));
        assert!(last.matches(None, Some(log_id(2, 7))));
        assert!(!last.matches(Some(&entry(3, 7, "theirs")), None));
        assert!(!last.matches(None, Some(log_id(3, 8))));
    }

    #[test]
    fn a_leader_must_hold_every_entry_of_its_own_term() {
        let [committed, last] = [entry(1, 3, ""), entry(2, 9, "")].map(|entry| Some(EntryDigest::of(&entry)));
        let required = |term| LogSummary { committed, last }.required(term).map(|entry| entry.log_id.index);
        assert!(required(2).eq([3, 9]));
        assert!(required(3).eq([3]), "a later leader may truncate what was not committed");
    }

    #[test]
    fn an_upgrade_takes_the_id_from_the_lowest_voter() {
        let member = |id: u8| Member { directory_id: DirectoryId(Uuid([id; 16])), ..Member::default() };
        let members = BTreeMap::from([(1, member(1)), (2, member(2)), (3, member(3))]);
        let membership = Membership::new(vec![BTreeSet::from([2, 3])], members).expect("voters are members");
        let membership = StoredMembership::new(Some(log_id(1, 1)), membership);
        let finalize = |name: &str, level| {
            id_from_upgrade(&[MetadataRecord::FeatureLevel { name: name.to_owned(), level }], &membership)
        };
        assert_eq!(finalize("controller.version", 2), Some(Uuid([2; 16])));
        assert_eq!(finalize("controller.version", 1), None);
        assert_eq!(finalize("transaction.version", 2), None);
    }
}
