//! What the crash tests in `tests/` share with the simulator: which bit flips a broker must detect.

#![cfg(feature = "simulator")]

use std::path::Path;

use vltava_protocol::batch::batches;

/// Whether a broker can detect a flip of the given bit of a segment.
///
/// In Kafka's format the CRC does not cover a batch's base offset. A flip there is detectable only if the new offsets
/// conflict with a neighboring batch or with the segment's base offset. It is not if the batch moves into a gap, or if
/// the segment's last batch moves forward.
#[must_use]
pub fn is_detectable(path: &Path, segment: &[u8], position: u64, bit: u8) -> bool {
    let file_name = path.file_stem().and_then(|name| name.to_str()).expect("a segment's name");
    let mut lowest: i64 = file_name.parse().expect("a base offset");
    let mut walk = batches(segment).flatten().peekable();
    while let Some(batch) = walk.next() {
        let byte = (position as usize).wrapping_sub(batch.position);
        if byte < size_of::<i64>() {
            let mut bytes = batch.header.base_offset.value().to_be_bytes();
            bytes[byte] ^= 1 << (bit % 8);
            let begins = i64::from_be_bytes(bytes);
            let ends = begins.saturating_add(i64::from(batch.header.last_offset_delta));
            return begins < lowest || walk.peek().is_some_and(|next| next.header.base_offset.value() <= ends);
        }
        lowest = batch.header.next_offset().value();
    }
    true
}
