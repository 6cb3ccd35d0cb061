//! Keeps the history across restarts, in `vltava-history`.
//!
//! New samples are appended. The file is rewritten after a start, after a failed write, and when it has grown. Nothing
//! is flushed, so a power loss may tear it; loading skips what is damaged.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use tracing::info;
use vltava_history::Store;
use vltava_history::file::{self, Pass};
use vltava_host::fs;

use crate::events::check_free_space;

const FILE_NAME: &str = "vltava-history";

/// The store never fills this much.
const MAX_LOADED_BYTES: u64 = 32 << 20;

/// A file is rewritten once it has grown by its first size, within these bounds.
const MIN_APPENDED_BYTES: u64 = 256 << 10;
const MAX_APPENDED_BYTES: u64 = 4 << 20;

pub struct HistoryFile {
    directory: PathBuf,
    /// The bytes that may still be appended. Zero unless the file is known to end with a whole frame.
    appendable_bytes: u64,
    is_failing: bool,
}

impl HistoryFile {
    /// A missing or unreadable file gives an empty store.
    pub fn load(directory: PathBuf) -> (Self, Store) {
        let opened = fs::OpenOptions::new().read(true).open(directory.join(FILE_NAME));
        let store = opened.map(|opened| file::load(io::BufReader::new(opened.take(MAX_LOADED_BYTES))));
        (Self { directory, appendable_bytes: 0, is_failing: false }, store.unwrap_or_default())
    }

    pub fn save(&mut self, store: &Mutex<Store>) {
        let outcome = self.write(store);
        if let (Err(error), false) = (&outcome, self.is_failing) {
            let directory = self.directory.display();
            info!(%error, %directory, "cannot write {FILE_NAME}; new samples stay in memory until that works");
        }
        self.is_failing = outcome.is_err();
    }

    fn write(&mut self, store: &Mutex<Store>) -> io::Result<()> {
        if !store.lock().has_new_samples() && !self.is_failing {
            return Ok(());
        }
        let path = self.directory.join(FILE_NAME);
        let appendable_bytes = std::mem::take(&mut self.appendable_bytes);
        let appending = Pass::appending(&mut store.lock()).filter(|_| appendable_bytes > 0);
        if let Some(pass) = appending {
            check_free_space(&self.directory, 0)?;
            self.appendable_bytes = appendable_bytes.saturating_sub(append(&path, pass, store)?);
            return Ok(());
        }
        check_free_space(&self.directory, fs::metadata(&path).map_or(0, |metadata| metadata.len()))?;
        let temporary = path.with_extension("tmp");
        let pass = Pass::rewriting(&mut store.lock());
        let written = fs::write(&temporary, b"").and_then(|()| append(&temporary, pass, store));
        let renamed = written.and_then(|bytes| fs::rename(&temporary, &path).map(|()| bytes));
        let bytes = renamed.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.appendable_bytes = bytes.clamp(MIN_APPENDED_BYTES, MAX_APPENDED_BYTES);
        Ok(())
    }
}

/// Returns the number of bytes.
fn append(path: &Path, mut pass: Pass, store: &Mutex<Store>) -> io::Result<u64> {
    let mut file = fs::OpenOptions::new().append(true).open(path)?;
    let mut bytes = 0;
    loop {
        let Some(frame) = pass.next_frame(&mut store.lock()) else { return Ok(bytes) };
        file.write_all(&frame)?;
        bytes += frame.len() as u64;
    }
}
