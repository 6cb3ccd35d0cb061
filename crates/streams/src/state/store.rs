//! One partition of one store: ordered bytes, and the stream time that decides when they expire.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use redb::ReadableTable as _;
use smallvec::SmallVec;
use vltava_types::TopicId;

use super::cache_key::{CacheKey, Key};
use super::undo::UndoLog;
use crate::codec::{encode_stored, split_time};
use crate::{Codec, Error, Result};

pub(super) type Raw = &'static [u8];
pub(super) type Snapshot = redb::ReadOnlyTable<Raw, Raw>;

pub(crate) type Value = SmallVec<[u8; 22]>;

/// The key of the stream time, the sequence number and, if it is ahead of the stream time, the highest event time.
const CLOCK: [u8; 1] = [0];
/// The first byte of keys that continue with a time, and that [`Store::take_expired`] removes.
const BY_TIME: u8 = 1;
/// The first byte of keys that continue with a record key.
pub(crate) const BY_KEY: u8 = 2;

/// B-tree nodes are at least about half full.
const ENTRY_BYTES: usize = 2 * (size_of::<Key>() + size_of::<Entry>());
const ALLOCATION_OVERHEAD: usize = 16;

/// One step expires no more than this, so that a large window does not fill memory with its results.
const EXPIRY_STEP_ENTRIES: usize = 256;
const EXPIRY_STEP_BYTES: usize = 256 * 1024;

pub(crate) struct Store {
    pub(crate) changelog: Changelog,
    /// The state at the last checkpoint.
    pub(super) saved: Option<Snapshot>,
    /// Every change since then.
    cache: BTreeMap<CacheKey, Entry>,
    /// The keys that changed since the last commit. May repeat keys, and name entries that are gone.
    unlogged: Vec<Key>,
    spilled_bytes: usize,
    /// The highest event time so far; -1 at first.
    max_event_time: i64,
    /// Follows `max_event_time`, unless it is held.
    stream_time: i64,
    /// Whether only [`Store::advance_stream_time`] moves the stream time.
    pub(crate) is_held: bool,
    sequence: i64,
    is_clock_logged: bool,
    /// No entry expires before this stream time.
    next_expiry: i64,
    /// No [`BY_TIME`] entry is below this key. Scans start here, and so skip the tombstones of earlier steps.
    expired_below: Key,
    /// The wall-clock time and the highest event time when the store was first found without new records.
    idle_since: Option<(i64, i64)>,
    /// The cached entries that were replaced since the savepoint; `None` for a key that was not cached.
    undo: UndoLog<Option<Entry>>,
    savepoint_stream_time: i64,
    savepoint_max_event_time: i64,
    /// The bytes of the largest key and value that were written since the savepoint.
    largest_change: usize,
}

/// Where a store partition is logged.
#[derive(Default)]
pub(crate) struct Changelog {
    pub(crate) topic: String,
    pub(crate) topic_id: TopicId,
    /// The offset after the last record that was restored or acknowledged.
    pub(crate) end: Arc<AtomicI64>,
}

struct Entry {
    /// `None` hides the saved value.
    value: Option<Value>,
    is_logged: bool,
    /// Neither the changelog nor the file has the key, so deleting it needs no tombstone.
    is_new: bool,
}

impl Store {
    pub(crate) fn new() -> Self {
        Self {
            changelog: Changelog::default(),
            saved: None,
            cache: BTreeMap::new(),
            unlogged: Vec::new(),
            spilled_bytes: 0,
            max_event_time: -1,
            stream_time: -1,
            is_held: false,
            sequence: 0,
            is_clock_logged: true,
            next_expiry: i64::MIN,
            expired_below: Key::from_slice(&[BY_TIME]),
            idle_since: None,
            undo: UndoLog::new(),
            savepoint_stream_time: -1,
            savepoint_max_event_time: -1,
            largest_change: 0,
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Value>> {
        match CacheKey::find(&self.cache, key) {
            Some(entry) => Ok(entry.value.clone()),
            None => self.get_saved(key),
        }
    }

    /// Replaces the value by what `change` appends to `buffer`, with one lookup if the key is cached.
    pub(crate) fn update<R>(
        &mut self,
        key: &[u8],
        buffer: &mut Vec<u8>,
        change: impl FnOnce(Option<&[u8]>, &mut Vec<u8>) -> Result<R>,
    ) -> Result<R> {
        buffer.clear();
        if let Some(entry) = CacheKey::find_mut(&mut self.cache, key) {
            let result = change(entry.value.as_deref(), buffer)?;
            let replaced = entry.replace(Some(buffer), &mut self.spilled_bytes);
            if std::mem::take(&mut entry.is_logged) {
                self.mark_unlogged(key);
            }
            self.note_change(key, Some(buffer), Some(replaced));
            return Ok(result);
        }
        let saved = self.get_saved(key)?;
        let result = change(saved.as_deref(), buffer)?;
        self.add(key, Some(buffer), saved.is_none());
        self.note_change(key, Some(buffer), None);
        Ok(result)
    }

    /// Sets the value, or deletes it.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.write(key, value, false);
    }

    /// Sets the value of a key that the caller knows to be absent.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.write(key, Some(value), true);
    }

