//! Decides whether a request is served now, waits for memory, or is refused. Every request passes here before it is
//! decoded.
//!
//! A request's memory has two parts. [`estimate`] derives the first from the request's shape. The second is the stored
//! state that its response repeats, which its handler charges to the [`Budget`]. docs/reference/limits.md states the limits.
//!
//! Invariant: a handler charges that state before it changes anything.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tracing::warn;
use vltava_host::task;
use vltava_metadata::controller::ControllerError;
use vltava_protocol::frame::{Footprint, Header, MAX_ENTRIES, MeasuredBody};
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use crate::api::request::error_responses::Failure;
use crate::api::request::memory::{Budget, Cause, ENTRY_BYTES, PRIVATE_BYTES};
use crate::api::{Answer, Caller, Refusal, RequestContext, begin, respond_with_failure};
use crate::shards::for_large_request;

/// The memory of one entry of a request that is decoded only to build its error response.
const REFUSED_ENTRY_BYTES: usize = 512;

/// Further entries get only the error code, so that an error response stays about as large as its request.
const MAX_MESSAGES: usize = 1000;

/// A string may go into keys, a controller request, a record, an error message, the audit log and the response.
const VALUE_COPIES: usize = 8;

/// A topic's name or a group id may go into a key, a record and a batch for each partition.
const INHERITED_COPIES: usize = 3;

/// For JoinGroup's protocols and ListGroups' filters, which the coordinators compare with every member or group.
const MAX_COMPARED_ENTRIES: usize = 100;

/// After a request of this size its connection yields, so that pipelined requests do not add up to a long stall.
const YIELD_BYTES: usize = 256 << 10;

/// A smaller request takes one unit of Tokio's cooperative budget for this much memory. One read from the socket can
/// bring thousands of requests, and those with `acks=0` wait for nothing else.
const BYTES_PER_UNIT: usize = 8 << 10;

/// How long a request waits for shared memory. Clients give up after 30 s by default, and would miss a later refusal.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A JoinGroup or SyncGroup may wait for minutes. After this long it is part of its group's state and leaves the pool.
pub(crate) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts or refuses a request. Returns `None` if no response can express the refusal; it is then logged, and the
/// connection closes.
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
        return Box::pin(refuse(caller, context, header, &body, Cause::Entries)).await;
    }
    let mut wanted = estimate(footprint);
    if wanted <= PRIVATE_BYTES {
        caller.budget.restart(wanted);
        let answer = run(caller.budget, pin!(begin(caller, context, header, &body))).await;
        match caller.budget.shortage() {
            None => return answer.map(Some),
            Some(needed) => wanted = needed,
        }
    }
    Box::pin(serve_large(caller, context, header, &body, wanted)).await
}

/// Reserves `wanted` bytes and serves the request. If the request needs more than is free, it releases its reservation,
/// waits for a larger one and restarts. Waiting while holding memory could deadlock with another request.
async fn serve_large(
    caller: &Caller<'_>,
    context: &RequestContext<'_>,
    header: &Header,
    body: &MeasuredBody,
    mut wanted: usize,
) -> Result<Option<Answer>, Refusal> {
    let budget = caller.budget;
    let deadline = Instant::now() + WAIT_TIMEOUT;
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
        let begun = pin!(begin(caller, &context, header, body));
        let mut served = pin!(run(budget, begun));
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
    refuse(caller, context, header, body, cause).await
}

/// Runs a handler, off the async workers whenever its budget says that it is large.
async fn run<T>(budget: &Budget<'_>, mut handler: Pin<&mut impl Future<Output = T>>) -> T {
    let outcome = poll_fn(|waker| {
        let mut poll = || handler.as_mut().poll(waker);
        if budget.is_blocking() { task::block_in_place(|| for_large_request(poll)) } else { poll() }
    });
    let outcome = outcome.await;
    share_thread(budget.used()).await;
    outcome
}

/// Lets other tasks run after one large request or several small ones.
async fn share_thread(request_bytes: usize) {
    if request_bytes >= YIELD_BYTES {
        return tokio::task::yield_now().await;
    }
    for _ in 0..=request_bytes / BYTES_PER_UNIT {
        tokio::task::coop::consume_budget().await;
    }
}

/// An upper bound on a request's memory, from its shape alone.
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
pub(crate) const fn is_repeatable(api: ApiKey) -> bool {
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
            | DescribeShareGroupOffsets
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
            | ShareGroupDescribe
            | StreamsGroupDescribe
    )
}

