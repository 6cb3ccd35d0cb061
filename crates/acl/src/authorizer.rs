//! The decisions of Kafka's StandardAuthorizer (KIP-801).

use std::collections::BTreeSet;
use std::fmt;

use crate::{AclBinding, AclSet, CLUSTER_NAME, Operation, PatternType, Permission, Requester, Resource, ResourceType};

/// The settings of the authorizer, and the decisions that follow from them and a set of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`: principals that may do everything.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`: whether a resource that no ACL applies to is open to everyone.
    pub allow_everyone_if_no_acl_found: bool,
}

/// The rule that decided, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    SuperUser,
    DeniedBy(&'a AclBinding),
    AllowedBy(&'a AclBinding),
    /// The resource has ACLs, and none of them allows the operation to the requester.
    NoMatchingAcl,
    /// The resource has no ACLs, so `allow.everyone.if.no.acl.found` decides.
    NoAclFound {
        allowed: bool,
    },
}

impl Authorizer {
    /// Decides one operation on one resource. Allocates nothing.
    #[must_use]
    pub fn decide<'a>(
        &self,
        acls: &'a AclSet,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision<'a> {
        if self.super_users.contains(requester.principal) {
            return Decision::SuperUser;
        }
        let mut decision = Decision::NoAclFound { allowed: self.allow_everyone_if_no_acl_found };
        for pattern in acls.patterns_for(resource).filter(|pattern| !pattern.is_empty()) {
            if matches!(decision, Decision::NoAclFound { .. }) {
                decision = Decision::NoMatchingAcl;
            }
            for acl in pattern.acls_for(requester) {
                match acl.permission {
                    Permission::Deny if names(acl, operation) => return Decision::DeniedBy(acl),
                    Permission::Allow if names(acl, operation) || implies(acl.operation, operation) => {
                        decision = Decision::AllowedBy(acl);
                    }
                    Permission::Deny | Permission::Allow => {}
                }
            }
        }
        decision
    }

    /// Whether the operation is allowed on at least one resource of the type, existing or not (KIP-679).
    ///
    /// Visits every pattern of the type. As in Kafka, an operation that is only implied does not count.
    #[must_use]
    pub fn allows_any(
        &self,
        acls: &AclSet,
        requester: Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        // Kafka probes this name to account for super users and `allow.everyone.if.no.acl.found`.
        if self.decide(acls, requester, operation, Resource { resource_type, name: "hardcode" }).is_allowed() {
            return true;
        }
        let is_overridden = |allow: &AclBinding| {
            let patterns = acls.patterns_for(Resource { resource_type, name: &allow.resource_name });
            let mut applying = patterns.flat_map(|pattern| pattern.acls_for(requester));
            applying.any(|acl| acl.permission == Permission::Deny && names(acl, operation) && covers(acl, allow))
        };
        let mut applying = acls.patterns(resource_type).flat_map(|pattern| pattern.acls_for(requester));
        applying.any(|acl| acl.permission == Permission::Allow && names(acl, operation) && !is_overridden(acl))
    }

    /// The operations allowed on a resource, as [`Operation::bit_field`].
    #[must_use]
    pub fn authorized_operations(&self, acls: &AclSet, requester: Requester<'_>, resource: Resource<'_>) -> i32 {
        let operations = resource.resource_type.operations().iter().copied();
        Operation::bit_field(operations.filter(|each| self.decide(acls, requester, *each, resource).is_allowed()))
    }
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Self = Self { resource_type: ResourceType::Cluster, name: CLUSTER_NAME };

    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Topic, name }
    }

    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self { resource_type: ResourceType::Group, name }
    }

    #[must_use]
    pub const fn transactional_id(name: &'a str) -> Self {
        Self { resource_type: ResourceType::TransactionalId, name }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.resource_type, self.name)
    }
}

impl Decision<'_> {
    #[must_use]
    pub const fn is_allowed(self) -> bool {
        matches!(self, Self::SuperUser | Self::AllowedBy(_) | Self::NoAclFound { allowed: true })
    }
}

/// The reason, as a phrase.
impl fmt::Display for Decision<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => formatter.write_str("the principal is in super.users"),
            Self::DeniedBy(acl) | Self::AllowedBy(acl) => write!(formatter, "the ACL {acl}"),
            Self::NoMatchingAcl => formatter.write_str("none of the resource's ACLs allows it"),
            Self::NoAclFound { allowed } => {
                write!(formatter, "the resource has no ACLs, and allow.everyone.if.no.acl.found is {allowed}")
            }
        }
    }
}

fn names(acl: &AclBinding, operation: Operation) -> bool {
    acl.operation == operation || acl.operation == Operation::All
}

/// Whether allowing one operation allows the other. Denying one implies nothing.
const fn implies(allowed: Operation, operation: Operation) -> bool {
    use Operation::*;
    matches!((allowed, operation), (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs))
}

/// Whether `deny`, which applies to the name in `allow`, applies to every resource that `allow` does.
fn covers(deny: &AclBinding, allow: &AclBinding) -> bool {
    let is_wildcard =
        |acl: &AclBinding| acl.pattern_type == PatternType::Literal && acl.resource_name == crate::WILDCARD;
    if is_wildcard(deny) || is_wildcard(allow) {
        return is_wildcard(deny);
    }
    deny.pattern_type == PatternType::Prefixed || allow.pattern_type == PatternType::Literal
}
