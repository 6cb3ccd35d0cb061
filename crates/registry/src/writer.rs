//! Commits decisions. Each is appended only at the offset whose state it was decided on, and is otherwise decided again, so
//! the changes of all brokers form one sequence.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};
use vltava_host::task;
use vltava_types::Offset;

use crate::decide::Decision;
use crate::error::{Code, Error, Result};
use crate::log::{Append, Log};
use crate::reader::{Reader, Snapshot};
use crate::records::{Encoded, Record};
use crate::state::State;
use crate::{Leader, LogError};

/// No attempt begins later than this after the request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
const CONFLICT_BACKOFF: Duration = Duration::from_millis(2);
const FAILURE_BACKOFF: Duration = Duration::from_millis(50);

/// The changes that wait for their turn on one broker. More are refused.
const MAX_PENDING: usize = 256;

pub struct Writer {
    log: Mutex<Log>,
    pending: Semaphore,
    /// Why the latest change is not committed, once an attempt has failed.
    failure: watch::Sender<Option<LogError>>,
}

pub struct Outcome<T> {
    pub response: T,
    pub has_changed: bool,
}

/// A decision, and the only place in the log where it is valid.
struct Proposal<T> {
    basis: Arc<Snapshot>,
    batch: Vec<Encoded>,
    response: T,
    /// An append of it got no clear answer.
    is_indeterminate: bool,
}

impl Writer {
    pub fn new(log: Log) -> Self {
        Self { log: Mutex::new(log), pending: Semaphore::new(MAX_PENDING), failure: watch::Sender::new(None) }
    }

    pub fn failure(&self) -> Option<LogError> {
        self.failure.borrow().clone()
    }

    /// After [`Code::Unavailable`], the change may still take effect.
    pub async fn commit<T, F>(&self, reader: &Reader, decide: F) -> Result<Outcome<T>>
    where
        T: Send + 'static,
        F: Fn(&State) -> Result<Decision<T>> + Send + Sync + 'static,
    {
        let busy = || Code::Busy.error("Too many changes are waiting on this broker. Try again shortly.");
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let _permit = self.pending.try_acquire().map_err(|_| busy())?;
        let mut log = timeout_at(deadline, self.log.lock()).await.map_err(|_| busy())?;
        let decide = Arc::new(decide);
        let mut proposal = Proposal::new(reader.current().await?, Arc::clone(&decide)).await?;
        let mut snapshot = Arc::clone(&proposal.basis);
        while !proposal.batch.is_empty() {
            let (backoff, error) = match proposal.advance(&mut log, &snapshot).await {
                Ok(Append::Committed) => {
                    self.failure.send_replace(None);
                    return Ok(Outcome { response: proposal.response, has_changed: true });
                }
                Ok(Append::Conflict) => (
                    CONFLICT_BACKOFF,
                    LogError::Transient("earlier records of _schemas are not replicated yet".to_owned()),
                ),
                Err(error @ LogError::Transient(_)) => (FAILURE_BACKOFF, error),
                Err(error) => return Err(error.into()),
            };
            self.failure.send_replace(Some(error.clone()));
            if deadline <= Instant::now() {
                let Error { code, message } = error.into();
                return Err(code.error(format!("{}. The change may still take effect.", message.trim_end_matches('.'))));
            }
            sleep(backoff).await;
            snapshot = reader.current().await?;
            if !proposal.is_indeterminate && !proposal.follows(&snapshot) {
                proposal = Proposal::new(Arc::clone(&snapshot), Arc::clone(&decide)).await?;
            }
        }
        Ok(Outcome { response: proposal.response, has_changed: false })
    }
}

impl<T: Send + 'static> Proposal<T> {
    async fn new(
        basis: Arc<Snapshot>,
        decide: Arc<impl Fn(&State) -> Result<Decision<T>> + Send + Sync + 'static>,
    ) -> Result<Self> {
        task::blocking(move || {
            let Decision { mut records, response } = decide(&basis.state)?;
            if let Some(leader) = basis.leader.filter(|leader| !basis.state.owns(leader.topic_id))
                && records.iter().any(|record| matches!(record, Record::Version { .. }))
            {
                records.insert(0, Record::OwnedTopic(leader.topic_id.to_string()));
            }
            Ok(Self { batch: basis.state.encode(&records), basis, response, is_indeterminate: false })
        })
        .await
    }

    fn follows(&self, snapshot: &Snapshot) -> bool {
        let position = |snapshot: &Snapshot| (snapshot.leader.map(|leader| leader.topic_id), snapshot.end);
        position(&self.basis) == position(snapshot)
    }

    /// Sends the batch, or once its offset is committed, finds out whose batch is there. Deciding again at once would
    /// answer a deletion that succeeded with "already deleted".
    async fn advance(&mut self, log: &mut Log, snapshot: &Snapshot) -> Result<Append, LogError> {
        log.host.prepare_write().await?;
        let leader = snapshot.leader.ok_or_else(|| LogError::Transient("_schemas is being created".to_owned()))?;
        let offset = Offset(self.basis.end);
        if self.follows(snapshot) {
            return log.append(leader, offset, &self.batch).await.inspect_err(|_| self.is_indeterminate = true);
        }
        let is_ours = holds(log, leader, offset, &self.batch).await?;
        self.is_indeterminate = false;
        Ok(if is_ours { Append::Committed } else { Append::Conflict })
    }
}

async fn holds(log: &mut Log, leader: Leader, offset: Offset, batch: &[Encoded]) -> Result<bool, LogError> {
    let Some(chunk) = log.read(leader, offset).await? else { return Ok(false) };
    let mut equal = 0;
    chunk.for_each(|at, record| {
        equal += usize::from(batch.get((at.value() - offset.value()) as usize) == Some(&record))
    })?;
    Ok(equal == batch.len())
}
