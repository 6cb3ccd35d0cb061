//! The key of a store's cache, which compares eight bytes at a time.
//!
//! A lookup in the B-tree compares many short keys. With the order of slices, each comparison is a call to `memcmp`.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use smallvec::SmallVec;

pub(crate) type Key = SmallVec<[u8; 30]>;

/// Has the order of its bytes, so a map can also be searched by a slice.
#[derive(PartialEq, Eq)]
pub(super) struct CacheKey(pub(super) Key);

impl CacheKey {
    #[inline]
    pub(super) fn find<'a, V>(map: &'a BTreeMap<Self, V>, key: &[u8]) -> Option<&'a V> {
        match Self::without_allocation(key) {
            Some(key) => map.get(&key),
            None => map.get(key),
        }
    }

    #[inline]
    pub(super) fn find_mut<'a, V>(map: &'a mut BTreeMap<Self, V>, key: &[u8]) -> Option<&'a mut V> {
        match Self::without_allocation(key) {
            Some(key) => map.get_mut(&key),
            None => map.get_mut(key),
        }
    }

    #[inline]
    fn without_allocation(key: &[u8]) -> Option<Self> {
        (key.len() <= Key::new().inline_size()).then(|| Self(Key::from_slice(key)))
    }
}

impl Ord for CacheKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let left = self.0.as_slice();
        let right = other.0.as_slice();
        let common = left.len().min(right.len());
        let Some(last) = common.checked_sub(8) else { return left.cmp(right) };
        let word = |bytes: &[u8], at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let mut at = 0;
        while at < last && word(left, at) == word(right, at) {
            at += 8;
        }
        // The last word may overlap bytes that are known to be equal.
        let at = at.min(last);
        word(left, at).cmp(&word(right, at)).then(left.len().cmp(&right.len()))
    }
}

impl PartialOrd for CacheKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Borrow<[u8]> for CacheKey {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_bytes() {
        let mut keys = vec![Vec::new()];
        for length in 1..=33 {
            for (index, byte) in (0..length).flat_map(|index| [0, 1, 255].map(|byte| (index, byte))) {
                let mut key = vec![1; length];
                key[index] = byte;
                keys.push(key);
            }
        }
        let cache_keys: Vec<_> = keys.iter().map(|key| CacheKey(Key::from_slice(key))).collect();
        for (left, left_key) in keys.iter().zip(&cache_keys) {
            for (right, right_key) in keys.iter().zip(&cache_keys) {
                assert_eq!(left_key.cmp(right_key), left.cmp(right), "{left:?} and {right:?}");
            }
        }
    }
}
