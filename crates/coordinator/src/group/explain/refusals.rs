//! Reports the clients that cannot join. Most of them retry without end, and seem to hang.

use vltava_protocol::messages::JoinGroupRequest;
use vltava_types::ErrorCode;

use super::Participant;
use super::events::{Refusal, Span};
use crate::core::{Now, Token};
use crate::group::classic::CONSUMER_PROTOCOL_TYPE;
use crate::group::{Caller, Decision, GroupCompletion, GroupCoordinator, GroupResponse};
use crate::records::MAX_STRING_LENGTH;

const FENCED: &str = "another process has taken its group.instance.id";

/// A pause this long ends a series of refusals.
const PAUSE_MS: u64 = 60_000;

/// A series gives events for this many clients, and again after the interval.
const REPORTED_CLIENTS: usize = 3;
const REPORT_INTERVAL_MS: u64 = 15 * 60_000;

/// Fewer refusals are no retries.
const MIN_REPEATED: usize = 3;

/// One group's latest series of refusals.
pub(super) struct Refusals {
    latest: Refusal,
    count: usize,
    first_ms: u64,
    last_ms: u64,
    /// Those with an event, and its time.
    reported: Vec<(Refusal, u64)>,
}

impl Refusals {
    /// Returns whether the refusal deserves an event.
    pub fn add(series: &mut Option<Self>, refusal: &Refusal, now_ms: u64) -> bool {
        let earlier = series.take().filter(|series| now_ms < series.last_ms + PAUSE_MS);
        let (count, first_ms, mut reported) =
            earlier.map_or((0, now_ms, vec![]), |it| (it.count, it.first_ms, it.reported));
        reported.retain(|(_, at_ms)| now_ms < at_ms + REPORT_INTERVAL_MS);
        let is_known =
            reported.iter().any(|(it, _)| it.code == refusal.code && it.member.is_same_client(&refusal.member));
        let is_new = !is_known && reported.len() < REPORTED_CLIENTS;
        if is_new {
            reported.push((refusal.clone(), now_ms));
        }
        *series = Some(Self { latest: refusal.clone(), count: count + 1, first_ms, last_ms: now_ms, reported });
        is_new
    }

    /// A clause about the series, if it goes on and has lasted `min_ms`.
    pub fn describe(&self, min_ms: u64, now_ms: u64) -> Option<String> {
        let Self { latest, count, first_ms, last_ms, .. } = self;
        let lasted = Span(last_ms.saturating_sub(*first_ms));
        let ago = Span(now_ms.saturating_sub(*last_ms));
        (*count >= MIN_REPEATED && lasted.0 >= min_ms && ago.0 < PAUSE_MS)
            .then(|| format!("{count} times in {lasted}, last {ago} ago: {latest}"))
    }
}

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
        let protocol_type = request.protocol_type.as_str();
        let group = self.live.get(request.group_id.as_str());
        // An election among the members' protocols would visit them all, for each retry of each client.
        let used = group.and_then(|group| {
            let (first, _) = group.members.values().next()?.protocols.first()?;
            Some((group.protocol_type.as_deref()?, group.protocol_name.as_ref().unwrap_or(first)))
        });
        match used {
            Some((used, _)) if used != protocol_type => {
                format!("its protocol type is {protocol_type}, but the group's is {used}")
            }
            Some((CONSUMER_PROTOCOL_TYPE, used)) => {
                format!("its partition.assignment.strategy is {offered}, but the group uses {used}")
            }
            Some((_, used)) => format!("its protocol is {offered}, but the group uses {used}"),
            None => format!("the group does not support its protocol type {protocol_type}, or its assignors {offered}"),
        }
    }
}
