//! Reads and writes a client's properties file, as named by `--command-config`.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::Context as _;
use vltava_host::fs;

use crate::error::Failure;
use crate::{properties, providers};

/// Reads the file and resolves its references to config providers.
pub fn read_settings(file: &str) -> Result<BTreeMap<String, String>, Failure> {
    let mut settings = read_unresolved(file)?;
    providers::resolve(&mut settings).map_err(|error| Failure::Message(format!("{file}: {error:#}")))?;
    Ok(settings)
}

/// Reads the file and leaves references to config providers unresolved.
pub(crate) fn read_unresolved(file: &str) -> Result<BTreeMap<String, String>, Failure> {
    let unreadable = |problem: String| Failure::Message(format!("cannot read {file}: {problem}"));
    let bytes = read_file_or_pipe(file).map_err(|error| unreadable(error.to_string()))?;
    properties::parse_bytes(&bytes).map_err(|error| unreadable(error.to_string()))
}

/// Replaces a file with one that only its owner can read.
pub fn write_private(path: &Path, contents: &str) -> anyhow::Result<()> {
    // An unchanged file is left alone, since the disk may be full.
    let is_private = std::fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o077 == 0);
    if is_private && fs::read(path).is_ok_and(|old| old == contents.as_bytes()) {
        return Ok(());
    }
    let write = || -> io::Result<()> {
        let temporary = path.with_added_extension("tmp");
        fs::remove_if_present(&temporary)?;
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(contents.as_bytes())?;
        file.sync_all()?;
        fs::rename(temporary, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// A pipe, such as `/dev/stdin` or a shell's `<(…)`, can be read only once, and a command may ask for its settings again.
fn read_file_or_pipe(file: &str) -> io::Result<Vec<u8>> {
    static PIPES: Mutex<BTreeMap<String, Vec<u8>>> = Mutex::new(BTreeMap::new());
    if fs::metadata(file)?.is_file() {
        return fs::read(file);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if !pipes.contains_key(file) {
        pipes.insert(file.to_owned(), fs::read(file)?);
    }
    Ok(pipes[file].clone())
}