    /// Sets an empty [`BY_TIME`] entry that expires at its time, which may have passed.
    pub(crate) fn put_expiring(&mut self, key: &[u8], time: i64) -> Result<()> {
        if key < self.expired_below.as_slice() {
            self.expired_below = Key::from_slice(key);
        }
        self.schedule(time);
        self.update(key, &mut Vec::new(), |_, _| Ok(()))
    }

    /// Later changes of the entries and the stream time can be rolled back, until the next savepoint or commit.
    #[inline]
    pub(crate) fn set_savepoint(&mut self) {
        self.undo.clear();
        (self.savepoint_stream_time, self.largest_change) = (self.stream_time, 0);
        self.savepoint_max_event_time = self.max_event_time;
    }

    /// A restored entry counts as changed, which at worst logs its value again.
    pub(crate) fn roll_back(&mut self) {
        self.stream_time = self.savepoint_stream_time;
        self.max_event_time = self.savepoint_max_event_time;
        while let Some((key, replaced)) = self.undo.pop() {
            if let Some((CacheKey(key), entry)) = self.cache.remove_entry(key.as_slice()) {
                self.spilled_bytes -= spilled(&key) + entry.value.as_ref().map_or(0, spilled);
            }
            if let Some(Entry { value, is_new, .. }) = replaced {
                self.add(&key, value.as_deref(), is_new);
            }
        }
    }

    pub(crate) const fn largest_change(&self) -> usize {
        self.largest_change
    }

    /// The changelog records that the changes since the savepoint need.
    pub(crate) fn changes_since_savepoint(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.undo.keys().filter_map(|key| Some((key, self.cache.get(key)?.value.as_deref())))
    }

