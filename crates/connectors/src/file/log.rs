//! The files that have had one name, read from the oldest unread one to the one that has the name now.
//!
//! Nothing here relies on seeing a rotation happen. Whenever the current file is finished, its successor is the next archive
//! by modification time, and only without one the file that has the name. Retention deletes the oldest archives first. So if
//! the finished file is still among the archives, none that followed it is missing; otherwise that is reported as a gap,
//! unless the name was watched all the time.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;
use vltava_host::fs;

use super::archives::{Archive, Rotating, Scope, backdated};
use super::content::Compression;
use super::offset::{Offset, Position, created, modified};
use super::reader::{Identity, Lines, Read, Reader, identity};

/// A rotated file is finished after it was idle for so long, once its writer has evidently moved on to the successor.
const WAIT_WITH_SUCCESSOR: Duration = Duration::from_secs(1);
const WAIT_WITHOUT_SUCCESSOR: Duration = Duration::from_secs(60);

/// No file is created, written, rotated and deleted within this time.
const MAX_UNWATCHED: Duration = Duration::from_secs(3);

pub(super) struct Log {
    pub(super) name: String,
    pub(super) offset: Offset,
    state: State,
    /// The file of `offset.previous`.
    previous: Option<Reader>,
    /// The empty file that had the name at the last scan, and its modification time, unless it is the current file.
    empty_successor: Option<(Identity, i64)>,
    /// The last time when every line under this name was known to be in the current file or before it.
    watched_at: Option<Instant>,
}

enum State {
    /// The file of the offset has to be found.
    Unopened,
    /// The current file matches the pattern.
    Live(Reader),
    Rotated {
        reader: Reader,
        idle_since: Instant,
        wait: Duration,
    },
    /// The file of the offset is gone, or nothing of it was read.
    Gone,
    /// All is read, and no file has the name.
    Closed,
}

/// What one poll may use.
pub(super) struct Turn<'a> {
    pub(super) scope: &'a Scope,
    pub(super) now: Instant,
    pub(super) buffer: &'a mut Vec<u8>,
    pub(super) limit: usize,
    /// The current files of all logs, as of the last scan.
    pub(super) followed: &'a BTreeSet<Identity>,
    pub(super) gaps: &'a mut Vec<String>,
}

pub(super) enum Polled {
    Nothing,
    /// With the offset before them, and whether they are from its previous file.
    Lines {
        lines: Lines,
        before: Offset,
        is_previous: bool,
    },
    LongLine {
        before: Offset,
        is_previous: bool,
    },
    /// The name needs no offset any more.
    Ended,
}

impl Log {
    pub(super) fn new(name: String, offset: Offset) -> Self {
        Self { name, offset, state: State::Unopened, previous: None, empty_successor: None, watched_at: None }
    }

    pub(super) fn identity(&self) -> Option<Identity> {
        self.current().map(|reader| reader.identity)
    }

    /// Whether the offset identifies no file yet.
    pub(super) fn is_new(&self) -> bool {
        matches!(self.state, State::Unopened | State::Gone) && self.offset.current.is_unset()
    }

    /// Opens the file of a new log without reading it. Returns false if the name needs no offset.
    pub(super) fn begin(&mut self, turn: &mut Turn<'_>) -> anyhow::Result<bool> {
        match self.advance(turn) {
            Err(error) if error.is::<Rotating>() => Ok(true),
            outcome => outcome,
        }
    }

    /// Another name's offset is for the same file, so that log reads it.
    pub(super) fn give_up_file(&mut self) {
        (self.state, self.offset) = (State::Gone, Offset::default());
    }

