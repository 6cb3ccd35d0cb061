//! Entry points for the fuzzers in `/fuzz`. They decode bytes the same way as the services do.

use bytes::Bytes;
use prost::Message as _;
use vltava_types::BrokerId;

use crate::{controller, raft, replica};

/// Decodes a Raft message.
#[must_use]
pub fn raft_message<M: prost::Message + Default>(bytes: Bytes) -> Option<M> {
    M::decode(bytes).ok()
}

/// Decodes a follower's frame as a leader does, and checks the round trip.
pub fn follower_frame(bytes: Bytes) {
    let Ok(message) = replica::messages::FollowerFrame::decode(bytes) else { return };
    let _hello = message.hello.clone().map(replica::Hello::from);
    let flow = message.flow.clone().map(replica::FollowerFlow::from);
    assert_eq!(flow.map(replica::messages::FollowerFlow::from), message.flow, "flow control survives the round trip");
    let Ok(frame) = replica::read_frame(BrokerId(1), message) else { return };
    let sent = replica::messages::FollowerFrame::from(frame.clone());
    assert_eq!(replica::read_frame(BrokerId(1), sent), Ok(frame), "a frame survives the round trip");
}

/// Decodes a leader's frame as a follower does, and checks the round trip.
pub fn leader_frame(bytes: Bytes) {
    let Ok(message) = replica::messages::LeaderFrame::decode(bytes) else { return };
    let flow = message.flow.clone().map(replica::LeaderFlow::from);
    assert_eq!(flow.map(replica::messages::LeaderFlow::from), message.flow, "flow control survives the round trip");
    let Ok(frame) = replica::LeaderFrame::try_from(message) else { return };
    let sent = replica::messages::LeaderFrame::from(frame.clone());
    assert_eq!(replica::LeaderFrame::try_from(sent), Ok(frame), "a frame survives the round trip");
}

/// Decodes controller requests and responses, and checks the round trip.
pub fn controller_messages(bytes: Bytes) {
    use controller::messages::{SessionRequest, SessionResponse};
    if let Ok(SessionRequest { call: Some(call), .. }) = SessionRequest::decode(bytes.clone()) {
        let call = controller::ControllerCall::from(call);
        assert_eq!(controller::ControllerCall::from(controller::messages::CallRequest::from(call.clone())), call);
    }
    if let Ok(SessionResponse { reply: Some(reply), .. }) = SessionResponse::decode(bytes) {
        let Ok(reply) = controller::ControllerReply::try_from(reply) else { return };
        let sent = controller::messages::CallResponse::from(reply.clone());
        assert_eq!(controller::ControllerReply::try_from(sent), Ok(reply), "a response survives the round trip");
    }
}

/// Decodes the header of a snapshot chunk.
#[must_use]
pub fn snapshot_header(bytes: Bytes) -> Option<raft::SnapshotHeader> {
    raft::messages::SnapshotChunk::decode(bytes).ok()?.header
}
