//! The redb file of an instance: a table for each store partition, and the changelog offset that each table reflects.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;

use redb::{DatabaseError, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use vltava_types::{TopicId, Uuid};

use super::Store;
use super::store::Raw;
use crate::{Error, Result};

/// The changelog's topic id, its offset and the wall-clock time, by table.
const CHECKPOINTS: TableDefinition<&str, ([u8; 16], i64, i64)> = TableDefinition::new("checkpoints");
const INSTANCE: TableDefinition<(), [u8; 16]> = TableDefinition::new("instance");

/// Compaction removes tombstones after a day. An older table could miss deletions, so it is restored from scratch.
const MAX_CHECKPOINT_AGE_MS: i64 = 12 * 60 * 60 * 1000;
const MAX_INSTANCES_PER_DIRECTORY: usize = 64;

pub(crate) struct Database {
    file: redb::Database,
    /// Survives restarts, so that a restarted instance aborts the transaction of its predecessor.
    pub(crate) instance_id: Uuid,
}

/// The offsets of a changelog partition at which a saved table is usable.
pub(crate) type Checkpoint = std::ops::RangeInclusive<i64>;

impl Database {
    /// Opens the first file in `directory` that no other instance has locked.
    pub(crate) fn open(directory: &Path, cache_bytes: usize, now: i64) -> Result<Self> {
        let failed = |path: &Path, cause| Error::StateFile { path: path.to_owned(), cause };
        std::fs::create_dir_all(directory.parent().unwrap_or(directory))
            .and_then(|()| std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory))
            .map_err(|cause| failed(directory, cause.into()))?;
        for index in 0..MAX_INSTANCES_PER_DIRECTORY {
            let path = directory.join(format!("state-{index}.redb"));
            match redb::Builder::new().set_cache_size(cache_bytes).create(&path) {
                Ok(file) => return Self::initialize(file, now).map_err(|cause| failed(&path, cause)),
                Err(DatabaseError::DatabaseAlreadyOpen) => {}
                Err(cause) => return Err(failed(&path, cause.into())),
            }
        }
        Err(failed(directory, format!("{MAX_INSTANCES_PER_DIRECTORY} instances use it already").into()))
    }

    /// Gives each empty store its saved table and changelog offset. A table that does not fit the changelog is deleted.
    pub(crate) fn load(&self, stores: Vec<(i32, &mut Store, Checkpoint)>, now: i64) -> Result<()> {
        let mut loaded = Vec::new();
        let load = || -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
            let transaction = self.file.begin_write()?;
            for (partition, store, usable) in stores {
                let name = table_name(store, partition);
                let mut checkpoints = transaction.open_table(CHECKPOINTS)?;
                let checkpoint = checkpoints.get(name.as_str())?.map(|checkpoint| checkpoint.value());
                let offset = match checkpoint {
                    Some((id, offset, time))
                        if TopicId(Uuid(id)) == store.changelog.topic_id
                            && usable.contains(&offset)
                            && now - time < MAX_CHECKPOINT_AGE_MS =>
                    {
                        offset
                    }
                    _ => {
                        checkpoints.remove(name.as_str())?;
                        transaction.delete_table(table(&name))?;
                        *usable.start()
                    }
                };
                transaction.open_table(table(&name))?;
                store.changelog.end.store(offset, Ordering::Relaxed);
                loaded.push((name, store));
            }
            Ok(transaction.commit()?)
        };
        load().map_err(Error::Storage)?;
        self.attach(loaded)
    }

    /// Moves the caches into the file, atomically with their changelog offsets.
    pub(crate) fn save<'a>(&self, stores: impl Iterator<Item = (i32, &'a mut Store)>, now: i64) -> Result<()> {
        let mut stores: Vec<_> = stores.map(|(partition, store)| (table_name(store, partition), store)).collect();
        if stores.is_empty() {
            return Ok(());
        }
        // An open snapshot would keep the replaced pages from being reused.
        stores.iter_mut().for_each(|(_, store)| store.saved = None);
        let mut save = || -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
            let transaction = self.file.begin_write()?;
            for (name, store) in &mut stores {
                let mut table = transaction.open_table(table(name))?;
                for (key, value) in store.take_cache() {
                    match value {
                        Some(value) => table.insert(key.as_slice(), value.as_slice())?,
                        None => table.remove(key.as_slice())?,
                    };
                }
                let checkpoint = (store.changelog.topic_id.0.0, store.changelog.end.load(Ordering::Relaxed), now);
                transaction.open_table(CHECKPOINTS)?.insert(name.as_str(), checkpoint)?;
            }
            Ok(transaction.commit()?)
        };
        save().map_err(Error::Storage)?;
        self.attach(stores)
    }

    fn attach(&self, stores: Vec<(String, &mut Store)>) -> Result<()> {
        let transaction = self.file.begin_read().map_err(Error::storage)?;
        for (name, store) in stores {
            store.saved = Some(transaction.open_table(table(&name)).map_err(Error::storage)?);
        }
        Ok(())
    }

    /// Reads or makes the instance id, and deletes the tables that are too old to be used.
    fn initialize(file: redb::Database, now: i64) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let transaction = file.begin_write()?;
        let id = {
            let mut instance = transaction.open_table(INSTANCE)?;
            let id = instance.get(())?.map_or_else(vltava_host::random::bytes, |id| id.value());
            instance.insert((), id)?;
            let mut checkpoints = transaction.open_table(CHECKPOINTS)?;
            for old in checkpoints.extract_if(.., |_, (_, _, time)| MAX_CHECKPOINT_AGE_MS <= now - time)? {
                transaction.delete_table(table(old?.0.value()))?;
            }
            id
        };
        transaction.commit()?;
        Ok(Self { file, instance_id: Uuid(id) })
    }
}

fn table_name(store: &Store, partition: i32) -> String {
    format!("{}/{partition}", store.changelog.topic)
}

const fn table(name: &str) -> TableDefinition<'_, Raw, Raw> {
    TableDefinition::new(name)
}