    /// Notes a scan: whether the current file matches the pattern, and which file has the name.
    pub(super) fn observe(&mut self, is_matched: bool, named: Option<&fs::Metadata>, now: Instant) {
        let empty = named.filter(|named| !is_matched && named.len() == 0);
        let seen = std::mem::replace(&mut self.empty_successor, empty.map(|named| (identity(named), modified(named))));
        // It may have got lines between the two scans.
        let is_rotated_again = seen.is_some_and(|(file, time)| {
            !is_matched
                && named.is_none_or(|named| identity(named) != file || (named.len() == 0 && modified(named) != time))
        });
        let has_successor = named.is_some_and(|named| named.len() > 0);
        if is_rotated_again {
            self.watched_at = None;
        } else if !has_successor && self.is_watched(now) {
            self.watched_at = Some(now);
        }
        let longest = if has_successor { WAIT_WITH_SUCCESSOR } else { WAIT_WITHOUT_SUCCESSOR };
        self.state = match std::mem::replace(&mut self.state, State::Unopened) {
            State::Live(reader) | State::Rotated { reader, .. } if is_matched => State::Live(reader),
            State::Live(reader) => State::Rotated { reader, idle_since: now, wait: longest },
            State::Rotated { reader, idle_since, wait } => {
                State::Rotated { reader, idle_since, wait: wait.min(longest) }
            }
            State::Closed if named.is_some() => State::Unopened,
            state => state,
        };
    }

