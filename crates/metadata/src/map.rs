//! The persistent ordered map that holds the large parts of an image.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::iter::FusedIterator;
use std::ops::{Deref, Index, RangeBounds};
use std::sync::OnceLock;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use imbl::shared_ptr::DefaultSharedPtr;

/// A persistent ordered map that reads like a [`BTreeMap`].
///
/// Clones share their nodes. Cloning takes constant time, a change takes logarithmic time, and [`ImageMap::changes_since`]
/// skips what two versions share.
///
/// It also dereferences to a `BTreeMap`, for code that needs that type. The first such use copies all entries.
pub struct ImageMap<K, V> {
    entries: OrdMap<K, V>,
    /// Invariant: if set, it equals `entries`.
    copy: OnceLock<BTreeMap<K, V>>,
}

/// A key whose value differs between two versions of an [`ImageMap`].
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MapChange<'a, K, V> {
    pub key: &'a K,
    /// `None` if the key was added.
    pub before: Option<&'a V>,
    /// `None` if the key was removed.
    pub after: Option<&'a V>,
}

/// The entries of an [`ImageMap`], ordered by key.
pub struct MapIter<'a, K, V> {
    entries: imbl::ordmap::Iter<'a, K, V, DefaultSharedPtr>,
    remaining: usize,
}

impl<K: Ord, V> ImageMap<K, V> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.entries.get_key_value(key)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.entries.contains_key(key)
    }

    #[must_use]
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    #[must_use]
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    #[must_use]
    pub fn iter(&self) -> MapIter<'_, K, V> {
        MapIter { entries: self.entries.iter(), remaining: self.len() }
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator + FusedIterator + Clone + fmt::Debug
    where
        K: fmt::Debug,
        V: fmt::Debug,
    {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + FusedIterator + Clone + fmt::Debug
    where
        K: fmt::Debug,
        V: fmt::Debug,
    {
        self.iter().map(|(_, value)| value)
    }

    /// The entries whose keys are in `range`, ordered by key.
    pub fn range<'a, Q: Ord + ?Sized, R: RangeBounds<Q>>(&'a self, range: R) -> MapRange<'a, K, V>
    where
        K: Borrow<Q>,
    {
        MapRange(self.entries.range(range))
    }

    /// The entries added, changed or removed since `before`, ordered by key. The cost is proportional to the number of
    /// changes if one map descends from the other, and otherwise to their size.
    pub fn changes_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = MapChange<'a, K, V>>
    where
        V: PartialEq,
    {
        before.entries.diff(&self.entries).map(|item| match item {
            DiffItem::Add(key, after) => MapChange { key, before: None, after: Some(after) },
            DiffItem::Update { old, new } => MapChange { key: new.0, before: Some(old.1), after: Some(new.1) },
            DiffItem::Remove(key, before) => MapChange { key, before: Some(before), after: None },
        })
    }
}

impl<K: Ord + Clone, V: Clone> ImageMap<K, V> {
    /// Returns the value that was replaced.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.entries_mut().insert(key, value)
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.entries_mut().remove(key)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.entries_mut().get_mut(key)
    }

    pub(crate) fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.entries_mut().entry(key).or_default()
    }

    fn entries_mut(&mut self) -> &mut OrdMap<K, V> {
        self.copy.take();
        &mut self.entries
    }
}

impl<K: Ord + Clone, V: Clone> Deref for ImageMap<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &BTreeMap<K, V> {
        self.copy.get_or_init(|| self.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}

impl<K, V> Default for ImageMap<K, V> {
    fn default() -> Self {
        Self { entries: OrdMap::new(), copy: OnceLock::new() }
    }
}

impl<K, V> Clone for ImageMap<K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), copy: OnceLock::new() }
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for ImageMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

impl<K: Ord, V: PartialEq> PartialEq for ImageMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl<K: Ord, V: Eq> Eq for ImageMap<K, V> {}

impl<K: Ord, V: PartialEq> PartialEq<BTreeMap<K, V>> for ImageMap<K, V> {
    fn eq(&self, other: &BTreeMap<K, V>) -> bool {
        self.iter().eq(other)
    }
}

impl<K: Ord, V: PartialOrd> PartialOrd for ImageMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for ImageMap<K, V> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Ord + Hash, V: Hash> Hash for ImageMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for ImageMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has an entry for the key")
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for ImageMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self { entries: entries.into_iter().collect(), copy: OnceLock::new() }
    }
}

impl<K: Ord + Clone, V: Clone> IntoIterator for ImageMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::collections::btree_map::IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter().collect::<BTreeMap<K, V>>().into_iter()
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a ImageMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = MapIter<'a, K, V>;

    fn into_iter(self) -> MapIter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K: Ord, V> Iterator for MapIter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        self.entries.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl<K: Ord, V> DoubleEndedIterator for MapIter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        self.entries.next_back()
    }
}

impl<K: Ord, V> ExactSizeIterator for MapIter<'_, K, V> {}

impl<K: Ord, V> FusedIterator for MapIter<'_, K, V> {}

impl<K, V> Clone for MapIter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), remaining: self.remaining }
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for MapIter<'_, K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.clone()).finish()
    }
}

/// The entries of an [`ImageMap`] within a range of keys.
pub struct MapRange<'a, K, V>(imbl::ordmap::RangedIter<'a, K, V, DefaultSharedPtr>);

impl<'a, K: Ord, V> Iterator for MapRange<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

impl<K: Ord, V> DoubleEndedIterator for MapRange<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back()
    }
}

impl<K: Ord, V> FusedIterator for MapRange<'_, K, V> {}

impl<K, V> Clone for MapRange<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for MapRange<'_, K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.clone()).finish()
    }
}
