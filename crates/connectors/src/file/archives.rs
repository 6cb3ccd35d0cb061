//! The rotated files of a log: which they are, their order, and which of them holds a position.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use glob::Pattern;
use vltava_connect_api::FileAccess;
use vltava_host::fs;

use super::content::Compression;
use super::offset::{Position, created, modified};
use super::reader::{Identity, Reader, identity, unless_absent};

const MAX_ARCHIVES: usize = 10_000;

/// Where the source looks for files.
pub(super) struct Scope {
    pub(super) pattern: Pattern,
    pub(super) access: FileAccess,
    /// Where rotated files are moved, relative to the log's directory.
    pub(super) rotated_directory: Option<PathBuf>,
}

#[derive(PartialEq)]
pub(super) struct Archive {
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
    pub(super) modified: i64,
    pub(super) created: Option<u64>,
    pub(super) compression: Compression,
    naming: Naming,
}

/// How an archive's name derives from its log's.
#[derive(Debug, PartialEq)]
struct Naming {
    /// The numbers of a counter or a date.
    numbers: Vec<u64>,
    /// The separators around the numbers, if they precede the log's extension. A name such as `app-2.log` may as well be
    /// another log's, so it counts only if this log is known to rotate to such names.
    infix: Option<String>,
}

impl Scope {
    pub(super) fn matches(&self, name: &str) -> bool {
        let relative = self.pattern.as_str().trim_start_matches("./");
        self.pattern.matches(name) || Pattern::new(relative).is_ok_and(|pattern| pattern.matches(name))
    }

    /// Whether the pattern names only this file.
    pub(super) fn is_literal(&self, name: &str) -> bool {
        self.pattern.as_str().trim_start_matches("./") == Pattern::escape(name.trim_start_matches("./"))
    }

    /// The archives of a log, oldest first. `None` while a rotation is changing them. Those that the pattern matches are left
    /// out, since they are followed under their own names.
    pub(super) fn archives(&self, name: &str) -> anyhow::Result<Option<Vec<Archive>>> {
        let first = self.list(name)?;
        Ok((first == self.list(name)?).then_some(first))
    }

    /// Everything in the log's directories that can be listed.
    pub(super) fn neighbors(&self, name: &str) -> Vec<PathBuf> {
        let mut directories = self.directories(&resolve(name));
        directories.insert(directory_of(Path::new(name)).to_owned());
        directories.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path()).collect()
    }

    /// The file with a position's inode and contents, under any name in the log's directories.
    pub(super) fn find_renamed(&self, name: &str, position: Position) -> anyhow::Result<Option<Reader>> {
        for path in self.neighbors(name) {
            let compression = Compression::split(&path.to_string_lossy()).1;
            if compression != Compression::Other
                && fs::metadata(&path).is_ok_and(|metadata| Some(identity(&metadata).1) == position.inode)
                && let Some(mut reader) = Reader::open(&path, compression, &self.access)?
                // An unrelated file that has reused the inode may not be readable.
                && reader.holds(position).unwrap_or(false)
            {
                return Ok(Some(reader));
            }
        }
        Ok(None)
    }

    /// The oldest archive that holds the position, with its index. It may be a copy, compressed or not. One that
    /// is older than the position counts only if it may be [`backdated`] and no other holds the position.
    pub(super) fn find_copy(
        &self,
        archives: &[Archive],
        position: Position,
    ) -> anyhow::Result<Option<(usize, Reader)>> {
        // The time of a file that was opened empty is one above that of the newest archive.
        let oldest = position.modified.map_or(i64::MIN, |modified| modified - 1);
        let newer = archives.partition_point(|archive| archive.modified < oldest)..archives.len();
        for index in newer.chain(backdated(archives, oldest)) {
            let archive = &archives[index];
            if position.position > 0
                && position.checksum.is_some()
                && archive.compression != Compression::Other
                && let mut reader = self.open(archive)?
                && reader.holds(position)?
            {
                return Ok(Some((index, reader)));
            }
        }
        Ok(None)
    }

    pub(super) fn open(&self, archive: &Archive) -> anyhow::Result<Reader> {
        let reader = Reader::open(&archive.path, archive.compression, &self.access)?;
        reader.filter(|reader| reader.identity == archive.identity).ok_or_else(|| Rotating.into())
    }

    /// As [`Scope::archives`], but also during a rotation.
    pub(super) fn list(&self, name: &str) -> anyhow::Result<Vec<Archive>> {
        let log = resolve(name);
        let log_name = log.file_name().unwrap_or_default().to_string_lossy();
        let mut archives = Vec::new();
        for directory in self.directories(&log) {
            for entry in unless_absent(fs::read_dir(&directory), &directory)?.into_iter().flatten() {
                let path = entry.with_context(|| format!("cannot list {}", directory.display()))?.path();
                let Some(file_name) = path.file_name().and_then(|name| name.to_str()) else { continue };
                let (stem, compression) = Compression::split(file_name);
                let Some(naming) = Naming::parse(&log_name, stem) else { continue };
                let is_followed = directory == directory_of(&log)
                    && Path::new(name).with_file_name(file_name).to_str().is_some_and(|name| self.matches(name));
                // The original remains until its compressed copy is complete.
                if is_followed || (compression != Compression::None && path.with_file_name(stem).exists()) {
                    continue;
                }
                if let Some(metadata) = unless_absent(fs::metadata(&path), &path)?.filter(fs::Metadata::is_file) {
                    let identity = identity(&metadata);
                    let modified = modified(&metadata);
                    let created = created(&metadata);
                    archives.push(Archive { path, identity, modified, created, compression, naming });
                }
                ensure!(archives.len() <= MAX_ARCHIVES, "{name} has more than {MAX_ARCHIVES} rotated files");
            }
        }
        archives.sort_by_cached_key(|archive| (archive.modified, archive.naming.age_order(), archive.path.clone()));
        Ok(archives)
    }

    fn directories(&self, log: &Path) -> BTreeSet<PathBuf> {
        let own = directory_of(log);
        let rotated = self.rotated_directory.as_ref().map(|directory| resolve(own.join(directory)));
        rotated.into_iter().chain([own.to_owned()]).collect()
    }
}

