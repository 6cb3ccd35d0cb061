//! Recognizes a copy of a cluster, which deletes nothing because its original may be stopped and unable to veto.
//!
//! The brokers store two kinds of marks.
//! - A log directory's id and creation time. A copy of its files has the same id and another time.
//! - A broker's advertised listeners, which a clone from volume snapshots changes. Only a broker whose own address is
//!   stored may store the others', so a rolling change of addresses is accepted, and a clone's addresses never are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use vltava_host::{fs, task};
use vltava_metadata::remote::StoreId;
use vltava_metadata::{BrokerRegistration, ClusterImage};
use vltava_types::BrokerId;

use crate::node::Node;
use crate::store::{Store, StoreError};
use crate::{catalog, layout};

const DISK: &str = "disk-";
const ADDRESS: &str = "address-";

/// Keeps [`Marks::previous`] across starts that do not reach the store.
const PREVIOUS_FILE: &str = "vltava-previous-address";

pub struct Marks {
    broker_id: BrokerId,
    /// The marks of this broker's log directories, except on file systems without creation times.
    disks: Vec<String>,
    /// The key of this broker's address mark before this process, and its file, until the store is known to have marks.
    previous: Option<(String, PathBuf)>,
}

impl Marks {
    pub async fn read(node: &Node) -> Self {
        let broker_id = node.config.node_id;
        let replicas = Arc::clone(&node.replicas);
        let previous = node.previous_run.as_ref().map(|(store_id, broker)| key(*store_id, &address(broker)));
        task::blocking(move || {
            let online = Vec::from_iter(replicas.log_dirs().into_iter().filter(|it| it.online));
            let disks =
                online.iter().filter_map(|it| Some(format!("{DISK}{}.{}", it.directory_id, created_at(&it.path)?)));
            let previous = previous.zip(online.first().map(|it| it.path.join(PREVIOUS_FILE)));
            Self {
                broker_id,
                disks: disks.collect(),
                previous: previous.map(|(key, file)| (remember(&file, key), file)),
            }
        })
        .await
    }

    /// A directory from release 0.1.2 has no marks, and must not accept a clone's address as its first.
    pub async fn seed(&mut self, store: &dyn Store, store_id: StoreId, has_conflict: bool, stored: &mut Vec<String>) {
        let Some((previous, file)) = self.previous.clone() else { return };
        match previous.strip_prefix(&key(store_id, "")).filter(|_| !has_conflict && !has_addresses(stored)) {
            Some(name) => {
                stored.push(name.to_owned());
                // The next check repeats it.
                let _ = store.put(&previous, vec![]).await;
            }
            None => {
                self.previous = None;
                // A leftover has no effect on a directory with marks.
                let _ = task::blocking(move || fs::remove_if_present(&file)).await;
            }
        }
    }

    /// `stored` has the objects of the claims' directory.
    pub fn show_copy(&self, image: &ClusterImage, stored: &[String]) -> bool {
        let mut times = BTreeMap::new();
        let mut disks = self.disks.iter().chain(stored).filter_map(|name| name.strip_prefix(DISK)?.split_once('.'));
        disks.any(|(id, time)| *times.entry(id).or_insert(time) != time)
            || self.accepted_address(image, stored).is_none()
    }

    pub async fn update(
        &self,
        store: &dyn Store,
        store_id: StoreId,
        image: &ClusterImage,
        stored: &[String],
    ) -> Result<(), StoreError> {
        let Some(own) = self.accepted_address(image, stored) else { return Ok(()) };
        // Its own is first, so that it can continue after a failure.
        let others = image.brokers.values().filter(|it| it.is_broker && it.broker_id != self.broker_id);
        let wanted = Vec::from_iter([own].into_iter().chain(others.map(|it| address(it))).chain(self.disks.clone()));
        for name in wanted.iter().filter(|name| !stored.contains(name)) {
            store.put(&key(store_id, name), vec![]).await?;
        }
        let former = stored.iter().filter(|name| name.starts_with(ADDRESS) && !wanted.contains(name));
        catalog::discard(store, former.map(|name| key(store_id, name)).collect()).await
    }

    /// This broker's mark, if the store has it or has none yet.
    fn accepted_address(&self, image: &ClusterImage, stored: &[String]) -> Option<String> {
        let own = address(image.broker(self.broker_id)?);
        (stored.contains(&own) || !has_addresses(stored)).then_some(own)
    }
}

/// Accepts the copy as the only one. The running brokers then write their marks again.
pub async fn forget(store: &dyn Store, store_id: StoreId, stored: &[String]) -> Result<(), StoreError> {
    let marks = stored.iter().filter(|name| name.starts_with(DISK) || name.starts_with(ADDRESS));
    catalog::discard(store, marks.map(|name| key(store_id, name)).collect()).await
}

/// What the file holds. Without one, it gets `key`.
fn remember(file: &Path, key: String) -> String {
    fs::read(file).ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_else(|| {
        if let Err(error) = fs::write_atomically(file, key.as_bytes()) {
            tracing::warn!(%error, file = %file.display(), "cannot save this broker's previous address");
        }
        key
    })
}

fn has_addresses(stored: &[String]) -> bool {
    stored.iter().any(|name| name.starts_with(ADDRESS))
}

fn key(store_id: StoreId, name: &str) -> String {
    format!("{}/{name}", layout::claims_directory(store_id))
}

fn address(broker: &BrokerRegistration) -> String {
    let listeners = Vec::from_iter(broker.listeners.values().map(|it| format!("{}:{}", it.host, it.port)));
    format!("{ADDRESS}{}.{:08x}", broker.broker_id, crc32c::crc32c(listeners.join(",").as_bytes()))
}

/// In nanoseconds since 1970.
fn created_at(path: &Path) -> Option<u128> {
    let created = fs::metadata(path).and_then(|metadata| metadata.created()).ok()?;
    created.duration_since(std::time::UNIX_EPOCH).ok().map(|age| age.as_nanos())
}
