//! The object store, as far as tiered storage needs one.

#[cfg(not(vltava_sim))]
mod backends;
mod metered;
#[cfg(vltava_sim)]
pub mod simulated;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use vltava_config::BrokerConfig;
use vltava_metadata::remote::StoreId;

#[cfg(not(vltava_sim))]
pub(crate) use backends::{ConnectError, connect};
pub(crate) use metered::Metered;
#[cfg(vltava_sim)]
pub(crate) use simulated::{ConnectError, connect};

const ATTEMPTS_ON_CORRUPTION: usize = 3;

pub type Response<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// Keys are relative to `vltava.remote.storage.url`, with `/` between their parts. Every call ends within a bounded time.
/// A write that fails may still take effect, even later.
pub trait Store: Send + Sync {
    /// Stores the concatenated parts as one object, atomically and durably.
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> Response<'a, ()>;

    /// Reads an object, or the part of it within `range`.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Response<'a, Bytes>;

    /// Lists one level of a directory. The top one is "". A missing directory is empty.
    /// Some servers still list a directory after its last object was deleted.
    fn list<'a>(&'a self, directory: &'a str) -> Response<'a, Listing>;

    /// The objects of a directory whose names sort after `start`, and possibly others of it.
    fn list_after<'a>(&'a self, directory: &'a str, _start: &'a str) -> Response<'a, Vec<String>> {
        let listing = self.list(directory);
        Box::pin(async move { Ok(listing.await?.objects) })
    }

    /// A missing object is not an error. [`StoreError::Refused`] means that all other objects are deleted.
    fn delete(&self, keys: Vec<String>) -> Response<'_, ()>;
}

/// Names within a directory, without any `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub objects: Vec<String>,
    pub directories: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    #[error("the object {0} is missing")]
    NotFound(String),
    #[error("the object {0} is corrupt")]
    Corrupt(String),
    /// The message names the cause, and holds no secret.
    #[error("{0}")]
    Failed(String),
    /// The store works, but a lock or a policy prevents a deletion.
    #[error("{0}")]
    Refused(String),
}

/// Checks the settings and creates the client, without any request. `None` if tiered storage is off.
pub fn open(config: &BrokerConfig) -> Result<Option<Arc<dyn Store>>, String> {
    is_enabled(config).then(|| connect(config)).transpose().map_err(|error| error.to_string())
}

pub(crate) fn is_enabled(config: &BrokerConfig) -> bool {
    config.roles.broker && config.values().boolean("remote.log.storage.system.enable")
}

/// A download can be corrupt although its object is intact.
pub(crate) async fn retry_if_corrupt<T, F>(download: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    for _ in 1..ATTEMPTS_ON_CORRUPTION {
        match download().await {
            Err(StoreError::Corrupt(_)) => {}
            result => return result,
        }
    }
    download().await
}

/// Downloads from the first directory that has an intact copy. If none has, a corrupt copy is reported before a missing one.
pub(crate) async fn first_intact<T, F>(stores: &[StoreId], download: impl Fn(StoreId) -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let mut corrupt = None;
    let mut missing = None;
    for store_id in stores {
        match download(*store_id).await {
            Err(error @ StoreError::Corrupt(_)) => corrupt = Some(error),
            Err(error @ StoreError::NotFound(_)) => missing = Some(error),
            result => return result,
        }
    }
    Err(corrupt.or(missing).expect("a segment is recorded after the cluster's directory"))
}
