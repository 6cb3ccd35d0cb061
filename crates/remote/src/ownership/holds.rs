//! Vetoes the deletions in the directories that another cluster writes to, while this one lists segments there.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::remote::StoreId;

use super::list_claims;
use crate::node::Node;
use crate::store::{Store, StoreError};
use crate::{backup, layout};

/// The directory and the name of each hold that this broker may have to remove.
#[derive(Default)]
pub struct Holds(BTreeSet<(StoreId, StoreId)>);

impl Holds {
    /// Also ends a move whose segments are all copied.
    pub async fn update(&mut self, node: &Node, store: &dyn Store, is_second_writer: bool) -> Result<(), StoreError> {
        let remote = &node.image().remote;
        let Some(store_id) = remote.store_id else { return Ok(()) };
        let is_moving = !remote.former_stores.is_empty() && remote.has_unmoved();
        let mut wanted = BTreeMap::from_iter(self.0.iter().map(|hold| (*hold, false)));
        wanted.extend(remote.former_stores.iter().map(|former| ((*former, store_id), is_moving)));
        if is_second_writer {
            // It has no directory of its own to name the hold after.
            let needs_objects = remote.segment_count > 0 || backup::kept(node).is_some();
            wanted.insert((store_id, StoreId(remote.claim.nonce)), needs_objects);
        }
        self.0.extend(wanted.keys());
        // A fork places its new hold before it removes the old one.
        let mut wanted = Vec::from_iter(wanted);
        wanted.sort_by_key(|(_, is_needed)| !is_needed);
        for (hold @ (directory, name), is_needed) in wanted {
            // It looks first, because a directory may be gone, and a clone may only be allowed to read there.
            let (_, names) = list_claims(store, directory, u64::MAX).await?;
            match (names.iter().any(|other| layout::parse_hold(other) == Some(name)), is_needed) {
                (false, true) if !names.is_empty() => store.put(&layout::hold(directory, name), vec![]).await?,
                (true, false) => store.delete(vec![layout::hold(directory, name)]).await?,
                (false, false) => _ = self.0.remove(&hold),
                _ => {}
            }
        }
        if !remote.former_stores.is_empty()
            && !is_moving
            && node.change(RemoteChange::EndMove { store_id }).await.is_ok()
        {
            let former = Vec::from_iter(remote.former_stores.iter().copied().map(layout::cluster_directory));
            tracing::info!(?former, "this cluster no longer needs its former directories in the object store");
        }
        Ok(())
    }
}
