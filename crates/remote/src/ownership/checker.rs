//! One check of the store: the requests that [`claims`] calls for.

use std::sync::Arc;

use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::{Claim, Holder, StoreId};
use vltava_types::BrokerId;

use super::claims::{self, Step, View};
use super::directory::Directory;
use super::marks::Marks;
use super::{holder, interval, is_holder, list_claims, record};
use crate::node::{Access, Node};
use crate::status::Job;
use crate::store::{Store, StoreError};
use crate::{catalog, layout};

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
    directory: Directory,
    marks: Marks,
    inherited: Claim,
    /// The newest claim, and when this broker first saw it.
    newest: (Claim, Instant),
    lost: Option<Claim>,
    /// The lowest sequence number of the last listing. A claim stays listed until it is deleted.
    oldest: u64,
}

/// The directory of the claims, and the image after it was listed.
struct Listing {
    view: View,
    names: Vec<String>,
    image: Arc<ClusterImage>,
}

impl<'a> Checker<'a> {
    pub fn new(node: &'a Node, store: &'a dyn Store, marks: Marks) -> Self {
        let directory = Directory::new(node);
        let claim = node.image().remote.claim;
        Self {
            node,
            store,
            directory,
            marks,
            inherited: claim,
            newest: (claim, Instant::now()),
            lost: None,
            oldest: u64::MAX,
        }
    }

    pub async fn check(&mut self, image: &ClusterImage) -> Result<Role, StoreError> {
        let node = self.node;
        let age = self.age(image);
        let Some(store_id) = self.directory.find(node, self.store, image, age).await? else { return Ok(Role::Waiting) };
        let mut listing = self.list(store_id).await?;
        let mut stored = Ok(());
        if listing.view.step() == Step::Store && listing.image.remote.store_id == Some(store_id) {
            stored = self.put(store_id, listing.view.own).await;
            listing = self.list(store_id).await?;
        }
        let Listing { view, names, image } = &listing;
        if image.remote.store_id != Some(store_id) {
            return Ok(Role::Waiting);
        }
        let next = claims::successor(view.own);
        match view.step() {
            // With a stale image, the cluster's own claim looks like a conflicting claim. The controller then refuses this repetition.
            Step::Stop if self.lost == Some(view.own) || record(node, store_id, view.own, holder(node)).await => {
                (self.inherited, self.lost) = (view.own, Some(view.own));
                return Ok(Role::SecondWriter);
            }
            Step::Stop => return Ok(Role::Waiting),
            Step::Refuse => {
                return Err(StoreError::Failed(format!(
                    "the store is an outdated copy, and may lack uploads; stop all brokers and copy the rest, or accept it \
                     by creating the empty object {}",
                    layout::claim(store_id, view.earlier)
                )));
            }
            Step::Renew if record(node, store_id, next, holder(node)).await => stored = self.put(store_id, next).await,
            Step::Request => {
                let broker_id = peer(node, image).unwrap_or(node.config.node_id);
                record(node, store_id, next, Holder { broker_id, ..holder(node) }).await;
            }
            Step::Renew | Step::Store | Step::Wait => {}
        }
        // A full store needs a sweeper, and its holder may be gone.
        let is_on_duty = is_holder(node, &node.image()) || stored.is_err();
        if view.is_confirmed() && stored.is_ok() {
            stored = self.tidy(store_id, &listing).await;
        }
        let problem = stored.err().map(|error| format!("cannot renew the claim to the object store: {error}"));
        node.problems.report(Job::Claim, problem);
        let hold = names.iter().find_map(|name| layout::parse_hold(name));
        let adoptions = claims::adoptions(view.own);
        let access = Access { store_id, is_on_duty, hold, may_be_copy: view.may_be_copy, adoptions };
        Ok(if view.is_confirmed() { Role::Writer(access) } else { Role::Waiting })
    }

    async fn list(&mut self, store_id: StoreId) -> Result<Listing, StoreError> {
        let earlier = self.node.image().remote.claim;
        let floor = claims::floor(earlier).min(self.oldest);
        let (stored, mut names) = list_claims(self.store, store_id, floor).await?;
        let image = self.node.image();
        self.oldest = stored.iter().map(|claim| claim.sequence).min().unwrap_or(u64::MAX);
        self.marks.seed(self.store, store_id, claims::has_conflict(image.remote.claim, &stored), &mut names).await;
        let view = View {
            inherited: self.inherited,
            earlier,
            own: image.remote.claim,
            stored,
            is_holder: is_holder(self.node, &image),
            is_vacant: image.remote.holder.is_none_or(|holder| !image.is_unfenced(holder.broker_id)),
            has_peer: peer(self.node, &image).is_some(),
            may_be_copy: self.marks.show_copy(&image, &names),
            age: self.age(&image),
        };
        Ok(Listing { view, names, image })
    }

    async fn put(&self, store_id: StoreId, claim: Claim) -> Result<(), StoreError> {
        self.store.put(&layout::claim(store_id, claim), vec![]).await
    }

    async fn tidy(&self, store_id: StoreId, Listing { view, names, image }: &Listing) -> Result<(), StoreError> {
        self.marks.update(self.store, store_id, image, names).await?;
        let superseded = view.superseded().filter(|_| view.is_holder);
        catalog::discard(self.store, superseded.map(|old| layout::claim(store_id, old)).collect()).await
    }

    /// A clone may have a shorter interval than the holder.
    fn age(&mut self, image: &ClusterImage) -> u128 {
        if self.newest.0.sequence < image.remote.claim.sequence {
            self.newest = (image.remote.claim, Instant::now());
        }
        let holder_ms = image.remote.holder.map_or(1, |holder| holder.interval_ms.max(1));
        self.newest.1.elapsed().as_millis() / interval(self.node).as_millis().max(holder_ms.into())
    }
}

/// Another live broker: the holder, or else the one that has run longest, whose store is the least likely to be a copy.
fn peer(node: &Node, image: &ClusterImage) -> Option<BrokerId> {
    let peers = image.live_brokers().filter(|it| it.broker_id != node.config.node_id);
    let holder = image.remote.holder;
    let rank = |id, epoch| (holder.is_none_or(|holder| holder.broker_id != id), epoch);
    peers.min_by_key(|it| rank(it.broker_id, it.broker_epoch)).map(|it| it.broker_id)
}
