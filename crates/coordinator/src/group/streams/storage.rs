//! Converts between streams groups and their records.

use super::StreamsGroups;
use super::members::Members;
use super::state::StreamsGroup;
use crate::core::LogRecord;
use crate::group::epoch_group::member_changes;
use crate::records::streams_group::StreamsGroupRecord as Record;

impl StreamsGroups {
    /// After compaction any record may be the first of its group or member, so each one creates what it needs.
    pub fn replay(&mut self, group_id: String, record: Record) {
        match record {
            Record::GroupMetadata(Some(metadata)) => self.group(group_id).metadata = metadata,
            Record::Topology(Some(topology)) => self.group(group_id).topology = Some(topology),
            Record::TargetMetadata(Some(target)) => self.group(group_id).target = target,
            Record::MemberMetadata(member_id, Some(metadata)) => {
                self.group(group_id).members.update(&member_id, |member| member.metadata = metadata);
            }
            Record::MemberTarget(member_id, Some(target)) => {
                self.group(group_id).members.set_target(&member_id, target)
            }
            Record::CurrentAssignment(member_id, Some(current)) => {
                self.group(group_id).members.update(&member_id, |member| member.current = current);
            }
            Record::GroupMetadata(None) => {
                self.stored.remove(&group_id);
                self.volatile.remove(&group_id);
            }
            Record::Topology(None) => {
                self.stored.get_mut(&group_id).into_iter().for_each(|group| group.topology = None)
            }
            Record::MemberMetadata(member_id, None) => {
                self.stored.get_mut(&group_id).and_then(|group| group.members.remove(&member_id));
                self.forget(&group_id, &member_id);
            }
            // The tombstone of the member or the group follows and removes these parts too.
            Record::TargetMetadata(None) | Record::MemberTarget(_, None) | Record::CurrentAssignment(_, None) => {}
        }
    }

    fn group(&mut self, group_id: String) -> &mut StreamsGroup {
        self.stored.entry(group_id).or_default()
    }

    /// The records that turn the stored group into `new`.
    ///
    /// A large decision spans several batches, and a failover may keep only the first of them. The group epoch is written
    /// first and the assignment epoch after all targets, so an incomplete target assignment is computed again.
    pub(super) fn changes(&self, group_id: &str, new: &StreamsGroup) -> Vec<LogRecord> {
        let old = self.stored.get(group_id);
        let no_members = Members::default();
        let old_members = old.map_or(&no_members, |old| &old.members);
        let mut records = Vec::new();
        if old.is_none_or(|old| old.metadata != new.metadata) {
            records.push(Record::GroupMetadata(Some(new.metadata.clone())));
        }
        records.extend(removals(old_members, &new.members));
        if old.is_none_or(|old| old.topology != new.topology) {
            records.push(Record::Topology(new.topology.clone()));
        }
        let mut assignments = Vec::new();
        for (member_id, old, member) in member_changes(&new.members, old_members) {
            let Some(member) = member else { continue };
            if old.is_none_or(|old| old.metadata != member.metadata) {
                records.push(Record::MemberMetadata(member_id.clone(), Some(member.metadata.clone())));
            }
            if old.is_none_or(|old| old.target != member.target) {
                records.push(Record::MemberTarget(member_id.clone(), Some(member.target.clone())));
            }
            if old.is_none_or(|old| old.current != member.current) {
                assignments.push(Record::CurrentAssignment(member_id.clone(), Some(member.current.clone())));
            }
        }
        if old.is_none_or(|old| old.target != new.target) {
            records.push(Record::TargetMetadata(Some(new.target)));
        }
        records.iter().chain(&assignments).map(|record| record.encode(group_id)).collect()
    }

    /// The records that delete a group, but not its offsets; none if it does not exist.
    pub fn tombstones(&self, group_id: &str) -> Vec<LogRecord> {
        let Some(group) = self.stored.get(group_id) else { return Vec::new() };
        let mut records = removals(&group.members, &Members::default());
        records.extend([Record::TargetMetadata(None), Record::Topology(None), Record::GroupMetadata(None)]);
        records.iter().map(|record| record.encode(group_id)).collect()
    }
}

/// Tombstones for the members that `new` lacks.
fn removals(old: &Members, new: &Members) -> Vec<Record> {
    let removed = member_changes(new, old).filter(|(.., member)| member.is_none());
    let tombstones = removed.flat_map(|(id, ..)| {
        [
            Record::CurrentAssignment(id.clone(), None),
            Record::MemberTarget(id.clone(), None),
            Record::MemberMetadata(id.clone(), None),
        ]
    });
    tombstones.collect()
}
