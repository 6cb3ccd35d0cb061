//! The static members of a consumer group or a streams group (KIP-345).

use imbl::OrdSet;
use vltava_types::ErrorCode;

use super::consumer::GroupError;

/// Pairs of instance id and member id. While a log loads, an instance id may have several members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Instances(OrdSet<(String, String)>);

impl Instances {
    pub fn insert(&mut self, instance_id: Option<&String>, member_id: &str) {
        if let Some(instance_id) = instance_id {
            self.0.insert((instance_id.clone(), member_id.to_owned()));
        }
    }

    pub fn remove(&mut self, instance_id: Option<&String>, member_id: &str) {
        if let Some(instance_id) = instance_id {
            self.0.remove(&(instance_id.clone(), member_id.to_owned()));
        }
    }

    /// The id of the member that holds an instance id.
    pub fn holder(&self, instance_id: Option<&str>) -> Option<&String> {
        let instance_id = instance_id?;
        let first = self.0.get_next(&(instance_id.to_owned(), String::new()));
        first.filter(|(instance, _)| instance == instance_id).map(|(_, member_id)| member_id)
    }

    /// Identifies the sender of a request, and fences it if its instance id has passed to another member. `member` is the
    /// member with its member id.
    pub fn sender<M>(
        &self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        member: Option<M>,
    ) -> Result<M, GroupError> {
        let Some(instance) = instance_id else {
            return member.ok_or_else(|| {
                let message = format!("Member {member_id} is not a member of group {group_id}.");
                GroupError::new(ErrorCode::UnknownMemberId, message)
            });
        };
        let is_holder = self.0.contains(&(instance.to_owned(), member_id.to_owned()));
        member.filter(|_| is_holder).ok_or_else(|| match self.holder(instance_id) {
            None => GroupError::new(ErrorCode::UnknownMemberId, format!("Instance id {instance} is unknown.")),
            Some(holder) => GroupError::new(
                ErrorCode::FencedInstanceId,
                format!("Static member {member_id} with instance id {instance} was fenced by member {holder}."),
            ),
        })
    }

    /// Fails if another member holds the instance id and `has_left` is false for its id.
    pub fn check_released(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        has_left: impl FnOnce(&str) -> bool,
    ) -> Result<(), GroupError> {
        let Some((holder_id, instance_id)) = self.holder(instance_id).zip(instance_id) else { return Ok(()) };
        if holder_id == member_id || has_left(holder_id) {
            return Ok(());
        }
        let message = format!(
            "Static member {member_id} with instance id {instance_id} cannot join the group because the instance id \
             is owned by {holder_id} member."
        );
        Err(GroupError::new(ErrorCode::UnreleasedInstanceId, message))
    }
}
