//! Creates the cluster's directory in the object store, and checks that this broker sees it and may change it.
//!
//! Each cluster has a directory with a random name, so clusters that share a prefix never touch each other's objects. Its
//! marker is written before the name is recorded. A broker that finds the marker therefore has the same store as the others.
//!
//! A backup or a copy of the disks has the same name. [`claims`] decides who keeps the directory. The other cluster creates
//! a new one, and `mover` copies its segments there.

mod claims;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use vltava_host::{clock, random};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{Claim, StoreId};

use crate::node::Node;
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{document, layout};
use claims::{Renewal, Standing};

/// Applies to the checks and renewals if the task interval is longer.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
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
    renewal: Renewal,
    /// The directory of the last exclusive claim that this broker found held.
    claimed: Option<StoreId>,
    /// A directory that this broker is creating, and its first claim.
    proposal: Option<(StoreId, Claim)>,
}

pub async fn run(node: &Node, store: &dyn Store) {
    let url = node.config.values().text("vltava.remote.storage.url").unwrap_or_default();
    let renewal = Renewal::new(node.image().remote.claim);
    let mut checker = Checker { node, store, renewal, claimed: None, proposal: None };
    let mut images = node.controller.images();
    if node.image().remote.store_id.is_some() {
        tracing::info!(url, "uploads and deletions wait until the cluster has renewed its claim to the object store");
    }
    let mut has_greeted = false;
    loop {
        let image = node.image();
        let checked = checker.check(&image).await.inspect_err(|_| checker.renewal.on_failure());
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
        let pause = if node.store_id().is_some() { checker.interval() } else { RETRY_PAUSE.min(checker.interval()) };
        let changed = images.wait_for(|next| next.remote.store_id != image.remote.store_id);
        if let Ok(Err(_)) = timeout(pause, changed).await {
            return;
        }
    }
}

impl Checker<'_> {
    fn interval(&self) -> Duration {
        self.node.task_interval().min(MAX_INTERVAL)
    }

    /// `None` while the directory is being created or claimed.
    async fn check(&mut self, image: &ClusterImage) -> Result<Option<StoreId>, StoreError> {
        let current = image.remote.store_id;
        if let Some((proposed, _)) = self.proposal.filter(|(_, claim)| claim.sequence <= image.remote.claim.sequence) {
            // A directory with claims was recorded, and then lost to another cluster.
            if Some(proposed) != current && self.list_claims(proposed).await?.is_empty() {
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
                Err(error) => return Err(error),
                Ok(_) => return Ok(self.check_claim(store_id).await?.then_some(store_id)),
            },
        }
        if may_create {
            self.create_directory(image, false).await?;
        }
        Ok(None)
    }

    /// Returns whether this broker may change the directory.
    async fn check_claim(&mut self, store_id: StoreId) -> Result<bool, StoreError> {
        let stored = self.list_claims(store_id).await?;
        // Taken afterwards, because another broker may have just renewed the claim.
        let image = self.node.image();
        if image.remote.store_id != Some(store_id) {
            return Ok(false);
        }
        let claim = image.remote.claim;
        match claims::standing(claim, &stored) {
            Standing::Unwritten => self.write_claim(store_id, claim).await,
            Standing::Lost => self.leave(&image, store_id).await.map(|()| false),
            Standing::Held => {
                if self.on_held(store_id, claim)
                    && let next = successor(claim)
                    && self.record(store_id, next, false).await
                {
                    return self.write_claim(store_id, next).await;
                }
                self.node.problems.clear(Job::Claim);
                Ok(self.claimed == Some(store_id))
            }
        }
    }

    /// Returns whether this broker may change the directory.
    async fn write_claim(&mut self, store_id: StoreId, claim: Claim) -> Result<bool, StoreError> {
        match self.store.put(&layout::claim(store_id, claim), vec![]).await {
            // The previous claim has no rival, and a full store needs the sweeper.
            Err(error) if self.claimed == Some(store_id) => {
                self.node
                    .problems
                    .report(Job::Claim, Some(format!("cannot renew the claim to the object store: {error}")));
                return Ok(true);
            }
            written => written?,
        }
        let stored = self.list_claims(store_id).await?;
        if claims::standing(claim, &stored) != Standing::Held {
            return Ok(false);
        }
        self.on_held(store_id, claim);
        let keys = claims::superseded(claim, &stored).map(|old| layout::claim(store_id, old)).collect();
        let failure = self.store.delete(keys).await.err();
        self.node.problems.report(
            Job::Claim,
            failure.map(|error| format!("cannot delete old claims from the object store: {error}")),
        );
        Ok(self.claimed == Some(store_id))
    }

    /// Returns whether the next claim is due.
    fn on_held(&mut self, store_id: StoreId, claim: Claim) -> bool {
        self.claimed = self.renewal.is_exclusive(claim).then_some(store_id);
        self.renewal.on_held(claim, self.interval(), Instant::now())
    }

    async fn leave(&mut self, image: &ClusterImage, store_id: StoreId) -> Result<(), StoreError> {
        self.node.verified_store.send_replace(None);
        // With a stale image, the cluster's own claim looks like a rival. The controller then refuses this repetition.
        if self.record(store_id, image.remote.claim, false).await
            && let Some(created) = self.create_directory(image, true).await?
        {
            tracing::warn!(
                old = layout::cluster_directory(store_id),
                new = layout::cluster_directory(created),
                "a cluster from the same disks has a newer claim to the object store's directory, as after a start from a \
                 backup or a clone; this cluster leaves it unchanged, and copies its own segments to a new directory"
            );
        }
        Ok(())
    }

    /// Returns the directory if it is known to be recorded. Otherwise a later image shows whose proposal was.
    async fn create_directory(
        &mut self,
        image: &ClusterImage,
        moves_segments: bool,
    ) -> Result<Option<StoreId>, StoreError> {
        let (store_id, claim) =
            *self.proposal.get_or_insert_with(|| (StoreId(random::u64()), successor(image.remote.claim)));
        let marker = Marker { cluster_id: image.cluster_id.clone(), created_at: clock::now().value() };
        document::write(self.store, &layout::marker(store_id), &marker).await?;
        Ok(self.record(store_id, claim, moves_segments).await.then_some(store_id))
    }

    async fn record(&self, store_id: StoreId, claim: Claim, moves_segments: bool) -> bool {
        self.node.change(RemoteChange::ClaimStore { store_id, claim, moves_segments }).await.is_ok()
    }

    async fn list_claims(&self, store_id: StoreId) -> Result<Vec<Claim>, StoreError> {
        let names = self.store.list(&layout::claims_directory(store_id)).await?.objects;
        Ok(names.iter().filter_map(|name| layout::parse_claim(name)).collect())
    }
}

fn successor(claim: Claim) -> Claim {
    Claim { sequence: claim.sequence + 1, nonce: random::u64() }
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
