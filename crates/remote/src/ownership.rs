//! Decides whether this broker may change the cluster's `directory` in the object store (ADR 19).
//!
//! A backup or a copy of the disks has the same directory. [`claims`] detects a second writer, which stops, and `holds`
//! vetoes the deletion of its segments. It continues only after one of the operator's `commands`. `marks` protects an
//! original that is stopped.
//!
//! Invariant: a broker uploads, and deletes objects or uploaded records, only under a claim that is newer than its
//! process.

mod checker;
mod claims;
mod commands;
mod directory;
mod holds;
mod marks;

use std::time::Duration;

use tokio::time::timeout;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::remote::{Claim, Holder, StoreId};

use crate::layout;
use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Store, StoreError};
use checker::{Checker, Role};
pub use directory::{Marker, clusters};
use holds::Holds;

/// Applies to the checks and renewals if the task interval is longer.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

const SECOND_WRITER: &str = "another cluster from the same disks has written to this cluster's directory in the object \
    store, so uploads, deletions and local retention have stopped; run `vltava store fork` or `vltava store adopt`";

pub async fn run(node: &Node, store: &dyn Store) {
    let url = node.config.values().text("vltava.remote.storage.url").unwrap_or_default();
    let mut checker = Checker::new(node, store, marks::Marks::read(node).await);
    let mut holds = Holds::default();
    let mut images = node.controller.images();
    let mut has_greeted = false;
    loop {
        let image = node.image();
        let checked = checker.check(&image).await;
        let access = if let Ok(Role::Writer(access)) = checked { Some(access) } else { None };
        *node.access.lock() = access;
        match &checked {
            Err(error) if node.problems.set(Job::Check, error) => {
                tracing::error!(
                    name: "has-own-check",
                    url, %error, "cannot use the object store; uploads wait, and the records stay on disk"
                );
            }
            Ok(_) if node.problems.clear(Job::Check) => tracing::info!(url, "the object store is available again"),
            _ => {}
        }
        let is_second_writer = checked == Ok(Role::SecondWriter);
        if is_second_writer {
            node.replicas.on_store_lost();
            if node.problems.set(Job::Write, &SECOND_WRITER) {
                tracing::error!(name: "has-own-check", url, "{SECOND_WRITER}");
            }
        } else if let Some(Access { store_id, .. }) = access {
            node.problems.clear(Job::Write);
            // The partitions must know first which segments are unmoved.
            if node.replicas.assigned_images().borrow().remote.store_id == Some(store_id) {
                node.replicas.on_store_claimed();
            }
            if !std::mem::replace(&mut has_greeted, true) {
                directory::greet(store, &url, store_id).await;
            }
        }
        if is_second_writer || access.is_some() {
            let failure = holds.update(node, store, is_second_writer).await.err();
            let problem =
                failure.map(|error| format!("cannot change the hold on another cluster's deletions: {error}"));
            node.problems.report(Job::Hold, problem);
        }
        let pause = if is_second_writer || access.is_some() { interval(node) } else { RETRY_PAUSE.min(interval(node)) };
        let changed = images.wait_for(|next| {
            next.remote.store_id != image.remote.store_id
                || next.brokers != image.brokers
                || (next.remote.claim != image.remote.claim && (access.is_none() || is_holder(node, next)))
        });
        if let Ok(Err(_)) = timeout(pause, changed).await {
            return;
        }
    }
}

pub fn interval(node: &Node) -> Duration {
    node.task_interval().min(MAX_INTERVAL)
}

fn holder(node: &Node) -> Holder {
    Holder { broker_id: node.config.node_id, interval_ms: interval(node).as_millis() as u64 }
}

fn is_holder(node: &Node, image: &ClusterImage) -> bool {
    image.remote.holder.is_some_and(|holder| holder.broker_id == node.config.node_id)
}

async fn record(node: &Node, store_id: StoreId, claim: Claim, holder: Holder) -> bool {
    node.change(RemoteChange::ClaimStore { store_id, claim, holder, moves_segments: false }).await.is_ok()
}

/// A directory's claims from the sequence number `floor` on, and the names of all objects beside them.
///
/// In a versioned bucket every superseded claim leaves a delete marker, and a full listing has to skip them all.
async fn list_claims(
    store: &dyn Store,
    store_id: StoreId,
    floor: u64,
) -> Result<(Vec<Claim>, Vec<String>), StoreError> {
    let directory = layout::claims_directory(store_id);
    let mut names = store.list_after(&directory, &layout::before_claim(floor)).await?;
    // Only a full listing shows that the directory is gone.
    if names.is_empty() {
        names = store.list(&directory).await?.objects;
    }
    Ok((names.iter().filter_map(|name| layout::parse_claim(name)).collect(), names))
}
