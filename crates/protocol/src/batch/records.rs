//! The records within a batch.

use std::io::{self, BufRead};

use bytes::{Buf, Bytes};
use vltava_types::{Offset, TimestampMs};

use super::header::{BatchError, BatchHeader, HEADER_SIZE, TimestampType};
use super::observer::{Field, OBSERVED_BYTES, Observer};
use crate::compression::{Compression, DecompressError};

/// A decoded record with its absolute offset and timestamp. Byte fields share the memory of the batch or of its
/// decompressed body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    /// The producer's create time, or the leader's append time in a LogAppendTime batch.
    pub timestamp: TimestampMs,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// In the producer's order; a key may appear more than once.
    pub headers: Vec<RecordHeader>,
}

/// A record header. Kafka specifies UTF-8 keys, but this is not validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// What a control record means, by the type in its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlKind {
    Abort,
    Commit,
    /// Any other type: those of Kafka's Raft log, and future ones.
    Other(i16),
}

/// Records that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    #[error("codec {id} is not defined")]
    UnknownCompression { id: i16 },
    #[error("record {index} ends beyond the batch")]
    Truncated { index: usize },
    #[error("the records exceed {limit} bytes without compression")]
    TooLarge { limit: u64 },
    #[error("record {index} is malformed: {what}")]
    Malformed { index: usize, what: &'static str },
    #[error("the batch has trailing bytes after its {count} records")]
    TrailingBytes { count: i32 },
    #[error("record count {count} is negative")]
    NegativeCount { count: i32 },
}

impl ControlKind {
    /// Reads the key of a control record; `None` if it is too short.
    #[must_use]
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let kind = key.get(2..4)?;
        Some(match i16::from_be_bytes([kind[0], kind[1]]) {
            0 => Self::Abort,
            1 => Self::Commit,
            other => Self::Other(other),
        })
    }

    #[must_use]
    pub fn to_key(self) -> [u8; 4] {
        let kind: i16 = match self {
            Self::Abort => 0,
            Self::Commit => 1,
            Self::Other(other) => other,
        };
        let [high, low] = kind.to_be_bytes();
        [0, 0, high, low]
    }
}

/// Iterates over the records of one complete batch, which is first decompressed into at most `max_uncompressed` bytes.
/// The caller must check the CRC. Ends after the first error.
pub fn records(batch: &Bytes, max_uncompressed: usize) -> Result<Records, RecordError> {
    let header = BatchHeader::parse(batch)?;
    if batch.len() < header.size() {
        return Err(BatchError::Incomplete { needed: header.size(), available: batch.len() }.into());
    }
    if header.record_count < 0 {
        return Err(RecordError::NegativeCount { count: header.record_count });
    }
    let compression = known_compression(&header)?;
    let body = compression.decompress(&batch.slice(HEADER_SIZE..header.size()), max_uncompressed)?;
    Ok(Records { header, body, next_index: 0, failed: false })
}

/// The codec, or an error that names the unknown number.
pub(super) fn known_compression(header: &BatchHeader) -> Result<Compression, RecordError> {
    header.compression().ok_or(RecordError::UnknownCompression { id: header.attributes.0 & 0x07 })
}

/// See [`records`].
#[derive(Clone, Debug)]
pub struct Records {
    header: BatchHeader,
    body: Bytes,
    next_index: usize,
    failed: bool,
}

impl Iterator for Records {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let count = usize::try_from(self.header.record_count).unwrap_or(0);
        if self.failed {
            return None;
        }
        if self.next_index == count {
            if self.body.is_empty() {
                return None;
            }
            self.failed = true;
            return Some(Err(RecordError::TrailingBytes { count: self.header.record_count }));
        }
        let record = read_record(&self.header, &mut self.body, self.next_index);
        self.next_index += 1;
        self.failed = record.is_err();
        Some(record)
    }
}

