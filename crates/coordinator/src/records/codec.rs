//! Kafka's primitive types as they appear in coordinator records.

use bytes::{BufMut, Bytes};

use super::RecordError;

/// Reads from the front of a slice; every length is checked against what remains.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], RecordError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(RecordError::Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        Ok(self.take(N)?.try_into().expect("take returns the length asked for"))
    }

    pub fn i16(&mut self) -> Result<i16, RecordError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub fn i32(&mut self) -> Result<i32, RecordError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    pub fn i64(&mut self) -> Result<i64, RecordError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    pub fn varint(&mut self) -> Result<usize, RecordError> {
        self.unsigned(35)
    }

    /// A number from 0 to `i64::MAX`.
    pub fn varlong(&mut self) -> Result<i64, RecordError> {
        self.unsigned(63)
    }

    fn unsigned<T: TryFrom<u64>>(&mut self, bits: u32) -> Result<T, RecordError> {
        let mut value: u64 = 0;
        for shift in (0..bits).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return T::try_from(value).map_err(|_| RecordError::InvalidLength);
            }
        }
        Err(RecordError::InvalidLength)
    }

    /// A compact length is one more than the length; zero is null.
    pub fn compact_length(&mut self) -> Result<Option<usize>, RecordError> {
        Ok(self.varint()?.checked_sub(1))
    }

    /// A string of 16-bit length or, in flexible versions, of compact length.
    pub fn text(&mut self, flexible: bool) -> Result<Option<String>, RecordError> {
        let length = if flexible {
            self.compact_length()?
        } else {
            match self.i16()? {
                -1 => None,
                length => Some(usize::try_from(length).map_err(|_| RecordError::InvalidLength)?),
            }
        };
        let Some(length) = length else { return Ok(None) };
        let text = std::str::from_utf8(self.take(length)?).map_err(|_| RecordError::NotUtf8)?;
        Ok(Some(text.to_owned()))
    }

    pub fn string(&mut self, field: &'static str) -> Result<String, RecordError> {
        self.text(false)?.ok_or(RecordError::UnexpectedNull(field))
    }

    pub fn compact_string(&mut self, field: &'static str) -> Result<String, RecordError> {
        self.text(true)?.ok_or(RecordError::UnexpectedNull(field))
    }

    pub fn blob(&mut self, flexible: bool, field: &'static str) -> Result<Bytes, RecordError> {
        let length = if flexible {
            self.compact_length()?.ok_or(RecordError::UnexpectedNull(field))?
        } else {
            usize::try_from(self.i32()?).map_err(|_| RecordError::InvalidLength)?
        };
        Ok(Bytes::copy_from_slice(self.take(length)?))
    }

    pub fn array_length(&mut self, flexible: bool) -> Result<usize, RecordError> {
        if flexible {
            return self.compact_length()?.ok_or(RecordError::UnexpectedNull("an array"));
        }
        usize::try_from(self.i32()?).map_err(|_| RecordError::InvalidLength)
    }

    pub fn tagged_fields(
        &mut self,
        mut field: impl FnMut(usize, Reader<'a>) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        let count = self.varint()?;
        for _ in 0..count {
            let tag = self.varint()?;
            let length = self.varint()?;
            field(tag, Reader(self.take(length)?))?;
        }
        Ok(())
    }
}

pub fn put_varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    bytes.put_u8(value as u8);
}

pub fn put_string(bytes: &mut Vec<u8>, text: &str) {
    bytes.put_i16(i16::try_from(text.len()).expect("request validation rejects longer strings"));
    bytes.put_slice(text.as_bytes());
}

pub fn put_nullable_string(bytes: &mut Vec<u8>, text: Option<&str>) {
    match text {
        None => bytes.put_i16(-1),
        Some(text) => put_string(bytes, text),
    }
}

pub fn put_blob(bytes: &mut Vec<u8>, blob: &[u8]) {
    bytes.put_i32(i32::try_from(blob.len()).expect("blobs of requests are shorter than a frame"));
    bytes.put_slice(blob);
}