    /// Visits the entries from `start` to before `end` in order, until `visit` returns false.
    pub(crate) fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>,
    ) -> Result<()> {
        if end <= start {
            return Ok(());
        }
        let cached = self.cache.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        let mut cached = cached.map(|(CacheKey(key), entry)| (key, entry)).peekable();
        if let Some(saved) = &self.saved {
            for pair in saved.range(start..end).map_err(Error::storage)? {
                let (saved_key, saved_value) = pair.map_err(Error::storage)?;
                let mut is_replaced = false;
                while let Some((key, entry)) = cached.next_if(|(key, _)| key.as_slice() <= saved_key.value()) {
                    is_replaced = key.as_slice() == saved_key.value();
                    if let Some(value) = &entry.value
                        && !visit(key, value)?
                    {
                        return Ok(());
                    }
                }
                if !is_replaced && !visit(saved_key.value(), saved_value.value())? {
                    return Ok(());
                }
            }
        }
        for (key, entry) in cached {
            if let Some(value) = &entry.value
                && !visit(key, value)?
            {
                break;
            }
        }
        Ok(())
    }

    pub(crate) const fn stream_time(&self) -> i64 {
        self.stream_time
    }

    /// Notes a record's event time, and returns the stream time.
    #[inline]
    pub(crate) fn observe(&mut self, time: i64) -> i64 {
        self.idle_since = None;
        self.advance_event_time(time);
        self.stream_time
    }

    pub(crate) const fn max_event_time(&self) -> i64 {
        self.max_event_time
    }

    #[inline]
    pub(crate) fn advance_stream_time(&mut self, time: i64) {
        if self.stream_time < time {
            self.stream_time = time;
            self.is_clock_logged = false;
        }
    }

    #[inline]
    fn advance_event_time(&mut self, time: i64) {
        if self.max_event_time < time {
            self.max_event_time = time;
            self.is_clock_logged = false;
        }
        if !self.is_held {
            self.advance_stream_time(self.max_event_time);
        }
    }

    /// A number that distinguishes entries with the same key and time.
    pub(crate) fn next_sequence(&mut self) -> i64 {
        self.is_clock_logged = false;
        self.sequence += 1;
        self.sequence
    }

    /// Notes that an entry expires at this stream time.
    pub(crate) fn schedule(&mut self, expiry: i64) {
        self.next_expiry = self.next_expiry.min(expiry);
    }

    pub(crate) const fn is_expiry_due(&self) -> bool {
        self.next_expiry <= self.stream_time
    }

    /// After `timeout` without records, stream time follows the wall clock. It moves only if that closes a window, so
    /// an idle store writes nothing.
    pub(crate) fn on_idle(&mut self, now: i64, timeout: i64) {
        let (since, event_time) = *self.idle_since.get_or_insert((now, self.max_event_time));
        let idle_time = event_time + (now - since);
        if timeout <= now - since && self.max_event_time < self.next_expiry && self.next_expiry <= idle_time {
            self.advance_event_time(idle_time);
        }
    }

    /// For a store whose stream time is the wall clock. As in [`Store::on_idle`], it moves only if an entry is due.
    pub(crate) fn on_wall_clock(&mut self, now: i64) {
        if self.stream_time < self.next_expiry && self.next_expiry <= now {
            self.observe(now);
        }
    }

    pub(crate) fn reset_idle_time(&mut self) {
        self.idle_since = None;
    }

    /// Removes the oldest [`BY_TIME`] entries whose time is at least `retention` behind the stream time. Returns the
    /// time, the rest of the key and the value of each. The expiry stays due while more are left.
    pub(crate) fn take_expired(&mut self, retention: i64) -> Result<Vec<(i64, Key, Value)>> {
        self.take_expired_up_to(EXPIRY_STEP_ENTRIES, retention)
    }

    /// As [`Store::take_expired`], for one entry and no retention.
    pub(crate) fn take_next_expired(&mut self) -> Result<Option<(i64, Key, Value)>> {
        Ok(self.take_expired_up_to(1, 0)?.pop())
    }

    fn take_expired_up_to(&mut self, limit: usize, retention: i64) -> Result<Vec<(i64, Key, Value)>> {
        let first_live = (self.stream_time - retention + 1).max(0);
        let mut expired = Vec::new();
        let mut bytes = 0;
        let mut next_expiry = i64::MAX;
        let mut resume_at = Key::from_slice(&time_prefix(first_live));
        self.scan(&self.expired_below, &[BY_KEY], |key, value| {
            let (time, rest) = split_time(&key[1..])?;
            if time < first_live && expired.len() < limit && bytes < EXPIRY_STEP_BYTES {
                bytes += key.len() + value.len();
                expired.push((time, Key::from_slice(rest), Value::from_slice(value)));
                return Ok(true);
            }
            next_expiry = time + retention;
            if time < first_live {
                resume_at = Key::from_slice(key);
            }
            Ok(false)
        })?;
        (self.next_expiry, self.expired_below) = (next_expiry, resume_at);
        for (time, rest, _) in &expired {
            let mut key = Key::from_slice(&time_prefix(*time));
            key.extend_from_slice(rest);
            self.put(&key, None);
        }
        Ok(expired)
    }

    /// An upper estimate of the cache's memory.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cache.len() * ENTRY_BYTES + self.unlogged.capacity() * size_of::<Key>() + self.spilled_bytes
    }

    pub(crate) fn has_unlogged_changes(&self) -> bool {
        !self.unlogged.is_empty() || !self.is_clock_logged
    }

    /// The changelog records of a commit: one for each changed key.
    ///
    /// Without transactions a crash can leave any prefix of them. The order makes that repeat work and never lose it:
    /// values come before tombstones, a [`BY_TIME`] entry is written before the entry that it expires and deleted after
    /// it, and the stream time comes last.
    pub(crate) fn take_changes(&mut self) -> impl Iterator<Item = (Key, Option<Value>)> {
        let mut keys = std::mem::take(&mut self.unlogged);
        self.spilled_bytes -= keys.iter().map(spilled).sum::<usize>();
        // Commits are rare enough to give the memory of a large record back.
        self.undo = UndoLog::new();
        keys.sort_unstable();
        let clock = (!std::mem::replace(&mut self.is_clock_logged, true)).then(|| {
            let mut clock = [self.stream_time.to_be_bytes(), self.sequence.to_be_bytes()].concat();
            if self.stream_time < self.max_event_time {
                clock.extend_from_slice(&self.max_event_time.to_be_bytes());
            }
            self.restore(&CLOCK, Some(&clock));
            (Key::from_slice(&CLOCK), Some(Value::from_slice(&clock)))
        });
        let values = (0..keys.len()).map(|index| (index, true));
        let tombstones = (0..keys.len()).rev().map(|index| (index, false));
        let mut has_tombstones = false;
        let changes = values.chain(tombstones).filter_map(move |(index, wants_value)| {
            if !wants_value && !has_tombstones {
                return None;
            }
            let entry = CacheKey::find_mut(&mut self.cache, &keys[index]).filter(|entry| !entry.is_logged)?;
            has_tombstones |= entry.value.is_none();
            (entry.value.is_some() == wants_value).then(|| {
                (entry.is_logged, entry.is_new) = (true, false);
                (keys[index].clone(), entry.value.clone())
            })
        });
        changes.chain(clock)
    }

    /// Applies a changelog record.
    pub(crate) fn restore(&mut self, key: &[u8], value: Option<&[u8]>) {
        let entry = self.cache.entry(CacheKey(Key::from_slice(key))).or_insert_with_key(|CacheKey(key)| {
            self.spilled_bytes += spilled(key);
            Entry { value: None, is_logged: true, is_new: false }
        });
        entry.replace(value, &mut self.spilled_bytes);
    }

    pub(crate) fn finish_restoring(&mut self) -> Result<()> {
        if let Some(clock) = self.get(&CLOCK)? {
            let (stream_time, rest) = split_time(&clock)?;
            let (sequence, rest) = split_time(rest)?;
            self.stream_time = stream_time;
            self.sequence = sequence;
            self.max_event_time = if rest.is_empty() { stream_time } else { split_time(rest)?.0 };
            self.advance_event_time(self.max_event_time);
        }
        Ok(())
    }

    /// Empties the cache for a checkpoint.
    pub(super) fn take_cache(&mut self) -> impl Iterator<Item = (Key, Option<Value>)> + use<> {
        assert!(!self.has_unlogged_changes(), "a checkpoint holds committed changes only");
        self.spilled_bytes = 0;
        std::mem::take(&mut self.cache).into_iter().map(|(CacheKey(key), entry)| (key, entry.value))
    }

    fn get_saved(&self, key: &[u8]) -> Result<Option<Value>> {
        let Some(saved) = &self.saved else { return Ok(None) };
        Ok(saved.get(key).map_err(Error::storage)?.map(|value| Value::from_slice(value.value())))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>, is_absent: bool) {
        let Some(entry) = CacheKey::find_mut(&mut self.cache, key) else {
            self.add(key, value, is_absent);
            return self.note_change(key, value, None);
        };
        let replaced = entry.replace(value, &mut self.spilled_bytes);
        if value.is_none() && entry.is_new {
            let (CacheKey(key), _) = self.cache.remove_entry(key).expect("it was just found");
            self.spilled_bytes -= spilled(&key);
        } else if std::mem::take(&mut entry.is_logged) {
            self.mark_unlogged(key);
        }
        self.note_change(key, value, Some(replaced));
    }

    #[inline]
    fn note_change(&mut self, key: &[u8], value: Option<&[u8]>, replaced: Option<Entry>) {
        self.largest_change = self.largest_change.max(key.len() + value.map_or(0, <[u8]>::len));
        self.undo.push(key, replaced);
    }

    fn add(&mut self, key: &[u8], value: Option<&[u8]>, is_new: bool) {
        let mut entry = Entry { value: None, is_logged: false, is_new };
        entry.replace(value, &mut self.spilled_bytes);
        self.mark_unlogged(key);
        let key = Key::from_slice(key);
        self.spilled_bytes += spilled(&key);
        self.cache.insert(CacheKey(key), entry);
    }

    fn mark_unlogged(&mut self, key: &[u8]) {
        let key = Key::from_slice(key);
        self.spilled_bytes += spilled(&key);
        self.unlogged.push(key);
    }
}

