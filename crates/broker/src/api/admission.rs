//! Decides whether a request is served now, waits for memory, or is refused. Every request passes here before it is decoded.
//!
//! What a request takes follows from its own shape, which [`estimate`] prices, and from stored state that its response
//! repeats, which its handler charges to the [`Budget`]. docs/limits.md states the limits.

mod budget;
mod error_responses;

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_host::task;
use vltava_protocol::frame::{Footprint, Header, MAX_ENTRIES, MeasuredBody};
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use crate::api::{Answer, Caller, Refusal, RequestContext, begin};
use budget::PRIVATE_BYTES;
pub(crate) use budget::{Budget, RequestMemory};
use error_responses::ErrorResponse;

/// An entry's decoded form, its part of the response, and what the handler keeps in between. Fetch needs the most.
pub(super) const ENTRY_BYTES: usize = 1024;

/// The same for a request that is only decoded to answer each entry with an error.
const REFUSED_ENTRY_BYTES: usize = 512;

/// A string may go into keys, a controller request, a record, an error message, the audit log and the response.
const VALUE_COPIES: usize = 8;

/// A topic's name or a group id may go into a key, a record and a batch for each partition.
const INHERITED_COPIES: usize = 3;

/// For JoinGroup's protocols and ListGroups' filters, which the coordinators compare with every member or group.
const MAX_COMPARED_ENTRIES: usize = 100;

/// A request of this size computes for milliseconds, so another thread takes over its worker's other tasks.
const BLOCKING_BYTES: usize = 16 << 20;

/// How long a request waits for shared memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A JoinGroup or SyncGroup may wait for minutes. After this long it is part of its group's state and leaves the pool.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Begins or refuses a request. `None` is a refusal that no response can express: it is logged, and the connection closes.
pub(crate) async fn serve(
    caller: &Caller<'_>,
    context: &RequestContext<'_>,
    header: &Header,
    body: Bytes,
) -> Result<Option<Answer>, Refusal> {
    if header.api == ApiKey::Produce {
        caller.meter.on_produce(body.len());
    }
    let body = MeasuredBody::new(header, body)?;
    let footprint = body.footprint();
    if footprint.entries > max_entries(header.api) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        return Box::pin(refuse(caller, context, header, &body, Cause::Entries, deadline)).await;
    }
    let mut wanted = estimate(footprint);
    if wanted <= PRIVATE_BYTES {
        caller.budget.restart(wanted);
        let answer = begin(caller, context, header, &body).await;
        match caller.budget.shortage() {
            None => return answer.map(Some),
            Some(needed) => wanted = needed,
        }
    }
    Box::pin(serve_large(caller, context, header, &body, wanted)).await
}

/// Reserves `wanted` bytes and serves the request. One that turns out to need more than is free gives everything back,
/// waits for more and begins again: a request that waited while it held memory could deadlock with another.
async fn serve_large(
    caller: &Caller<'_>,
    context: &RequestContext<'_>,
    header: &Header,
    body: &MeasuredBody,
    mut wanted: usize,
) -> Result<Option<Answer>, Refusal> {
    let (budget, deadline) = (caller.budget, Instant::now() + WAIT_TIMEOUT);
    let cause = loop {
        if wanted > budget.limit() {
            break Cause::Memory;
        }
        if !budget.reserve(wanted, deadline).await {
            break Cause::Busy;
        }
        budget.restart(estimate(body.footprint()));
        // A permission may have been revoked during the wait.
        let context = RequestContext { image: context.broker.image(), ..*context };
        let mut begun = pin!(begin(caller, &context, header, body));
        let mut served = poll_fn(|waker| match wanted {
            ..BLOCKING_BYTES => begun.as_mut().poll(waker),
            _ => task::block_in_place(|| begun.as_mut().poll(waker)),
        });
        if matches!(header.api, ApiKey::JoinGroup | ApiKey::SyncGroup) {
            match tokio::time::timeout(HANDOVER_TIMEOUT, &mut served).await {
                Ok(answer) => return answer.map(Some),
                Err(_) => budget.release(),
            }
        }
        let answer = served.await;
        match budget.shortage() {
            None => return answer.map(Some),
            Some(needed) => wanted = needed,
        }
    };
    refuse(caller, context, header, body, cause, deadline).await
}

