//! Detects log directories that were copied file by file, because their original may be stopped and unable to veto.
//!
//! Each broker marks its log directories in the store, with their ids and creation times. A copy has the same id and
//! another time. Nothing is deleted while both marks exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_host::task;
use vltava_metadata::remote::StoreId;

use crate::layout;
use crate::node::Node;
use crate::store::{Store, StoreError};

const PREFIX: &str = "disk-";

/// The names of the marks of this broker's log directories.
pub struct Marks(BTreeSet<String>);

impl Marks {
    /// Leaves out the directories on file systems without creation times.
    pub async fn read(node: &Node) -> Self {
        if cfg!(vltava_sim) {
            return Self(BTreeSet::new());
        }
        let replicas = Arc::clone(&node.replicas);
        task::blocking(move || {
            let online = replicas.log_dirs().into_iter().filter(|it| it.online);
            let mark = |id, path: &_| Some(format!("{PREFIX}{id}.{}", created_at(path)?));
            Self(online.filter_map(|it| mark(it.directory_id, it.path.as_path())).collect())
        })
        .await
    }

    /// Whether a log directory has two marks, among these and the objects of the claims' directory.
    pub fn show_copy(&self, stored: &[String]) -> bool {
        let mut times = BTreeMap::new();
        let mut marks = self.0.iter().chain(stored).filter_map(|name| parse(name));
        marks.any(|(id, time)| *times.entry(id).or_insert(time) != time)
    }

    pub async fn write(&self, store: &dyn Store, store_id: StoreId, stored: &[String]) -> Result<(), StoreError> {
        for name in self.0.iter().filter(|name| !stored.contains(name)) {
            store.put(&key(store_id, name), vec![]).await?;
        }
        Ok(())
    }
}

/// Accepts the copies as the only ones. The running brokers then write their marks again.
pub async fn forget(store: &dyn Store, store_id: StoreId, stored: &[String]) -> Result<(), StoreError> {
    let marks = stored.iter().filter(|name| parse(name).is_some());
    crate::catalog::discard(store, marks.map(|name| key(store_id, name)).collect()).await
}

fn key(store_id: StoreId, name: &str) -> String {
    format!("{}/{name}", layout::claims_directory(store_id))
}

fn parse(name: &str) -> Option<(&str, u128)> {
    let (id, time) = name.strip_prefix(PREFIX)?.split_once('.')?;
    Some((id, time.parse().ok()?))
}

/// In nanoseconds since 1970.
#[cfg(not(vltava_sim))]
fn created_at(path: &std::path::Path) -> Option<u128> {
    let created = vltava_host::fs::metadata(path).and_then(|metadata| metadata.created()).ok()?;
    created.duration_since(std::time::UNIX_EPOCH).ok().map(|age| age.as_nanos())
}

#[cfg(vltava_sim)]
const fn created_at(_: &std::path::Path) -> Option<u128> {
    None
}
