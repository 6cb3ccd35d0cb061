//! AddRaftVoter: makes a learner a voter of the metadata quorum (KIP-853).

use vltava_acl::Operation;
use vltava_metadata::controller::{ControllerError, VoterChange};
use vltava_protocol::make;
use vltava_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::refused::{ControllerTimeout, error_fields, refuse};
use crate::api::request::voter_changes::{change_voter, read_voter};

/// Keeps the forwarded request small.
const MAX_LISTENERS: usize = 100;

pub const ACCESS: Access<AddRaftVoterRequest> =
    Access::cluster(Operation::Alter).with_denial_message().audited(changes::add_raft_voter);

/// Always responds after the commit, which also satisfies a client that unsets `ack_when_committed`.
pub async fn handle(context: &RequestContext<'_>, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
    let (error_code, error_message) = error_fields(&add(context, &request).await);
    make!(AddRaftVoterResponse { error_code, error_message })
}

async fn add(context: &RequestContext<'_>, request: &AddRaftVoterRequest) -> Result<(), ControllerError> {
    let (node_id, directory_id) =
        read_voter(context, request.cluster_id.as_ref(), request.voter_id, request.voter_directory_id)?;
    if !(1..=MAX_LISTENERS).contains(&request.listeners.len()) {
        let message = format!("The request must name between 1 and {MAX_LISTENERS} listeners of the voter.");
        return Err(refuse(ErrorCode::InvalidRequest, message));
    }
    let ports = request.listeners.iter().map(|listener| listener.port).collect();
    change_voter(
        context,
        VoterChange::Add { node_id, directory_id, ports },
        ControllerTimeout::start(request.timeout_ms),
    )
    .await
}
