//! Reduces the committed records of a fetch to checksums.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use crc32c::crc32c_append;
use vltava_protocol::batch::{self, ControlKind, MAX_DECOMPRESSED_BYTES, Record};
use vltava_types::Offset;

use crate::batches::{self, Batch};

#[derive(Clone, Copy, Debug)]
pub struct Digest {
    pub offset: Offset,
    /// Of the offset, timestamp, key, value and headers.
    pub checksum: u32,
    pub key_hash: Option<u64>,
    pub is_tombstone: bool,
}

/// The committed records from `offset` on, and the offset of the next fetch. `aborted` has the first offset and the
/// producer of each aborted transaction.
pub fn committed(
    records: Bytes,
    mut aborted: BTreeSet<(Offset, i64)>,
    offset: Offset,
) -> Result<(VecDeque<Digest>, Offset), String> {
    let mut digests = VecDeque::new();
    let mut aborting = BTreeSet::new();
    let mut next_offset = offset;
    for Batch { header, bytes } in batches::split(records)? {
        next_offset = next_offset.max(header.next_offset());
        while aborted.first().is_some_and(|(first, _)| *first <= header.last_offset()) {
            aborting.extend(aborted.pop_first().map(|(_, producer)| producer));
        }
        let producer = header.producer_id.value();
        if header.is_transactional() && !header.is_control() && aborting.contains(&producer) {
            continue;
        }
        for record in batch::records(&bytes, MAX_DECOMPRESSED_BYTES).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            if !header.is_control() {
                digests.extend((offset <= record.offset).then(|| digest(&record)));
            } else if record.key.as_deref().and_then(ControlKind::from_key) == Some(ControlKind::Abort) {
                aborting.remove(&producer);
            }
        }
    }
    if offset < next_offset { Ok((digests, next_offset)) } else { Err("no batch was returned".to_owned()) }
}

fn digest(record: &Record) -> Digest {
    let number = |checksum, number: i64| crc32c_append(checksum, &number.to_be_bytes());
    let headers = record.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
    let fields = [record.key.as_ref(), record.value.as_ref()].into_iter().chain(headers);
    let checksum = fields.fold(number(number(0, record.offset.0), record.timestamp.0), |checksum, field| match field {
        Some(bytes) => crc32c_append(number(checksum, bytes.len() as i64), bytes),
        None => number(checksum, -1),
    });
    let key_hash = record.key.as_ref().map(|key| BuildHasherDefault::<DefaultHasher>::default().hash_one(key));
    Digest { offset: record.offset, checksum, key_hash, is_tombstone: record.value.is_none() }
}
