//! One check of the store: the requests that [`claims`] calls for.

use std::time::Duration;

use tokio::time::Instant;
use vltava_host::{clock, random};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{Claim, Holder, StoreId};

use super::claims::{self, Observation, Schedule, Standing};
use super::{Marker, describe_others};
use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{document, layout};

pub struct Checker<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    own: Holder,
    schedule: Schedule,
    initial_store: Option<StoreId>,
    had_tiered_topics: bool,
    has_seen_marker: bool,
    /// The directory in which this broker has found an exclusive claim, and since when.
    claimed: Option<(StoreId, Instant)>,
    /// A directory that this broker is creating, and its first claim.
    proposal: Option<(StoreId, Claim)>,
}

/// The contents of a directory of claims.
struct Stored {
    claims: Vec<Claim>,
    hold: Option<StoreId>,
}

impl<'a> Checker<'a> {
    pub fn new(node: &'a Node, store: &'a dyn Store, interval: Duration) -> Self {
        let (image, own) =
            (node.image(), Holder { broker_id: node.config.node_id, interval_ms: interval.as_millis() as u64 });
        let (schedule, initial_store) = (Schedule::new(own, observation(&image)), image.remote.store_id);
        Self {
            node,
            store,
            own,
            schedule,
            initial_store,
            had_tiered_topics: !image.remote.topics.is_empty(),
            has_seen_marker: false,
            claimed: None,
            proposal: None,
        }
    }

    /// `None` while the directory is being created or claimed.
    pub async fn check(&mut self, image: &ClusterImage) -> Result<Option<Access>, StoreError> {
        self.schedule.observe(observation(image));
        self.discard_failed_proposal(image).await;
        let checked = match image.remote.store_id {
            None => self.create_first_directory(image).await.map(|()| None),
            Some(store_id) => match self.store.get(&layout::marker(store_id), None).await {
                Ok(_) => {
                    self.has_seen_marker = true;
                    self.check_claim(store_id, image.remote.claim).await
                }
                Err(StoreError::NotFound(_)) => self.replace_missing_directory(image, store_id).await.map(|()| None),
                Err(error) => Err(error),
            },
        };
        checked.inspect_err(|_| self.schedule.on_outage(Instant::now()))
    }

    /// `known` was the newest claim before the listing. The holder may renew it meanwhile.
    async fn check_claim(&mut self, store_id: StoreId, known: Claim) -> Result<Option<Access>, StoreError> {
        let (listed_at, stored) = (Instant::now(), self.list(store_id).await?);
        let image = self.node.image();
        if image.remote.store_id != Some(store_id) {
            return Ok(None);
        }
        self.schedule.observe(observation(&image));
        let (claim, standing) = (image.remote.claim, claims::standing(image.remote.claim, &stored.claims));
        if standing == Standing::Lost {
            return self.leave(&image, store_id).await.map(|()| None);
        }
        if claims::standing(known, &stored.claims) == Standing::Outdated {
            return Err(StoreError::Failed(format!(
                "the store is an outdated copy, and may lack uploads; stop all brokers and copy the rest, or accept it by \
                 creating the empty object {}",
                layout::claim(store_id, known)
            )));
        }
        if stored.claims.contains(&known) {
            self.on_held(store_id, known);
        }
        let written = match standing {
            Standing::Unwritten if self.schedule.is_write_due(listed_at) => self.write(store_id, claim).await,
            Standing::Held if self.schedule.is_renewal_due(listed_at) => self.renew(store_id, successor(claim)).await,
            _ => Ok(()),
        };
        // The previous claim has no rival. A full store needs a sweeper, and its holder may be gone.
        let is_on_duty = self.schedule.is_holder() || written.is_err();
        let problem = written.err().map(|error| format!("cannot renew the claim to the object store: {error}"));
        self.node.problems.report(Job::Claim, problem);
        Ok(self.claimed.filter(|(claimed, _)| *claimed == store_id).map(|(_, since)| Access {
            store_id,
            is_on_duty,
            is_settled: self.initial_store != Some(store_id) || since + self.schedule.settling_time() <= listed_at,
            hold: stored.hold,
        }))
    }

    async fn renew(&mut self, store_id: StoreId, claim: Claim) -> Result<(), StoreError> {
        if self.record(store_id, claim, false).await {
            self.schedule.observe(observation(&self.node.image()));
            self.write(store_id, claim).await?;
        }
        Ok(())
    }

    async fn write(&mut self, store_id: StoreId, claim: Claim) -> Result<(), StoreError> {
        let written = self.store.put(&layout::claim(store_id, claim), vec![]).await;
        self.schedule.on_write(written.is_ok(), Instant::now());
        written?;
        let stored = self.list(store_id).await?.claims;
        if claims::standing(claim, &stored) != Standing::Held {
            self.claimed = None;
            return Ok(());
        }
        self.on_held(store_id, claim);
        self.store.delete(claims::superseded(claim, &stored).map(|old| layout::claim(store_id, old)).collect()).await
    }

