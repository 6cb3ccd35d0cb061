//! Follows the files that match a glob through renames, rotation and restarts.
//!
//! A file is known by its inode, and its offset is stored under a name. A file that is rotated out of the glob keeps its
//! name until it is read to the end; its successor waits, so that lines stay in order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use glob::{Pattern, PatternError};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::Instant;
use vltava_host::fs;

use super::followed::{Followed, Identity, Position, identity};
use crate::{FileAccess, Offsets};

const MAX_FILES: usize = 1000;
const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// A rotated file is closed after it was idle for so long, once its writer has evidently moved on to the successor.
const WAIT_WITH_SUCCESSOR: Duration = Duration::from_secs(1);
const WAIT_WITHOUT_SUCCESSOR: Duration = Duration::from_secs(60);

/// A busy file gives way to the next after so many batches.
const BATCHES_PER_TURN: u32 = 100;

pub(super) struct Follower {
    pattern: Pattern,
    access: FileAccess,
    batch_size: usize,
    /// The committed offsets of files that are not open.
    stored: BTreeMap<String, Position>,
    /// The first is read next.
    open: VecDeque<Entry>,
    batches_in_turn: u32,
    scanned_at: Option<Instant>,
    buffer: Vec<u8>,
}

struct Entry {
    name: String,
    file: Followed,
    /// Set once the file no longer matches: since when it is idle, and for how long it may be.
    rotated: Option<(Instant, Duration)>,
}

impl Follower {
    /// A file that exists is taken literally, whatever characters its name has.
    pub(super) fn new(file: &str, access: FileAccess, batch_size: usize) -> Result<Self, PatternError> {
        Ok(Self {
            pattern: if Path::new(file).exists() { Pattern::new(&Pattern::escape(file))? } else { Pattern::new(file)? },
            access,
            batch_size,
            stored: BTreeMap::new(),
            open: VecDeque::new(),
            batches_in_turn: 0,
            scanned_at: None,
            buffer: Vec::new(),
        })
    }

    pub(super) fn resume(&mut self, offsets: &Offsets) -> Option<()> {
        for (partition, offset) in offsets.iter() {
            self.stored.insert(partition["filename"].as_str()?.to_owned(), Position::deserialize(offset).ok()?);
        }
        Some(())
    }

    /// Lines of one file, and the offsets that changed.
    pub(super) fn poll(&mut self, now: Instant) -> anyhow::Result<(Vec<String>, Offsets)> {
        let mut offsets = Offsets::default();
        if self.scanned_at.is_none_or(|at| now >= at + SCAN_INTERVAL) {
            self.scan(now, &mut offsets)?;
        }
        for _ in 0..self.open.len() {
            let entry = &mut self.open[0];
            let is_final = entry.rotated.is_some_and(|(idle_since, wait)| now >= idle_since + wait);
            let mut read = |is_final| entry.file.read(&entry.name, &mut self.buffer, self.batch_size, is_final);
            // A file that has grown again gets another wait before its unterminated line is taken.
            let lines = read(false).and_then(|lines| if lines.is_none() && is_final { read(true) } else { Ok(lines) });
            if let Some(lines) = lines.with_context(|| format!("cannot read {}", entry.name))? {
                entry.rotated = entry.rotated.map(|(_, wait)| (now, wait));
                offsets.insert(partition(&entry.name), json!(entry.file.position));
                self.batches_in_turn += 1;
                if self.batches_in_turn == BATCHES_PER_TURN {
                    self.end_turn();
                }
                return Ok((lines, offsets));
            }
            if is_final {
                offsets.insert(partition(&entry.name), Value::Null);
                self.open.pop_front();
            } else {
                self.end_turn();
            }
        }
        Ok((Vec::new(), offsets))
    }

    fn end_turn(&mut self) {
        self.batches_in_turn = 0;
        self.open.rotate_left(1);
    }

