//! One check of the store: the requests that [`claims`] calls for.

use tokio::time::Instant;
use vltava_host::random;
use vltava_metadata::ClusterImage;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::remote::{Claim, StoreId};

use super::claims::{self, Standing};
use super::disks::Marks;
use super::{create_directory, describe_others, interval, list_claims, record};
use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{backup, layout};

/// After this many intervals without a renewal, another broker replaces a running holder.
const TAKEOVER_INTERVALS: u32 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The directory is being created or claimed.
    Waiting,
    Writer(Access),
    SecondWriter,
}

pub struct Checker<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    marks: Marks,
    /// The claim when this process started. Another cluster may have it too, so it allows nothing.
    initial: Claim,
    /// The newest claim, and when this broker first saw it.
    newest: (Claim, Instant),
    /// The directory in which a later claim than the initial one had no rival.
    claimed: Option<StoreId>,
    lost: Option<Claim>,
    had_tiered_topics: bool,
    has_seen_marker: bool,
    /// The directory that this broker would create.
    proposal: StoreId,
}

impl<'a> Checker<'a> {
    pub fn new(node: &'a Node, store: &'a dyn Store, marks: Marks) -> Self {
        let remote = &node.image().remote;
        Self {
            node,
            store,
            marks,
            initial: remote.claim,
            newest: (remote.claim, Instant::now()),
            claimed: None,
            lost: None,
            had_tiered_topics: !remote.topics.is_empty(),
            has_seen_marker: false,
            proposal: StoreId(random::u64()),
        }
    }

    pub async fn check(&mut self, image: &ClusterImage) -> Result<Role, StoreError> {
        self.observe(image.remote.claim);
        let Some(store_id) = image.remote.store_id else {
            return self.create_first_directory(image).await.map(|()| Role::Waiting);
        };
        match self.store.get(&layout::marker(store_id), None).await {
            Ok(_) => {
                self.has_seen_marker = true;
                self.check_claim(store_id, image.remote.claim).await
            }
            Err(StoreError::NotFound(_)) => {
                self.replace_missing_directory(image, store_id).await.map(|()| Role::Waiting)
            }
            Err(error) => Err(error),
        }
    }

    /// `known` was the newest claim before the listing. The holder may renew it meanwhile.
    async fn check_claim(&mut self, store_id: StoreId, known: Claim) -> Result<Role, StoreError> {
        let (stored, names) = list_claims(self.store, store_id).await?;
        let image = self.node.image();
        if image.remote.store_id != Some(store_id) {
            return Ok(Role::Waiting);
        }
        let (claim, standing) = (image.remote.claim, claims::standing(image.remote.claim, &stored));
        self.observe(claim);
        if standing == Standing::Lost {
            // With a stale image, the cluster's own claim looks like a rival. The controller then refuses this repetition.
            if self.lost != Some(claim) && !record(self.node, store_id, claim, false).await {
                return Ok(Role::Waiting);
            }
            (self.initial, self.claimed, self.lost) = (claim, None, Some(claim));
            return Ok(Role::SecondWriter);
        }
        if claims::standing(known, &stored) == Standing::Outdated {
            return Err(StoreError::Failed(format!(
                "the store is an outdated copy, and may lack uploads; stop all brokers and copy the rest, or accept it by \
                 creating the empty object {}",
                layout::claim(store_id, known)
            )));
        }
        if stored.contains(&known) {
            self.on_held(store_id, known);
        }
        let mut failure = self.renew_if_due(&image, store_id, standing).await.err();
        // A full store needs a sweeper, and its holder may be gone.
        let is_on_duty = self.is_holder(&self.node.image()) || failure.is_some();
        if self.claimed == Some(store_id) && failure.is_none() {
            failure = self.marks.write(self.store, store_id, &names).await.err();
        }
        let problem = failure.map(|error| format!("cannot renew the claim to the object store: {error}"));
        self.node.problems.report(Job::Claim, problem);
        let (hold, has_copied_disk) =
            (names.iter().find_map(|name| layout::parse_hold(name)), self.marks.show_copy(&names));
        let access = Access { store_id, is_on_duty, hold, has_copied_disk, adoptions: claims::adoptions(claim) };
        Ok(if self.claimed == Some(store_id) { Role::Writer(access) } else { Role::Waiting })
    }

