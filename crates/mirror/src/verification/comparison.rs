//! Decides whether two logs hold the same committed records.
//!
//! Each side compacts on its own schedule. In a compacted topic, a record may therefore be on one side only if it is a
//! tombstone or a later record has its key. The copy of any topic may have such records, because the source may have
//! compacted it under an earlier `cleanup.policy`.

use std::collections::BTreeMap;
use std::fmt;

use vltava_admin_messages::mirrors::status::Verification;
use vltava_types::Offset;

use super::digest::Digest;

/// About 20 MB.
const MAX_UNEXPLAINED: usize = 500_000;

pub struct Comparison {
    is_compacted: bool,
    shard: KeyShard,
    /// The records on one side only that nothing has superseded yet, by key.
    unexplained: BTreeMap<u64, (Offset, Side)>,
    records: u64,
    checksum: u32,
    difference: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Source,
    Copy,
}

/// The keys whose hash has this remainder.
#[derive(Clone, Copy)]
pub struct KeyShard {
    remainder: u64,
    modulus: u64,
}

impl Comparison {
    pub const fn new(is_compacted: bool, shard: KeyShard) -> Self {
        Self { is_compacted, shard, unexplained: BTreeMap::new(), records: 0, checksum: 0, difference: None }
    }

    /// Takes what each side has at the next offset.
    pub fn compare(&mut self, source: Option<Digest>, copy: Option<Digest>) {
        match (source, copy) {
            (Some(source), Some(copy)) if source.checksum == copy.checksum => {
                self.supersede(&source);
                self.records += 1;
                self.checksum = crc32c::crc32c_append(self.checksum, &source.checksum.to_be_bytes());
            }
            (Some(source), Some(_)) => {
                self.difference =
                    Some(format!("the source and the copy have different records at offset {}", source.offset));
            }
            (Some(only), None) => self.on_one_side(&only, Side::Source),
            (None, Some(only)) => self.on_one_side(&only, Side::Copy),
            (None, None) => {}
        }
    }

    /// Takes a later record of either side.
    pub fn supersede(&mut self, later: &Digest) {
        if let Some(key) = later.key_hash {
            self.unexplained.remove(&key);
        }
    }

    pub const fn has_failed(&self) -> bool {
        self.difference.is_some()
    }

    pub fn has_unexplained_records(&self) -> bool {
        !self.unexplained.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.unexplained.len() > MAX_UNEXPLAINED
    }

    pub fn finish(self, range: Verification) -> Verification {
        let unexplained = self.unexplained.into_values().min().map(|(offset, side)| match side {
            Side::Source => format!("only the source has the record at offset {offset}"),
            Side::Copy => format!(
                "the source has deleted or aborted the record at offset {offset}, and compaction removed the tombstone \
                 or marker before it was copied (delete.retention.ms)"
            ),
        });
        Verification {
            records: self.records,
            checksum: self.checksum,
            difference: self.difference.or(unexplained),
            ..range
        }
    }

    fn on_one_side(&mut self, record: &Digest, side: Side) {
        self.supersede(record);
        if !self.is_compacted && (side == Side::Source || record.key_hash.is_none()) {
            let cause = "a truncation or an earlier cleanup.policy can cause this";
            self.difference = Some(format!("only {side} has the record at offset {}; {cause}", record.offset));
        } else if let Some(key) = record.key_hash
            && !record.is_tombstone
            && key % self.shard.modulus == self.shard.remainder
        {
            self.unexplained.insert(key, (record.offset, side));
        }
    }
}

impl KeyShard {
    pub const ALL: Self = Self { remainder: 0, modulus: 1 };

    pub fn split(self) -> [Self; 2] {
        [0, self.modulus].map(|step| Self { remainder: self.remainder + step, modulus: 2 * self.modulus })
    }
}

impl fmt::Display for Side {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Source => "the source",
            Self::Copy => "the copy",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter is a record with that key, a capital its tombstone, and a dot a gap.
    fn is_equal(is_compacted: bool, shard: KeyShard, source: &str, copy: &str) -> bool {
        let mut comparison = Comparison::new(is_compacted, shard);
        for (offset, pair) in (0..).map(Offset).zip(source.bytes().zip(copy.bytes())) {
            let digest = |byte: u8| {
                let key_hash = Some(byte.to_ascii_lowercase().into());
                let is_tombstone = byte.is_ascii_uppercase();
                (byte != b'.').then_some(Digest { offset, checksum: byte.into(), key_hash, is_tombstone })
            };
            comparison.compare(digest(pair.0), digest(pair.1));
        }
        comparison.finish(Verification::default()).difference.is_none()
    }

    #[test]
    fn only_compaction_explains_a_missing_record() {
        for (source, copy, if_deleted, if_compacted) in [
            ("aba", "aba", true, true),
            ("aba", "abb", false, false),
            (".ba", "aba", true, true),
            ("aba", ".ba", false, true),
            ("aAb", "..b", false, true),
            ("..b", "a.b", false, false),
            ("aba", "a.a", false, false),
        ] {
            assert_eq!(is_equal(false, KeyShard::ALL, source, copy), if_deleted, "{source} {copy}");
            assert_eq!(is_equal(true, KeyShard::ALL, source, copy), if_compacted, "{source} {copy}");
            let mut shards = KeyShard::ALL.split().into_iter().flat_map(KeyShard::split);
            assert_eq!(shards.all(|shard| is_equal(true, shard, source, copy)), if_compacted, "{source} {copy}");
        }
    }
}