    fn scan(&mut self, now: Instant, offsets: &mut Offsets) -> anyhow::Result<()> {
        let found = self.list()?;
        if self.scanned_at.replace(now).is_none() {
            self.reopen_stored()?;
            if found.is_empty() {
                tracing::warn!("waiting for a file that matches {}", self.pattern);
            }
        }
        // Of several links to one file, the first is used.
        let names: BTreeMap<Identity, &String> =
            found.iter().rev().map(|(name, metadata)| (identity(metadata), name)).collect();
        let with_data: BTreeSet<&String> =
            found.iter().filter(|(_, metadata)| metadata.len() > 0).map(|(name, _)| name).collect();
        let mut taken: BTreeSet<String> = self.open.iter().map(|entry| entry.name.clone()).collect();
        for entry in &mut self.open {
            let Some(&name) = names.get(&entry.file.identity) else {
                let wait = if with_data.contains(&entry.name) { WAIT_WITH_SUCCESSOR } else { WAIT_WITHOUT_SUCCESSOR };
                entry.rotated = Some((entry.rotated.map_or(now, |(idle_since, _)| idle_since), wait));
                continue;
            };
            entry.rotated = None;
            if *name != entry.name && taken.insert(name.clone()) {
                taken.remove(&entry.name);
                offsets.insert(partition(&entry.name), Value::Null);
                offsets.insert(partition(name), json!(entry.file.position));
                entry.name.clone_from(name);
            }
        }
        let mut identities: BTreeSet<Identity> = self.open.iter().map(|entry| entry.file.identity).collect();
        for (name, metadata) in &found {
            if taken.contains(name) || identities.contains(&identity(metadata)) {
                continue;
            }
            let stored = self.stored.get(name).copied().unwrap_or_default();
            // If it was renamed since the listing, the next scan finds it.
            if let Some(file) =
                self.open_file(Path::new(name), stored)?.filter(|file| file.identity == identity(metadata))
            {
                identities.insert(file.identity);
                self.follow(name.clone(), file);
            }
        }
        Ok(())
    }

    /// The regular files that match, oldest first.
    fn list(&self) -> anyhow::Result<Vec<(String, fs::Metadata)>> {
        let mut found = Vec::new();
        for path in glob::glob(self.pattern.as_str())? {
            let path = path?;
            let name = path.to_str().with_context(|| format!("the name of {} is not UTF-8", path.display()))?;
            let Some(metadata) = unless_absent(fs::metadata(&path), &path)? else { continue };
            if metadata.is_file() {
                found.push((name.to_owned(), metadata));
            } else {
                ensure!(name != self.pattern.as_str(), "{name} is not a regular file");
            }
            ensure!(found.len() <= MAX_FILES, "more than {MAX_FILES} files match {}", self.pattern);
        }
        found.sort_by_key(|(_, metadata)| (metadata.mtime(), metadata.mtime_nsec()));
        Ok(found)
    }

    /// Opens the files of the committed offsets, including those renamed within their directory in the meantime.
    fn reopen_stored(&mut self) -> anyhow::Result<()> {
        let patterns = [self.pattern.clone(), Pattern::new(self.pattern.as_str().trim_start_matches("./"))?];
        for (name, stored) in self.stored.clone() {
            let Some(inode) = stored.inode.filter(|_| patterns.iter().any(|pattern| pattern.matches(&name))) else {
                continue;
            };
            if let Some(path) = find_inode(Path::new(&name), inode)
                && let Some(file) = self.open_file(&path, stored)?
                && self.open.iter().all(|entry| entry.file.identity != file.identity)
                // At position 0 nothing tells the file from another that has reused its inode.
                && stored.position > 0
                && file.is_intact()?
            {
                self.follow(name, file);
            }
        }
        Ok(())
    }

    fn open_file(&self, path: &Path, stored: Position) -> anyhow::Result<Option<Followed>> {
        self.access.check(path)?;
        unless_absent(Followed::open(path, stored), path)
    }

    fn follow(&mut self, name: String, file: Followed) {
        tracing::info!("reading {name} from byte {}", file.position.position);
        self.stored.remove(&name);
        self.open.push_back(Entry { name, file, rotated: None });
    }
}

fn partition(name: &str) -> Value {
    json!({"filename": name})
}

/// The path itself or another file in its directory.
fn find_inode(path: &Path, inode: u64) -> Option<PathBuf> {
    let has_inode =
        |path: &Path| fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.ino() == inode);
    if has_inode(path) {
        return Some(path.to_owned());
    }
    let siblings = fs::read_dir(std::path::absolute(path).ok()?.parent()?).ok()?;
    siblings.flatten().map(|sibling| sibling.path()).find(|sibling| has_inode(sibling))
}

