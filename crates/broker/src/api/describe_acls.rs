//! DescribeAcls: the ACLs that a filter selects, grouped by resource pattern.

use vltava_acl::{AclBinding, AclFilter, Operation};
use vltava_metadata::controller::ControllerError;
use vltava_protocol::make;
use vltava_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use vltava_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use vltava_types::ErrorCode;

use crate::api::request::access::{Access, AccessContext};
use crate::api::request::refused::{error_fields, refuse};

pub const ACCESS: Access<DescribeAclsRequest> = Access::cluster(Operation::Describe);

pub async fn handle(context: &AccessContext<'_>, request: DescribeAclsRequest) -> DescribeAclsResponse {
    respond(describe(context, &request))
}

/// Without an authorizer, ACLs would protect nothing.
pub fn check_authorizer(context: &AccessContext<'_>) -> Result<(), ControllerError> {
    if context.broker.authorizer.is_some() {
        return Ok(());
    }
    Err(refuse(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker"))
}

fn respond(outcome: Result<Vec<DescribeAclsResource>, ControllerError>) -> DescribeAclsResponse {
    let (error_code, error_message) = error_fields(&outcome);
    make!(DescribeAclsResponse { error_code, error_message, resources: outcome.unwrap_or_default() })
}

fn describe(
    context: &AccessContext<'_>,
    request: &DescribeAclsRequest,
) -> Result<Vec<DescribeAclsResource>, ControllerError> {
    check_authorizer(context)?;
    let filter = AclFilter::from_codes(
        request.resource_type_filter,
        request.resource_name_filter.as_deref(),
        request.pattern_type_filter,
        request.principal_filter.as_deref(),
        request.host_filter.as_deref(),
        request.operation,
        request.permission_type,
    );
    // As in Kafka, a filter with an unknown code matches nothing.
    let Ok(filter) = filter else { return Ok(vec![]) };
    let acls: Vec<_> = context.image.acls.matching(&filter).collect();
    Ok(acls.chunk_by(|left, right| has_same_pattern(left, right)).map(write).collect())
}

fn has_same_pattern(left: &AclBinding, right: &AclBinding) -> bool {
    (left.resource_type, left.pattern_type, &left.resource_name)
        == (right.resource_type, right.pattern_type, &right.resource_name)
}

/// `acls` are those of one pattern, and not empty.
fn write(acls: &[&AclBinding]) -> DescribeAclsResource {
    let descriptions = acls.iter().map(|acl| {
        make!(AclDescription {
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        })
    });
    make!(DescribeAclsResource {
        resource_type: acls[0].resource_type.code(),
        resource_name: acls[0].resource_name.as_str().into(),
        pattern_type: acls[0].pattern_type.code(),
        acls: descriptions.collect(),
    })
}
