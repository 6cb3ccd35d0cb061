//! The file named by `offset.storage.file.filename`: the offsets of all sources and the state of file sinks, as JSON.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use vltava_connect_api::Offsets;
use vltava_host::{fs, task};

const JAVA_SERIALIZATION_MAGIC: [u8; 2] = [0xac, 0xed];

pub(super) struct OffsetFile(Arc<Inner>);

struct Inner {
    path: PathBuf,
    by_connector: Mutex<BTreeMap<String, Offsets>>,
    /// The file lock excludes other workers, and the mutex orders this worker's writes.
    lock: Mutex<fs::File>,
}

impl OffsetFile {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let path = std::path::absolute(path)?;
        fs::create_dir_all_durably(path.parent().context("it is not a file")?)?;
        let lock = fs::OpenOptions::new().create(true).append(true).open(path.with_added_extension("lock"))?;
        lock.try_lock().context("another worker uses it")?;
        let by_connector = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(error.into()),
            Ok(bytes) if bytes.is_empty() => BTreeMap::new(),
            Ok(bytes) if bytes.starts_with(&JAVA_SERIALIZATION_MAGIC) => {
                bail!("a Java worker wrote it in its own format; name another file")
            }
            Ok(bytes) => vltava_json::from_slice(&bytes).context("it is not an offset file")?,
        };
        Ok(Self(Arc::new(Inner { path, by_connector: Mutex::new(by_connector), lock: Mutex::new(lock) })))
    }

    pub(super) fn get(&self, connector: &str) -> Offsets {
        self.0.by_connector.lock().get(connector).cloned().unwrap_or_default()
    }

    /// Durable after the next [`OffsetFile::save`].
    pub(super) fn apply(&self, connector: &str, changes: Offsets) {
        self.0.by_connector.lock().entry(connector.to_owned()).or_default().apply(changes);
    }

    /// Returns whether there was an entry. Durable after the next [`OffsetFile::save`].
    pub(super) fn remove(&self, connector: &str) -> bool {
        self.0.by_connector.lock().remove(connector).is_some()
    }

    pub(super) async fn save(&self) -> anyhow::Result<()> {
        let inner = Arc::clone(&self.0);
        task::blocking(move || {
            let _writing = inner.lock.lock();
            let json = serde_json::to_vec_pretty(&*inner.by_connector.lock())?;
            fs::write_atomically(&inner.path, &json).with_context(|| format!("cannot write {}", inner.path.display()))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn one_worker_at_a_time_reads_what_the_last_one_saved() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/offsets");
        let problem = || OffsetFile::open(&path).err().unwrap().to_string();
        let mut offsets = Offsets::default();
        offsets.insert(json!({"filename": "a"}), json!({"position": 1}));
        let file = OffsetFile::open(&path).unwrap();
        file.apply("c", offsets.clone());
        file.save().await.unwrap();
        assert_eq!(problem(), "another worker uses it");
        drop(file);
        assert_eq!(OffsetFile::open(&path).unwrap().get("c"), offsets);
        fs::write(&path, b"\xac\xed\0\x05").unwrap();
        assert!(problem().contains("Java worker"));
    }
}
