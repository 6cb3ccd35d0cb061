//! The requests to the balancer, which arrive in a tagged field of IncrementalAlterConfigs. They need the rights of
//! ListPartitionReassignments and AlterPartitionReassignments.

use tokio::time::{Duration, Instant};
use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::balancer::{BALANCER, Preview, Request, Status};
use vltava_admin_messages::rpc::Failure;
use vltava_metadata::balancer::BalancerReply;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_metadata::features::BALANCER_VERSION;
use vltava_protocol::messages::TaggedFields;

use crate::api::extensions::mirrors::audit_result;
use crate::api::request::access::AccessContext;

pub const READ_PERMISSION: (Operation, ResourceType) = (Operation::Describe, ResourceType::Cluster);

/// Decoded JSON is many times larger.
const MAX_REQUEST_BYTES: usize = 64 << 10;

const TIMEOUT: Duration = Duration::from_secs(5);

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    match respond(context, fields).await {
        Ok(BalancerReply::Status(status)) => BALANCER.encode(&Ok::<_, Failure>(Status::from(status))),
        Ok(BalancerReply::Preview(preview)) => BALANCER.encode(&Ok::<_, Failure>(Preview::from(preview))),
        Err(failure) => BALANCER.encode(&Err::<(), _>(failure)),
    }
}

async fn respond(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<BalancerReply, Failure> {
    if fields.iter().any(|field| field.data().len() > MAX_REQUEST_BYTES) {
        return Err(Failure::new(format!("the request exceeds {MAX_REQUEST_BYTES} bytes; name fewer topics")));
    }
    let request: Request = BALANCER.decode(fields)?;
    let needed = if request.is_read_only() { Operation::Describe } else { Operation::Alter };
    let denied = |_| Failure::denied(context.principal.as_str(), needed);
    context.authorize(needed, Resource::CLUSTER).map_err(denied)?;
    if BALANCER_VERSION.level(&context.broker.controller.images().borrow()) < 1 {
        return Err(BALANCER.unsupported());
    }
    let description = (!request.is_read_only()).then(|| format!("balancer: {:.1000}", format!("{request:?}")));
    let response =
        context.broker.controller.call(ControllerRequest::Balancer(request.into()), Instant::now() + TIMEOUT);
    let result = match response.await {
        Ok(ControllerResponse::Balancer(result)) => result.map_err(|refused| Failure::new(refused.message)),
        Ok(_) => Err(Failure::malformed()),
        Err(unavailable) => Err(Failure::retriable(unavailable.to_string())),
    };
    if let Some(description) = description {
        audit_result(context, description, &result);
    }
    result
}