/// The start of the [`BY_TIME`] keys of a time, which is not negative.
pub(crate) fn time_prefix(time: i64) -> [u8; 9] {
    let mut prefix = [BY_TIME; 9];
    prefix[1..].copy_from_slice(&time.to_be_bytes());
    prefix
}

/// Appends the start of a record key's [`BY_KEY`] entries. It holds the length, so no other key's entries start with it.
pub(crate) fn key_prefix<K: Codec>(key: &K, out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(&[BY_KEY, 0, 0, 0, 0]);
    let start = out.len();
    encode_stored(key, out)?;
    let length = u32::try_from(out.len() - start).map_err(|_| Error::Encode("a key exceeds 4 GiB".into()))?;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

impl Entry {
    /// Returns the entry as it was.
    #[inline]
    fn replace(&mut self, value: Option<&[u8]>, spilled_bytes: &mut usize) -> Self {
        *spilled_bytes -= self.value.as_ref().map_or(0, spilled);
        let value = std::mem::replace(&mut self.value, value.map(Value::from_slice));
        *spilled_bytes += self.value.as_ref().map_or(0, spilled);
        Self { value, ..*self }
    }
}

fn spilled<A: smallvec::Array>(bytes: &SmallVec<A>) -> usize {
    if bytes.spilled() { bytes.capacity() + ALLOCATION_OVERHEAD } else { 0 }
}
