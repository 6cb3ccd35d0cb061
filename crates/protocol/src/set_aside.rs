//! Vltava's extension of DescribeLogDirs: a log directory's set-aside items that may be the last copy of their records.

use crate::messages::{TaggedField, TaggedFields};

const LAST_COPIES_TAG: u32 = 0x564c;

/// The tagged fields of a directory with this many items. Empty if it has none.
#[must_use]
pub fn encode_last_copies(count: u64) -> TaggedFields {
    let field = (count > 0).then(|| TaggedField::new(LAST_COPIES_TAG, count.to_be_bytes().to_vec().into()));
    TaggedFields::from_sorted(field.into_iter().collect()).expect("one field is sorted")
}

/// Zero if the field is missing or malformed.
#[must_use]
pub fn decode_last_copies(fields: &TaggedFields) -> u64 {
    let field = fields.iter().find(|field| field.tag() == LAST_COPIES_TAG);
    field.and_then(|field| field.data().first_chunk().copied()).map_or(0, u64::from_be_bytes)
}
