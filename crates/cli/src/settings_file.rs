//! Reads a client's properties file, as named by `--command-config`.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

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

/// A pipe, such as `/dev/stdin` or a shell's `<(…)`, can be read only once, and a command may ask for its settings again.
fn read_file_or_pipe(file: &str) -> std::io::Result<Vec<u8>> {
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
