//! A directory that all brokers share, with one file per object.
//!
//! An object is written under a temporary name in the root, and then renamed. Any broker may remove an empty directory at
//! any time.

use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use vltava_host::fs::{self, FileExt, OpenOptions};
use vltava_host::{random, task};

use super::{MAX_OBJECT_BYTES, STALL_TIMEOUT};
use crate::layout;
use crate::store::{Listing, Response, Store, StoreError};

const TEMPORARY_PREFIX: &str = ".vltava-upload-";

/// Objects hold records and credentials, such as the passwords in connectors' configs.
const PRIVATE_MODE: u32 = 0o600;

/// A temporary file that is unchanged for this long was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_hours(1);

/// A hung mount blocks at most this many threads.
const MAX_THREADS: usize = 32;
const MIN_BYTES_PER_SECOND: u64 = 512 << 10;
const DELETIONS_PER_STEP: usize = 100;
const RENAME_RETRIES: usize = 8;

pub struct Directory {
    root: Arc<Path>,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub fn new(root: PathBuf) -> Self {
        Self { root: root.into(), threads: Arc::new(Semaphore::new(MAX_THREADS)) }
    }

    /// Calls `work` with the root. Its timeout grows with the `bytes` that it moves.
    async fn run<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let root = Arc::clone(&self.root);
        let threads = Arc::clone(&self.threads);
        let done = async move {
            let permit = threads.acquire_owned().await;
            task::blocking(move || {
                let _permit = permit;
                work(&root)
            })
            .await
        };
        tokio::time::timeout(STALL_TIMEOUT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND), done).await?
    }

    fn failed(&self, action: &str, error: &io::Error) -> StoreError {
        let root = self.root.display();
        let remedy = match error.kind() {
            ErrorKind::ReadOnlyFilesystem => format!(
                "; the systemd unit lets a broker write only to listed directories, so add ReadWritePaths={root} \
                 under [Service] with `systemctl edit vltava`, or else mount the directory for writing"
            ),
            ErrorKind::PermissionDenied => "; the directory must belong to the broker's user, with the same user id \
                 on every host, and the systemd unit hides /home and /tmp"
                .to_owned(),
            _ => String::new(),
        };
        StoreError::Failed(format!("cannot {action} {root}: {error}{remedy}"))
    }
}

impl Store for Directory {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> Response<'a, ()> {
        let path = self.root.join(key);
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let cluster = key.split('/').next().and_then(layout::parse_cluster_directory);
        let marker = cluster.map(layout::marker).filter(|marker| marker != key);
        let written = self.run(bytes, move |root| {
            // The mount may disappear at any time. An object in the empty mount point would be hidden when it returns.
            let check = || marker.as_deref().map_or(Ok(()), |marker| check_mounted(root, marker));
            check().and_then(|()| write(root, &path, &parts)).and_then(|()| check())
        });
        Box::pin(async move { written.await.map_err(|error| self.failed("write to", &error)) })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Response<'a, Bytes> {
        let path = self.root.join(key);
        let bytes = range.as_ref().map_or(0, |range| range.end - range.start);
        Box::pin(async move {
            self.run(bytes, move |_| read(&path, range)).await.map_err(|error| match error.kind() {
                ErrorKind::NotFound => StoreError::NotFound(key.to_owned()),
                ErrorKind::UnexpectedEof | ErrorKind::FileTooLarge => StoreError::Corrupt(key.to_owned()),
                _ => self.failed("read from", &error),
            })
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Response<'a, Listing> {
        let path = self.root.join(directory);
        Box::pin(async move {
            self.run(0, move |root| list(root, &path)).await.map_err(|error| self.failed("list", &error))
        })
    }

    fn delete(&self, keys: Vec<String>) -> Response<'_, ()> {
        Box::pin(async move {
            for keys in keys.chunks(DELETIONS_PER_STEP) {
                let keys = keys.to_vec();
                let deleted = self.run(0, move |root| keys.iter().try_for_each(|key| delete(root, &root.join(key))));
                deleted.await.map_err(|error| self.failed("delete from", &error))?;
            }
            Ok(())
        })
    }
}

fn check_mounted(root: &Path, marker: &str) -> io::Result<()> {
    match fs::metadata(root.join(marker)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(io::Error::other(format!("{marker} is missing; check that the directory is mounted")))
        }
        found => found.map(drop),
    }
}

fn write(root: &Path, path: &Path, parts: &[Bytes]) -> io::Result<()> {
    fs::create_private_dir_durably(root)?;
    remove_abandoned(root);
    let temporary = root.join(format!("{TEMPORARY_PREFIX}{:016x}", random::u64()));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(PRIVATE_MODE).open(&temporary)?;
    let written = parts.iter().try_for_each(|part| file.write_all(part)).and_then(|()| file.sync_all());
    drop(file);
    written.and_then(|()| rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // Another upload may have created a directory, and not synced it yet.
    path.ancestors().skip(1).take_while(|parent| parent.starts_with(root)).try_for_each(fs::sync_dir)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let attempt = || to.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::rename(from, to));
    // The new directory is empty until the rename, so it may be removed again.
    (0..RENAME_RETRIES).fold(attempt(), |result, _| result.or_else(|_| attempt()))
}

fn read(path: &Path, range: Option<Range<u64>>) -> io::Result<Bytes> {
    let file = OpenOptions::new().read(true).open(path)?;
    let size = file.metadata()?.len();
    let range = match range {
        Some(range) if size < range.end => return Err(ErrorKind::UnexpectedEof.into()),
        None if MAX_OBJECT_BYTES < size => return Err(ErrorKind::FileTooLarge.into()),
        range => range.unwrap_or(0..size),
    };
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

fn list(root: &Path, directory: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(listing),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str().filter(|name| !name.starts_with(TEMPORARY_PREFIX)) {
            let names = if entry.file_type()?.is_dir() { &mut listing.directories } else { &mut listing.objects };
            names.push(name.to_owned());
        }
    }
    if listing == Listing::default() {
        remove_empty(root, directory);
    }
    listing.objects.sort_unstable();
    listing.directories.sort_unstable();
    Ok(listing)
}

/// Not synced, because the sweeper finds an object that returns after a power loss.
fn delete(root: &Path, path: &Path) -> io::Result<()> {
    fs::remove_if_present(path)?;
    remove_empty(root, path.parent().unwrap_or(root));
    Ok(())
}

/// Removes `directory` and its parents below the root, as far as they are empty.
fn remove_empty(root: &Path, directory: &Path) {
    let _ = directory.ancestors().take_while(|path| *path != root).try_for_each(fs::remove_dir);
}

/// The next upload tries again after a failure.
fn remove_abandoned(root: &Path) {
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX) && age() > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path());
        }
    }
}
