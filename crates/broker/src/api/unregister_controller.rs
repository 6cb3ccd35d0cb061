//! UnregisterController: completes the retirement of a node that has only the controller role.
//!
//! Such a node has no registration apart from its membership in the quorum, and the quorum's leader drops an observer
//! that has stopped. So the request waits for that, and otherwise names what keeps the node a member.

use tokio::time::{Duration, Instant, sleep};
use vltava_acl::Operation;
use vltava_metadata::controller::ControllerError;
use vltava_protocol::make;
use vltava_protocol::messages::{
    CONTROLLER_ID_NOT_REGISTERED, UnregisterControllerRequest, UnregisterControllerResponse,
};
use vltava_types::{BrokerId, ErrorCode};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::refused::{error_fields, refuse, unanswered};
use crate::controller::ReplicaStatus;

/// The leader needs about half of this to drop an observer. Clients wait longer by default.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);

/// An election takes less than this.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub const ACCESS: Access<UnregisterControllerRequest> =
    Access::cluster(Operation::Alter).with_denial_message().audited(changes::unregister_controller);

pub async fn handle(
    context: &RequestContext<'_>,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let id = BrokerId(request.controller_id);
    let is_broker = context.image.broker(id).is_some();
    let hint = match is_observer(context, id).await {
        Ok(true) if !is_broker => return respond(&wait_until_dropped(context, id).await),
        Ok(_) if is_broker => " It is a broker: use kafka-cluster unregister.",
        Ok(_) => "",
        Err(error) => return respond(&Err(error)),
    };
    make!(UnregisterControllerResponse {
        error_code: CONTROLLER_ID_NOT_REGISTERED,
        error_message: Some(format!("Controller ID {id} is not currently registered.{hint}").into()),
    })
}

/// Fails for a voter.
async fn is_observer(context: &RequestContext<'_>, id: BrokerId) -> Result<bool, ControllerError> {
    let status = context.broker.controller.leader_quorum_status(Instant::now() + STATUS_TIMEOUT).await;
    let status = status.map_err(|_unavailable| unanswered(ErrorCode::RequestTimedOut))?;
    let is_among = |members: &[ReplicaStatus]| members.iter().any(|member| member.node_id == id);
    if status.leader == Some(id) {
        return Err(refuse(ErrorCode::InvalidRequest, "Controller cannot unregister itself while it is active."));
    }
    if is_among(&status.voters) {
        let message =
            format!("Controller {id} is a voter. Remove it with kafka-metadata-quorum remove-controller first.");
        return Err(refuse(ErrorCode::InvalidRequest, message));
    }
    Ok(is_among(&status.observers))
}

async fn wait_until_dropped(context: &RequestContext<'_>, id: BrokerId) -> Result<(), ControllerError> {
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        if !is_observer(context, id).await? {
            return Ok(());
        }
    }
    let message = format!("Controller {id} is still running as an observer. Stop it, and it leaves the quorum.");
    Err(refuse(ErrorCode::InvalidRequest, message))
}

fn respond(outcome: &Result<(), ControllerError>) -> UnregisterControllerResponse {
    let (error_code, error_message) = error_fields(outcome);
    make!(UnregisterControllerResponse { error_code, error_message })
}