    fn on_held(&mut self, store_id: StoreId, claim: Claim) {
        if self.schedule.is_exclusive(claim) && self.claimed.is_none_or(|(claimed, _)| claimed != store_id) {
            self.claimed = Some((store_id, Instant::now()));
        }
    }

    async fn leave(&mut self, image: &ClusterImage, store_id: StoreId) -> Result<(), StoreError> {
        self.node.access.lock().take();
        // With a stale image, the cluster's own claim looks like a rival. The controller then refuses this repetition.
        if self.record(store_id, image.remote.claim, false).await
            && let Some(created) = self.create_directory(image, Some(store_id)).await?
        {
            tracing::warn!(
                old = layout::cluster_directory(store_id),
                new = layout::cluster_directory(created),
                "a cluster from the same disks has a newer claim to the object store's directory, as after a start from a \
                 backup or a clone; this cluster copies its segments to a new directory"
            );
        }
        Ok(())
    }

    async fn create_first_directory(&mut self, image: &ClusterImage) -> Result<(), StoreError> {
        // Finds a wrong bucket or key.
        self.store.list("").await?;
        let is_first = image.live_brokers().next().is_some_and(|broker| broker.broker_id == self.own.broker_id);
        if REMOTE_STORAGE_VERSION.level(image) >= 1 && (is_first || self.schedule.is_abandoned(Instant::now())) {
            self.create_directory(image, None).await?;
        }
        Ok(())
    }

    /// An unused store may be exchanged. A lost mount or one broker's wrong URL must not look like that.
    async fn replace_missing_directory(&mut self, image: &ClusterImage, store_id: StoreId) -> Result<(), StoreError> {
        let is_unused = image.remote.topics.is_empty() || (!self.had_tiered_topics && image.remote.segment_count == 0);
        let may_replace = is_unused && !self.has_seen_marker;
        if may_replace && self.schedule.is_abandoned(Instant::now()) {
            return self.create_directory(image, None).await.map(drop);
        }
        let others = describe_others(self.store, store_id).await?;
        let others = others.map(|others| format!(", but the data of {others}")).unwrap_or_default();
        let advice = if may_replace {
            "a new directory is created within 90 s, unless other brokers still use another vltava.remote.storage.url"
        } else {
            "all brokers must have the same vltava.remote.storage.url as before, or a copy of that directory; only a cluster \
             that starts without tiered topics accepts a new store"
        };
        Err(StoreError::Failed(format!(
            "the store does not hold this cluster's {}{others}; {advice}",
            layout::marker(store_id)
        )))
    }

    /// Returns the directory if it is known to be recorded. Otherwise a later image shows whose proposal was.
    async fn create_directory(
        &mut self,
        image: &ClusterImage,
        moved_from: Option<StoreId>,
    ) -> Result<Option<StoreId>, StoreError> {
        let (store_id, claim) =
            *self.proposal.get_or_insert_with(|| (StoreId(random::u64()), successor(image.remote.claim)));
        let marker = Marker {
            cluster_id: image.cluster_id.clone(),
            created_at: clock::now().value(),
            moved_from: moved_from.map(layout::cluster_directory),
        };
        document::write(self.store, &layout::marker(store_id), &marker).await?;
        self.store.put(&layout::claim(store_id, claim), vec![]).await?;
        Ok(self.record(store_id, claim, moved_from.is_some()).await.then_some(store_id))
    }

    /// A failure leaves two small objects, which nothing reads.
    async fn discard_failed_proposal(&mut self, image: &ClusterImage) {
        if let Some((store_id, claim)) = self.proposal.take_if(|(_, claim)| claim.sequence <= image.remote.claim.sequence)
            && image.remote.store_id != Some(store_id)
            // A directory with other claims was recorded, and then lost to another cluster.
            && self.list(store_id).await.is_ok_and(|stored| stored.claims.iter().all(|other| *other == claim))
        {
            let _ = self.store.delete(vec![layout::claim(store_id, claim), layout::marker(store_id)]).await;
        }
    }

    async fn record(&self, store_id: StoreId, claim: Claim, moves_segments: bool) -> bool {
        self.node.change(RemoteChange::ClaimStore { store_id, claim, holder: self.own, moves_segments }).await.is_ok()
    }

    async fn list(&self, store_id: StoreId) -> Result<Stored, StoreError> {
        let names = self.store.list(&layout::claims_directory(store_id)).await?.objects;
        Ok(Stored {
            claims: names.iter().filter_map(|name| layout::parse_claim(name)).collect(),
            hold: names.iter().find_map(|name| layout::parse_hold(name)),
        })
    }
}

fn observation(image: &ClusterImage) -> Observation {
    Observation { claim: image.remote.claim, holder: image.remote.holder, at: Instant::now() }
}

fn successor(claim: Claim) -> Claim {
    Claim { sequence: claim.sequence + 1, nonce: random::u64() }
}
