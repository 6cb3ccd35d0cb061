//! What a restore needs besides the segments: the topics' settings and the groups' positions.
//!
//! A directory holds the versions of one document. A version is deleted only after a newer one has been verified.

pub mod groups;
pub mod topics;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use vltava_types::MetadataOffset;

use crate::store::{Store, StoreError};
use crate::{document, layout};

/// The newest intact version. A corrupt one above it was never verified, or the older one would be gone.
pub async fn read<T: DeserializeOwned>(store: &dyn Store, directory: &str) -> Result<Option<T>, StoreError> {
    let mut damage = None;
    for key in versions(store, directory).await?.into_iter().rev() {
        match document::read(store, &key).await {
            Err(error @ StoreError::Corrupt(_)) => damage = damage.or(Some(error)),
            Err(StoreError::NotFound(_)) => return Err(StoreError::Failed(format!("{key} has just been replaced"))),
            found => return found.map(Some),
        }
    }
    damage.map_or(Ok(None), Err)
}

/// Deletes the versions that late or interrupted writers left among a directory's objects.
pub async fn prune(store: &dyn Store, directory: &str, objects: &[String]) -> Result<(), StoreError> {
    let mut older = keys(directory, objects);
    match older.pop().filter(|_| !older.is_empty()) {
        Some(newest) if document::read::<IgnoredAny>(store, &newest).await.is_ok() => discard(store, older).await,
        _ => Ok(()),
    }
}

/// Deletes the versions that another cluster wrote from later images than `offset`.
pub async fn delete_above(store: &dyn Store, directory: &str, offset: MetadataOffset) -> Result<(), StoreError> {
    let mut objects = store.list(directory).await?.objects;
    objects.retain(|name| Some(offset) < layout::document_offset(name));
    store.delete(keys(directory, &objects)).await
}

/// The versions among a directory's objects, oldest first.
pub fn keys(directory: &str, objects: &[String]) -> Vec<String> {
    let names = objects.iter().filter(|name| layout::is_catalog_document(name));
    let mut keys = Vec::from_iter(names.map(|name| format!("{directory}/{name}")));
    keys.sort();
    keys
}

/// Stores a version, unless it has no content, and deletes the older ones.
async fn replace(
    store: &dyn Store,
    directory: &str,
    name: &str,
    content: Option<&(impl Serialize + Sync)>,
) -> Result<(), StoreError> {
    let key = format!("{directory}/{name}");
    if let Some(content) = content {
        document::write(store, &key, content).await?;
    }
    let mut older = versions(store, directory).await?;
    older.retain(|other| *other < key);
    discard(store, older).await
}

/// An old version that is locked does no harm. The next sweep tries again.
pub async fn discard(store: &dyn Store, older: Vec<String>) -> Result<(), StoreError> {
    match store.delete(older).await {
        Err(StoreError::Refused(_)) => Ok(()),
        result => result,
    }
}

async fn versions(store: &dyn Store, directory: &str) -> Result<Vec<String>, StoreError> {
    Ok(keys(directory, &store.list(directory).await?.objects))
}
