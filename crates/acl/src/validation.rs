//! Which ACLs may be created.

use crate::hosts::Hosts;
use crate::{AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};

/// Why an ACL cannot be created. Each is INVALID_REQUEST, and the messages are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    /// The wire code belongs to filters, or is unknown.
    #[error("Invalid {field} {value}")]
    Code { field: &'static str, value: &'static str },
    #[error("The only valid name for the CLUSTER resource is {CLUSTER_NAME}")]
    ClusterName,
    #[error("Invalid empty resource name")]
    EmptyName,
    #[error(
        "Could not parse principal from `{0}` (no colon is present separating the principal type from the principal \
         name)"
    )]
    Principal(String),
    #[error("Invalid CIDR notation '{0}'")]
    Cidr(String),
}

impl AclBinding {
    /// The valid ACL with these fields, given in the order and with the codes of the wire.
    pub fn from_codes(
        resource_type: i8,
        resource_name: &str,
        pattern_type: i8,
        principal: &str,
        host: &str,
        operation: i8,
        permission: i8,
    ) -> Result<Self, InvalidAcl> {
        let invalid = |field, code| {
            let value = match (field, code) {
                (_, 1) => "ANY",
                ("patternType", 2) => "MATCH",
                _ => "UNKNOWN",
            };
            InvalidAcl::Code { field, value }
        };
        let binding = Self {
            resource_type: ResourceType::from_code(resource_type).ok_or(invalid("resourceType", resource_type))?,
            pattern_type: PatternType::from_code(pattern_type).ok_or(invalid("patternType", pattern_type))?,
            resource_name: resource_name.to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: Operation::from_code(operation).ok_or(invalid("operation", operation))?,
            permission: Permission::from_code(permission).ok_or(invalid("permissionType", permission))?,
        };
        binding.validate().map(|()| binding)
    }

    /// Checks the text fields.
    pub fn validate(&self) -> Result<(), InvalidAcl> {
        if self.resource_type == ResourceType::Cluster && self.resource_name != CLUSTER_NAME {
            return Err(InvalidAcl::ClusterName);
        }
        if self.resource_name.is_empty() {
            return Err(InvalidAcl::EmptyName);
        }
        if !self.principal.contains(':') {
            return Err(InvalidAcl::Principal(self.principal.clone()));
        }
        if self.host.contains('/') && Hosts::parse(&self.host) == Hosts::Invalid {
            return Err(InvalidAcl::Cidr(self.host.clone()));
        }
        Ok(())
    }
}
