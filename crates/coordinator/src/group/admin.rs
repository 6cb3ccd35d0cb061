//! DescribeGroups, ListGroups and DeleteGroups.

use std::collections::BTreeSet;

use vltava_protocol::make;
use vltava_protocol::messages::delete_groups_response::DeletableGroupResult;
use vltava_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_types::ErrorCode;

use super::classic::{ClassicGroup, GroupState};
use super::rebalance::answer;
use super::{Decision, GroupCompletion, GroupCoordinator, GroupResponse};
use crate::core::Token;
use crate::records::GroupRecord;

/// The state of a group that does not exist.
const DEAD: &str = "Dead";

/// A group type.
const CLASSIC: &str = "classic";

impl GroupCoordinator {
    pub(super) fn describe_groups(&self, token: Token, version: i16, group_ids: &[String]) -> Decision {
        let groups = group_ids.iter().map(|group_id| self.describe_group(version, group_id));
        answer(token, GroupResponse::DescribeGroups(groups.collect()))
    }

    fn describe_group(&self, version: i16, group_id: &str) -> DescribedGroup {
        let has_other_type = self.epoch_group(group_id).is_some() || self.shares.contains(group_id);
        let reason = if has_other_type { "is not a classic group" } else { "not found" };
        match self.live.get(group_id) {
            Some(group) => describe_live(group),
            None if self.exists(group_id) && !has_other_type => {
                make!(DescribedGroup { group_id: group_id.into(), group_state: GroupState::Empty.name().into() })
            }
            None if version >= 6 => make!(DescribedGroup {
                group_id: group_id.into(),
                group_state: DEAD.into(),
                error_code: ErrorCode::GroupIdNotFound.code(),
                error_message: Some(format!("Group {group_id} {reason}.").into()),
            }),
            // Older versions report a missing group only by its state.
            None => make!(DescribedGroup { group_id: group_id.into(), group_state: DEAD.into() }),
        }
    }

    pub(super) fn list_groups(&self, token: Token, states_filter: &[String], types_filter: &[String]) -> Decision {
        let states: BTreeSet<String> = states_filter.iter().map(|state| state.trim().to_lowercase()).collect();
        let known = self.live.keys().chain(self.replicated.groups.keys()).chain(self.replicated.offsets.keys());
        let known = known.chain(self.pending_offsets.iter().map(|((group_id, ..), _)| group_id));
        let known: BTreeSet<&String> =
            known.chain(self.consumers.ids()).chain(self.streams.ids()).chain(&self.emptied).collect();
        let groups =
            known.into_iter().map(|group_id| self.listed_group(group_id)).chain(self.shares.listed()).filter(|group| {
                (states.is_empty() || states.contains(&group.group_state.to_lowercase()))
                    && (types_filter.is_empty()
                        || types_filter.iter().any(|name| name.eq_ignore_ascii_case(&group.group_type)))
            });
        answer(token, GroupResponse::ListGroups(groups.collect()))
    }

    fn listed_group(&self, group_id: &str) -> ListedGroup {
        let (group_type, state, protocol_type) = match (self.live.get(group_id), self.epoch_group(group_id)) {
            (Some(group), _) => (CLASSIC, group.state.name(), group.protocol_type.as_deref().unwrap_or_default()),
            (None, Some(group)) => (group.type_name(), group.state_name(), group.type_name()),
            (None, None) => (CLASSIC, GroupState::Empty.name(), ""),
        };
        make!(ListedGroup {
            group_id: group_id.into(),
            protocol_type: protocol_type.into(),
            group_state: state.into(),
            group_type: group_type.into(),
        })
    }

    /// All groups of one request are deleted by one decision.
    pub(super) fn delete_groups(&mut self, token: Token, group_ids: Vec<String>) -> Decision {
        let mut records = Vec::new();
        let mut results = Vec::new();
        for group_id in group_ids.into_iter().collect::<BTreeSet<_>>() {
            let error = match self.live.get(&group_id) {
                Some(group) if group.state != GroupState::Empty => ErrorCode::NonEmptyGroup,
                _ if self.epoch_group(&group_id).is_some_and(|group| !group.is_empty()) => ErrorCode::NonEmptyGroup,
                _ if !self.exists(&group_id) => ErrorCode::GroupIdNotFound,
                _ if self.shares.contains(&group_id) => self.shares.delete(&group_id, &mut records),
                _ => {
                    records.extend(self.all_offset_tombstones(&group_id));
                    records.extend(self.consumers.tombstones(&group_id));
                    records.extend(self.streams.tombstones(&group_id));
                    records.push(GroupRecord::GroupMetadata { group_id: group_id.clone(), value: None }.encode());
                    ErrorCode::None
                }
            };
            results.push(make!(DeletableGroupResult { group_id: group_id.into(), error_code: error.code() }));
        }
        let completion = Some(GroupCompletion::Answer(token, GroupResponse::DeleteGroups(results)));
        Decision { records, completion, ..Decision::nothing() }
    }
}

fn describe_live(group: &ClassicGroup) -> DescribedGroup {
    // Subscriptions are settled only in a stable group.
    let protocol = group.protocol_name.as_deref().filter(|_| group.state == GroupState::Stable);
    let members = group.members.values().map(|member| {
        make!(DescribedGroupMember {
            member_id: member.member_id.as_str().into(),
            group_instance_id: member.group_instance_id.as_deref().map(Into::into),
            client_id: member.client_id.as_str().into(),
            client_host: member.client_host.as_str().into(),
            member_metadata: protocol.map(|protocol| member.metadata(Some(protocol))).unwrap_or_default(),
            member_assignment: member.assignment.clone(),
        })
    });
    make!(DescribedGroup {
        group_id: group.group_id.as_str().into(),
        group_state: group.state.name().into(),
        protocol_type: group.protocol_type.as_deref().unwrap_or_default().into(),
        protocol_data: protocol.unwrap_or_default().into(),
        members: members.collect(),
    })
}
