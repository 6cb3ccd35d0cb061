//! Creates the cluster's directory in the object store, and checks that this broker sees it.
//!
//! Each cluster has a directory with a random name, so clusters that share a prefix never touch each other's objects. Its
//! marker is written before the name is recorded. A broker that finds the marker therefore has the same store as the others.

use serde::{Deserialize, Serialize};
use vltava_host::{clock, random};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{Claim, StoreId};

use super::claims::TAKEOVER_INTERVALS;
use super::holder;
use crate::node::Node;
use crate::store::{Store, StoreError};
use crate::{backup, document, layout};

/// The most clusters that a message names.
const MAX_NAMED_CLUSTERS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub cluster_id: String,
    pub created_at: i64,
    /// The directory that the cluster had before.
    pub moved_from: Option<String>,
}

pub struct Directory {
    had_tiered_topics: bool,
    has_seen_marker: bool,
    /// The directory that this broker would create.
    proposal: StoreId,
}

impl Directory {
    pub fn new(node: &Node) -> Self {
        let had_tiered_topics = !node.image().remote.topics.is_empty();
        Self { had_tiered_topics, has_seen_marker: false, proposal: StoreId(random::u64()) }
    }

    /// `None` while the directory is being created. `age` counts the intervals without a new claim.
    pub async fn find(
        &mut self,
        node: &Node,
        store: &dyn Store,
        image: &ClusterImage,
        age: u128,
    ) -> Result<Option<StoreId>, StoreError> {
        let Some(store_id) = image.remote.store_id else {
            // Finds a wrong bucket or key.
            store.list("").await?;
            let is_first = image.live_brokers().next().is_some_and(|broker| broker.broker_id == node.config.node_id);
            if REMOTE_STORAGE_VERSION.level(image) >= 1 && (is_first || TAKEOVER_INTERVALS <= age) {
                create(node, store, image, self.proposal, None).await?;
            }
            return Ok(None);
        };
        match store.get(&layout::marker(store_id), None).await {
            Ok(_) => {
                self.has_seen_marker = true;
                return Ok(Some(store_id));
            }
            Err(StoreError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
        // An unused store may be exchanged. A lost mount or one broker's wrong URL must not look like that.
        let is_unused = image.remote.topics.is_empty() || (!self.had_tiered_topics && image.remote.segment_count == 0);
        let may_replace = is_unused && !self.has_seen_marker && backup::kept(node).is_none();
        if may_replace && TAKEOVER_INTERVALS < age {
            return create(node, store, image, self.proposal, None).await.map(|_| None);
        }
        let others = describe_others(store, store_id).await?;
        let others = others.map(|others| format!(", but the data of {others}")).unwrap_or_default();
        let advice = if may_replace {
            "a new directory is created within 90 s, unless other brokers still use another vltava.remote.storage.url"
        } else {
            "all brokers must have the same vltava.remote.storage.url as before, or a copy of that directory; only a cluster \
             that starts without tiered topics or a backup accepts a new store"
        };
        Err(StoreError::Failed(format!(
            "the store does not hold this cluster's {}{others}; {advice}",
            layout::marker(store_id)
        )))
    }
}

/// Returns whether the directory is known to be recorded. A failure may leave two small objects, which nothing reads.
pub async fn create(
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
    let change =
        RemoteChange::ClaimStore { store_id, claim, holder: holder(node), moves_segments: moved_from.is_some() };
    if node.change(change).await.is_ok() {
        return Ok(true);
    }
    let later = node.image();
    if claim.sequence == later.remote.claim.sequence && later.remote.store_id != Some(store_id) {
        store.delete(vec![layout::claim(store_id, claim), layout::marker(store_id)]).await?;
    }
    Ok(false)
}

pub async fn greet(store: &dyn Store, url: &str, store_id: StoreId) {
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
    let unread = others.len().saturating_sub(MAX_NAMED_CLUSTERS);
    for other in others.into_iter().take(MAX_NAMED_CLUSTERS) {
        // A broker that stopped while it created the cluster's directory has left only a marker.
        if store.list(&layout::topics_directory(other)).await?.directories.is_empty() {
            continue;
        }
        let marker = document::read::<Marker>(store, &layout::marker(other)).await;
        let cluster_id = marker.map_or("unknown".to_owned(), |marker| marker.cluster_id);
        names.push(format!("another cluster (id {cluster_id}) in {}", layout::cluster_directory(other)));
    }
    names.extend((unread > 0).then(|| format!("up to {unread} more clusters")));
    Ok((!names.is_empty()).then(|| names.join(", ")))
}
