//! Follows the files that match a glob through renames, rotation and restarts.
//!
//! A file is known by its inode, and its offset is stored under a name. A file that is rotated out of the glob keeps its
//! name until it is read to the end; its successors wait, so that lines stay in order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use glob::{Pattern, PatternError};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::Instant;
use vltava_connect_api::{FileAccess, Offsets, Record, SourceBatch};
use vltava_host::fs;

use super::archives::Scope;
use super::log::{Log, Polled, Turn};
use super::offset::{Offset, Position, modified, partition};
use super::reader::{Identity, Lines, MAX_LINE_BYTES, identity, unless_absent};

const MAX_FILES: usize = 1000;
const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// The number of batches after which a busy file yields to the next one.
const BATCHES_PER_TURN: u32 = 100;

pub(super) struct Follower {
    scope: Scope,
    batch_size: usize,
    /// The first is read next.
    logs: VecDeque<Log>,
    /// The current files of the logs.
    followed: BTreeSet<Identity>,
    batches_in_turn: u32,
    scanned_at: Option<Instant>,
    buffer: Vec<u8>,
}

impl Follower {
    /// A file that exists is taken literally, whatever characters its name has.
    pub(super) fn new(
        file: &str,
        rotated_directory: Option<PathBuf>,
        access: FileAccess,
        batch_size: usize,
    ) -> Result<Self, PatternError> {
        let pattern =
            if Path::new(file).exists() { Pattern::new(&Pattern::escape(file))? } else { Pattern::new(file)? };
        Ok(Self {
            scope: Scope { pattern, access, rotated_directory },
            batch_size,
            logs: VecDeque::new(),
            followed: BTreeSet::new(),
            batches_in_turn: 0,
            scanned_at: None,
            buffer: Vec::new(),
        })
    }

    pub(super) fn resume(&mut self, offsets: &Offsets) -> Option<()> {
        for (partition, offset) in offsets.iter() {
            let name = partition["filename"].as_str()?;
            let offset = Offset::deserialize(offset).ok()?;
            if self.scope.matches(name) {
                self.logs.push_back(Log::new(name.to_owned(), offset));
            }
        }
        Some(())
    }

    /// Lines of one file as records, and the offsets that changed. Invalid bytes become U+FFFD, as in Kafka.
    pub(super) fn poll(&mut self, now: Instant, record: impl Fn(String) -> Record) -> anyhow::Result<SourceBatch> {
        let mut batch = SourceBatch::default();
        if self.scanned_at.is_none_or(|at| now >= at + SCAN_INTERVAL) && !self.scan(now, &mut batch.offsets)? {
            return Ok(batch);
        }
        self.begin_new_logs(now, &mut batch)?;
        if batch.needs_commit {
            return Ok(batch);
        }
        for _ in 0..self.logs.len() {
            let log = &mut self.logs[0];
            let offset = log.offset;
            let file = log.identity();
            let scope = &self.scope;
            let buffer = &mut self.buffer;
            let followed = &self.followed;
            let polled =
                log.poll(&mut Turn { scope, now, buffer, limit: self.batch_size, followed, gaps: &mut batch.gaps })?;
            if log.identity() != file {
                self.followed.retain(|followed| Some(*followed) != file);
                self.followed.extend(log.identity());
            }
            match polled {
                Polled::Nothing => {
                    if log.offset != offset {
                        batch.offsets.insert(partition(&log.name), json!(log.offset));
                    }
                    self.end_turn();
                    continue;
                }
                Polled::Ended => {
                    batch.offsets.insert(partition(&log.name), Value::Null);
                    self.logs.pop_front();
                    continue;
                }
                Polled::LongLine { before, is_previous } => {
                    let place = Place { name: log.name.clone(), offsets: batch.offsets.clone(), before, is_previous };
                    let line = before.previous.filter(|_| is_previous).unwrap_or(before.current);
                    batch.reject(place.at(line), format!("it is longer than {MAX_LINE_BYTES} bytes"));
                }
                Polled::Lines { lines, before, is_previous } => {
                    batch.records = lines.iter().map(|line| record(decode(line))).collect();
                    let place = Place { name: log.name.clone(), offsets: batch.offsets.clone(), before, is_previous };
                    batch.set_positions(place.of_lines(lines));
                }
            }
            batch.offsets.insert(partition(&log.name), json!(log.offset));
            self.batches_in_turn += 1;
            if self.batches_in_turn == BATCHES_PER_TURN {
                self.end_turn();
            }
            break;
        }
        Ok(batch)
    }

