//! The interface of every log-backed coordinator: decide, append, replay, respond.

pub use crate::records::LogRecord;
use vltava_types::event::Event;
use vltava_types::{ErrorCode, ProducerId, TimestampMs};

/// A state machine whose replicated state lives in one partition of an internal topic.
///
/// The shell, which is the broker's shard task, drives it one step at a time:
/// 1. [`Coordinator::handle`] turns an event into a [`Decision`].
/// 2. The shell sends the replies that depend on no record, appends the records, and replays them here.
/// 3. When the high watermark has passed the records, the shell calls [`Coordinator::complete`], which returns the next
///    decision, usually the response.
///
/// A response thus reflects only committed records, and a failover cannot undo it.
///
/// The shell can yield its thread only between steps. A job over all groups, offsets or ids therefore does a bounded
/// part in each step, and sets a timer for the rest.
///
/// Invariant: only replay changes the replicated state. Volatile state (sessions, a rebalance in progress) is lost on
/// failover and rebuilt by [`Coordinator::loaded`].
pub trait Coordinator: Send + 'static {
    /// A client's request, or a change in the cluster.
    type Event: Send + 'static;
    /// The response to a request.
    type Response: Send + 'static;
    /// The action to take once a decision's records are durable, or have failed.
    type Completion: Send + 'static;

    /// Applies one record of the log. Records of unknown kinds, which a newer release may have written, are ignored.
    fn replay(&mut self, record: &LogRecord) -> Result<(), crate::records::RecordError>;

    /// Applies a record of a producer's open transaction. The default suits a log that takes no part in transactions.
    fn replay_transactional(
        &mut self,
        _producer_id: ProducerId,
        record: &LogRecord,
    ) -> Result<(), crate::records::RecordError> {
        self.replay(record)
    }

    /// Applies the marker that commits or aborts a producer's open transaction.
    fn replay_marker(&mut self, _producer_id: ProducerId, _committed: bool) {}

    /// Called when the whole log has been replayed. Restarts all sessions.
    fn loaded(&mut self, now: Now) -> Decision<Self>;

    /// Decides an event.
    fn handle(&mut self, event: Self::Event, now: Now) -> Decision<Self>;

    /// Called when the records of an earlier decision have become durable or failed, in the order of the decisions.
    fn complete(&mut self, completion: Self::Completion, result: Result<(), ErrorCode>, now: Now) -> Decision<Self>;

    /// The next time at which [`Coordinator::expire`] has work, in the shell's monotonic milliseconds.
    fn next_deadline_ms(&self) -> Option<u64>;

    /// Sets the time by which [`Coordinator::expire`] deletes stored state, in place of [`Now::wall_clock`].
    fn set_deletion_time(&mut self, _time: TimestampMs) {}

    /// Begins a search for expired state, which [`Coordinator::expire`] carries out.
    fn begin_expiry(&mut self, _now: Now) {}

    /// Whether such a search has further rounds.
    fn is_expiring(&self) -> bool {
        false
    }

    /// Handles the earliest expired timer. `None` if no timer has expired.
    fn expire(&mut self, now: Now) -> Option<Decision<Self>>;

    /// What the steps since the last call have to report to operators. Replay reports nothing.
    fn take_events(&mut self) -> Vec<Event> {
        Vec::new()
    }

    /// Called when leadership is lost. Returns the replies that send all waiting clients to the new coordinator.
    fn unload(&mut self) -> Vec<Reply<Self::Response>>;
}

/// The two clocks as of one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Drives timers. The shell chooses its origin.
    pub monotonic_ms: u64,
    /// Written into records.
    pub wall_clock: TimestampMs,
}

/// Identifies a request that waits for its response. Unique within one shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// A response, or an error for the whole request.
pub type Outcome<R> = Result<R, ErrorCode>;

/// An outcome and the request that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply<R> {
    pub token: Token,
    pub outcome: Outcome<R>,
}

/// The effects that a coordinator asks its shell to perform.
pub struct Decision<C: Coordinator + ?Sized> {
    /// To be appended in this order, then replayed.
    pub records: Vec<LogRecord>,
    /// Replies that depend on no uncommitted record.
    pub replies: Vec<Reply<C::Response>>,
    /// Passed to [`Coordinator::complete`] once `records` are durable. Without records, it waits only for earlier
    /// records under `key`.
    pub completion: Option<C::Completion>,
    /// The group (or transactional id) whose records these are, or whose earlier records the completion waits for.
    pub key: Option<String>,
}

impl<C: Coordinator + ?Sized> Decision<C> {
    /// Nothing to do.
    #[must_use]
    pub fn nothing() -> Self {
        Self { records: Vec::new(), replies: Vec::new(), completion: None, key: None }
    }
}

/// Maps a failed append to an error that makes the client retry or find the new coordinator. Other codes pass through.
#[must_use]
pub fn client_error_of_failed_append(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        other => other,
    }
}