    /// Looks for the files of the offset, unless they are open. Returns false during a rotation.
    pub(super) fn open(&mut self, scope: &Scope, now: Instant) -> anyhow::Result<bool> {
        if !matches!(self.state, State::Unopened) {
            return Ok(true);
        }
        match self.find_files(scope, now) {
            Err(error) if error.is::<Rotating>() => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    pub(super) fn poll(&mut self, turn: &mut Turn<'_>) -> anyhow::Result<Polled> {
        match self.next(turn) {
            Err(error) if error.is::<Rotating>() => Ok(Polled::Nothing),
            outcome => outcome,
        }
    }

    fn next(&mut self, turn: &mut Turn<'_>) -> anyhow::Result<Polled> {
        self.open(turn.scope, turn.now)?;
        if let Some(polled) = self.read_previous(turn, false)? {
            return Ok(polled);
        }
        let needs_successor = match &self.state {
            State::Gone => true,
            // No checksum shows that a file of which nothing was read has been copied and truncated.
            State::Live(reader) => self.offset.current.position == 0 && reader.has_changed()?,
            _ => false,
        };
        if needs_successor && !self.advance(turn)? {
            return Ok(Polled::Ended);
        }
        if let Some(polled) = self.read_current(turn, false)? {
            return Ok(polled);
        }
        if !matches!(self.state, State::Rotated { idle_since, wait, .. } if turn.now >= idle_since + wait) {
            return Ok(Polled::Nothing);
        }
        if let Some(polled) = self.read_current(turn, true)? {
            return Ok(polled);
        }
        if self.offset.current.position > 0
            && let Some(polled) = self.read_previous(turn, true)?
        {
            return Ok(polled);
        }
        Ok(if self.advance(turn)? { Polled::Nothing } else { Polled::Ended })
    }

    fn read_current(&mut self, turn: &mut Turn<'_>, is_final: bool) -> anyhow::Result<Option<Polled>> {
        let before = self.offset;
        let read = match &mut self.state {
            State::Live(reader) => {
                // Taken first: a later time could be that of a truncation, which the file's copy precedes.
                let time = modified(&reader.metadata()?);
                let read = reader.read(before.current, turn.buffer, turn.limit, is_final)?;
                if !matches!(read, Read::Truncated) {
                    self.watched_at = Some(turn.now);
                }
                (read, before.current.modified.max(Some(time)))
            }
            State::Rotated { reader, idle_since, .. } => {
                let read = reader.read(before.current, turn.buffer, turn.limit, is_final)?;
                if !matches!(read, Read::Nothing) {
                    *idle_since = turn.now;
                }
                (read, before.current.modified)
            }
            _ => return Ok(None),
        };
        let (end, polled) = match read.0 {
            Read::Nothing => return Ok(None),
            Read::Truncated => {
                self.state = State::Unopened;
                return Ok(Some(Polled::Nothing));
            }
            Read::LongLine(end) => (end, Polled::LongLine { before, is_previous: false }),
            Read::Lines(lines) => {
                self.check_text(&lines, false, turn);
                (lines.end(), Polled::Lines { lines, before, is_previous: false })
            }
        };
        self.offset = Offset { current: Position { modified: read.1, ..end }, closed: false, ..before };
        Ok(Some(polled))
    }

    /// Reads what a writer appended to the previous file after it was finished.
    fn read_previous(&mut self, turn: &mut Turn<'_>, is_final: bool) -> anyhow::Result<Option<Polled>> {
        let (Some(reader), Some(position)) = (&mut self.previous, self.offset.previous) else { return Ok(None) };
        let before = self.offset;
        let metadata = reader.metadata()?;
        // An open descriptor would keep a deleted file's space.
        let is_last_read = metadata.nlink() == 0 || reader.is_compressed();
        let (end, polled) = match reader.read(position, turn.buffer, turn.limit, is_final || is_last_read)? {
            Read::LongLine(end) => (end, Polled::LongLine { before, is_previous: true }),
            Read::Lines(lines) => {
                self.check_text(&lines, true, turn);
                (lines.end(), Polled::Lines { lines, before, is_previous: true })
            }
            read => {
                self.previous.take_if(|_| is_last_read || matches!(read, Read::Truncated));
                return Ok(None);
            }
        };
        self.offset.previous = Some(end);
        Ok(Some(polled))
    }

    fn check_text(&mut self, lines: &Lines, is_previous: bool, turn: &mut Turn<'_>) {
        let reader = match &mut self.state {
            _ if is_previous => self.previous.as_mut(),
            State::Live(reader) | State::Rotated { reader, .. } => Some(reader),
            _ => None,
        };
        if let Some(reader) = reader.filter(|reader| !reader.has_invalid_text)
            && let Some(position) = lines.first_invalid_byte()
        {
            reader.has_invalid_text = true;
            turn.gaps.push(format!(
                "{} is not valid UTF-8 at byte {position}; its invalid bytes are replaced by U+FFFD",
                reader.path.display()
            ));
        }
    }

    fn find_files(&mut self, scope: &Scope, now: Instant) -> anyhow::Result<()> {
        if self.previous.is_none()
            && let Some(position) = self.offset.previous
        {
            self.previous = self.find_previous(scope, position)?;
        }
        let position = self.offset.current;
        if position.position == 0 {
            self.state = State::Gone;
            return Ok(());
        }
        let live = Reader::open(Path::new(&self.name), Compression::None, &scope.access)?;
        self.state = if let Some(mut reader) = live
            && position.inode.is_none_or(|inode| inode == reader.identity.1)
            && reader.holds(position)?
        {
            State::Live(reader)
        } else if let Some(reader) = scope.find_renamed(&self.name, position)? {
            State::Rotated { reader, idle_since: now, wait: WAIT_WITHOUT_SUCCESSOR }
        } else if let Some((_, reader)) = scope.find_copy(&self.archives(scope)?, position)? {
            State::Rotated { reader, idle_since: now, wait: WAIT_WITH_SUCCESSOR }
        } else {
            State::Gone
        };
        if let Some(reader) = self.current() {
            tracing::info!("reading {} from byte {}", reader.path.display(), position.position);
            // Offsets of format version 2 have no time.
            let modified = position.modified.or(Some(modified(&reader.metadata()?)));
            self.offset.current = Position { inode: Some(reader.identity.1), modified, ..position };
        }
        Ok(())
    }

    fn find_previous(&self, scope: &Scope, position: Position) -> anyhow::Result<Option<Reader>> {
        let archives = self.archives(scope)?;
        if unchanged_compressed(&archives, position).is_some() {
            return Ok(None);
        }
        match scope.find_renamed(&self.name, position)? {
            Some(reader) => Ok(Some(reader)),
            None => Ok(scope.find_copy(&archives, position)?.map(|(_, reader)| reader)),
        }
    }

    /// Moves to the next file. Returns false if the name needs no offset any more.
    fn advance(&mut self, turn: &mut Turn<'_>) -> anyhow::Result<bool> {
        // Opened first: if it is rotated meanwhile, the listing shows it.
        let live = Reader::open(Path::new(&self.name), Compression::None, &turn.scope.access)?;
        if matches!(self.state, State::Live(_)) && live.as_ref().map(|live| live.identity) != self.identity() {
            // It was renamed since the last scan, and is read to its end first.
            return Ok(true);
        }
        let archives = self.archives(turn.scope)?;
        let position = self.offset.current;
        let current = index_of(turn.scope, &archives, self.current(), Some(position))?;
        let previous = index_of(turn.scope, &archives, self.previous.as_ref(), self.offset.previous)?;
        let Successors { unread, is_complete } = successors(&archives, position, current, previous);
        let (archive, skipped) = self.first_readable(&unread, turn)?;

        let is_own = |reader: &Reader| Some(reader.identity) == self.identity();
        let is_taken = live.as_ref().is_some_and(|live| turn.followed.contains(&live.identity) && !is_own(live));
        let live_created = live.as_ref().map(Reader::metadata).transpose()?.as_ref().and_then(created);
        let is_same_file = position.position == 0
            && live_created == self.offset.created
            && live.as_ref().is_some_and(|live| Some(live.identity.1) == position.inode)
            && archives.iter().all(|archive| Some(archive.modified) < position.modified);
        let finished_at = self.current().map(Reader::metadata).transpose()?.as_ref().map(modified);
        let after_all = archives.last().map_or(0, |archive| archive.modified + 1);
        let next = match (archive, live) {
            (Some(archive), _) => {
                let reader = turn.scope.open(archive)?;
                Some((State::Rotated { reader, idle_since: turn.now, wait: WAIT_WITH_SUCCESSOR }, archive.modified))
            }
            (None, Some(live)) if !is_taken => Some((State::Live(live), after_all)),
            (None, _) => None,
        };

        let name = &self.name;
        let was_closed = self.offset.closed;
        let is_lost = finished_at.is_none() && position.position > 0 && !was_closed;
        // The unread file itself is the next archive, so none before it is missing.
        let is_renamed = position.position == 0
            && archive.is_some_and(|archive| {
                Some(archive.identity.1) == position.inode
                    && archive.created.is_some()
                    && archive.created == self.offset.created
            });
        let is_start = position.is_unset() || is_same_file || is_renamed;
        let has_ended = next.is_none() && (was_closed || !turn.scope.is_literal(name));
        if is_lost {
            turn.gaps.push(format!(
                "{name} was truncated, replaced or deleted, and no rotated file holds it: lines after byte {} may be lost",
                position.position
            ));
        } else if !(is_complete || is_start || has_ended || self.is_watched(turn.now)) {
            turn.gaps.push(format!(
                "{name} was rotated while the source was not reading it, and older rotated files are gone: whole files may be lost"
            ));
        }

        let Some((state, time)) = next else {
            (self.state, self.previous, self.offset.closed) = (State::Closed, None, true);
            // A file that is missing at start-up may be on a volume that is mounted later.
            return Ok(!is_taken && (is_lost || is_complete || turn.scope.is_literal(name)));
        };
        turn.gaps.extend(skipped);
        let finished = std::mem::replace(&mut self.state, state);
        if position.position > 0 {
            self.offset.previous = finished_at.map(|time| Position { modified: Some(time), ..position });
            self.previous = if let State::Rotated { reader, .. } = finished { Some(reader) } else { None };
        }
        let inode = self.identity().map(|(_, inode)| inode);
        if let Some(reader) = self.current().filter(|_| inode != position.inode || position.position > 0) {
            tracing::info!("reading {} from byte 0", reader.path.display());
        }
        self.offset.current = Position { inode, modified: Some(time), ..Position::default() };
        let is_live = matches!(self.state, State::Live(_));
        (self.offset.created, self.offset.closed) = (if is_live { live_created } else { self.offset.created }, false);
        self.watched_at = is_live.then_some(turn.now);
        Ok(true)
    }

    /// The first archive to read, and a gap for each one before it that cannot be read.
    fn first_readable<'a>(
        &self,
        unread: &[&'a Archive],
        turn: &mut Turn<'_>,
    ) -> anyhow::Result<(Option<&'a Archive>, Vec<String>)> {
        let mut gaps = Vec::new();
        for archive in unread {
            // No offset shows that a file without lines was read, so it would be taken for a backdated one again and again.
            if matches!(archive.compression, Compression::Gzip | Compression::Zstd)
                && let Ok(Read::Nothing) = turn.scope.open(archive)?.read(Position::default(), turn.buffer, 1, true)
            {
                continue;
            }
            match self.obstacle(archive) {
                Some(obstacle) => gaps.push(format!("{} {obstacle}", archive.path.display())),
                None => return Ok((Some(archive), gaps)),
            }
        }
        Ok((None, gaps))
    }

    /// Why an archive that was modified after the current file cannot be its successor.
    fn obstacle(&self, archive: &Archive) -> Option<&'static str> {
        if archive.created.zip(self.offset.created).is_some_and(|(own, current)| own < current) {
            return Some(
                "was modified after the source had finished it: its new lines are not read; make its writer reopen the log",
            );
        }
        (archive.compression == Compression::Other)
            .then_some("is not read, since only gzip and zstd can be decompressed")
    }

    fn archives(&self, scope: &Scope) -> anyhow::Result<Vec<Archive>> {
        Ok(scope.archives(&self.name)?.ok_or(Rotating)?)
    }

    fn current(&self) -> Option<&Reader> {
        match &self.state {
            State::Live(reader) | State::Rotated { reader, .. } => Some(reader),
            _ => None,
        }
    }

    fn is_watched(&self, now: Instant) -> bool {
        self.watched_at.is_some_and(|at| now <= at + MAX_UNWATCHED)
    }
}

/// The archives that follow a finished file.
struct Successors<'a> {
    /// Oldest first.
    unread: Vec<&'a Archive>,
    /// An archive that is not newer than the finished file remains, so retention has deleted none of its successors.
    is_complete: bool,
}