pub(super) fn read_record(header: &BatchHeader, body: &mut Bytes, index: usize) -> Result<Record, RecordError> {
    let malformed = |what| RecordError::Malformed { index, what };
    let length = get_varint(body).ok_or(malformed("length"))?;
    let length = usize::try_from(length).map_err(|_| malformed("negative length"))?;
    if body.len() < length {
        return Err(RecordError::Truncated { index });
    }
    let mut fields = body.split_to(length);
    if !fields.has_remaining() {
        return Err(malformed("no attributes"));
    }
    let _attributes = fields.get_i8();
    let timestamp_delta = get_varlong(&mut fields).ok_or(malformed("timestamp delta"))?;
    let offset_delta = get_varint(&mut fields).ok_or(malformed("offset delta"))?;
    let key = get_nullable(&mut fields).ok_or(malformed("key"))?;
    let value = get_nullable(&mut fields).ok_or(malformed("value"))?;
    let header_count = get_varint(&mut fields).ok_or(malformed("header count"))?;
    let header_count = usize::try_from(header_count).map_err(|_| malformed("negative header count"))?;
    // A header takes two bytes at least.
    if header_count > fields.len() / 2 {
        return Err(malformed("more headers than bytes for them"));
    }
    let mut headers = Vec::with_capacity(header_count);
    for _ in 0..header_count {
        let key = get_nullable(&mut fields).flatten().ok_or(malformed("header key"))?;
        let value = get_nullable(&mut fields).ok_or(malformed("header value"))?;
        headers.push(RecordHeader { key, value });
    }
    if fields.has_remaining() {
        return Err(malformed("bytes after the last header"));
    }
    let timestamp = match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => TimestampMs(header.base_timestamp.0.wrapping_add(timestamp_delta)),
    };
    let offset = Offset(header.base_offset.0.saturating_add(i64::from(offset_delta)));
    Ok(Record { offset, timestamp, key, value, headers })
}

fn get_nullable(buffer: &mut Bytes) -> Option<Option<Bytes>> {
    let length = get_varint(buffer)?;
    if length < 0 {
        return Some(None);
    }
    let length = usize::try_from(length).ok()?;
    (length <= buffer.len()).then(|| Some(buffer.split_to(length)))
}

pub(super) fn get_varint(buffer: &mut Bytes) -> Option<i32> {
    read_unsigned(5, || buffer.has_remaining().then(|| buffer.get_u8()))
        .and_then(|raw| u32::try_from(raw).ok())
        .map(zigzag_32)
}

pub(super) fn get_varlong(buffer: &mut Bytes) -> Option<i64> {
    read_unsigned(10, || buffer.has_remaining().then(|| buffer.get_u8())).map(zigzag_64)
}