/// The most memory that a request takes by its own shape.
fn estimate(footprint: Footprint) -> usize {
    let entries = footprint.entries.saturating_mul(ENTRY_BYTES);
    let values = footprint.value_bytes.saturating_mul(VALUE_COPIES);
    entries.saturating_add(values).saturating_add(footprint.inherited_bytes.saturating_mul(INHERITED_COPIES))
}

const fn max_entries(api: ApiKey) -> usize {
    match api {
        ApiKey::JoinGroup | ApiKey::ListGroups => MAX_COMPARED_ENTRIES,
        _ => MAX_ENTRIES,
    }
}

/// Whether a request may be served again, or refused, after its handler has run. Metadata's topic creation is idempotent.
pub(super) const fn is_repeatable(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        api,
        ConsumerGroupDescribe
            | DescribeAcls
            | DescribeClientQuotas
            | DescribeConfigs
            | DescribeGroups
            | DescribeLogDirs
            | DescribeProducers
            | DescribeTopicPartitions
            | DescribeTransactions
            | DescribeUserScramCredentials
            | FindCoordinator
            | ListConfigResources
            | ListGroups
            | ListPartitionReassignments
            | ListTransactions
            | Metadata
            | OffsetFetch
    )
}

/// Why a request is not served.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Entries,
    Memory,
    /// Other requests held the shared memory for all of [`WAIT_TIMEOUT`].
    Busy,
}

impl Cause {
    /// Clients retry the codes of [`Self::Busy`], and report the others.
    const fn code(self, api: ApiKey) -> ErrorCode {
        use ApiKey::*;
        match (self, api) {
            (Self::Entries | Self::Memory, OffsetCommit | TxnOffsetCommit) => ErrorCode::InvalidCommitOffsetSize,
            (Self::Entries | Self::Memory, _) => ErrorCode::InvalidRequest,
            (Self::Busy, FindCoordinator) => ErrorCode::CoordinatorNotAvailable,
            (
                Self::Busy,
                AddPartitionsToTxn
                | ConsumerGroupDescribe
                | ConsumerGroupHeartbeat
                | DeleteGroups
                | DescribeGroups
                | DescribeTransactions
                | JoinGroup
                | LeaveGroup
                | ListGroups
                | ListTransactions
                | OffsetCommit
                | OffsetDelete
                | OffsetFetch
                | SyncGroup
                | TxnOffsetCommit,
            ) => ErrorCode::CoordinatorLoadInProgress,
            (Self::Busy, _) => ErrorCode::RequestTimedOut,
        }
    }

    fn message(self, api: ApiKey, entries: usize, limit: usize) -> String {
        const SETTING: &str = "vltava.request.max.memory.bytes";
        match self {
            Self::Entries => format!("the request has {entries} entries, and the limit is {}", max_entries(api)),
            Self::Memory => format!(
                "serving the request's {entries} entries would take more memory than {SETTING} ({limit}); \
                 send fewer entries in each request, or raise the setting"
            ),
            Self::Busy => format!(
                "other large requests and their unread responses held twice {SETTING} ({limit}) for {} s; \
                 try again, or raise the setting",
                WAIT_TIMEOUT.as_secs()
            ),
        }
    }
}

async fn refuse(
    caller: &Caller<'_>,
    context: &RequestContext<'_>,
    header: &Header,
    body: &MeasuredBody,
    cause: Cause,
    deadline: Instant,
) -> Result<Option<Answer>, Refusal> {
    let (budget, Footprint { entries, value_bytes, .. }) = (caller.budget, body.footprint());
    budget.release();
    let message = cause.message(header.api, entries, budget.limit());
    if let Some(suppressed) = context.broker.request_memory.take_turn_to_log(Instant::now()) {
        let client_id = context.client_id.map(|id| &id[..id.floor_char_boundary(100)]);
        let (api, peer, principal) = (header.api.name(), context.connection.peer, caller.principal.as_str());
        tracing::warn!(api, %peer, principal, client_id, suppressed, "refused a request: {message}");
    }
    let response = ErrorResponse::new(header, cause.code(header.api), message, caller.meter.throttle_time_ms());
    if let Some(answer) = response.for_whole_request() {
        return answer.map(Some);
    }
    // Without entries there would be no place for the error, and the response would read as a success.
    let needed = entries.saturating_mul(REFUSED_ENTRY_BYTES).saturating_add(value_bytes);
    if !(1..=MAX_ENTRIES).contains(&entries) || needed > budget.limit() || !budget.reserve(needed, deadline).await {
        return Ok(None);
    }
    task::block_in_place(|| response.for_each_entry(body))
}