/// `current` and `previous` are the indexes of the finished file and of the one before it.
fn successors(
    archives: &[Archive],
    position: Position,
    current: Option<usize>,
    previous: Option<usize>,
) -> Successors<'_> {
    let Some(time) = position.modified else { return Successors { unread: Vec::new(), is_complete: false } };
    let is_unopened = position.position == 0 && current.is_none();
    // The archive that was about to be read, or the newest one when an empty file was opened.
    let is_adjacent =
        |archive: &Archive| archive.modified == time || (archive.modified == time - 1 && archive.is_rotated_like(None));
    let adjacent = || previous.or_else(|| archives.iter().position(is_adjacent)).filter(|_| is_unopened);
    let anchor = current.or_else(adjacent);
    let known = anchor.or(previous).map(|index| &archives[index]);
    let is_unread = |(index, archive): &(usize, &Archive)| {
        let follows = match current {
            Some(current) => *index > current,
            None if archive.modified == time => is_unopened,
            None => {
                is_unopened
                    && previous.is_some_and(|previous| *index > previous)
                    && backdated(archives, time).any(|backdated| backdated == *index)
            }
        };
        (archive.modified > time || follows)
            && ![current, previous].contains(&Some(*index))
            && archive.is_rotated_like(known)
    };
    let unread = archives.iter().enumerate().filter(is_unread).map(|(_, archive)| archive).collect();
    Successors { unread, is_complete: anchor.is_some() }
}

