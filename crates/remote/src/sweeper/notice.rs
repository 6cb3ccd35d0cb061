//! The documents that record since when objects are obsolete, so that the grace period survives any restart.
//!
//! A lost or corrupt one restarts the period. So does an adoption, because the other cluster's image was another one.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::store::{Store, StoreError, retry_if_corrupt};
use crate::{document, layout};

/// The obsolete objects of a partition's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub adoptions: u64,
    /// When each was first found.
    pub since: BTreeMap<String, i64>,
    /// The objects that the image did not list at an adoption. They may be of another history.
    pub foreign: BTreeSet<String>,
}

/// Makes a topic's whole directory obsolete.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TopicNotice {
    pub adoptions: u64,
    pub since: i64,
}

impl Notice {
    pub fn of_foreign(foreign: BTreeSet<String>) -> Self {
        Self { foreign, ..Self::default() }
    }

    /// The next notice. `unlisted` has the objects that the image does not list, and whether each is obsolete.
    pub fn review(&self, unlisted: impl Iterator<Item = (String, bool)>, adoptions: u64, now: i64) -> Self {
        let mut next = Self { adoptions, ..Self::default() };
        for (name, _) in unlisted.filter(|(name, is_obsolete)| *is_obsolete || self.foreign.contains(name)) {
            let known = self.since.get(&name).filter(|_| self.adoptions == adoptions);
            next.foreign.extend(self.foreign.get(&name).cloned());
            next.since.insert(name, known.copied().unwrap_or(now));
        }
        next
    }

    /// Removes and returns the names that have been obsolete since `time` or longer. A manifest precedes its records.
    pub fn take_due(&mut self, time: i64) -> Vec<String> {
        let due = Vec::from_iter(self.since.iter().filter(|(_, since)| **since <= time).map(|(name, _)| name.clone()));
        self.since.retain(|_, since| time < *since);
        self.foreign.retain(|name| self.since.contains_key(name));
        due
    }
}

pub fn is_among(objects: &[String]) -> bool {
    objects.iter().any(|name| name == layout::NOTICE)
}

/// The intact notice among a directory's objects.
pub async fn read<T: DeserializeOwned>(
    store: &dyn Store,
    directory: &str,
    objects: &[String],
) -> Result<Option<T>, StoreError> {
    if !is_among(objects) {
        return Ok(None);
    }
    let key = layout::notice(directory);
    match retry_if_corrupt(|| document::read(store, &key)).await {
        Err(error @ StoreError::Failed(_)) => Err(error),
        read => Ok(read.ok()),
    }
}

/// The objects of a partition's directory, without those of a cluster that has lost it.
pub async fn list_own(store: &dyn Store, directory: &str) -> Result<Vec<String>, StoreError> {
    let mut objects = store.list(directory).await?.objects;
    let notice: Notice = read(store, directory, &objects).await?.unwrap_or_default();
    objects.retain(|name| !notice.foreign.contains(name));
    Ok(objects)
}
