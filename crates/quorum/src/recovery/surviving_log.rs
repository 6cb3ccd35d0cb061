//! Reads as much of a metadata log as is intact. Opening it as a node does would truncate it, or refuse it.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use bytes::Bytes;
use vltava_host::fs;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_protocol::batch::{self, BatchView};
use vltava_types::{BrokerId, TimestampMs};

use crate::raft::types::{Entry, LogId, Membership, Payload, broker_id, term_of};
use crate::store::damage::segments;
use crate::store::log_store::decode_entry;
use crate::store::snapshot::Snapshots;
use crate::store::state_file::StateFile;
use crate::store::state_machine::{decode_supported, stamp};

/// The metadata that one node has stored.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SurvivingLog {
    /// Includes the entries that the node did not know to be committed, because the lost voters may have committed them.
    pub image: ClusterImage,
    /// The voters of the last membership.
    pub voters: BTreeSet<BrokerId>,
    /// When the node stored the last entry. `None` if the log ends with a snapshot.
    pub written_at: Option<TimestampMs>,
    /// The node once had later entries, which cannot be read.
    pub is_damaged: bool,
    /// The voters and learners of the last membership.
    pub(super) members: Vec<Endpoint>,
    last: Option<LogId>,
}

impl SurvivingLog {
    /// Reads a `__cluster_metadata-0` directory, one segment at a time. Writes nothing.
    pub fn read(directory: &Path) -> io::Result<Self> {
        let state = StateFile::read_if_present(directory).ok().flatten();
        let mut log = Self::from_snapshot(directory)?;
        for path in segments(directory)? {
            let segment = Bytes::from(fs::read(path)?);
            for view in batch::batches(&segment).map_while(Result::ok) {
                match log.next_entry(&segment, &view) {
                    Some(entry) => log.apply(&entry, view.header.max_timestamp)?,
                    None => log.is_damaged |= log.image.offset.0 < view.header.base_offset.0,
                }
            }
        }
        log.is_damaged |= state.is_some_and(|state| log.last < state.committed.max(state.purged));
        if log.image.cluster_id.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is empty, or its beginning is damaged"));
        }
        Ok(log)
    }

    fn from_snapshot(directory: &Path) -> io::Result<Self> {
        let mut log = Self::default();
        match Snapshots::new(directory.to_owned()).read_newest() {
            Ok(Some(snapshot)) => {
                log.image.replay_all(&decode_supported(&snapshot.records)?);
                log.set_membership(snapshot.meta.last_membership.membership());
                log.last = snapshot.meta.last_log_id;
                stamp(&mut log.image, log.last.as_ref());
            }
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            // The first segment may still hold the entries that a corrupt snapshot replaced.
            Ok(None) | Err(_) => {}
        }
        Ok(log)
    }

    /// The batch's entry, if it is intact and continues the log. No CRC covers its index and term.
    fn next_entry(&self, segment: &Bytes, view: &BatchView<'_>) -> Option<Entry> {
        view.verify_crc().ok()?;
        let entry = decode_entry(&segment.slice_ref(view.bytes), view.header.partition_leader_epoch).ok()?;
        let (term, index) = self.last.map_or((0, 0), |last| (term_of(&last), last.index + 1));
        // A leader begins its term with a blank entry.
        let begins_term = matches!(entry.payload, Payload::Blank) && term < term_of(&entry.log_id);
        (entry.log_id.index == index && (begins_term || term == term_of(&entry.log_id))).then_some(entry)
    }

    fn set_membership(&mut self, membership: &Membership) {
        self.voters = membership.voter_ids().map(broker_id).collect();
        self.members = membership.nodes().map(|(_, member)| member.endpoint.clone()).collect();
    }

    fn apply(&mut self, entry: &Entry, written_at: TimestampMs) -> io::Result<()> {
        match &entry.payload {
            Payload::Normal(set) if set.term == term_of(&entry.log_id) => {
                self.image.replay_all(&decode_supported(&set.records)?);
            }
            Payload::Normal(_) | Payload::Blank => {}
            Payload::Membership(membership) => self.set_membership(membership),
        }
        (self.last, self.written_at) = (Some(entry.log_id), Some(written_at));
        stamp(&mut self.image, Some(&entry.log_id));
        Ok(())
    }
}