/// The archive that is the file of a position, or a compressed copy of it.
fn index_of(
    scope: &Scope,
    archives: &[Archive],
    reader: Option<&Reader>,
    position: Option<Position>,
) -> anyhow::Result<Option<usize>> {
    let Some(position) = position else { return Ok(None) };
    let time = match reader {
        Some(reader) => match archives.iter().position(|archive| archive.identity == reader.identity) {
            Some(index) => return Ok(Some(index)),
            None => Some(modified(&reader.metadata()?)),
        },
        None => position.modified,
    };
    if position.position == 0 {
        return Ok(None);
    }
    match unchanged_compressed(archives, Position { modified: time, ..position }) {
        Some(index) => Ok(Some(index)),
        None => Ok(scope.find_copy(archives, position)?.map(|(index, _)| index)),
    }
}

/// Compression usually keeps a file's modification time, which identifies it without decompressing it. Of several archives with
/// that time, only the one with the position's inode counts.
fn unchanged_compressed(archives: &[Archive], position: Position) -> Option<usize> {
    let mut same: Vec<usize> =
        (0..archives.len()).filter(|index| Some(archives[*index].modified) == position.modified).collect();
    if same.len() > 1 {
        same.retain(|index| Some(archives[*index].identity.1) == position.inode);
    }
    same.pop().filter(|index| archives[*index].compression != Compression::None)
}