    /// A starting holder waits for one interval too, so a running original goes before its clone.
    async fn renew_if_due(
        &mut self,
        image: &ClusterImage,
        store_id: StoreId,
        standing: Standing,
    ) -> Result<(), StoreError> {
        let is_holder = self.is_holder(image);
        let is_vacant = image.remote.holder.is_none_or(|holder| !image.is_unfenced(holder.broker_id));
        let is_due = self.has_waited(image, if is_holder || is_vacant { 1 } else { TAKEOVER_INTERVALS });
        // If every broker wrote the claims, two copies of the store would both stay current.
        let is_held = match standing {
            Standing::Unwritten if is_holder || is_due => self.write(store_id, image.remote.claim).await?,
            _ => standing == Standing::Held,
        };
        let next = claims::successor(image.remote.claim);
        if is_held && is_due && record(self.node, store_id, next, false).await {
            self.observe(next);
            self.write(store_id, next).await?;
        }
        Ok(())
    }

    /// Returns whether the claim has no rival.
    async fn write(&mut self, store_id: StoreId, claim: Claim) -> Result<bool, StoreError> {
        self.store.put(&layout::claim(store_id, claim), vec![]).await?;
        let (stored, _) = list_claims(self.store, store_id).await?;
        if claims::standing(claim, &stored) != Standing::Held {
            self.claimed = None;
            return Ok(false);
        }
        self.on_held(store_id, claim);
        let superseded = claims::superseded(claim, &stored).map(|old| layout::claim(store_id, old));
        crate::catalog::discard(self.store, superseded.collect()).await?;
        Ok(true)
    }

    fn on_held(&mut self, store_id: StoreId, claim: Claim) {
        if self.initial.sequence < claim.sequence {
            self.claimed = Some(store_id);
        }
    }

    fn observe(&mut self, claim: Claim) {
        if self.newest.0.sequence < claim.sequence {
            self.newest = (claim, Instant::now());
        }
    }

    fn is_holder(&self, image: &ClusterImage) -> bool {
        image.remote.holder.is_some_and(|holder| holder.broker_id == self.node.config.node_id)
    }

    /// A clone may have a shorter interval than the holder.
    fn has_waited(&self, image: &ClusterImage, intervals: u32) -> bool {
        let holder_ms = image.remote.holder.map_or(0, |holder| holder.interval_ms);
        interval(self.node).as_millis().max(holder_ms.into()) * u128::from(intervals)
            <= self.newest.1.elapsed().as_millis()
    }

    async fn create_first_directory(&self, image: &ClusterImage) -> Result<(), StoreError> {
        // Finds a wrong bucket or key.
        self.store.list("").await?;
        let is_first = image.live_brokers().next().is_some_and(|broker| broker.broker_id == self.node.config.node_id);
        if REMOTE_STORAGE_VERSION.level(image) >= 1 && (is_first || self.has_waited(image, TAKEOVER_INTERVALS)) {
            create_directory(self.node, self.store, image, self.proposal, None).await?;
        }
        Ok(())
    }

    /// An unused store may be exchanged. A lost mount or one broker's wrong URL must not look like that.
    async fn replace_missing_directory(&self, image: &ClusterImage, store_id: StoreId) -> Result<(), StoreError> {
        let is_unused = image.remote.topics.is_empty() || (!self.had_tiered_topics && image.remote.segment_count == 0);
        let may_replace = is_unused && !self.has_seen_marker && backup::kept(self.node).is_none();
        if may_replace && self.has_waited(image, TAKEOVER_INTERVALS + 1) {
            return create_directory(self.node, self.store, image, self.proposal, None).await.map(drop);
        }
        let others = describe_others(self.store, store_id).await?;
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
