//! DeleteAcls: deletes the ACLs that filters select, and lists them.

use vltava_acl::{AclBinding, AclFilter, Operation};
use vltava_metadata::controller::security::{MAX_FILTERS_PER_REQUEST, check_count};
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_protocol::make;
use vltava_protocol::messages::delete_acls_request::DeleteAclsFilter;
use vltava_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use vltava_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::describe_acls::check_authorizer;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::change::{ACLS_CHANGED, Change};
use crate::api::request::error_responses::{ErrorResponse, Failure};
use crate::api::request::refused::{error_fields, refuse};
use crate::api::request::security_changes::{decide, merge};

type Deleted = Result<Vec<AclBinding>, ControllerError>;

pub const ACCESS: Access<DeleteAclsRequest> = Access::cluster(Operation::Alter).audited(changes);

pub async fn handle(context: &AccessContext<'_>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    match delete(context, &request.filters).await {
        Ok(results) => make!(DeleteAclsResponse { filter_results: results.iter().map(write).collect() }),
        Err(error) => request.error_response(&Failure::new(context.version, error)),
    }
}

async fn delete(context: &AccessContext<'_>, filters: &[DeleteAclsFilter]) -> Result<Vec<Deleted>, ControllerError> {
    check_authorizer(context)?;
    check_count(filters.len(), MAX_FILTERS_PER_REQUEST, "filters")?;
    let items: Vec<_> = filters.iter().map(read).collect();
    let decided = decide(
        context,
        ControllerRequest::DeleteAcls(items.iter().flatten().cloned().collect()),
        |response| if let ControllerResponse::DeleteAcls(answer) = response { Some(answer) } else { None },
        |image, deleted| deleted.iter().flatten().all(|acl| !image.acls.contains(acl)),
    );
    Ok(merge(&items, decided.await.map(|deleted| deleted.into_iter().map(Ok).collect())))
}

/// Each deleted ACL, and each filter that failed.
fn changes(_: &RequestContext<'_>, request: &DeleteAclsRequest, response: &DeleteAclsResponse) -> Vec<Change> {
    let mut changes = vec![];
    for (filter, result) in request.filters.iter().zip(&response.filter_results) {
        let error_code = result.error_code;
        if error_code != ErrorCode::None.code() {
            let filter = read(filter).map_or("an invalid filter".to_owned(), |filter| format!("{filter:?}"));
            changes.push(Change::new(ACLS_CHANGED, format!("delete the ACLs of {filter}"), error_code));
        }
        let deleted = result.matching_acls.iter().flat_map(|acl| {
            let DeleteAclsMatchingAcl { resource_type, resource_name, pattern_type, principal, host, .. } = acl;
            let operation = acl.operation;
            let permission = acl.permission_type;
            AclBinding::from_codes(*resource_type, resource_name, *pattern_type, principal, host, operation, permission)
        });
        changes.extend(deleted.map(|acl| Change::new(ACLS_CHANGED, format!("delete ACL {acl}"), error_code)));
    }
    changes
}

fn read(filter: &DeleteAclsFilter) -> Result<AclFilter, ControllerError> {
    let filter = AclFilter::from_codes(
        filter.resource_type_filter,
        filter.resource_name_filter.as_deref(),
        filter.pattern_type_filter,
        filter.principal_filter.as_deref(),
        filter.host_filter.as_deref(),
        filter.operation,
        filter.permission_type,
    );
    filter.map_err(|invalid| refuse(ErrorCode::InvalidRequest, invalid.to_string()))
}

fn write(result: &Deleted) -> DeleteAclsFilterResult {
    let (error_code, error_message) = error_fields(result);
    let matching = result.iter().flatten().map(|acl| {
        make!(DeleteAclsMatchingAcl {
            error_message: None,
            resource_type: acl.resource_type.code(),
            resource_name: acl.resource_name.as_str().into(),
            pattern_type: acl.pattern_type.code(),
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        })
    });
    make!(DeleteAclsFilterResult { error_code, error_message, matching_acls: matching.collect() })
}
