//! The copies that `copytruncate` makes of the sink's file. They tell the sink when not to write, and whether a
//! truncation has lost lines.

use std::io;
use std::path::{Path, PathBuf};

use glob::Pattern;
use vltava_host::clock;
use vltava_host::fs::{self, FileExt as _};

use super::archives::{Archive, Scope};
use super::content::Compression;
use super::offset::{Position, modified};
use crate::FileAccess;

/// A copy that has not changed for this long is not followed by a truncation. Before one, logrotate syncs the copy.
const MAX_TRUNCATION_DELAY_MS: u64 = 60_000;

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

    /// Whether `file` has a recent copy, and has not been truncated since. An empty copy counts only if the file `was_empty`
    /// before the last write: otherwise its maker has yet to reach the end of the file.
    ///
    /// A copy that cannot be listed or read does not count. If a truncation follows, it is reported as a gap.
    pub(super) fn is_truncation_due(&self, file: &fs::File, was_empty: bool) -> bool {
        let is_copy = |archive: &Archive| {
            let mut copy = self.scope.open(archive)?;
            let length = copy.metadata()?.len();
            anyhow::Ok(if length == 0 { was_empty } else { copy.holds(position(file, length)?)? })
        };
        let now_ms = clock::now().0;
        self.scope.list(&self.name).unwrap_or_default().iter().any(|archive| {
            archive.compression == Compression::None
                && now_ms.abs_diff(archive.modified / 1000) < MAX_TRUNCATION_DELAY_MS
                && is_copy(archive).unwrap_or(false)
        })
    }

    /// Whether a copy has all lines before `end`.
    pub(super) fn hold(&self, end: Position) -> bool {
        let search = || {
            let archives = self.scope.list(&self.name)?;
            anyhow::Ok(self.scope.find_copy(&archives, end)?.is_some())
        };
        (0..MAX_SEARCHES).any(|_| search().unwrap_or(false))
    }
}

/// The position after `length` bytes of the file. Fails with [`io::ErrorKind::UnexpectedEof`] if it is shorter.
pub(super) fn position(file: &fs::File, length: u64) -> io::Result<Position> {
    let end = Position { position: length, modified: Some(modified(&file.metadata()?)), ..Position::default() };
    let (start, checked) = end.checked_range();
    let mut bytes = vec![0; checked];
    file.read_exact_at(&mut bytes, start)?;
    Ok(end.after(start, &bytes))
}