fn unless_absent<T>(outcome: io::Result<T>, path: &Path) -> anyhow::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some).with_context(|| format!("cannot open {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    struct Story {
        directory: tempfile::TempDir,
        pattern: &'static str,
        follower: Option<Follower>,
        offsets: Offsets,
        now: Instant,
    }

    impl Story {
        fn new(pattern: &'static str) -> Self {
            Self {
                directory: tempfile::tempdir().unwrap(),
                pattern,
                follower: None,
                offsets: Offsets::default(),
                now: Instant::now(),
            }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.directory.path().join(name)
        }

        fn append(&self, name: &str, bytes: impl AsRef<[u8]>) {
            fs::OpenOptions::new()
                .create(true)
                .append(true)
                .open(self.path(name))
                .unwrap()
                .write_all(bytes.as_ref())
                .unwrap();
        }

        fn rename(&self, from: &str, to: &str) {
            fs::rename(self.path(from), self.path(to)).unwrap();
        }

        /// The lines of the next ten seconds.
        fn read(&mut self) -> anyhow::Result<String> {
            let pattern = self.path(self.pattern);
            let follower = self.follower.get_or_insert_with(|| {
                let mut follower = Follower::new(pattern.to_str().unwrap(), FileAccess::default(), 2).unwrap();
                follower.resume(&self.offsets).unwrap();
                follower
            });
            let mut all = Vec::new();
            for _ in 0..20 {
                self.now += Duration::from_millis(500);
                let (lines, changes) = follower.poll(self.now)?;
                all.extend(lines);
                self.offsets.apply(changes);
            }
            Ok(all.join("|"))
        }

        #[track_caller]
        fn expect(&mut self, lines: &str, restarts: bool) {
            assert_eq!(self.read().unwrap(), lines);
            self.follower.take_if(|_| restarts);
        }
    }

    /// Each story has the same result whether or not the follower is down while the files change.
    fn check(pattern: &'static str, story: impl Fn(&mut Story, bool)) {
        for restarts in [false, true] {
            story(&mut Story::new(pattern), restarts);
        }
    }

    #[test]
    fn lines_are_read_once_they_are_complete() {
        check("a", |story, restarts| {
            story.expect("", restarts);
            story.append("a", b"\xef\xbb\xbf1\r\n\n2\r3\r");
            story.expect("1||2", restarts);
            story.append("a", b"\n4\xff\n5");
            story.expect("3|4\u{fffd}", restarts);
            story.append("a", "5".repeat(600_000) + "\n");
            story.expect(&"5".repeat(600_001), restarts);
        });
    }

    #[test]
    fn a_rotated_file_is_finished_before_its_successor() {
        check("a", |story, restarts| {
            story.append("a", "1\n");
            story.expect("1", restarts);
            story.rename("a", "a.1");
            story.append("a", "");
            story.append("a.1", "2\n");
            story.expect("2", restarts);
            story.append("a.1", "3\n4");
            story.append("a", "5\n");
            story.expect("3|4|5", restarts);
            story.expect("", restarts);
        });
    }

    #[test]
    fn files_renamed_within_the_glob_are_not_read_again() {
        check("a*", |story, restarts| {
            story.append("a", "1\n");
            story.append("b", "other\n");
            story.expect("1", restarts);
            story.rename("a", "a.1");
            story.append("a", "2\n");
            story.expect("2", restarts);
            story.rename("a.1", "a.2");
            story.rename("a", "a.1");
            story.append("a.1", "3\n");
            story.append("a", "4\n");
            story.expect("3|4", restarts);
            story.expect("", restarts);
            assert_eq!(story.offsets.iter().count(), 3);
        });
    }

    #[test]
    fn truncation_is_noticed_even_if_the_file_has_grown_again() {
        check("a", |story, restarts| {
            for lines in ["one", "2", "longer|than|before"] {
                fs::write(story.path("a"), lines.replace('|', "\n") + "\n").unwrap();
                story.expect(lines, restarts);
            }
        });
    }

    #[test]
    fn what_is_not_lines_of_utf8_is_an_error_that_a_restart_cannot_fix() {
        for (bytes, cause) in [(b"\xff\xfea\0\n\0".to_vec(), "UTF-16"), (vec![b'x'; 17 << 20], "longer than")] {
            let mut story = Story::new("a");
            story.append("a", bytes);
            let error = story.read().unwrap_err();
            assert!(error.is::<crate::InvalidRecord>() && format!("{error:#}").contains(cause), "{error:#}");
        }
    }
}
