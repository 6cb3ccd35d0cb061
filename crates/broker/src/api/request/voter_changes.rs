//! What AddRaftVoter and RemoveRaftVoter share.

use tokio::time::{Duration, Instant, sleep};
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse, VoterChange};
use vltava_protocol::messages::{StrBytes, Uuid, WireId as _};
use vltava_types::{BrokerId, DirectoryId, ErrorCode};

use crate::api::RequestContext;
use crate::api::request::refused::{ControllerTimeout, mismatched, refuse, unanswered};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Checks the fields that identify the cluster and the voter.
pub fn read_voter(
    context: &RequestContext<'_>,
    cluster_id: Option<&StrBytes>,
    voter_id: i32,
    directory_id: Uuid,
) -> Result<(BrokerId, DirectoryId), ControllerError> {
    let own = &context.image.cluster_id;
    if let Some(given) = cluster_id.filter(|given| given.as_str() != own.as_str()) {
        let message = format!("The given id \"{given}\" doesn't match the cluster id \"{own}\"");
        return Err(refuse(ErrorCode::InconsistentClusterId, message));
    }
    let directory_id = DirectoryId::from_wire(directory_id);
    if voter_id < 0 || directory_id.is_zero() {
        return Err(refuse(ErrorCode::InvalidRequest, "The request didn't include a valid voter."));
    }
    Ok((BrokerId(voter_id), directory_id))
}

/// Asks the controller to record the change, and waits until the quorum has committed its new voters.
pub async fn change_voter(
    context: &RequestContext<'_>,
    change: VoterChange,
    timeout: ControllerTimeout,
) -> Result<(), ControllerError> {
    // Checked here too, because an older controller cannot read the request.
    VoterChange::check_enabled(&context.image)?;
    let (node_id, should_vote) = match change {
        VoterChange::Add { node_id, .. } => (node_id, true),
        VoterChange::Remove { node_id, .. } => (node_id, false),
    };
    match timeout.call(context.broker, ControllerRequest::ChangeVoter(change)).await {
        Ok(ControllerResponse::ChangeVoter(outcome)) => outcome?,
        Ok(other) => return Err(mismatched(&other)),
        Err(_unavailable) => return Err(unanswered(ErrorCode::RequestTimedOut)),
    }
    while Instant::now() < timeout.deadline {
        let status = context.broker.controller.leader_quorum_status(timeout.deadline).await;
        if status.is_ok_and(|status| status.voters.iter().any(|voter| voter.node_id == node_id) == should_vote) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    let message = "The change is recorded, and takes effect once a majority of the new voters is running.";
    Err(refuse(ErrorCode::RequestTimedOut, message))
}
