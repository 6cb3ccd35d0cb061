//! The members of a streams group, indexed so that no heartbeat or expiry has to visit them all.

use std::ops::Deref;
use std::sync::Arc;

use imbl::OrdMap;

use super::endpoints;
use crate::counts::Counts;
use crate::group::instances::Instances;
use crate::records::consumer_group::CurrentAssignment;
use crate::records::streams_group::{MemberMetadata, Role, Task, Tasks};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub metadata: MemberMetadata,
    pub target: Tasks,
    pub current: CurrentAssignment<Task>,
}

/// Dereferences to the members by id. Cloning takes constant time, and a change copies only what it touches.
///
/// Invariant: all other fields are derived from `by_id`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    by_id: OrdMap<String, Arc<Member>>,
    pub instances: Instances,
    /// The active tasks that members are assigned or are revoking.
    active: Counts<Task>,
    /// The same for all roles, each with its member's process id.
    on_processes: Counts<(Arc<str>, Task)>,
    /// The sum of [`endpoints::hash`] over all members.
    pub endpoints_hash: i64,
}

impl Deref for Members {
    type Target = OrdMap<String, Arc<Member>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Members {
    /// Whether another member must release the task before `member` can have it. The threads of a process share a state
    /// directory, so they block each other in every role.
    pub fn is_blocked(&self, member: &Member, task: &Task) -> bool {
        let own = |task: &Task| usize::from(member.current.held_since(task).is_some());
        let is_on_process =
            |task: Task| own(&task) < self.on_processes.count(&(Arc::clone(&member.metadata.process_id), task));
        (task.role == Role::Active && self.active.count(task) > own(task))
            || Role::ALL.into_iter().any(|role| is_on_process(task.with_role(role)))
    }

    /// Edits a member, which is added unless it exists.
    pub fn update(&mut self, member_id: &str, edit: impl FnOnce(&mut Member)) {
        let mut member = self.remove(member_id).map(Arc::unwrap_or_clone).unwrap_or_default();
        edit(&mut member);
        self.instances.insert(member.metadata.instance_id.as_ref(), member_id);
        self.endpoints_hash = self.endpoints_hash.wrapping_add(endpoints::hash(&member));
        for task in member.current.held() {
            self.on_processes.add(&(Arc::clone(&member.metadata.process_id), task.clone()));
            if task.role == Role::Active {
                self.active.add(task);
            }
        }
        self.by_id.insert(member_id.to_owned(), Arc::new(member));
    }

    /// As [`Members::update`]. No index depends on the target.
    pub fn set_target(&mut self, member_id: &str, target: Tasks) {
        Arc::make_mut(self.by_id.entry(member_id.to_owned()).or_default()).target = target;
    }

    pub fn remove(&mut self, member_id: &str) -> Option<Arc<Member>> {
        let member = self.by_id.remove(member_id)?;
        self.instances.remove(member.metadata.instance_id.as_ref(), member_id);
        self.endpoints_hash = self.endpoints_hash.wrapping_sub(endpoints::hash(&member));
        for task in member.current.held() {
            self.on_processes.remove(&(Arc::clone(&member.metadata.process_id), task.clone()));
            if task.role == Role::Active {
                self.active.remove(task);
            }
        }
        Some(member)
    }
}