impl Cause {
    /// Clients retry the codes of [`Self::Busy`], and report the others.
    const fn code(self, api: ApiKey, version: i16) -> ErrorCode {
        use ApiKey::*;
        match (self, api) {
            (Self::Entries | Self::Memory, OffsetCommit | TxnOffsetCommit) => ErrorCode::InvalidCommitOffsetSize,
            (Self::Entries | Self::Memory, _) => ErrorCode::InvalidRequest,
            // COORDINATOR_LOAD_IN_PROGRESS is fatal to a Java consumer in these responses.
            (Self::Busy, FindCoordinator | Heartbeat | SyncGroup) => ErrorCode::CoordinatorNotAvailable,
            // So is REQUEST_TIMED_OUT for a fetched partition. Later versions have an error code for the whole response.
            (Self::Busy, Fetch) if version < 7 => ErrorCode::NotLeaderOrFollower,
            (Self::Busy, Metadata) => ErrorCode::LeaderNotAvailable,
            (
                Self::Busy,
                AddOffsetsToTxn
                | AddPartitionsToTxn
                | AlterShareGroupOffsets
                | ConsumerGroupDescribe
                | ConsumerGroupHeartbeat
                | DeleteGroups
                | DeleteShareGroupOffsets
                | DescribeGroups
                | DescribeShareGroupOffsets
                | DescribeTransactions
                | EndTxn
                | InitProducerId
                | JoinGroup
                | LeaveGroup
                | ListGroups
                | ListTransactions
                | OffsetCommit
                | OffsetDelete
                | OffsetFetch
                | ShareGroupDescribe
                | ShareGroupHeartbeat
                | StreamsGroupDescribe
                | StreamsGroupHeartbeat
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
                "other requests of this size held their part of {SETTING} ({limit}) for {} s; \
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
) -> Result<Option<Answer>, Refusal> {
    let budget = caller.budget;
    let Footprint { entries, value_bytes, .. } = body.footprint();
    budget.release();
    context.broker.request_memory.refusals(cause).fetch_add(1, Ordering::Relaxed);
    let message = cause.message(header.api, entries, budget.limit());
    if let Some(suppressed) = context.broker.request_memory.try_log_refusal(Instant::now()) {
        let client_id = context.client_id.map(|id| &id[..id.floor_char_boundary(100)]);
        let api = header.api.name();
        let peer = context.connection.peer;
        let principal = caller.principal.as_str();
        warn!(
            api,
            %peer,
            principal,
            client_id,
            suppressed,
            "refused a request: {message}"
        );
    }
    let code = cause.code(header.api, header.version);
    context.broker.counters.on_errors(caller.meter.tally(), header.api, code.code(), 1);
    let failure = Failure::new(header.version, ControllerError { code, message }).with_max_messages(MAX_MESSAGES);
    let throttle_time_ms = caller.meter.throttle_time_ms();
    if let Some(answer) = respond_with_failure(header, None, &failure, throttle_time_ms)? {
        return Ok(Some(answer));
    }
    // Without entries there would be no place for the error, and the response would read as a success.
    let needed = entries.saturating_mul(REFUSED_ENTRY_BYTES).saturating_add(value_bytes);
    if !(1..=MAX_ENTRIES).contains(&entries)
        || needed > budget.limit()
        || !budget.reserve_for_refusal(needed, Instant::now() + WAIT_TIMEOUT).await
    {
        return Ok(None);
    }
    task::block_in_place(|| respond_with_failure(header, Some(body), &failure, throttle_time_ms))
}

#[cfg(test)]
mod tests {
    use super::{ApiKey, Cause, ErrorCode, YIELD_BYTES, share_thread, task};

    #[test]
    fn a_busy_pool_gives_consumers_codes_that_they_retry() {
        for (api, version, code) in [
            (ApiKey::SyncGroup, 5, ErrorCode::CoordinatorNotAvailable),
            (ApiKey::Heartbeat, 4, ErrorCode::CoordinatorNotAvailable),
            (ApiKey::OffsetFetch, 9, ErrorCode::CoordinatorLoadInProgress),
            (ApiKey::LeaveGroup, 5, ErrorCode::CoordinatorLoadInProgress),
            (ApiKey::Fetch, 6, ErrorCode::NotLeaderOrFollower),
            (ApiKey::Fetch, 7, ErrorCode::RequestTimedOut),
            (ApiKey::Metadata, 12, ErrorCode::LeaderNotAvailable),
        ] {
            assert_eq!(Cause::Busy.code(api, version), code, "{} v{version}", api.name());
        }
    }

    #[tokio::test]
    async fn requests_that_never_wait_let_other_tasks_run() {
        for (request_bytes, requests) in [(0, 200), (YIELD_BYTES / 2, 10), (YIELD_BYTES, 1)] {
            let other = task::spawn(async {});
            for _ in 0..requests {
                share_thread(request_bytes).await;
            }
            assert!(other.is_finished(), "{requests} requests of {request_bytes} bytes");
        }
    }
}