/// Seven bits a byte, lowest first. `None` if the bytes end, are too many, or carry more than 64 bits.
#[inline(always)]
fn read_unsigned(max_bytes: u32, mut next: impl FnMut() -> Option<u8>) -> Option<u64> {
    let mut value = 0u64;
    for i in 0..max_bytes {
        let byte = next()?;
        let bits = u64::from(byte & 0x7f);
        if i == 9 && bits > 1 {
            return None;
        }
        value |= bits << (7 * i);
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

const fn zigzag_32(raw: u32) -> i32 {
    (raw >> 1).cast_signed() ^ -((raw & 1).cast_signed())
}

const fn zigzag_64(raw: u64) -> i64 {
    (raw >> 1).cast_signed() ^ -((raw & 1).cast_signed())
}

/// The fields of a record that validation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordShape {
    pub(super) offset_delta: i32,
    pub(super) timestamp_delta: i64,
    pub(super) has_key: bool,
}

impl RecordShape {
    /// The first record of `bytes` and its size, if it is complete and valid.
    #[inline]
    fn parse(bytes: &[u8], observer: &mut impl Observer) -> Option<(Self, usize)> {
        let mut rest = Fields(bytes);
        let mut fields = Fields(rest.nullable()??.get(1..)?);
        let timestamp_delta = zigzag_64(fields.unsigned(10)?);
        let offset_delta = fields.varint()?;
        let key = fields.nullable()?;
        let has_key = key.is_some();
        observer.on_field(Field::Key, key);
        observer.on_field(Field::Value, fields.nullable()?);
        for _ in 0..u32::try_from(fields.varint()?).ok()? {
            observer.on_field(Field::HeaderKey, Some(fields.nullable()??));
            observer.on_field(Field::HeaderValue, fields.nullable()?);
        }
        fields.0.is_empty().then_some((Self { offset_delta, timestamp_delta, has_key }, bytes.len() - rest.0.len()))
    }
}

/// The unread fields of a record in memory. Each method returns `None` if its field is incomplete or invalid.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    #[inline(always)]
    fn unsigned(&mut self, max_bytes: u32) -> Option<u64> {
        read_unsigned(max_bytes, || self.0.split_off_first().copied())
    }

    #[inline(always)]
    fn varint(&mut self) -> Option<i32> {
        u32::try_from(self.unsigned(5)?).ok().map(zigzag_32)
    }

    #[inline(always)]
    fn nullable(&mut self) -> Option<Option<&'a [u8]>> {
        let Ok(length) = usize::try_from(self.varint()?) else { return Some(None) };
        self.0.split_off(..length).map(Some)
    }
}

/// Reads only the [`RecordShape`] of each record, in constant memory. A decompressed batch may be too large to hold.
pub(super) struct ShapeReader<R> {
    reader: R,
    /// The bytes consumed so far, and their limit.
    taken: u64,
    limit: u64,
    /// The limit for one record, without its length.
    record_limit: usize,
    index: usize,
}

/// Why a [`ShapeReader`] rejects a record.
pub(super) enum ShapeError {
    Invalid(RecordError),
    RecordTooLarge { size: usize, maximum: usize },
}

impl From<RecordError> for ShapeError {
    fn from(error: RecordError) -> Self {
        Self::Invalid(error)
    }
}

impl<R: BufRead> ShapeReader<R> {
    pub(super) const fn new(reader: R, limit: u64, record_limit: usize) -> Self {
        Self { reader, taken: 0, limit, record_limit, index: 0 }
    }

    #[inline]
    pub(super) fn next(&mut self, observer: &mut impl Observer) -> Result<RecordShape, ShapeError> {
        let index = self.index;
        self.index += 1;
        let buffered = self.reader.fill_buf().map_err(|_| RecordError::Truncated { index })?;
        match RecordShape::parse(buffered, observer) {
            Some((shape, size)) if self.taken + size as u64 <= self.limit && size <= self.record_limit => {
                self.reader.consume(size);
                self.taken += size as u64;
                Ok(shape)
            }
            _ => self.next_by_bytes(index, observer),
        }
    }

