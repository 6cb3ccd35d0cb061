//! Converts between consumer groups and their records.

use std::sync::Arc;

use super::ConsumerGroups;
use super::members::Members;
use super::state::ConsumerGroup;
use crate::core::LogRecord;
use crate::group::epoch_group::member_changes;
use crate::group::reconcile::INITIAL_EPOCH;
use crate::records::consumer_group::ConsumerGroupRecord as Record;

impl ConsumerGroups {
    /// After compaction any record may be the first of its group or member, so each one creates what it needs.
    pub fn replay(&mut self, group_id: String, record: Record) {
        match record {
            Record::GroupMetadata(Some(metadata)) => self.group(group_id).metadata = metadata,
            Record::TargetMetadata(Some(target)) => self.group(group_id).target = target,
            Record::MemberMetadata(member_id, Some(metadata)) => {
                self.members(group_id).set_metadata(&member_id, metadata)
            }
            Record::MemberTarget(member_id, Some(target)) => self.members(group_id).set_target(&member_id, target),
            Record::CurrentAssignment(member_id, Some(current)) => {
                self.members(group_id).set_current(&member_id, current)
            }
            Record::Pattern(pattern, Some(resolved)) => {
                self.group(group_id).patterns.insert(pattern, Arc::new(resolved));
            }
            Record::GroupMetadata(None) => {
                self.stored.remove(&group_id);
                self.checks.remove(&group_id);
            }
            Record::MemberMetadata(member_id, None) => {
                self.stored.get_mut(&group_id).and_then(|group| group.members.remove(&member_id));
            }
            Record::Pattern(pattern, None) => {
                self.stored.get_mut(&group_id).and_then(|group| group.patterns.remove(&pattern));
            }
            // The tombstone of the member or the group follows and removes these parts too.
            Record::TargetMetadata(None) | Record::MemberTarget(_, None) | Record::CurrentAssignment(_, None) => {}
        }
    }

    fn group(&mut self, group_id: String) -> &mut ConsumerGroup {
        self.stored.entry(group_id).or_insert_with(|| ConsumerGroup::at_epoch(INITIAL_EPOCH))
    }

    fn members(&mut self, group_id: String) -> &mut Members {
        &mut self.group(group_id).members
    }

    /// The records that turn the stored group into `new`.
    ///
    /// A large decision spans several batches, and a failover may keep only the first of them. The group epoch is written
    /// first and the assignment epoch after all targets, so an incomplete target assignment is computed again.
    pub(super) fn changes(&self, group_id: &str, new: &ConsumerGroup) -> Vec<LogRecord> {
        let old = self.stored.get(group_id);
        let mut records = Vec::new();
        if old.is_none_or(|old| old.metadata != new.metadata) {
            records.push(Record::GroupMetadata(Some(new.metadata)));
        }
        records.extend(old.into_iter().flat_map(|old| removals(old, new)));
        for (pattern, resolved) in &new.patterns {
            if old.and_then(|old| old.patterns.get(pattern)) != Some(resolved) {
                records.push(Record::Pattern(pattern.clone(), Some(resolved.as_ref().clone())));
            }
        }
        let mut assignments = Vec::new();
        let no_members = Members::default();
        for (member_id, old, member) in member_changes(&new.members, old.map_or(&no_members, |old| &old.members)) {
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
        let mut records = removals(group, &ConsumerGroup::at_epoch(INITIAL_EPOCH));
        records.extend([Record::TargetMetadata(None), Record::GroupMetadata(None)]);
        records.iter().map(|record| record.encode(group_id)).collect()
    }
}

/// Tombstones for the members and patterns that `new` lacks.
fn removals(old: &ConsumerGroup, new: &ConsumerGroup) -> Vec<Record> {
    let removed = member_changes(&new.members, &old.members).filter(|(.., member)| member.is_none());
    let members = removed.flat_map(|(id, ..)| {
        [
            Record::CurrentAssignment(id.clone(), None),
            Record::MemberTarget(id.clone(), None),
            Record::MemberMetadata(id.clone(), None),
        ]
    });
    let patterns = old.patterns.keys().filter(|pattern| !new.patterns.contains_key(*pattern));
    members.chain(patterns.map(|pattern| Record::Pattern(pattern.clone(), None))).collect()
}
