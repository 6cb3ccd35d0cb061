//! Keeps a node's history across restarts, as lines of JSON in `vltava-events`.
//!
//! New events are appended, and a file that has grown too large is rewritten from the history. Nothing is flushed, so a
//! power loss may tear it; loading skips what it cannot parse. A failed write is repeated with the next event.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::info;
use vltava_admin_messages::rpc::to_json;
use vltava_host::fs;

use super::history::{Entry, History, Snapshot};

const FILE_NAME: &str = "vltava-events";

/// A file is rewritten before it exceeds this size.
const MAX_BYTES: u64 = 8 << 20;

/// The last free space is left to the metadata log.
const MIN_FREE_BYTES: u64 = 32 << 20;

pub struct EventFile {
    directory: PathBuf,
    /// The sequence number of the last event in the file.
    saved: u64,
    is_failing: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line<E> {
    DroppedUntilMs(BTreeMap<String, i64>),
    Event(E),
}

impl EventFile {
    /// A missing or unreadable file gives an empty history.
    pub fn load(directory: &Path) -> (Self, History) {
        let mut bytes = vec![];
        let mut history = History::default();
        let file = fs::OpenOptions::new().read(true).open(directory.join(FILE_NAME));
        let _ = file.and_then(|file| file.take(2 * MAX_BYTES).read_to_end(&mut bytes));
        for line in bytes.split(|byte| *byte == b'\n') {
            match vltava_json::from_slice::<Line<Entry>>(line) {
                Ok(Line::Event(entry)) => history.restore(entry),
                Ok(Line::DroppedUntilMs(times)) => {
                    times.into_iter().for_each(|(category, time)| history.restore_dropped(category, time));
                }
                Err(_) => {}
            }
        }
        let saved = history.snapshot(u64::MAX).latest;
        (Self { directory: directory.to_owned(), saved, is_failing: false }, history)
    }

    /// `snapshot` returns the events after a sequence number.
    pub fn save(&mut self, snapshot: impl Fn(u64) -> Snapshot) {
        let outcome = self.write(snapshot);
        if let (Err(error), false) = (&outcome, self.is_failing) {
            let directory = self.directory.display();
            info!(%error, %directory, "cannot write {FILE_NAME}; new events stay in memory until that works");
        }
        self.is_failing = outcome.is_err();
    }

    fn write(&mut self, snapshot: impl Fn(u64) -> Snapshot) -> io::Result<()> {
        let new = snapshot(self.saved);
        if new.entries.is_empty() {
            return Ok(());
        }
        check_free_space(&self.directory, 0)?;
        let path = self.directory.join(FILE_NAME);
        let latest = new.latest;
        let added = encode(new);
        let size = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        if size > 0 && size + added.len() as u64 <= MAX_BYTES {
            fs::OpenOptions::new().append(true).open(&path)?.write_all(&added)?;
            self.saved = latest;
            return Ok(());
        }
        let all = snapshot(0);
        let temporary = path.with_extension("tmp");
        let latest = all.latest;
        let header = to_json(&Line::<()>::DroppedUntilMs(all.dropped_until_ms.clone()));
        let written = fs::write(&temporary, [&header[..], &encode(all)[..]].concat());
        written.and_then(|()| fs::rename(&temporary, &path)).inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.saved = latest;
        Ok(())
    }
}

/// Fails if a file of this size would take the metadata log's last free space.
pub fn check_free_space(directory: &Path, bytes: u64) -> io::Result<()> {
    if fs::space(directory)?.available_bytes < MIN_FREE_BYTES + bytes {
        return Err(io::Error::other("the disk is nearly full"));
    }
    Ok(())
}

/// Each line begins with its newline, which ends a torn one before it.
fn encode(mut snapshot: Snapshot) -> Vec<u8> {
    snapshot.entries.sort_unstable_by_key(|(entry, _)| entry.record.sequence);
    let mut bytes = vec![];
    for (entry, _) in &snapshot.entries {
        bytes.push(b'\n');
        bytes.extend_from_slice(&to_json(&Line::Event(&**entry)));
    }
    bytes
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;
    use vltava_admin_messages::events::{Record, Request};

    use super::*;

    /// Loads the file, adds events, and returns the messages' first letters, the newest first.
    fn run(directory: &Path, messages: &[String]) -> String {
        let (mut file, mut history) = EventFile::load(directory);
        for message in messages {
            history.record("tested", Record { message: message.clone(), ..Record::default() }, Instant::now());
            file.save(|after| history.snapshot(after));
        }
        let page = history.snapshot(0).page(&Request { limit: 10, ..Request::default() });
        page.events.iter().map(|event| &event.message[..1]).collect()
    }

    #[test]
    fn a_torn_or_garbled_line_loses_only_itself() {
        let directory = tempfile::tempdir().unwrap();
        run(directory.path(), &["a", "b", "c"].map(str::to_owned));
        let path = directory.path().join(FILE_NAME);
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] = 0;
        bytes.pop();
        fs::write(&path, bytes).unwrap();
        run(directory.path(), &["d".to_owned()]);
        assert_eq!(run(directory.path(), &[]), "da");
    }

    #[test]
    fn a_rewrite_bounds_the_file_and_keeps_what_was_dropped_when() {
        let directory = tempfile::tempdir().unwrap();
        let kept = run(directory.path(), &Vec::from_iter(('a'..='z').map(|it| it.to_string().repeat(400_000))));
        assert!(fs::metadata(directory.path().join(FILE_NAME)).unwrap().len() <= MAX_BYTES);
        assert_eq!((kept.as_str(), run(directory.path(), &[]).as_str()), ("z", "z"));
        assert_eq!(EventFile::load(directory.path()).1.snapshot(0).dropped_until_ms.len(), 1);
    }
}
