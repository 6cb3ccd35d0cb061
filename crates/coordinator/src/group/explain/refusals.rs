//! Reports the clients that cannot join. Most of them retry without end, and seem to hang.

use vltava_protocol::messages::JoinGroupRequest;
use vltava_types::ErrorCode;

use super::Participant;
use crate::core::{Now, Token};
use crate::group::{Caller, Decision, GroupCompletion, GroupCoordinator, GroupResponse};
use crate::records::MAX_STRING_LENGTH;

const FENCED: &str = "another process has taken its group.instance.id";

impl GroupCoordinator {
    /// `decision` has the response to the request, unless that waits for the rebalance.
    pub(in crate::group) fn observe_join(
        &mut self,
        token: Token,
        caller: &Caller,
        request: &JoinGroupRequest,
        decision: &Decision,
        now: Now,
    ) {
        let response = match &decision.completion {
            Some(GroupCompletion::Answer(_, response)) => Some(response),
            _ => decision.replies.iter().find(|reply| reply.token == token).and_then(|it| it.outcome.as_ref().ok()),
        };
        let Some(GroupResponse::JoinGroup(response)) = response else { return };
        let Some(code) = ErrorCode::from_code(response.error_code) else { return };
        let explanation = match code {
            ErrorCode::InconsistentGroupProtocol => self.protocol_mismatch(request),
            ErrorCode::GroupMaxSizeReached => "the group has reached its maximum size".to_owned(),
            ErrorCode::FencedInstanceId => FENCED.to_owned(),
            ErrorCode::InvalidSessionTimeout => format!(
                "its session.timeout.ms of {} is outside the broker's range of {} to {}",
                request.session_timeout_ms, self.config.min_session_timeout_ms, self.config.max_session_timeout_ms
            ),
            _ => return,
        };
        let member = Participant::calling(caller, &request.member_id, request.group_instance_id.as_deref(), 0);
        self.refuse(&request.group_id, member, code, &explanation, now);
    }

    /// A classic heartbeat says nothing about its sender's client.
    pub(in crate::group) fn observe_fencing(
        &mut self,
        group_id: &str,
        member_id: &str,
        instance: Option<&str>,
        now: Now,
    ) {
        let member = Participant::new(member_id, instance, "", "", 0);
        self.refuse(group_id, member, ErrorCode::FencedInstanceId, FENCED, now);
    }

    pub(super) fn refuse(&mut self, group_id: &str, member: Participant, code: ErrorCode, explanation: &str, now: Now) {
        if (1..=MAX_STRING_LENGTH).contains(&group_id.len()) {
            self.history.refused(group_id, member, code, explanation, now);
        }
    }

    fn protocol_mismatch(&self, request: &JoinGroupRequest) -> String {
        let offered =
            Vec::from_iter(request.protocols.iter().take(10).map(|protocol| protocol.name.as_str())).join(", ");
        let used = match self.live.get(request.group_id.as_str()).filter(|group| !group.members.is_empty()) {
            Some(group) => {
                format!("{} with {}", group.protocol_type.as_deref().unwrap_or_default(), group.select_protocol())
            }
            None => "another protocol".to_owned(),
        };
        format!(
            "it offers {} with the assignors [{offered}], but the group uses {used}",
            request.protocol_type.as_str()
        )
    }
}
