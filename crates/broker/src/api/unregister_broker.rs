//! UnregisterBroker: removes the registration of a decommissioned broker.

use tokio::time::Instant;
use vltava_acl::Operation;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_protocol::make;
use vltava_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use vltava_types::{BrokerId, ErrorCode};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::refused::{error_fields, mismatched, unanswered};

pub const ACCESS: Access<UnregisterBrokerRequest> =
    Access::cluster(Operation::Alter).with_denial_message().audited(changes::unregister_broker);

pub async fn handle(context: &RequestContext<'_>, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let deadline = Instant::now() + context.broker.config.network.request_timeout;
    let asked = ControllerRequest::UnregisterBroker { broker_id: BrokerId(request.broker_id) };
    let outcome = match context.broker.controller.call(asked, deadline).await {
        Ok(ControllerResponse::UnregisterBroker(outcome)) => outcome,
        Ok(other) => Err(mismatched(&other)),
        Err(_unavailable) => Err(unanswered(ErrorCode::RequestTimedOut)),
    };
    let (error_code, error_message) = error_fields(&outcome);
    make!(UnregisterBrokerResponse { error_code, error_message })
}
