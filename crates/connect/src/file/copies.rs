//! The copies that `copytruncate` makes of the sink's file. They tell the sink when not to write, and whether a
//! truncation has lost lines.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use glob::Pattern;
use vltava_host::clock;
use vltava_host::fs::{self, FileExt as _};

use super::archives::Scope;
use super::content::Compression;
use super::offset::{Position, modified};
use crate::FileAccess;

/// How long a truncation may follow the last change of a copy. In that time, logrotate syncs the copy.
const MAX_TRUNCATION_DELAY_MS: u64 = 5000;

/// The same for an empty copy, which has nothing to sync.
const MAX_EMPTY_TRUNCATION_DELAY_MS: u64 = 500;

/// How long to wait for a copy that keeps changing.
const MAX_WAIT_MS: u64 = 60_000;

/// How long a name stays a backup's after its last copy.
const BACKUP_MEMORY_MS: u64 = 3_600_000;

/// How often to look for a copy that is being renamed or compressed.
const MAX_SEARCHES: usize = 3;

pub(super) struct Copies {
    name: String,
    scope: Scope,
    wait: Option<Wait>,
    /// The [`shape`] of each copy that no truncation followed, and when such a copy was last seen.
    backups: HashMap<String, i64>,
}

/// For the truncation after a copy that has lines.
struct Wait {
    copy: PathBuf,
    start_ms: i64,
    /// The end of the sink's file at the start.
    end: Position,
}

impl Copies {
    pub(super) fn new(path: &Path, rotated_directory: Option<PathBuf>, access: FileAccess) -> Self {
        let name = path.to_string_lossy().into_owned();
        let pattern = Pattern::new(&Pattern::escape(&name)).expect("an escaped pattern is valid");
        Self { name, scope: Scope { pattern, access, rotated_directory }, wait: None, backups: HashMap::new() }
    }

    /// Whether `file` has a recent copy, and has not been truncated since. An empty copy counts only if the file `was_empty`
    /// before the last write: otherwise its maker has yet to reach the end of the file.
    ///
    /// A copy that cannot be listed or read does not count. If a truncation follows, it is reported as a gap.
    pub(super) fn is_truncation_due(&mut self, file: &fs::File, was_empty: bool) -> bool {
        let now_ms = clock::now().0;
        let copy = self.recent_copy(file, was_empty, now_ms);
        let Some(wait) = self.wait.take() else {
            let Some((copy, length)) = copy else { return false };
            let end = file.metadata().and_then(|metadata| position(file, metadata.len()));
            self.wait = end.ok().filter(|_| length > 0).map(|end| Wait { copy, start_ms: now_ms, end });
            return true;
        };
        if copy.is_some() && now_ms.abs_diff(wait.start_ms) < MAX_WAIT_MS {
            self.wait = Some(wait);
            return true;
        }
        if position(file, wait.end.position).is_ok_and(|end| end.checksum == wait.end.checksum) {
            let (name, copy) = (&self.name, wait.copy.display());
            tracing::warn!("{name} was not truncated after its copy {copy}, so the sink stops waiting for such copies");
            self.backups.insert(shape(&wait.copy), now_ms);
        }
        false
    }

    /// The file was truncated or replaced, so what seemed to be a backup may have been a slow rotation.
    pub(super) fn reset(&mut self) {
        self.wait = None;
        self.backups.clear();
    }

    /// With its length.
    fn recent_copy(&mut self, file: &fs::File, was_empty: bool, now_ms: i64) -> Option<(PathBuf, u64)> {
        self.backups.retain(|_, seen_ms| now_ms.abs_diff(*seen_ms) < BACKUP_MEMORY_MS);
        self.scope.list(&self.name).unwrap_or_default().into_iter().find_map(|archive| {
            let age_ms = now_ms.abs_diff(archive.modified / 1000);
            if archive.compression != Compression::None || age_ms >= MAX_TRUNCATION_DELAY_MS {
                return None;
            }
            if let Some(seen_ms) = self.backups.get_mut(&shape(&archive.path)) {
                *seen_ms = now_ms;
                return None;
            }
            let mut copy = self.scope.open(&archive).ok()?;
            let length = copy.metadata().ok()?.len();
            let is_copy = match length {
                0 => was_empty && age_ms < MAX_EMPTY_TRUNCATION_DELAY_MS,
                _ => copy.holds(position(file, length).ok()?).ok()?,
            };
            is_copy.then_some((archive.path, length))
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

/// What the names of copies have in common if they differ only in a date or a counter.
fn shape(path: &Path) -> String {
    path.to_string_lossy().replace(|character: char| character.is_ascii_digit(), "0")
}

/// The position after `length` bytes of the file. Fails with [`io::ErrorKind::UnexpectedEof`] if it is shorter.
pub(super) fn position(file: &fs::File, length: u64) -> io::Result<Position> {
    let end = Position { position: length, modified: Some(modified(&file.metadata()?)), ..Position::default() };
    let (start, checked) = end.checked_range();
    let mut bytes = vec![0; checked];
    file.read_exact_at(&mut bytes, start)?;
    Ok(end.after(start, &bytes))
}
