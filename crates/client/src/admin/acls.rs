//! Access control lists.

use vltava_acl::{AclBinding, AclFilter, Operation, PatternType, Permission, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::create_acls_request::AclCreation;
use vltava_protocol::messages::delete_acls_request::DeleteAclsFilter;
use vltava_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, StrBytes};
use vltava_types::ErrorCode;

use super::{Admin, AdminError, ApiError, To, check_error};
use crate::ClientError;

const ACLS_VERSION: i16 = 3;

impl Admin {
    /// The ACLs that a filter selects, sorted.
    pub async fn describe_acls(&mut self, filter: &AclFilter) -> Result<Vec<AclBinding>, AdminError> {
        let request = make!(DescribeAclsRequest {
            resource_type_filter: filter.resource_type_code(),
            resource_name_filter: filter.resource_name.as_deref().map(Into::into),
            pattern_type_filter: filter.pattern_type.code(),
            principal_filter: filter.principal.as_deref().map(Into::into),
            host_filter: filter.host.as_deref().map(Into::into),
            operation: filter.operation_code(),
            permission_type: filter.permission_code(),
        });
        let response = self.call(To::Any, ACLS_VERSION, &request, |response| check_error!(response)).await?;
        let mut acls = vec![];
        for resource in &response.resources {
            for acl in &resource.acls {
                let codes = [resource.resource_type, resource.pattern_type, acl.operation, acl.permission_type];
                acls.push(binding(codes, [&resource.resource_name, &acl.principal, &acl.host])?);
            }
        }
        acls.sort();
        Ok(acls)
    }

    /// Creates ACLs, and returns one result for each. Creating an existing ACL succeeds.
    pub async fn create_acls(&mut self, acls: &[AclBinding]) -> Result<Vec<Result<(), ApiError>>, AdminError> {
        let creations = acls.iter().map(|acl| {
            make!(AclCreation {
                resource_type: acl.resource_type.code(),
                resource_name: acl.resource_name.as_str().into(),
                resource_pattern_type: acl.pattern_type.code(),
                principal: acl.principal.as_str().into(),
                host: acl.host.as_str().into(),
                operation: acl.operation.code(),
                permission_type: acl.permission.code(),
            })
        });
        let request = make!(CreateAclsRequest { creations: creations.collect() });
        let results = self.call(To::Any, ACLS_VERSION, &request, |_| Ok(())).await?.results;
        if results.len() != acls.len() {
            return Err(ClientError::Incomplete.into());
        }
        Ok(results.iter().map(|result| check_error!(result)).collect())
    }

    /// Deletes the ACLs that the filters select. Returns what each filter deleted.
    pub async fn delete_acls(
        &mut self,
        filters: &[AclFilter],
    ) -> Result<Vec<Result<Vec<AclBinding>, ApiError>>, AdminError> {
        let written = filters.iter().map(|filter| {
            make!(DeleteAclsFilter {
                resource_type_filter: filter.resource_type_code(),
                resource_name_filter: filter.resource_name.as_deref().map(Into::into),
                pattern_type_filter: filter.pattern_type.code(),
                principal_filter: filter.principal.as_deref().map(Into::into),
                host_filter: filter.host.as_deref().map(Into::into),
                operation: filter.operation_code(),
                permission_type: filter.permission_code(),
            })
        });
        let request = make!(DeleteAclsRequest { filters: written.collect() });
        let results = self.call(To::Any, ACLS_VERSION, &request, |_| Ok(())).await?.filter_results;
        if results.len() != filters.len() {
            return Err(ClientError::Incomplete.into());
        }
        let deleted = results.iter().map(|result| {
            check_error!(result)?;
            let acls = result.matching_acls.iter().map(|acl| {
                check_error!(acl)?;
                let codes = [acl.resource_type, acl.pattern_type, acl.operation, acl.permission_type];
                binding(codes, [&acl.resource_name, &acl.principal, &acl.host])
            });
            acls.collect()
        });
        Ok(deleted.collect())
    }
}

/// Does not validate the names: another broker may hold ACLs that ours would refuse.
fn binding(
    [resource_type, pattern_type, operation, permission]: [i8; 4],
    [resource_name, principal, host]: [&StrBytes; 3],
) -> Result<AclBinding, ApiError> {
    let unknown = || ApiError {
        code: ErrorCode::UnsupportedVersion,
        message: Some(format!("an ACL of {principal} on {resource_name} has a code that this client does not know")),
    };
    Ok(AclBinding {
        resource_type: ResourceType::from_code(resource_type).ok_or_else(unknown)?,
        pattern_type: PatternType::from_code(pattern_type).ok_or_else(unknown)?,
        resource_name: resource_name.to_string(),
        principal: principal.to_string(),
        host: host.to_string(),
        operation: Operation::from_code(operation).ok_or_else(unknown)?,
        permission: Permission::from_code(permission).ok_or_else(unknown)?,
    })
}
