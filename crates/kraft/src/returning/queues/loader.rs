//! Predicts whether Kafka can load a partition of `__consumer_offsets`.
//!
//! Kafka replays the whole log, and fails the partition at a record that its own coordinator would not have written there.
//! Vltava writes such records when a group changes its protocol, and when it deletes a share group.

use std::collections::{BTreeMap, BTreeSet};

use vltava_coordinator::records::LogRecord;

use crate::internal_logs::{kind_of, owner_of};
use crate::returning::Release;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupType {
    /// It has only offsets.
    Simple,
    Classic,
    Consumer,
    Share,
    Streams,
}

/// What a record describes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Group,
    Member,
    Target,
    MemberTarget,
    CurrentAssignment,
    Other,
}

/// `None` for a kind that Kafka skips.
pub(super) const fn classify(kind: i16) -> Option<(GroupType, Subject)> {
    let group_type = match kind {
        0 | 1 => GroupType::Simple,
        2 => GroupType::Classic,
        3..=8 | 16 => GroupType::Consumer,
        10..=15 => GroupType::Share,
        17 | 19..=23 => GroupType::Streams,
        _ => return None,
    };
    let subject = match kind {
        2 | 3 | 11 | 17 => Subject::Group,
        5 | 10 | 19 => Subject::Member,
        6 | 12 | 20 => Subject::Target,
        7 | 13 | 21 => Subject::MemberTarget,
        8 | 14 | 22 => Subject::CurrentAssignment,
        _ => Subject::Other,
    };
    Some((group_type, subject))
}

#[derive(Default)]
pub(super) struct Loader {
    groups: BTreeMap<String, Group>,
    /// The newest release that fails, or that drops a group.
    pub fails_up_to: Option<Release>,
}

/// A member is named by its key without the kind.
struct Group {
    group_type: GroupType,
    /// Whether each member has a tombstone for its current assignment.
    members: BTreeMap<Vec<u8>, bool>,
    member_targets: BTreeSet<Vec<u8>>,
    is_target_deleted: bool,
}

impl Loader {
    pub fn replay(&mut self, record: &LogRecord) {
        let Some(((group_type, subject), group_id)) = classify(kind_of(record)).zip(owner_of(record)) else { return };
        let exists = record.value.is_some();
        match (self.groups.get(&group_id).map(|group| group.group_type), group_type) {
            (Some(_), GroupType::Simple) => return,
            (None, _) if !exists => return,
            (Some(known), _) if known == group_type => {}
            (known, _) => {
                self.fails_up_to = self.fails_up_to.max(known.and_then(|known| fails_to_replace(known, group_type)));
                self.groups.insert(group_id.clone(), Group::new(group_type));
            }
        }
        let group = self.groups.get_mut(&group_id).expect("the group was found or created");
        if !group.accepts(subject, &record.key[size_of::<i16>()..], exists) {
            self.fails_up_to = Some(Release::V4_4);
        }
        if subject == Subject::Group && !exists {
            self.groups.remove(&group_id);
        }
    }

    /// Those that Kafka ends up with.
    pub fn groups(&self) -> impl Iterator<Item = (&str, GroupType)> {
        self.groups.iter().map(|(group_id, group)| (group_id.as_str(), group.group_type))
    }
}

const fn fails_to_replace(known: GroupType, new: GroupType) -> Option<Release> {
    match (known, new) {
        (GroupType::Simple, GroupType::Classic | GroupType::Consumer) => None,
        (GroupType::Simple, GroupType::Streams) => Some(Release::V4_2),
        _ => Some(Release::V4_4),
    }
}

impl Group {
    const fn new(group_type: GroupType) -> Self {
        Self { group_type, members: BTreeMap::new(), member_targets: BTreeSet::new(), is_target_deleted: false }
    }

    /// Kafka expects the tombstones of the parts before that of the whole.
    fn accepts(&mut self, subject: Subject, member: &[u8], exists: bool) -> bool {
        match (subject, exists) {
            (Subject::Group, false) if self.group_type != GroupType::Classic => {
                return self.members.is_empty() && self.member_targets.is_empty() && self.is_target_deleted;
            }
            (Subject::Member, false) => {
                let Some(has_left) = self.members.remove(member) else { return true };
                return has_left && !self.member_targets.contains(member);
            }
            (Subject::Target, _) => {
                self.is_target_deleted = !exists;
                return exists || self.member_targets.is_empty();
            }
            (Subject::Member, true) => _ = self.members.entry(member.to_vec()).or_default(),
            (Subject::MemberTarget, true) => _ = self.member_targets.insert(member.to_vec()),
            (Subject::MemberTarget, false) => _ = self.member_targets.remove(member),
            (Subject::CurrentAssignment, true) => _ = self.members.insert(member.to_vec(), false),
            (Subject::CurrentAssignment, false) => _ = self.members.entry(member.to_vec()).and_modify(|it| *it = true),
            (Subject::Group | Subject::Other, _) => {}
        }
        true
    }
}
