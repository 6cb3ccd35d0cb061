//! Keeps the items of a data directory within their limits.
//!
//! An age is the broker's running time, so neither a wrong clock nor a long outage expires an item. If the file of ages
//! is lost, every item is new again.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use vltava_host::fs;

use super::item::is_item;
use super::{SetAsideItem, SetAsideReason};
use crate::StorageError;
use crate::error::{AtPath, ignore_if_full};
use crate::file::checked_file;
use crate::file::names::name_of;

/// A line for each item: its age in milliseconds, whether it was replaced, and its name.
const AGES_FILE: &str = "vltava-set-aside-ages";
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The set-aside items of one data directory.
#[derive(Debug)]
pub struct SetAsideStore {
    directory: PathBuf,
    /// Oldest first.
    items: Vec<SetAsideItem>,
    since_saved: Duration,
}

/// How much the cluster may still need an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Redundancy {
    /// No other copy of the records is known.
    LastCopy,
    /// The leader has the committed records, and this broker's replica is still fetching.
    Healing,
    /// The replica is in sync again, or no longer wanted.
    Replaced,
}

/// The limits of one data directory. The default has none.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SetAsideLimits {
    /// The greatest age of a replaced item.
    pub retention: Option<Duration>,
    /// The greatest age of a possible last copy.
    pub last_copy_retention: Option<Duration>,
    /// The size of all items, above which replaced ones are deleted.
    pub max_bytes: Option<u64>,
    /// The free space that the disk lacks. Any item but a last copy is deleted for it.
    pub needed_bytes: u64,
}

impl SetAsideStore {
    /// Lists the items. Writes nothing, and works while a broker uses the directory.
    pub fn open(directory: &Path) -> Result<Self, StorageError> {
        let mut store = Self { directory: directory.to_owned(), items: Vec::new(), since_saved: Duration::ZERO };
        store.refresh(Duration::ZERO)?;
        let ages = checked_file::read(&directory.join(AGES_FILE)).unwrap_or_default();
        let ages: BTreeMap<_, _> = ages.lines().filter_map(parse_age).collect();
        for item in &mut store.items {
            (item.age, item.was_replaced) = ages.get(name_of(&item.path)).copied().unwrap_or_default();
        }
        store.items.sort_by_key(|item| Reverse(item.age));
        Ok(store)
    }

    /// Oldest first.
    #[must_use]
    pub fn items(&self) -> &[SetAsideItem] {
        &self.items
    }

    /// Adds `elapsed` to each age, finds the new items, and deletes those that exceed a limit.
    pub fn sweep(
        &mut self,
        elapsed: Duration,
        mut limits: SetAsideLimits,
        redundancy_of: impl Fn(&SetAsideItem) -> Redundancy,
    ) -> Result<(), StorageError> {
        self.refresh(elapsed)?;
        self.since_saved += elapsed;
        let mut must_save = self.since_saved >= SAVE_INTERVAL && !self.items.is_empty();
        let mut total_bytes = self.items.iter().map(|item| item.bytes).sum();
        let mut failure = None;
        self.items.retain_mut(|item| {
            let redundancy = redundancy_of(item);
            if redundancy == Redundancy::Replaced && !item.was_replaced {
                (item.was_replaced, must_save) = (true, true);
            }
            let Some(cause) = limits.cause_to_delete(item, redundancy, total_bytes) else { return true };
            if let Err(error) = item.delete() {
                failure = Some(error);
                return true;
            }
            let SetAsideItem { path, reason, bytes, .. } = &*item;
            tracing::warn!(path = %path.display(), %reason, bytes, "deleted set-aside data: {cause}");
            total_bytes -= bytes;
            limits.needed_bytes = limits.needed_bytes.saturating_sub(*bytes);
            must_save = true;
            false
        });
        if must_save {
            self.save()?;
        }
        failure.map_or(Ok(()), Err)
    }

    fn refresh(&mut self, elapsed: Duration) -> Result<(), StorageError> {
        let known: BTreeMap<_, _> = self.items.iter().map(|item| (&item.path, item)).collect();
        let mut items = Vec::new();
        for entry in fs::read_dir(&self.directory).at(&self.directory)? {
            let path = entry.at(&self.directory)?.path();
            let known = known.get(&path).copied();
            let age = known.map_or(Duration::ZERO, |known| known.age + elapsed);
            // A new item gets its reason after its name.
            let complete = known.filter(|known| known.reason != SetAsideReason::Unknown || known.age >= SAVE_INTERVAL);
            let item = complete.cloned().or_else(|| is_item(&path).then(|| SetAsideItem::at(&path).ok())?);
            items.extend(item.map(|item| SetAsideItem { age, ..item }));
        }
        items.sort_by(|one, other| (other.age, &one.path).cmp(&(one.age, &other.path)));
        self.items = items;
        Ok(())
    }

    fn save(&mut self) -> Result<(), StorageError> {
        self.since_saved = Duration::ZERO;
        let line =
            |item: &SetAsideItem| format!("{} {} {}\n", item.age.as_millis(), item.was_replaced, name_of(&item.path));
        let text: String = self.items.iter().map(line).collect();
        ignore_if_full(checked_file::write(&self.directory.join(AGES_FILE), &text))
    }
}

impl SetAsideLimits {
    fn cause_to_delete(&self, item: &SetAsideItem, redundancy: Redundancy, total_bytes: u64) -> Option<&'static str> {
        let is_older = |limit: Option<Duration>| limit.is_some_and(|limit| item.age >= limit);
        match redundancy {
            // An item that was replaced has not raised the alert for all of its age.
            Redundancy::LastCopy => (!item.was_replaced && is_older(self.last_copy_retention))
                .then_some("it may have been the last copy, but vltava.set.aside.last.copy.retention.ms has passed"),
            _ if self.needed_bytes > 0 => Some("the disk is nearly full"),
            Redundancy::Healing => None,
            _ if item.reason == SetAsideReason::InterruptedMove => Some("the source of the move is intact"),
            _ if is_older(self.retention) => Some("vltava.set.aside.retention.ms has passed"),
            _ => {
                self.max_bytes.is_some_and(|max| total_bytes > max).then_some("vltava.set.aside.max.bytes is exceeded")
            }
        }
    }
}

fn parse_age(line: &str) -> Option<(&str, (Duration, bool))> {
    let (age_ms, rest) = line.split_once(' ')?;
    let (was_replaced, name) = rest.split_once(' ')?;
    Some((name, (Duration::from_millis(age_ms.parse().ok()?), was_replaced.parse().ok()?)))
}
