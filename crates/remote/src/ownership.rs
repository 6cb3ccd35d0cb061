//! Creates the cluster's directory in the object store, and checks that this broker sees it and may change it.
//!
//! Each cluster has a directory with a random name, so clusters that share a prefix never touch each other's objects. Its
//! marker is written before the name is recorded. A broker that finds the marker therefore has the same store as the others.
//!
//! A backup or a copy of the disks has the same name. [`claims`] decides who keeps the directory. The other cluster creates
//! a new one, and `mover` copies its segments there.

mod checker;
mod claims;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use vltava_metadata::remote::StoreId;

use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{document, layout};
use checker::Checker;

/// Applies to the checks and renewals if the task interval is longer.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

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
    let interval = node.task_interval().min(MAX_INTERVAL);
    let (mut checker, mut images) = (Checker::new(node, store, interval), node.controller.images());
    if node.image().remote.store_id.is_some() {
        tracing::info!(url, "uploads and deletions wait until the cluster has renewed its claim to the object store");
    }
    let mut has_greeted = false;
    loop {
        let image = node.image();
        let checked = checker.check(&image).await;
        *node.access.lock() = checked.clone().ok().flatten();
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
        if let Ok(Some(Access { store_id, .. })) = checked {
            // The partitions must know first which segments are unmoved.
            if node.replicas.assigned_images().borrow().remote.store_id == Some(store_id) {
                node.replicas.on_store_claimed();
            }
            if !std::mem::replace(&mut has_greeted, true) {
                greet(store, &url, store_id).await;
            }
        }
        let pause = if node.store_id().is_some() { interval } else { RETRY_PAUSE.min(interval) };
        let changed = images.wait_for(|next| next.remote.store_id != image.remote.store_id);
        if let Ok(Err(_)) = timeout(pause, changed).await {
            return;
        }
    }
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
