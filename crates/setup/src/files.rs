//! Reads and writes files of secrets. An interrupted write leaves the old content.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use vltava_host::fs;

pub const PRIVATE: u32 = 0o600;
pub const PRIVATE_DIRECTORY: u32 = 0o700;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Creates the directory, and makes other writers wait until the result is dropped.
pub fn lock(directory: &Path) -> anyhow::Result<File> {
    let lock = || {
        create_directory(directory)?;
        let handle = OpenOptions::new().read(true).open(directory)?;
        handle.lock().map(|()| handle)
    };
    lock().with_context(|| format!("cannot write to {}", directory.display()))
}

pub fn read(path: &Path) -> anyhow::Result<String> {
    read_if_present(path)?.with_context(|| format!("{} does not exist", path.display()))
}

pub fn read_if_present(path: &Path) -> anyhow::Result<Option<String>> {
    let mut text = String::new();
    let file = OpenOptions::new().read(true).open(path);
    let bytes = match file.and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        result => result.with_context(|| format!("cannot read {} as text", path.display()))?,
    };
    ensure!(bytes as u64 <= MAX_FILE_BYTES, "{} is larger than 1 MiB", path.display());
    Ok(Some(text))
}

/// The names in a directory, which need not exist.
pub fn list(directory: &Path) -> anyhow::Result<Vec<String>> {
    let names = || -> io::Result<Vec<String>> {
        std::fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    };
    match names() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        result => result.with_context(|| format!("cannot read {}", directory.display())),
    }
}

/// Replaces a file durably, and returns whether its content changed.
pub fn write(path: &Path, contents: impl AsRef<[u8]>, mode: u32) -> anyhow::Result<bool> {
    let contents = contents.as_ref();
    if fs::read(path).is_ok_and(|old| old == contents) {
        set_mode(path, mode)?;
        return Ok(false);
    }
    let write = || -> io::Result<()> {
        let directory = path.parent().ok_or(ErrorKind::InvalidInput)?;
        create_directory(directory)?;
        let temporary = path.with_added_extension("tmp");
        fs::remove_if_present(&temporary)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(&temporary)?;
        file.write_all(contents)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        fs::sync_dir(directory)
    };
    write().with_context(|| format!("cannot write {}", path.display()))?;
    Ok(true)
}

pub fn remove_directory(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", path.display())),
    }
}

pub fn set_mode(path: &Path, mode: u32) -> anyhow::Result<()> {
    std::fs::set_permissions(path, Permissions::from_mode(mode))
        .with_context(|| format!("cannot set the permissions of {}", path.display()))
}

fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(PRIVATE_DIRECTORY).create(path)
}
