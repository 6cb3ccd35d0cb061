//! The topics and partitions of one event, in a form that keeps thousands of them small.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use vltava_types::PartitionIndex;

/// No further topic is added to a list of this size.
const MAX_BYTES: usize = 256 << 10;

const MAX_NAME_CHARACTERS: usize = 255;

/// Entries such as `0:orders:0-3,7 6:-eu:`: how much of the previous name is repeated, the rest of the name, and the
/// partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Topics(String);

impl Topics {
    /// Also returns how many topics did not fit. In an invalid name, `?` replaces each character that is not allowed.
    pub(super) fn new(topics: &BTreeMap<String, Vec<PartitionIndex>>) -> (Self, usize) {
        let valid = |it: char| if it.is_ascii_alphanumeric() || "._-".contains(it) { it } else { '?' };
        let mut entries = topics.iter().map(|(name, partitions)| {
            (name.chars().take(MAX_NAME_CHARACTERS).map(valid).collect::<String>(), ranges(partitions))
        });
        let topics = Self::encode(&mut entries);
        (topics, entries.len())
    }

    /// Each name with its partitions, such as `0-3,7`. Those are empty for a whole topic.
    pub fn iter(&self) -> impl Iterator<Item = (String, &str)> {
        self.0.split_terminator(' ').scan(String::new(), |previous, entry| {
            let (shared, rest) = entry.split_once(':')?;
            let (suffix, partitions) = rest.split_once(':')?;
            *previous = [previous.get(..shared.parse::<usize>().ok()?)?, suffix].concat();
            Some((previous.clone(), partitions))
        })
    }

    #[must_use]
    pub fn filtered(&self, mut is_kept: impl FnMut(&str) -> bool) -> Self {
        Self::encode(&mut self.iter().filter(|(name, _)| is_kept(name)))
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) const fn size(&self) -> usize {
        self.0.len()
    }

    fn encode(entries: &mut impl Iterator<Item = (String, impl AsRef<str>)>) -> Self {
        let mut text = String::new();
        let mut previous = String::new();
        while text.len() < MAX_BYTES
            && let Some((name, partitions)) = entries.next()
        {
            let shared = name.bytes().zip(previous.bytes()).take_while(|(one, other)| one == other).count();
            let shared = name.floor_char_boundary(shared);
            let _ = write!(text, "{shared}:{}:{} ", &name[shared..], partitions.as_ref());
            previous = name;
        }
        text.shrink_to_fit();
        Self(text)
    }
}

fn ranges(partitions: &[PartitionIndex]) -> String {
    let sorted = Vec::from_iter(partitions.iter().map(|index| index.value()).collect::<BTreeSet<_>>());
    let runs = sorted.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_share_prefixes_and_partitions_form_ranges() {
        let partitions = [7, 0, 1, 2, 3].map(PartitionIndex).to_vec();
        let named = [("orders", partitions), ("orders-eu", vec![]), ("x :é", vec![])];
        let (topics, omitted) = Topics::new(&named.map(|(name, partitions)| (name.to_owned(), partitions)).into());
        assert_eq!((topics.0.as_str(), omitted), ("0:orders:0-3,7 6:-eu: 0:x???: ", 0));
        assert_eq!(topics.filtered(|name| name == "orders-eu").0, "0:orders-eu: ");
    }

    #[test]
    fn topics_beyond_the_limit_are_counted() {
        let named = (0..2000).map(|number| (format!("{number:x<249}"), vec![]));
        let (topics, omitted) = Topics::new(&named.collect());
        assert!(omitted > 0);
        assert_eq!(topics.iter().count() + omitted, 2000);
    }
}