/// The indexes of the archives that seem older than `time`, but may have been written until then or later. Newest first.
///
/// logrotate gives a compressed file the time that the log had when logrotate started, although it has later lines. That keeps
/// the archives in order. Two can fall before `time`: the file that had this time, and its successor if that was created while
/// the writer still used the old file.
pub(super) fn backdated(archives: &[Archive], time: i64) -> impl Iterator<Item = usize> {
    let older = archives.partition_point(|archive| archive.modified < time);
    (older.saturating_sub(2)..older).rev().filter(move |index| {
        let Archive { compression, created, .. } = archives[*index];
        matches!(compression, Compression::Gzip | Compression::Zstd)
            && created.is_none_or(|created| created.cast_signed() >= time)
    })
}

/// An archive was renamed after it was listed. The next poll tries again.
#[derive(Debug, thiserror::Error)]
#[error("a rotation is in progress")]
pub(super) struct Rotating;

impl Archive {
    /// Whether this is certainly a rotated file of the log to which `known` belongs.
    pub(super) fn is_rotated_like(&self, known: Option<&Self>) -> bool {
        self.naming.infix.is_none() || known.is_some_and(|known| known.naming.infix == self.naming.infix)
    }
}

impl Naming {
    /// Accepts `app.log.1`, `app.log-20260101`, `app.log.1.txt`, `app.1.log` and `app-2026-01-01.0.log` for `app.log`.
    fn parse(log: &str, name: &str) -> Option<Self> {
        let without_extension = |suffix: &str| {
            let (stem, extension) = suffix.rsplit_once('.')?;
            numbers(stem)
                .filter(|_| matches!(extension, "log" | "txt" | "json") || log.ends_with(&format!(".{extension}")))
        };
        if let Some(suffix) = name.strip_prefix(log)
            && let Some(numbers) = numbers(suffix).or_else(|| without_extension(suffix))
        {
            // Without an extension, `out-2` beside `out` may be another log too.
            let is_ambiguous = !log.contains('.') && !suffix.starts_with('.') && suffix.len() < 6;
            return Some(Self { numbers, infix: is_ambiguous.then(|| separators(suffix)) });
        }
        let (stem, extension) = log.split_at(log.rfind('.')?);
        let infix = name.strip_prefix(stem)?.strip_suffix(extension)?;
        Some(Self { numbers: numbers(infix)?, infix: Some(separators(infix)) })
    }

    /// Orders files of the same modification time: a higher counter is older, and a later date is newer.
    fn age_order(&self) -> (Reverse<u64>, Vec<u64>) {
        match self.numbers[..] {
            [counter @ ..10_000] => (Reverse(counter), Vec::new()),
            _ => (Reverse(0), self.numbers.clone()),
        }
    }
}

/// The numbers of a text such as `.1` or `-2026-01-01T10_00`.
fn numbers(text: &str) -> Option<Vec<u64>> {
    let parts = text.strip_prefix(['.', '-', '_'])?.split(['.', '-', '_', ':', 'T']);
    parts.map(|part| part.parse().ok()).collect()
}

fn separators(text: &str) -> String {
    text.replace(|character: char| character.is_ascii_digit(), "")
}

/// A log that is a symbolic link is rotated where the link leads.
fn resolve(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_other_logs_are_not_archives_or_need_proof() {
        let kind = |log, name| Naming::parse(log, name).map(|naming| naming.infix.is_some());
        for name in ["app.log.1", "app.log-20260101", "app.log.2026-01-01_10", "app.log.1.log", "app.log.1.txt"] {
            assert_eq!(kind("app.log", name), Some(false), "{name}");
        }
        for name in ["app.1.log", "app-2.log", "app-2026-01-01T10-00-00.000.log"] {
            assert_eq!(kind("app.log", name), Some(true), "{name}");
        }
        for name in ["app.log", "app.log.", "app.log.bak", "app.log.1.lck", "app.logs.1", "app2.log", "app-error.log"] {
            assert_eq!(kind("app.log", name), None, "{name}");
        }
        assert_eq!(
            ["out.1", "out-20260101", "out-2"].map(|name| kind("out", name)),
            [Some(false), Some(false), Some(true)]
        );
    }
}
