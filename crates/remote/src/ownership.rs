//! Creates the cluster's directory in the object store, and checks that this broker sees it.
//!
//! Each cluster has a directory with a random name, so clusters that share a prefix never touch each other's objects. Its
//! marker is written before the name is recorded. A broker that finds the marker therefore has the same store as the others.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use vltava_host::{clock, random};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::StoreId;

use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{document, layout};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The most clusters that a message names.
const MAX_NAMED_CLUSTERS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub cluster_id: String,
    pub created_at: i64,
}

struct Checker<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    /// A directory that this broker is creating, and the one that it would replace.
    proposal: Option<(StoreId, Option<StoreId>)>,
}

pub async fn run(node: &Node, store: &dyn Store) {
    let url = node.config.values().text("vltava.remote.storage.url").unwrap_or_default();
    let (mut checker, mut images) = (Checker { node, store, proposal: None }, node.controller.images());
    let mut has_greeted = false;
    loop {
        let image = node.image();
        let checked = checker.check(&image).await;
        node.verified_store.send_replace(checked.clone().ok().flatten());
        match &checked {
            Err(error) if node.problems.set(Job::Check, error) => {
                tracing::error!(url, %error, "cannot use the object store; uploads wait, and the records stay on disk");
            }
            Ok(_) if node.problems.clear(Job::Check) => tracing::info!(url, "the object store is available again"),
            _ => {}
        }
        if let (Ok(Some(store_id)), false) = (checked, has_greeted) {
            has_greeted = true;
            tracing::info!(url, directory = layout::cluster_directory(store_id), "using the object store");
            if let Ok(Some(others)) = describe_others(store, store_id).await {
                tracing::warn!(
                    url,
                    "the prefix also holds the data of {others}, which this cluster does not change; `vltava restore` copies topics from there"
                );
            }
        }
        let pause =
            if node.store_id().is_some() { node.task_interval() } else { RETRY_PAUSE.min(node.task_interval()) };
        let changed = images.wait_for(|next| next.remote.store_id != image.remote.store_id);
        if let Ok(Err(_)) = timeout(pause, changed).await {
            return;
        }
    }
}

impl Checker<'_> {
    /// `None` while the directory is being created.
    async fn check(&mut self, image: &ClusterImage) -> Result<Option<StoreId>, StoreError> {
        let current = image.remote.store_id;
        if let Some((proposed, _)) = self.proposal.filter(|(_, replaced)| *replaced != current) {
            if Some(proposed) != current {
                self.store.delete(vec![layout::marker(proposed)]).await?;
            }
            self.proposal = None;
        }
        let may_create =
            image.remote.segment_count == 0 && REMOTE_STORAGE_VERSION.level(image) >= 1 && self.node.is_first_broker();
        match current {
            // Finds a wrong bucket or key.
            None => drop(self.store.list("").await?),
            Some(store_id) => match self.store.get(&layout::marker(store_id), None).await {
                Err(StoreError::NotFound(_)) if may_create => {}
                Err(StoreError::NotFound(marker)) => {
                    let others = describe_others(self.store, store_id).await?;
                    let others = others.map(|others| format!(", but the data of {others}")).unwrap_or_default();
                    return Err(StoreError::Failed(format!(
                        "the store does not hold this cluster's {marker}{others}; vltava.remote.storage.url must name the \
                         same place as before, and all brokers must share it"
                    )));
                }
                found => return found.map(|_| Some(store_id)),
            },
        }
        if may_create {
            let (after, before) = *self.proposal.get_or_insert_with(|| (StoreId(random::u64()), current));
            let marker = Marker { cluster_id: image.cluster_id.clone(), created_at: clock::now().value() };
            document::write(self.store, &layout::marker(after), &marker).await?;
            // The next image shows whose proposal was recorded.
            let _ = self.node.change(RemoteChange::SetStore { before, after }).await;
        }
        Ok(None)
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
