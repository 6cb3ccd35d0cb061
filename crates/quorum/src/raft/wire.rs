//! Converts between OpenRaft's messages and their wire format.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use vltava_peer::CallError;
use vltava_peer::raft as wire;

use super::encoding::{decode_payload, encode_payload};
use super::types::{Entry, LogId, TypeConfig, Vote, log_id, term_of};
use crate::membership::history::EntryDigest;

pub(crate) fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote { term: vote.leader_id.term, node_id: vote.leader_id.voted_for, committed: vote.committed }
}

/// Node ids are broker ids, which have 32 bits in Kafka's protocol.
pub(crate) fn check_node_id(node_id: u64) -> Result<(), CallError> {
    i32::try_from(node_id).map(|_| ()).map_err(|_| malformed("a node id beyond 2^31"))
}

pub(crate) fn vote_from_wire(vote: Option<wire::Vote>) -> Result<Vote, CallError> {
    let vote = vote.ok_or_else(|| malformed("a message without a vote"))?;
    if i32::try_from(vote.term).is_err() {
        return Err(malformed("a term out of range"));
    }
    check_node_id(vote.node_id)?;
    Ok(if vote.committed { Vote::new_committed(vote.term, vote.node_id) } else { Vote::new(vote.term, vote.node_id) })
}

pub(crate) fn log_id_to_wire(log_id: &LogId) -> wire::LogId {
    wire::LogId { term: term_of(log_id), index: log_id.index }
}

/// Bounded like the offsets and leader epochs that log ids become on disk.
pub(crate) fn log_id_from_wire(id: Option<&wire::LogId>) -> Result<Option<LogId>, CallError> {
    match id {
        None => Ok(None),
        Some(id) if i32::try_from(id.term).is_ok() && id.index < i64::MAX as u64 => Ok(Some(log_id(id.term, id.index))),
        Some(_) => Err(malformed("a log id out of range")),
    }
}

pub(crate) fn digest_to_wire(digest: EntryDigest) -> wire::EntryDigest {
    wire::EntryDigest { log_id: Some(log_id_to_wire(&digest.log_id)), crc: digest.crc }
}

pub(crate) fn digest_from_wire(digest: Option<wire::EntryDigest>) -> Result<Option<EntryDigest>, CallError> {
    let Some(wire::EntryDigest { log_id, crc }) = digest else { return Ok(None) };
    Ok(log_id_from_wire(log_id.as_ref())?.map(|log_id| EntryDigest { log_id, crc }))
}

pub(crate) fn append_to_wire(
    envelope: wire::Envelope,
    request: &AppendEntriesRequest<TypeConfig>,
) -> wire::AppendEntriesRequest {
    let entries = request.entries.iter().map(|entry| wire::Entry {
        log_id: Some(log_id_to_wire(&entry.log_id)),
        payload: encode_payload(&entry.payload),
    });
    wire::AppendEntriesRequest {
        envelope: Some(envelope),
        vote: Some(vote_to_wire(&request.vote)),
        previous_log_id: request.prev_log_id.as_ref().map(log_id_to_wire),
        entries: entries.collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_wire),
    }
}

pub(crate) fn append_from_wire(
    request: wire::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, CallError> {
    let prev_log_id = log_id_from_wire(request.previous_log_id.as_ref())?;
    let mut entries = Vec::with_capacity(request.entries.len());
    let first_index = prev_log_id.map_or(0, |previous| previous.index + 1);
    for (expected_index, entry) in (first_index..).zip(request.entries) {
        let log_id = log_id_from_wire(entry.log_id.as_ref())?.ok_or_else(|| malformed("an entry without an id"))?;
        // A gap would make OpenRaft's own assertions fail.
        if log_id.index != expected_index {
            return Err(malformed("entries with a gap"));
        }
        // The log keeps the entry until the next snapshot. As a slice, it would keep the whole receive buffer.
        let payload = decode_payload(bytes::Bytes::copy_from_slice(&entry.payload))
            .map_err(|error| CallError::Refused(error.to_string()))?;
        entries.push(Entry { log_id, payload });
    }
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(request.vote)?,
        prev_log_id,
        entries,
        leader_commit: log_id_from_wire(request.leader_commit.as_ref())?,
    })
}

