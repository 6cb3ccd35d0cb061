//! Changes to the voters of the metadata quorum (KIP-853).

use vltava_protocol::make;
use vltava_protocol::messages::add_raft_voter_request::Listener;
use vltava_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest, WireId as _};
use vltava_types::DirectoryId;

use super::{Admin, AdminError, To, check_error};

const ADD_RAFT_VOTER_VERSION: i16 = 0;
const REMOVE_RAFT_VOTER_VERSION: i16 = 0;

impl Admin {
    /// Makes a running learner a voter. `listeners` are its controller listeners.
    pub async fn add_raft_voter(
        &mut self,
        voter_id: i32,
        directory_id: DirectoryId,
        listeners: Vec<Listener>,
    ) -> Result<(), AdminError> {
        let request = make!(AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: self.timeout_ms(),
            voter_id,
            voter_directory_id: directory_id.to_wire(),
            listeners,
        });
        self.call(To::Any, ADD_RAFT_VOTER_VERSION, &request, |response| check_error!(response)).await?;
        Ok(())
    }

    /// Makes a voter a learner. [`Admin::describe_quorum`] has its directory id.
    pub async fn remove_raft_voter(&mut self, voter_id: i32, directory_id: DirectoryId) -> Result<(), AdminError> {
        let request =
            make!(RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id: directory_id.to_wire() });
        self.call(To::Any, REMOVE_RAFT_VOTER_VERSION, &request, |response| check_error!(response)).await?;
        Ok(())
    }
}
