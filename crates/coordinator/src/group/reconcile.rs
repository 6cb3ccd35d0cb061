//! Moves a member towards its target: first it revokes, then it gets what others have released (KIP-848).
//!
//! The unit `U` is a partition in a consumer group, and a task in a streams group. `owned` is what a member reports that
//! it works on; `None` confirms nothing.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::ErrorCode;

use super::consumer::GroupError;
use crate::records::consumer_group::{CurrentAssignment, MemberState};

pub(super) const JOIN_EPOCH: i32 = 0;
pub(super) const LEAVE_EPOCH: i32 = -1;
/// A static member leaves and keeps its assignment until its session expires.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;
/// Member epoch 0 means "joining", so a group begins above it.
pub(super) const INITIAL_EPOCH: i32 = 1;

impl<U: Ord + Clone> CurrentAssignment<U> {
    /// The next assignment, if it differs from this one. `is_unreleased` tells whether another member blocks a unit.
    pub(super) fn next(
        &self,
        target_epoch: i32,
        target: &BTreeSet<U>,
        owned: Option<&BTreeSet<U>>,
        is_unreleased: impl Fn(&U) -> bool,
    ) -> Option<Self> {
        if owns_any(owned, &self.revoking) {
            return None;
        }
        let (mut assigned, revoking): (BTreeMap<U, i32>, BTreeMap<U, i32>) =
            self.assigned.clone().into_iter().partition(|(unit, _)| target.contains(unit));
        let previous_epoch = self.epoch;
        if owns_any(owned, &revoking) {
            // The member keeps its epoch, so it can still commit the offsets of what it revokes.
            let state = MemberState::UnrevokedPartitions;
            return Some(Self { epoch: self.epoch, previous_epoch, state, assigned, revoking });
        }
        let (unreleased, granted): (Vec<&U>, Vec<&U>) =
            target.iter().filter(|unit| !assigned.contains_key(unit)).partition(|unit| is_unreleased(unit));
        assigned.extend(granted.into_iter().map(|unit| (unit.clone(), target_epoch)));
        let state = if unreleased.is_empty() { MemberState::Stable } else { MemberState::UnreleasedPartitions };
        let has_changed = target_epoch != self.epoch || state != self.state || assigned != self.assigned;
        has_changed.then(|| Self { epoch: target_epoch, previous_epoch, state, assigned, revoking: BTreeMap::new() })
    }

    pub(super) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    pub(super) const fn is_away(&self) -> bool {
        self.epoch == STATIC_LEAVE_EPOCH
    }

    /// Whether the next step is the member's own. One that is away matters only if it holds what another should get.
    pub(super) fn is_lagging(&self, group_epoch: i32, target: &BTreeSet<U>) -> bool {
        if self.is_away() { self.held().any(|unit| !target.contains(unit)) } else { self.epoch != group_epoch }
    }

    /// Whether the member has yet to confirm its last revocation.
    pub(super) fn awaits_revocation(&self, owned: Option<&BTreeSet<U>>) -> bool {
        owns_any(owned, &self.revoking)
    }

    /// What the member may be working on.
    pub(super) fn held(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The member epoch at which a held unit was assigned.
    pub(super) fn held_since(&self, unit: &U) -> Option<i32> {
        self.assigned.get(unit).or_else(|| self.revoking.get(unit)).copied()
    }

    /// The assignment of a static member that has left and will return.
    pub(super) fn while_away(&self) -> Self {
        let assigned = self.assigned.keys().map(|unit| (unit.clone(), JOIN_EPOCH)).collect();
        Self { epoch: STATIC_LEAVE_EPOCH, assigned, revoking: BTreeMap::new(), ..*self }
    }

    /// The previous epoch means a lost response. It is accepted if the member claims only what is assigned to it.
    pub(super) fn check_epoch(
        &self,
        group_type: &str,
        epoch: i32,
        owned: Option<&BTreeSet<U>>,
    ) -> Result<(), GroupError> {
        let is_assigned = |owned: &BTreeSet<U>| owned.iter().all(|unit| self.assigned.contains_key(unit));
        let is_previous = epoch == self.previous_epoch && epoch < self.epoch;
        if epoch == self.epoch || (is_previous && owned.is_some_and(is_assigned)) {
            return Ok(());
        }
        let relation = if epoch < self.epoch { "smaller" } else { "greater" };
        let message = format!(
            "The {group_type} group member has a {relation} member epoch ({epoch}) than the one known by the group \
             coordinator ({}). The member must abandon all its partitions and rejoin.",
            self.epoch
        );
        Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
    }
}

fn owns_any<U: Ord>(owned: Option<&BTreeSet<U>>, units: &BTreeMap<U, i32>) -> bool {
    units.keys().any(|unit| owned.is_none_or(|owned| owned.contains(unit)))
}
