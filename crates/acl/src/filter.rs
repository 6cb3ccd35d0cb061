//! The filters of DescribeAcls and DeleteAcls.

use crate::{AclBinding, Operation, PatternType, Permission, ResourceType, WILDCARD};

/// The wire code of ANY, in each enumeration.
const ANY: i8 = 1;
/// The wire code of the pattern type MATCH.
const MATCH: i8 = 2;

/// Selects ACLs. `None` is Kafka's ANY or null, so the default filter selects all.
///
/// Principals, hosts and operations are compared as they are: `User:*`, `*` and ALL select only themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern_type: PatternFilter,
    pub resource_name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// How a filter's resource name is compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PatternFilter {
    /// Patterns of either type with exactly this name.
    #[default]
    Any,
    /// Patterns that apply to the resource with this name: the name, its prefixes and the wildcard.
    Match,
    /// Patterns of one type with exactly this name.
    Only(PatternType),
}

/// A filter has an unknown wire code. Each is INVALID_REQUEST, and the messages are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFilter {
    #[error("Unknown patternFilter.")]
    Pattern,
    #[error("Unknown entryFilter.")]
    Entry,
}

impl AclFilter {
    /// The resource type and name that every matching ACL has, if the filter fixes both.
    #[must_use]
    pub fn only_resource(&self) -> Option<(ResourceType, &str)> {
        let is_exact = matches!(self.pattern_type, PatternFilter::Any | PatternFilter::Only(_));
        self.resource_type.zip(self.resource_name.as_deref()).filter(|_| is_exact)
    }

    /// The filter with these fields, given in the order and with the codes of the wire.
    pub fn from_codes(
        resource_type: i8,
        resource_name: Option<&str>,
        pattern_type: i8,
        principal: Option<&str>,
        host: Option<&str>,
        operation: i8,
        permission: i8,
    ) -> Result<Self, InvalidFilter> {
        Ok(Self {
            resource_type: any_or(resource_type, ResourceType::from_code).ok_or(InvalidFilter::Pattern)?,
            pattern_type: PatternFilter::from_code(pattern_type).ok_or(InvalidFilter::Pattern)?,
            resource_name: resource_name.map(str::to_owned),
            principal: principal.map(str::to_owned),
            host: host.map(str::to_owned),
            operation: any_or(operation, Operation::from_code).ok_or(InvalidFilter::Entry)?,
            permission: any_or(permission, Permission::from_code).ok_or(InvalidFilter::Entry)?,
        })
    }

    #[must_use]
    pub fn resource_type_code(&self) -> i8 {
        self.resource_type.map_or(ANY, ResourceType::code)
    }

    #[must_use]
    pub fn operation_code(&self) -> i8 {
        self.operation.map_or(ANY, Operation::code)
    }

    #[must_use]
    pub fn permission_code(&self) -> i8 {
        self.permission.map_or(ANY, Permission::code)
    }

    #[must_use]
    pub fn matches(&self, acl: &AclBinding) -> bool {
        self.resource_type.is_none_or(|wanted| wanted == acl.resource_type)
            && self.matches_pattern(acl)
            && self.principal.as_ref().is_none_or(|wanted| *wanted == acl.principal)
            && self.host.as_ref().is_none_or(|wanted| *wanted == acl.host)
            && self.operation.is_none_or(|wanted| wanted == acl.operation)
            && self.permission.is_none_or(|wanted| wanted == acl.permission)
    }

    fn matches_pattern(&self, acl: &AclBinding) -> bool {
        if matches!(self.pattern_type, PatternFilter::Only(wanted) if wanted != acl.pattern_type) {
            return false;
        }
        self.resource_name.as_ref().is_none_or(|name| match (self.pattern_type, acl.pattern_type) {
            (PatternFilter::Match, PatternType::Literal) => *name == acl.resource_name || acl.resource_name == WILDCARD,
            (PatternFilter::Match, PatternType::Prefixed) => name.starts_with(&acl.resource_name),
            (PatternFilter::Any | PatternFilter::Only(_), _) => *name == acl.resource_name,
        })
    }
}

/// The filter that selects only this ACL.
impl From<AclBinding> for AclFilter {
    fn from(acl: AclBinding) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            pattern_type: PatternFilter::Only(acl.pattern_type),
            resource_name: Some(acl.resource_name),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

impl PatternFilter {
    /// The value with this wire code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            ANY => Some(Self::Any),
            MATCH => Some(Self::Match),
            _ => PatternType::from_code(code).map(Self::Only),
        }
    }

    /// The wire code.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Any => ANY,
            Self::Match => MATCH,
            Self::Only(pattern_type) => pattern_type.code(),
        }
    }
}

/// `Some(None)` for ANY, and `None` for an unknown code.
fn any_or<T>(code: i8, from_code: fn(i8) -> Option<T>) -> Option<Option<T>> {
    if code == ANY { Some(None) } else { from_code(code).map(Some) }
}