    /// Opens the new files, and asks for a commit of their identities before any line is read. Without an offset, a restart
    /// would not look for a file that was rotated meanwhile.
    fn begin_new_logs(&mut self, now: Instant, batch: &mut SourceBatch) -> anyhow::Result<()> {
        let mut index = 0;
        while let Some(log) = self.logs.get_mut(index) {
            if log.is_new() {
                let scope = &self.scope;
                let buffer = &mut self.buffer;
                let followed = &self.followed;
                if !log.begin(&mut Turn { scope, now, buffer, limit: 0, followed, gaps: &mut batch.gaps })? {
                    batch.offsets.insert(partition(&log.name), Value::Null);
                    self.logs.remove(index);
                    continue;
                }
                if let Some(file) = log.identity() {
                    self.followed.insert(file);
                    batch.offsets.insert(partition(&log.name), json!(log.offset));
                    batch.needs_commit = true;
                }
            }
            index += 1;
        }
        Ok(())
    }

    fn end_turn(&mut self) {
        self.batches_in_turn = 0;
        self.logs.rotate_left(1);
    }

    /// Follows renames and finds new files. Returns false if it has to be repeated before any file is read.
    fn scan(&mut self, now: Instant, offsets: &mut Offsets) -> anyhow::Result<bool> {
        let found = self.list()?;
        // Every file that has an offset is claimed first, so that none is taken for a new one.
        self.followed = self.logs.iter().filter_map(Log::identity).collect();
        for log in self.logs.iter_mut().filter(|log| log.identity().is_none()) {
            if !log.open(&self.scope, now)? {
                return Ok(false);
            }
            if log.identity().is_some_and(|file| !self.followed.insert(file)) {
                log.give_up_file();
            }
        }
        if self.scanned_at.replace(now).is_none() && found.is_empty() {
            tracing::warn!("waiting for a file that matches {}", self.scope.pattern);
        }
        // Of several links to one file, the first is used.
        let names: BTreeMap<Identity, &String> =
            found.iter().rev().map(|(name, metadata)| (identity(metadata), name)).collect();
        let files: BTreeMap<&String, &fs::Metadata> = found.iter().map(|(name, metadata)| (name, metadata)).collect();
        let mut taken: BTreeSet<String> = self.logs.iter().map(|log| log.name.clone()).collect();
        for log in &mut self.logs {
            let name = log.identity().and_then(|file| names.get(&file).copied());
            log.observe(name.is_some(), files.get(&log.name).copied(), now);
            if let Some(name) = name.filter(|name| taken.insert((*name).clone())) {
                taken.remove(&log.name);
                offsets.insert(partition(&log.name), Value::Null);
                offsets.insert(partition(name), json!(log.offset));
                log.name.clone_from(name);
            }
        }
        for (name, metadata) in &found {
            let file = identity(metadata);
            if !taken.contains(name) && !self.followed.contains(&file) && names[&file] == name {
                self.logs.push_back(Log::new(name.clone(), Offset::default()));
            }
        }
        Ok(true)
    }

    /// The regular files that match, oldest first.
    fn list(&self) -> anyhow::Result<Vec<(String, fs::Metadata)>> {
        let pattern = &self.scope.pattern;
        let mut found = Vec::new();
        for path in glob::glob(pattern.as_str())? {
            let path = path?;
            let name = path.to_str().with_context(|| format!("the name of {} is not UTF-8", path.display()))?;
            let Some(metadata) = unless_absent(fs::metadata(&path), &path)? else { continue };
            if metadata.is_file() {
                found.push((name.to_owned(), metadata));
            } else {
                ensure!(name != pattern.as_str(), "{name} is not a regular file");
            }
            ensure!(found.len() <= MAX_FILES, "more than {MAX_FILES} files match {pattern}");
        }
        found.sort_by_key(|(_, metadata)| modified(metadata));
        Ok(found)
    }
}

/// What turns a position in a file into one for the worker.
struct Place {
    name: String,
    /// The batch's changes to other logs.
    offsets: Offsets,
    before: Offset,
    is_previous: bool,
}

impl Place {
    fn of_lines(self, lines: Lines) -> impl Fn(usize) -> vltava_connect_api::Position + use<> {
        move |index| self.at(lines.position(index))
    }

    fn at(&self, line: Position) -> vltava_connect_api::Position {
        let (offset, file) = match self.is_previous {
            true => (Offset { previous: Some(line), ..self.before }, "the file rotated from "),
            false => (Offset { current: line, closed: false, ..self.before }, ""),
        };
        let mut offsets = self.offsets.clone();
        offsets.insert(partition(&self.name), json!(offset));
        vltava_connect_api::Position::new(
            format!("the line at byte {} of {file}{}", line.position, self.name),
            Some(offsets),
        )
    }
}

fn decode(line: &[u8]) -> String {
    // `from_utf8` is much faster than the lossy conversion.
    str::from_utf8(line).map_or_else(|_| String::from_utf8_lossy(line).into_owned(), str::to_owned)
}