    /// Reads a record that crosses the end of the reader's buffer, or finds out why it is invalid.
    #[cold]
    fn next_by_bytes(&mut self, index: usize, observer: &mut impl Observer) -> Result<RecordShape, ShapeError> {
        let malformed = |what| RecordError::Malformed { index, what };
        let length = self.varint().map_err(|_| RecordError::Truncated { index })?;
        let size = usize::try_from(length).map_err(|_| malformed("negative length"))?;
        if size > self.record_limit {
            return Err(ShapeError::RecordTooLarge { size, maximum: self.record_limit });
        }
        let end = self.taken + size as u64;
        if end > self.limit {
            return Err(RecordError::TooLarge { limit: self.limit }.into());
        }
        self.fields(end, observer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => RecordError::Truncated { index }.into(),
            _ => malformed("fields do not fit the record's length").into(),
        })
    }

    /// After the last record, nothing may follow. Returns the size of all records.
    pub(super) fn finish(mut self, count: i32) -> Result<u64, RecordError> {
        match self.reader.fill_buf() {
            Ok([]) => Ok(self.taken),
            Ok(_) | Err(_) => Err(RecordError::TrailingBytes { count }),
        }
    }

    fn fields(&mut self, end: u64, observer: &mut impl Observer) -> io::Result<RecordShape> {
        self.skip(1)?;
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
        let has_key = self.skip_nullable(end, Field::Key, observer)?;
        self.skip_nullable(end, Field::Value, observer)?;
        let headers = self.varint()?;
        if i64::from(headers) < 0 || u64::from(headers.unsigned_abs()) > end.saturating_sub(self.taken) / 2 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        for _ in 0..headers {
            if !self.skip_nullable(end, Field::HeaderKey, observer)? {
                return Err(io::ErrorKind::InvalidData.into());
            }
            self.skip_nullable(end, Field::HeaderValue, observer)?;
        }
        if self.taken != end {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(RecordShape { offset_delta, timestamp_delta, has_key })
    }

    /// Skips a length-prefixed byte field. Returns `false` if it is null.
    fn skip_nullable(&mut self, end: u64, field: Field, observer: &mut impl Observer) -> io::Result<bool> {
        let length = self.varint()?;
        let Ok(length) = u64::try_from(length) else {
            observer.on_field(field, None);
            return Ok(false);
        };
        if self.taken + length > end {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let start = &mut [0; OBSERVED_BYTES][..length.min(OBSERVED_BYTES as u64) as usize];
        for byte in start.iter_mut() {
            *byte = self.byte()?;
        }
        observer.on_field(field, Some(start));
        self.skip(length - start.len() as u64)?;
        Ok(true)
    }

    fn skip(&mut self, mut count: u64) -> io::Result<()> {
        while count > 0 {
            let available = self.reader.fill_buf()?.len();
            if available == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let step = count.min(available as u64);
            self.reader.consume(step as usize);
            self.taken += step;
            count -= step;
        }
        Ok(())
    }

    fn byte(&mut self) -> io::Result<u8> {
        let Some(&byte) = self.reader.fill_buf()?.first() else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        self.reader.consume(1);
        self.taken += 1;
        Ok(byte)
    }

    fn unsigned(&mut self, max_bytes: u32) -> io::Result<u64> {
        let mut failure = None;
        let value = read_unsigned(max_bytes, || self.byte().map_err(|error| failure = Some(error)).ok());
        value.ok_or_else(|| failure.unwrap_or(io::ErrorKind::InvalidData.into()))
    }

    fn varint(&mut self) -> io::Result<i32> {
        let raw = u32::try_from(self.unsigned(5)?).map_err(|_| io::ErrorKind::InvalidData)?;
        Ok(zigzag_32(raw))
    }

    fn varlong(&mut self) -> io::Result<i64> {
        self.unsigned(10).map(zigzag_64)
    }
}

#[cfg(test)]
mod tests {
    use super::{RecordShape, ShapeReader};

    #[test]
    fn both_parsers_agree_on_every_changed_byte_and_truncation() {
        // A key, a value and one header with a null value, then the start of another record.
        let valid = [26, 0, 0x82, 1, 4, 2, b'k', 4, b'v', b'v', 2, 2, b'h', 1, 0, 0];
        let shape = RecordShape { offset_delta: 2, timestamp_delta: 65, has_key: true };
        assert_eq!(RecordShape::parse(&valid, &mut ()), Some((shape, 14)));
        for (position, byte) in (0..valid.len()).flat_map(|position| (0..=255).map(move |byte| (position, byte))) {
            let mut changed = valid;
            changed[position] = byte;
            for bytes in (0..=changed.len()).map(|length| &changed[..length]) {
                let mut reader = ShapeReader::new(bytes, u64::MAX, usize::MAX);
                let expected = reader.next_by_bytes(0, &mut ()).ok().map(|shape| (shape, reader.taken as usize));
                assert_eq!(RecordShape::parse(bytes, &mut ()), expected, "{bytes:?}");
            }
        }
    }
}
