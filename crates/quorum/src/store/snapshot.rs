//! Snapshot files: `<20-digit offset>-<10-digit term>.checkpoint`, named as Kafka names them.
//!
//! Contents, big-endian: the bytes `VLTS`, a version, the length of the metadata, the metadata, the encoded image
//! records, and the CRC-32C of all that.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tracing::error;
use vltava_host::fs;

use crate::raft::encoding::{decode_snapshot_meta, encode_snapshot_meta};
use crate::raft::types::{SnapshotMeta, term_of};

const MAGIC: &[u8; 4] = b"VLTS";
const VERSION: u8 = 1;
const EXTENSION: &str = "checkpoint";

/// The contents of a snapshot file.
pub(crate) struct StoredSnapshot {
    pub meta: SnapshotMeta,
    pub records: Bytes,
}

/// The snapshots of one directory. Raft builds a snapshot in the background, and may meanwhile install a leader's.
pub(crate) struct Snapshots {
    directory: PathBuf,
    /// Held while files are written, removed or read. Not held while a write waits for free space.
    files: Mutex<()>,
}

impl Snapshots {
    /// The directory must exist.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, files: Mutex::new(()) }
    }

    /// Makes a snapshot durable, then removes older ones. Does nothing if a newer one exists, because the log between
    /// the two may have been purged.
    pub fn write(&self, meta: &SnapshotMeta, records: &[u8]) -> io::Result<()> {
        let encoded_meta = encode_snapshot_meta(meta);
        let mut contents = BytesMut::with_capacity(records.len() + encoded_meta.len() + 16);
        contents.put_slice(MAGIC);
        contents.put_u8(VERSION);
        contents.put_u32(u32::try_from(encoded_meta.len()).expect("a membership is small"));
        contents.put_slice(&encoded_meta);
        contents.put_slice(records);
        contents.put_u32(crc32c::crc32c(&contents));
        let path = path(&self.directory, meta);

        let _files = self.files.lock();
        let (older, newer): (Vec<_>, Vec<_>) =
            list(&self.directory)?.into_iter().filter(|other| *other != path).partition(|other| *other < path);
        // A corrupt newer snapshot does not count.
        if newer.iter().any(|newer| read(newer).is_ok()) {
            return Ok(());
        }
        fs::write_atomically(&path, &contents)?;
        older.iter().try_for_each(|older| fs::remove_if_present(older))
    }

    /// The newest intact snapshot. A snapshot is the only copy of the log that it replaces, so a corrupt newest one is
    /// an error, unless an older one and the log after it still exist.
    pub fn read_newest(&self) -> io::Result<Option<StoredSnapshot>> {
        let _files = self.files.lock();
        let mut first_error = None;
        for path in list(&self.directory)?.into_iter().rev() {
            match read(&path) {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(error) => {
                    error!(
                        path = %path.display(),
                        %error,
                        "a metadata snapshot is corrupt"
                    );
                    first_error.get_or_insert(error);
                }
            }
        }
        first_error.map_or(Ok(None), Err)
    }
}

fn read(path: &Path) -> io::Result<StoredSnapshot> {
    parse(Bytes::from(fs::read(path)?))
}

pub(crate) fn parse(mut contents: Bytes) -> io::Result<StoredSnapshot> {
    let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "not a snapshot");
    if contents.len() < MAGIC.len() + 1 + 4 + 4 {
        return Err(corrupt());
    }
    let crc = contents.split_off(contents.len() - 4).get_u32();
    if crc32c::crc32c(&contents) != crc || contents.split_to(MAGIC.len())[..] != MAGIC[..] {
        return Err(corrupt());
    }
    if contents.get_u8() != VERSION {
        return Err(corrupt());
    }
    let meta_length = contents.get_u32() as usize;
    if contents.len() < meta_length {
        return Err(corrupt());
    }
    let meta = decode_snapshot_meta(contents.split_to(meta_length))?;
    Ok(StoredSnapshot { meta, records: contents })
}

/// All snapshot files, oldest first.
fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let stem = path.file_stem().and_then(|stem| stem.to_str()?.split_once('-'));
        let is_ours = stem.is_some_and(|(offset, term)| offset.len() == 20 && term.parse::<u64>().is_ok());
        if is_ours && path.extension().is_some_and(|extension| extension == EXTENSION) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn path(directory: &Path, meta: &SnapshotMeta) -> PathBuf {
    // Kafka's names carry the end offset, exclusive.
    let (end_offset, term) = meta.last_log_id.as_ref().map_or((0, 0), |last| (last.index + 1, term_of(last)));
    directory.join(format!("{end_offset:020}-{term:010}.{EXTENSION}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{StoredMembership, log_id};

    /// Until the log is purged up to the newer snapshot, the older one is sufficient.
    #[test]
    fn a_corrupt_snapshot_does_not_prevent_writing_an_older_one() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let snapshots = Snapshots::new(directory.path().to_owned());
        let [older, newer] = [3, 7].map(|index| SnapshotMeta {
            last_log_id: Some(log_id(1, index)),
            last_membership: StoredMembership::default(),
        });
        snapshots.write(&newer, b"newer").expect("written");
        fs::write(path(directory.path(), &newer), b"corrupt").expect("written");
        snapshots.write(&older, b"older").expect("written");
        let newest = snapshots.read_newest().expect("readable").expect("a snapshot");
        assert_eq!((newest.meta, &newest.records[..]), (older, &b"older"[..]));
    }
}
