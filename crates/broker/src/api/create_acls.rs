//! CreateAcls: adds ACLs, each of which succeeds or fails alone.

use vltava_acl::{AclBinding, Operation};
use vltava_metadata::controller::security::{MAX_CHANGES_PER_REQUEST, check_acl, check_count};
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_protocol::make;
use vltava_protocol::messages::create_acls_request::AclCreation;
use vltava_protocol::messages::create_acls_response::AclCreationResult;
use vltava_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::describe_acls::check_authorizer;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::change::{ACLS_CHANGED, Change};
use crate::api::request::error_responses::{ErrorResponse, Failure};
use crate::api::request::refused::{error_fields, refuse};
use crate::api::request::security_changes::{decide, merge};

pub const ACCESS: Access<CreateAclsRequest> = Access::cluster(Operation::Alter).audited(changes);

pub async fn handle(context: &AccessContext<'_>, request: CreateAclsRequest) -> CreateAclsResponse {
    match create(context, &request.creations).await {
        Ok(results) => make!(CreateAclsResponse { results: results.iter().map(write).collect() }),
        Err(error) => request.error_response(&Failure::new(context.version, error)),
    }
}

async fn create(
    context: &AccessContext<'_>,
    creations: &[AclCreation],
) -> Result<Vec<Result<(), ControllerError>>, ControllerError> {
    check_authorizer(context)?;
    check_count(creations.len(), MAX_CHANGES_PER_REQUEST, "ACLs")?;
    let items: Vec<_> = creations.iter().map(read).collect();
    let acls: Vec<_> = items.iter().flatten().cloned().collect();
    let decided = decide(
        context,
        ControllerRequest::CreateAcls(acls.clone()),
        |response| if let ControllerResponse::CreateAcls(answer) = response { Some(answer) } else { None },
        |image, results| acls.iter().zip(results).all(|(acl, result)| result.is_err() || image.acls.contains(acl)),
    );
    Ok(merge(&items, decided.await))
}

fn changes(_: &RequestContext<'_>, request: &CreateAclsRequest, response: &CreateAclsResponse) -> Vec<Change> {
    let changes = request.creations.iter().zip(&response.results).map(|(creation, result)| {
        let description = read(creation).map_or("create an invalid ACL".to_owned(), |acl| format!("create ACL {acl}"));
        Change::new(ACLS_CHANGED, description, result.error_code)
    });
    changes.collect()
}

fn read(creation: &AclCreation) -> Result<AclBinding, ControllerError> {
    let acl = AclBinding::from_codes(
        creation.resource_type,
        &creation.resource_name,
        creation.resource_pattern_type,
        &creation.principal,
        &creation.host,
        creation.operation,
        creation.permission_type,
    );
    let acl = acl.map_err(|invalid| refuse(ErrorCode::InvalidRequest, invalid.to_string()))?;
    check_acl(&acl).map(|()| acl)
}

fn write(result: &Result<(), ControllerError>) -> AclCreationResult {
    let (error_code, error_message) = error_fields(result);
    make!(AclCreationResult { error_code, error_message })
}
