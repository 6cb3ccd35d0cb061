//! The bytes of a journal file. Numbers are big-endian.
//!
//! ```text
//! file:   "VLTAVAJ1" salt:u64 crc:u32, zeros up to byte 512, entries, then zeros or entries with an earlier salt
//! entry:  salt:u64 crc:u32 length:u32 body, zeros up to a multiple of 8 bytes
//! body:   0:u8 name_length:u16 name topic_id:16 segment_base_offset:i64 position:u64 base_offset:i64 end_offset:i64 bytes
//!         1:u8 name_length:u16 name
//! ```
//!
//! The first body is an append. The second cancels the earlier appends of that log in the same file. Checksums are CRC-32C.
//! The salt is random and changes whenever the file is recycled, so that neither an old entry nor a record's value is taken for
//! an entry.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes};
use vltava_types::{Offset, TopicId, Uuid};

use super::JournalAppend;

/// The header has a sector of its own.
pub(super) const FIRST_ENTRY_POSITION: usize = 512;

const MAGIC: &[u8; 8] = b"VLTAVAJ1";
const ALIGNMENT: usize = 8;
const FRAME_BYTES: usize = 16;
const APPEND: u8 = 0;
const CANCEL: u8 = 1;

/// A live append, as read from a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub topic_id: TopicId,
    pub segment_base_offset: Offset,
    pub position: u64,
    pub offsets: Range<Offset>,
    pub bytes: Bytes,
    /// Where it is in its journal file.
    pub file_position: u64,
    /// Whether it lies beyond the end that the log directory has recorded for a journal on another volume. Either its
    /// commit was in flight, or the log directory is from a snapshot.
    pub is_unrecorded: bool,
}

/// What a file holds.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    /// By the name of the log's directory.
    pub entries: BTreeMap<String, Vec<Entry>>,
    /// Part of the file was unreadable. A torn commit cannot be distinguished from corruption.
    pub is_corrupt: bool,
    /// The file has data, but its salt is unknown.
    pub is_unreadable: bool,
    /// The file is from before its last recycling.
    pub is_outdated: bool,
    /// How far its entries reach.
    pub end: End,
}

/// A position in a file that has this salt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct End {
    pub salt: u64,
    pub position: u64,
}

/// A crash can come between a recycling and the record of its salt.
pub(super) const fn is_current(salt: u64, recorded: u64) -> bool {
    salt == recorded || salt == next_salt(recorded)
}

/// The salt after a recycling. It stays odd, and differs in many bits.
pub(super) const fn next_salt(salt: u64) -> u64 {
    salt.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

pub(super) fn header(salt: u64) -> Vec<u8> {
    let mut header = MAGIC.to_vec();
    header.put_u64(salt);
    header.put_u32(crc32c::crc32c(&header));
    header
}

pub(super) fn put_append(buffer: &mut Vec<u8>, salt: u64, append: &JournalAppend) {
    let (first, last) = (&append.chunks[0], &append.chunks[append.chunks.len() - 1]);
    put_entry(buffer, salt, APPEND, &append.log, |body| {
        put_location(
            body,
            append.topic_id,
            append.segment.base_offset,
            first.position,
            first.offsets.start..last.offsets.end,
        );
        append.chunks.iter().for_each(|chunk| body.put_slice(&chunk.bytes));
    });
}

/// A whole file with these entries, each with the name of its log.
pub(super) fn encode(entries: &[(&str, &Entry)]) -> Vec<u8> {
    // A fixed salt gives the same file when an interrupted replay is repeated.
    let salt = next_salt(1);
    let mut file = header(salt);
    file.resize(FIRST_ENTRY_POSITION, 0);
    for (log, entry) in entries {
        put_entry(&mut file, salt, APPEND, log, |body| {
            put_location(body, entry.topic_id, entry.segment_base_offset, entry.position, entry.offsets.clone());
            body.put_slice(&entry.bytes);
        });
    }
    file
}

fn put_location(body: &mut Vec<u8>, topic_id: TopicId, segment: Offset, position: u64, offsets: Range<Offset>) {
    body.put_slice(&topic_id.0.0);
    body.put_i64(segment.value());
    body.put_u64(position);
    body.put_i64(offsets.start.value());
    body.put_i64(offsets.end.value());
}

pub(super) fn put_cancel(buffer: &mut Vec<u8>, salt: u64, log: &str) {
    put_entry(buffer, salt, CANCEL, log, |_| {});
}

pub(super) fn append_bytes(append: &JournalAppend) -> u64 {
    let records: usize = append.chunks.iter().map(|chunk| chunk.bytes.len()).sum();
    entry_bytes(&append.log, size_of::<TopicId>() + 4 * size_of::<u64>() + records)
}

pub(super) const fn cancel_bytes(log: &str) -> u64 {
    entry_bytes(log, 0)
}

const fn entry_bytes(log: &str, rest: usize) -> u64 {
    (FRAME_BYTES + size_of::<u8>() + size_of::<u16>() + log.len() + rest).next_multiple_of(ALIGNMENT) as u64
}

fn put_entry(buffer: &mut Vec<u8>, salt: u64, kind: u8, log: &str, put_rest: impl FnOnce(&mut Vec<u8>)) {
    let start = buffer.len();
    buffer.put_u64(salt);
    buffer.put_u64(0);
    buffer.put_u8(kind);
    buffer.put_u16(u16::try_from(log.len()).expect("a file name is short"));
    buffer.put_slice(log.as_bytes());
    put_rest(buffer);
    let entry = &mut buffer[start..];
    let length = u32::try_from(entry.len() - FRAME_BYTES).expect("only small appends are journaled");
    entry[12..FRAME_BYTES].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&entry[12..]);
    entry[8..12].copy_from_slice(&crc.to_be_bytes());
    buffer.resize(start + (buffer.len() - start).next_multiple_of(ALIGNMENT), 0);
}

