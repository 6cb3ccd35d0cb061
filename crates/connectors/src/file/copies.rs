//! The copies that `copytruncate` makes of the sink's file. After a truncation, they show which lines still exist.

use std::path::{Path, PathBuf};

use glob::Pattern;
use vltava_connect_api::FileAccess;
use vltava_host::fs;

use super::archives::{Archive, Scope};
use super::content::Compression;
use super::offset::Position;
use super::spans::Spans;

/// How often to look for a copy that is being renamed or compressed.
const MAX_SEARCHES: usize = 3;

pub(super) struct Copies {
    name: String,
    scope: Scope,
}

impl Copies {
    pub(super) fn new(path: &Path, rotated_directory: Option<PathBuf>, access: FileAccess) -> Self {
        let name = path.to_string_lossy().into_owned();
        let pattern = Pattern::new(&Pattern::escape(&name)).expect("an escaped pattern is valid");
        Self { name, scope: Scope { pattern, access, rotated_directory } }
    }

    /// The sink's earlier file itself, under any name.
    pub(super) fn find_renamed(&self, is_wanted: impl Fn(&fs::Metadata) -> bool) -> Option<fs::File> {
        let is_found = |path: &PathBuf| fs::metadata(path).is_ok_and(|found| found.is_file() && is_wanted(&found));
        let path = self.scope.neighbors(&self.name).into_iter().find(is_found)?;
        self.scope.access.check(&path).ok()?;
        fs::OpenOptions::new().read(true).open(&path).ok()
    }

    /// The end of the last span in the newest copy. An older one is a backup, or has equal lines of an earlier file.
    /// A copy that cannot be listed or read does not count, so more lines are repeated.
    pub(super) fn copied_length(&self, spans: &Spans) -> Option<u64> {
        (0..MAX_SEARCHES).find_map(|_| {
            self.scope.list(&self.name).ok()?.iter().rev().find_map(|archive| {
                let mut copy = self.scope.open(archive).ok()?;
                let held = spans.ends().take_while(|end| may_hold(archive, *end) && copy.holds(*end).unwrap_or(false));
                held.last().map(|end| end.position)
            })
        })
    }
}

/// Whether the archive is recent enough. logrotate dates a compressed file before its last lines.
fn may_hold(archive: &Archive, end: Position) -> bool {
    let is_compressed = archive.compression != Compression::None;
    Some(archive.modified) >= end.modified
        || (is_compressed && archive.created.is_none_or(|created| Some(created.cast_signed()) >= end.modified))
}