/// A follower accepts all entries of a request or none.
pub(crate) fn appended_to_wire(result: &AppendResult<TypeConfig>) -> wire::AppendEntriesResponse {
    let outcome = match result {
        Ok(_) => wire::Outcome::Success(wire::Success {}),
        Err(AppendError::Conflict { .. }) => wire::Outcome::Conflict(wire::Conflict {}),
        Err(AppendError::HigherVote(vote)) => wire::Outcome::HigherVote(vote_to_wire(vote)),
    };
    wire::AppendEntriesResponse { outcome: Some(outcome) }
}

/// The result of a request whose entries follow `previous` and end at `last`.
pub(crate) fn appended_from_wire(
    response: wire::AppendEntriesResponse,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, CallError> {
    Ok(match response.outcome.ok_or_else(|| malformed("an answer without an outcome"))? {
        wire::Outcome::Success(_) => Ok(last),
        wire::Outcome::PartialSuccess(_) => return Err(malformed("a partial success, which no release sends")),
        wire::Outcome::Conflict(_) => {
            let log_id = previous.ok_or_else(|| malformed("a conflict at the start of the log"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        wire::Outcome::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_wire(Some(vote))?)),
    })
}

pub(crate) fn vote_request_to_wire(envelope: wire::Envelope, request: &VoteRequest<TypeConfig>) -> wire::VoteRequest {
    wire::VoteRequest {
        envelope: Some(envelope),
        vote: Some(vote_to_wire(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_wire),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `own` is this node's vote. A leadership transfer overrides the lease only of the leader that has asked for it. The wire
/// does not name that leader, but it is the only one of the term before the candidate's.
pub(crate) fn vote_request_from_wire(
    request: wire::VoteRequest,
    own: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>, CallError> {
    let vote = vote_from_wire(request.vote)?;
    let last_log_id = log_id_from_wire(request.last_log_id.as_ref())?;
    let has_asked = |own: &Vote| request.leadership_transfer && own.leader_id.term + 1 == vote.leader_id.term;
    Ok(VoteRequest { vote, last_log_id, leadership_transfer_from: own.filter(has_asked) })
}

pub(crate) fn voted_to_wire(response: &VoteResponse<TypeConfig>) -> wire::VoteResponse {
    wire::VoteResponse {
        vote: Some(vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_wire),
        leader_id: None,
        leader_silence_ms: 0,
    }
}

pub(crate) fn voted_from_wire(response: wire::VoteResponse) -> Result<VoteResponse<TypeConfig>, CallError> {
    let last_log_id = log_id_from_wire(response.last_log_id.as_ref())?;
    Ok(VoteResponse::new(vote_from_wire(response.vote)?, last_log_id, response.granted))
}

pub(crate) fn transfer_to_wire(
    envelope: wire::Envelope,
    request: &TransferLeaderRequest<TypeConfig>,
) -> wire::TransferLeaderRequest {
    wire::TransferLeaderRequest {
        envelope: Some(envelope),
        from_leader: Some(vote_to_wire(request.from_leader())),
        to_node_id: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_wire),
    }
}

pub(crate) fn transfer_from_wire(
    request: wire::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, CallError> {
    let last_log_id = log_id_from_wire(request.last_log_id.as_ref())?;
    Ok(TransferLeaderRequest::new(vote_from_wire(request.from_leader)?, request.to_node_id, last_log_id))
}

pub(crate) fn malformed(what: &str) -> CallError {
    CallError::Refused(format!("malformed message: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_asked_for_it() {
        let overrides = |own_term, leadership_transfer| {
            let vote = Some(vote_to_wire(&Vote::new(5, 2)));
            let request = wire::VoteRequest { vote, leadership_transfer, ..Default::default() };
            let request = vote_request_from_wire(request, Some(Vote::new_committed(own_term, 1)));
            request.expect("well-formed").leadership_transfer_from.is_some()
        };
        assert_eq!([3, 4, 5].map(|term| overrides(term, true)), [false, true, false]);
        assert!(!overrides(4, false));
    }
}