/// Decodes a file. Continues past an unreadable part, because a later entry may cancel an earlier one.
/// `recorded_salt` is the salt that the file should have.
pub(super) fn decode_with(file: &Bytes, recorded_salt: Option<u64>) -> Decoded {
    let mut decoded = Decoded::default();
    let Some(salt) = salt_in_header(file).or(recorded_salt) else {
        // A crash while the file is created leaves only zeros.
        decoded.is_corrupt = file.iter().any(|byte| *byte != 0);
        decoded.is_unreadable = file.iter().skip(FIRST_ENTRY_POSITION).any(|byte| *byte != 0);
        return decoded;
    };
    decoded.is_outdated = recorded_salt.is_some_and(|recorded| !is_current(salt, recorded));
    decoded.is_corrupt = decoded.is_outdated || !file.starts_with(&header(salt));
    let salt = salt.to_be_bytes();
    let mut position = FIRST_ENTRY_POSITION;
    let find_salt = |from: usize| file.get(from..)?.chunks_exact(ALIGNMENT).position(|word| word == salt);
    while let Some(skipped) = find_salt(position) {
        position += skipped * ALIGNMENT;
        let length = decode_entry(file, position, &mut decoded.entries);
        decoded.is_corrupt |= skipped > 0 || length.is_none();
        position += length.unwrap_or(ALIGNMENT);
    }
    // The CRC does not cover the salt, so a last entry with a damaged one would pass for an old entry.
    let is_similar = |word: &[u8]| word.iter().zip(salt).filter(|(found, byte)| *found == byte).count() > ALIGNMENT / 2;
    decoded.is_corrupt |= file.get(position..position + ALIGNMENT).is_some_and(is_similar);
    decoded.end = End { salt: u64::from_be_bytes(salt), position: position as u64 };
    decoded
}

/// The salt on which two of the header's salt, the header's CRC and the first entry agree.
pub(super) fn salt_in_header(file: &[u8]) -> Option<u64> {
    const CRC: Range<usize> = 16..20;
    let salt_at = |position: usize| take(&mut file.get(position..)?).map(u64::from_be_bytes).filter(|salt| *salt != 0);
    let salts = [MAGIC.len(), FIRST_ENTRY_POSITION].map(salt_at);
    salts.into_iter().flatten().find(|salt| salts[0] == salts[1] || file.get(CRC) == header(*salt).get(CRC))
}

/// Applies the entry at `position` and returns its length; `None` if it is invalid.
fn decode_entry(file: &Bytes, position: usize, entries: &mut BTreeMap<String, Vec<Entry>>) -> Option<usize> {
    let mut rest = file.get(position + size_of::<u64>()..)?;
    let crc = u32::from_be_bytes(take(&mut rest)?);
    let checked = rest;
    let length = usize::try_from(u32::from_be_bytes(take(&mut rest)?)).ok()?;
    let mut body = rest.get(..length)?;
    if crc32c::crc32c(&checked[..size_of::<u32>() + length]) != crc {
        return None;
    }
    let [kind] = take(&mut body)?;
    let name_length = usize::from(u16::from_be_bytes(take(&mut body)?));
    let (log, mut body) = body.split_at_checked(name_length)?;
    let log = std::str::from_utf8(log).ok().filter(|log| !log.contains('/'))?;
    match kind {
        APPEND => {
            let offset = |body: &mut &[u8]| take(body).map(i64::from_be_bytes).map(Offset);
            let entry = Entry {
                topic_id: TopicId(Uuid(take(&mut body)?)),
                segment_base_offset: offset(&mut body)?,
                position: u64::from_be_bytes(take(&mut body)?),
                offsets: offset(&mut body)?..offset(&mut body)?,
                bytes: file.slice_ref(body),
                file_position: position as u64,
                is_unrecorded: false,
            };
            entries.entry(log.to_owned()).or_default().push(entry);
        }
        CANCEL => drop(entries.remove(log)),
        _ => return None,
    }
    Some((FRAME_BYTES + length).next_multiple_of(ALIGNMENT))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

/// The log and the batches of each live append, and whether a part of the file was unreadable.
pub(crate) fn decode_appends(file: &Bytes) -> (Vec<(String, Bytes)>, bool) {
    // If the header is destroyed, the first entry still has the salt.
    let salt = file.get(FIRST_ENTRY_POSITION..).and_then(|mut entry| take(&mut entry)).map(u64::from_be_bytes);
    let decoded = decode_with(file, salt.filter(|salt| *salt != 0));
    let logs = decoded.entries.iter();
    let appends = logs.flat_map(|(log, entries)| entries.iter().map(|entry| (log.clone(), entry.bytes.clone())));
    (appends.collect(), decoded.is_corrupt)
}
