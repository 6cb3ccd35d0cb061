//! Creates the cluster's directory in the object store, and checks that this broker sees it and may change it.
//!
//! Each cluster has a directory with a random name, so clusters that share a prefix never touch each other's objects. Its
//! marker is written before the name is recorded. A broker that finds the marker therefore has the same store as the others.
//!
//! A backup or a copy of the disks has the same name (ADR 19). [`claims`] detects a second writer, which stops, and `holds`
//! vetoes the deletion of its segments. It continues only after one of the operator's `commands`. `disks` protects an
//! original that is stopped.

mod checker;
mod claims;
mod commands;
mod disks;
mod holds;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use vltava_host::clock;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::remote::{Claim, Holder, StoreId};

use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{document, layout};
use checker::{Checker, Role};
use holds::Holds;

/// Applies to the checks and renewals if the task interval is longer.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

const SECOND_WRITER: &str = "another cluster from the same disks has written to this cluster's directory in the object \
    store, so uploads, deletions and local retention have stopped; run `vltava store fork` or `vltava store adopt`";

/// The most clusters that a message names.
const MAX_NAMED_CLUSTERS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub cluster_id: String,
    pub created_at: i64,
    /// The directory that the cluster had before.
    pub moved_from: Option<String>,
}

pub async fn run(node: &Node, store: &dyn Store) {
    let url = node.config.values().text("vltava.remote.storage.url").unwrap_or_default();
    let mut checker = Checker::new(node, store, disks::Marks::read(node).await);
    let (mut holds, mut images) = (Holds::default(), node.controller.images());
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
                greet(store, &url, store_id).await;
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
                || (access.is_none() && next.remote.claim != image.remote.claim)
        });
        if let Ok(Err(_)) = timeout(pause, changed).await {
            return;
        }
    }
}

fn interval(node: &Node) -> Duration {
    node.task_interval().min(MAX_INTERVAL)
}

fn holder(node: &Node) -> Holder {
    Holder { broker_id: node.config.node_id, interval_ms: interval(node).as_millis() as u64 }
}

async fn record(node: &Node, store_id: StoreId, claim: Claim, moves_segments: bool) -> bool {
    node.change(RemoteChange::ClaimStore { store_id, claim, holder: holder(node), moves_segments }).await.is_ok()
}

/// A directory's claims, and the names of all objects beside them.
async fn list_claims(store: &dyn Store, store_id: StoreId) -> Result<(Vec<Claim>, Vec<String>), StoreError> {
    let names = store.list(&layout::claims_directory(store_id)).await?.objects;
    Ok((names.iter().filter_map(|name| layout::parse_claim(name)).collect(), names))
}

/// Returns whether the directory is known to be recorded. A failure may leave two small objects, which nothing reads.
async fn create_directory(
    node: &Node,
    store: &dyn Store,
    image: &ClusterImage,
    store_id: StoreId,
    moved_from: Option<StoreId>,
) -> Result<bool, StoreError> {
    // A repetition has the same claim.
    let claim = Claim { sequence: image.remote.claim.sequence + 1, nonce: store_id.0 };
    let marker = Marker {
        cluster_id: image.cluster_id.clone(),
        created_at: clock::now().value(),
        moved_from: moved_from.map(layout::cluster_directory),
    };
    document::write(store, &layout::marker(store_id), &marker).await?;
    store.put(&layout::claim(store_id, claim), vec![]).await?;
    if record(node, store_id, claim, moved_from.is_some()).await {
        return Ok(true);
    }
    let later = node.image();
    if claim.sequence == later.remote.claim.sequence && later.remote.store_id != Some(store_id) {
        store.delete(vec![layout::claim(store_id, claim), layout::marker(store_id)]).await?;
    }
    Ok(false)
}

async fn greet(store: &dyn Store, url: &str, store_id: StoreId) {
    tracing::info!(url, directory = layout::cluster_directory(store_id), "using the object store");
    if let Ok(Some(others)) = describe_others(store, store_id).await {
        tracing::warn!(
            url,
            "the prefix also holds the data of {others}, which this cluster does not change; `vltava restore` copies topics from there"
        );
    }
}

/// The directories of all clusters under the prefix.
pub async fn clusters(store: &dyn Store) -> Result<Vec<StoreId>, StoreError> {
    Ok(store.list("").await?.directories.iter().filter_map(|name| layout::parse_cluster_directory(name)).collect())
}

async fn describe_others(store: &dyn Store, own: StoreId) -> Result<Option<String>, StoreError> {
    let mut others = clusters(store).await?;
    others.retain(|other| *other != own);
    let mut names = vec![];
    for other in others.into_iter().take(MAX_NAMED_CLUSTERS) {
        // A broker that stopped while it created the cluster's directory has left only a marker.
        if store.list(&layout::topics_directory(other)).await?.directories.is_empty() {
            continue;
        }
        let marker = document::read::<Marker>(store, &layout::marker(other)).await;
        let cluster_id = marker.map_or("unknown".to_owned(), |marker| marker.cluster_id);
        names.push(format!("another cluster (id {cluster_id}) in {}", layout::cluster_directory(other)));
    }
    Ok((!names.is_empty()).then(|| names.join(", ")))
}
