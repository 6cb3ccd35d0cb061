//! Decides what happens when the consumer has made no progress for `--timeout`.

use anyhow::{anyhow, bail, ensure};
use tokio::time::{Instant, timeout_at};
use vltava_client::ConsumeError;
use vltava_types::ErrorCode;

use crate::commands::Outcome;
use crate::commands::stall::Transfer;
use crate::console::Console;
use crate::failures::some_of;

pub struct ProgressTimer<'a> {
    transfer: &'a Transfer<'a>,
    deadline: Instant,
    has_started: bool,
    /// Whether the current outage has been reported.
    has_warned: bool,
}

impl<'a> ProgressTimer<'a> {
    pub fn new(transfer: &'a Transfer<'a>) -> Self {
        Self { transfer, deadline: Instant::now() + transfer.common.limit(), has_started: false, has_warned: false }
    }

    /// The answer to one request before the first record.
    pub async fn request<T>(&self, request: impl Future<Output = Result<T, ConsumeError>>) -> anyhow::Result<T> {
        match timeout_at(self.deadline, request).await {
            Ok(Err(ConsumeError::Client(error))) if error.is_retriable() => {
                let cause = self.transfer.cause().await.filter(|cause| !cause.is_empty());
                bail!("cannot read {}: {}", some_of(self.transfer.topics), cause.unwrap_or_else(|| error.to_string()))
            }
            Ok(outcome) => Ok(outcome?),
            Err(_) => Err(self.timed_out().await),
        }
    }

    /// Adds the name of a corrupt object.
    pub async fn explain(&self, error: ConsumeError) -> anyhow::Error {
        if let ConsumeError::Partition { code: ErrorCode::CorruptMessage, .. } = error
            && let Some(cause) = self.transfer.cause_in_object_store().await
        {
            return anyhow!("{error}; {cause}");
        }
        error.into()
    }

    /// Gives the next step the whole timeout.
    pub fn restart(&mut self) {
        self.deadline = Instant::now() + self.transfer.common.limit();
    }

    pub fn on_progress(&mut self) {
        (self.has_started, self.has_warned) = (true, false);
        self.restart();
    }

    pub async fn timed_out(&self) -> anyhow::Error {
        self.transfer.timed_out(self.transfer.common.limit()).await
    }

    pub async fn fail_if_late(&self) -> Outcome {
        if Instant::now() < self.deadline { Ok(()) } else { Err(self.timed_out().await) }
    }

    /// A command that runs until Ctrl-C outlasts an outage once it has started. It also waits while nothing is wrong with
    /// the cluster, because a group's rebalance may take longer than the timeout.
    pub async fn outlast_outage(&mut self, console: &mut Console<'_>) -> Outcome {
        if Instant::now() < self.deadline || self.has_warned {
            return Ok(());
        }
        let (cause, may_wait) = match self.transfer.cause().await {
            None => (self.transfer.cause_in_object_store().await, true),
            cause => (cause, self.has_started),
        };
        if let Some(cause) = cause {
            let error = self.transfer.error(self.transfer.common.limit(), &cause);
            ensure!(may_wait, error);
            console.complain(format_args!("warning: {error}; still trying"))?;
            self.has_warned = true;
        }
        self.restart();
        Ok(())
    }
}
