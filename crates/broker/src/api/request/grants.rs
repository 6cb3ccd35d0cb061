//! Caches a connection's last successful authorizations. A producer or consumer needs the same ones for every request.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use vltava_acl::{AclSet, Operation, Resource, ResourceType};

const MAX_GRANTS: usize = 8;

/// Longer names are not kept. No topic has one.
const MAX_NAME_BYTES: usize = 255;

/// Belongs to one connection, whose principal and address never change. Any change of the ACLs empties it.
#[derive(Default)]
pub(crate) struct Grants(Mutex<Remembered>);

#[derive(Default)]
struct Remembered {
    /// The set that allowed them. A weak reference keeps its address from being used again.
    acls: Weak<AclSet>,
    allowed: VecDeque<(Operation, ResourceType, Box<str>)>,
}

impl Grants {
    /// Calls `decide` unless `acls` have allowed the same before. Denials are not remembered.
    pub(crate) fn check<E>(
        &self,
        acls: &Arc<AclSet>,
        operation: Operation,
        resource: Resource<'_>,
        decide: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut remembered = self.0.lock();
        if !std::ptr::eq(remembered.acls.as_ptr(), Arc::as_ptr(acls)) {
            *remembered = Remembered { acls: Arc::downgrade(acls), allowed: VecDeque::new() };
        }
        let allowed = &mut remembered.allowed;
        let wanted = (operation, resource.resource_type, resource.name);
        if allowed.iter().any(|(operation, resource_type, name)| (*operation, *resource_type, &**name) == wanted) {
            return Ok(());
        }
        decide()?;
        if resource.name.len() <= MAX_NAME_BYTES {
            allowed.truncate(MAX_GRANTS - 1);
            allowed.push_front((operation, resource.resource_type, resource.name.into()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_holds_for_one_operation_one_resource_and_one_set_of_acls() {
        let grants = Grants::default();
        let mut acls = Arc::new(AclSet::default());
        let is_remembered =
            |acls: &Arc<AclSet>, operation, resource| grants.check(acls, operation, resource, || Err("denied")).is_ok();
        let topic = Resource::topic("t");
        assert!(!is_remembered(&acls, Operation::Write, topic));
        assert_eq!(grants.check(&acls, Operation::Write, topic, || Ok::<_, ()>(())), Ok(()));
        assert!(is_remembered(&acls, Operation::Write, topic));
        assert!(!is_remembered(&acls, Operation::Read, topic));
        assert!(!is_remembered(&acls, Operation::Write, Resource::topic("u")));
        assert!(!is_remembered(&acls, Operation::Write, Resource::transactional_id("t")));
        // As a metadata record changes the set.
        Arc::make_mut(&mut acls);
        assert!(!is_remembered(&acls, Operation::Write, topic));
    }
}
