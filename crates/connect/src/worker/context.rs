//! The context of one run of a task: its clients, its status and the signal to stop.

use std::sync::Arc;

use tokio::sync::watch;
use vltava_connect_api::InvalidRecord;

use super::clients::Clients;
use super::definition::Definition;
use super::shared::Shared;
use super::status::Status;
use crate::secrets::Secrets;

/// What one run of a task works with.
pub(super) struct Context<'a> {
    pub(super) worker: &'a Shared,
    pub(super) definition: &'a Definition,
    pub(super) name: &'a str,
    pub(super) status: &'a Arc<Status>,
    pub(super) clients: Clients,
    pub(super) secrets: Arc<Secrets>,
    pub(super) stop: &'a watch::Receiver<()>,
}

impl Context<'_> {
    /// Completes when the task is to commit and end.
    pub(super) async fn stopped(&self) {
        stopped(self.stop).await;
    }

    /// Waits until this worker is known to own the task. Until then, the task must not fence another.
    pub(super) async fn confirm(&self) -> anyhow::Result<()> {
        self.worker.store.confirm(self.definition).await
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.has_changed().is_err()
    }

    pub(super) fn on_error(&self, message: String) {
        self.status.on_error(self.secrets.scrub(message));
    }

    pub(super) fn on_gap(&self, message: String) {
        self.status.on_gap(self.secrets.scrub(message));
    }

    pub(super) fn scrub(&self, message: String) -> String {
        self.secrets.scrub(message)
    }

    /// Applies `errors.tolerance` to an invalid record.
    pub(super) fn skip(&self, is_tolerated: bool, message: String) -> Result<(), InvalidRecord> {
        if !is_tolerated {
            return Err(InvalidRecord(message));
        }
        self.on_error(format!("skipped {message}"));
        self.status.update(|report| report.skipped_records += 1);
        Ok(())
    }
}

pub(super) async fn stopped(stop: &watch::Receiver<()>) {
    let _closed = stop.clone().changed().await;
}
