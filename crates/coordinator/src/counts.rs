//! A multiset, with which a group answers questions about all its members without visiting them.

use std::borrow::Borrow;

use imbl::OrdMap;

/// How often each key was added and not removed. Cloning takes constant time.
///
/// Invariant: no count is 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counts<K: Ord>(OrdMap<K, usize>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    pub fn count<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.contains_key(key)
    }

    /// The stored key that equals `key`.
    pub fn find(&self, key: &K) -> Option<&K> {
        self.0.get_key_value(key).map(|(key, _)| key)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }

    /// Returns whether the key is new.
    pub fn add(&mut self, key: &K) -> bool {
        match self.0.get_mut(key) {
            Some(count) => {
                *count += 1;
                false
            }
            None => self.0.insert(key.clone(), 1).is_none(),
        }
    }

    /// Returns whether the key is gone.
    pub fn remove(&mut self, key: &K) -> bool {
        let count = self.0.get_mut(key).expect("only what was added is removed");
        *count -= 1;
        *count == 0 && self.0.remove(key).is_some()
    }
}
