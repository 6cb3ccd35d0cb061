//! RemoveRaftVoter: makes a voter of the metadata quorum a learner (KIP-853).

use vltava_acl::Operation;
use vltava_metadata::controller::{ControllerError, VoterChange};
use vltava_protocol::make;
use vltava_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::refused::{ControllerTimeout, error_fields};
use crate::api::request::voter_changes::{change_voter, read_voter};

/// The request carries no timeout. This is less than clients wait by default.
const TIMEOUT_MS: i32 = 20_000;

pub const ACCESS: Access<RemoveRaftVoterRequest> =
    Access::cluster(Operation::Alter).with_denial_message().audited(changes::remove_raft_voter);

pub async fn handle(context: &RequestContext<'_>, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
    let (error_code, error_message) = error_fields(&remove(context, &request).await);
    make!(RemoveRaftVoterResponse { error_code, error_message })
}

async fn remove(context: &RequestContext<'_>, request: &RemoveRaftVoterRequest) -> Result<(), ControllerError> {
    let (node_id, directory_id) =
        read_voter(context, request.cluster_id.as_ref(), request.voter_id, request.voter_directory_id)?;
    change_voter(context, VoterChange::Remove { node_id, directory_id }, ControllerTimeout::start(TIMEOUT_MS)).await
}
