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

use std::ops::Range;

use bytes::{BufMut, Bytes};
use vltava_types::{Offset, TopicId, Uuid};

use super::JournalAppend;

/// The header has a sector of its own.
pub(super) const FIRST_ENTRY_POSITION: usize = 512;

const MAGIC: &[u8; 8] = b"VLTAVAJ1";
pub(super) const ALIGNMENT: usize = 8;
pub(super) const FRAME_BYTES: usize = 16;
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
    /// Whether it lies beyond the end that the log directory has recorded for a journal on another volume. Either its
    /// commit was in flight, or the log directory is from a snapshot.
    pub is_unrecorded: bool,
}

impl Entry {
    /// Orders the entries of a log.
    pub const fn location(&self) -> Location {
        (self.segment_base_offset, self.position)
    }

    /// The position after it in its segment.
    pub const fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }
}

/// A segment's base offset, and a position in that segment.
pub(super) type Location = (Offset, u64);

/// What an entry says about its log.
pub(super) enum Body {
    Append(Entry),
    Cancel,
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
    let first = &append.chunks[0];
    let last = &append.chunks[append.chunks.len() - 1];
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

/// The salt of a file that is set aside. It is fixed, so that a repeated replay gives the same file.
pub(super) const SET_ASIDE_SALT: u64 = next_salt(1);

/// A file without entries.
pub(super) fn empty_file(salt: u64) -> Vec<u8> {
    let mut file = header(salt);
    file.resize(FIRST_ENTRY_POSITION, 0);
    file
}

pub(super) fn put_copy(buffer: &mut Vec<u8>, salt: u64, log: &str, entry: &Entry) {
    put_entry(buffer, salt, APPEND, log, |body| {
        put_location(body, entry.topic_id, entry.segment_base_offset, entry.position, entry.offsets.clone());
        body.put_slice(&entry.bytes);
    });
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

/// The salt on which two of the header's salt, the header's CRC and the first entry agree.
pub(super) fn salt_in_header(file: &[u8]) -> Option<u64> {
    const CRC: Range<usize> = 16..20;
    let salt_at = |position: usize| take(&mut file.get(position..)?).map(u64::from_be_bytes).filter(|salt| *salt != 0);
    let salts = [MAGIC.len(), FIRST_ENTRY_POSITION].map(salt_at);
    salts.into_iter().flatten().find(|salt| salts[0] == salts[1] || file.get(CRC) == header(*salt).get(CRC))
}

/// The length that the entry with this frame claims, without its padding.
pub(super) fn entry_length(frame: &[u8]) -> Option<usize> {
    FRAME_BYTES.checked_add(u32::from_be_bytes(take(&mut frame.get(12..)?)?) as usize)
}

/// Decodes an entry of [`entry_length`] bytes, with the name of its log. `None` if it is invalid.
pub(super) fn decode_entry(entry: &[u8]) -> Option<(&str, Body)> {
    let mut checked = entry.get(size_of::<u64>()..).filter(|_| entry_length(entry) == Some(entry.len()))?;
    if u32::from_be_bytes(take(&mut checked)?) != crc32c::crc32c(checked) {
        return None;
    }
    let mut body = &entry[FRAME_BYTES..];
    let [kind] = take(&mut body)?;
    let name_length = usize::from(u16::from_be_bytes(take(&mut body)?));
    let (log, mut body) = body.split_at_checked(name_length)?;
    let log = std::str::from_utf8(log).ok().filter(|log| !log.contains('/'))?;
    let offset = |body: &mut &[u8]| take(body).map(i64::from_be_bytes).map(Offset);
    let body = match kind {
        APPEND => Body::Append(Entry {
            topic_id: TopicId(Uuid(take(&mut body)?)),
            segment_base_offset: offset(&mut body)?,
            position: u64::from_be_bytes(take(&mut body)?),
            offsets: offset(&mut body)?..offset(&mut body)?,
            bytes: Bytes::copy_from_slice(body),
            is_unrecorded: false,
        }),
        CANCEL => Body::Cancel,
        _ => return None,
    };
    Some((log, body))
}

pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}
