//! Local state: a write-back cache for each store partition, in front of one redb file for the instance.
//!
//! A change goes to the cache first, to the changelog topic at the next commit, and to the file at a checkpoint after
//! that. The file therefore holds committed changes only, and stays valid through a crash or an aborted transaction.

mod cache_key;
mod database;
mod store;
#[cfg(test)]
mod tests;
mod undo;

pub(crate) use database::Database;
pub(crate) use store::{BY_KEY, Store, key_prefix, time_prefix};
