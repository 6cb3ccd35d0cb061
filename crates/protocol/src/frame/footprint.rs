//! Measures a request without decoding it, and so without allocating.
//!
//! The walk accepts whatever the generated decoder accepts, and more: it checks lengths only.

use kafka_wire_core::DecodeError;

use super::MAX_TAGGED_FIELDS;
use super::layout::{self, Field, Kind};
use crate::versions::ApiKey;

/// The quantities of a request that determine how much memory it takes to serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Footprint {
    /// The elements of all arrays but replica lists, and the tagged fields.
    pub entries: usize,
    /// The bytes of all strings and replica lists.
    pub value_bytes: usize,
    /// For each entry, the bytes of the strings in the structures around it. A committed offset, for example, inherits
    /// its topic's name and the group id, and its record repeats both.
    pub inherited_bytes: usize,
}

pub(super) fn measure(api: ApiKey, version: i16, body: &[u8]) -> Result<Footprint, DecodeError> {
    let is_flexible = api.is_flexible(version);
    let mut walk = Walk { rest: body, size: body.len(), version, is_flexible, footprint: Footprint::default() };
    walk.structure(layout::of(api)).map_err(|Missing(needed)| DecodeError::UnexpectedEnd {
        offset: walk.size - walk.rest.len(),
        needed,
        remaining: walk.rest.len(),
    })?;
    Ok(walk.footprint)
}

struct Walk<'a> {
    rest: &'a [u8],
    size: usize,
    version: i16,
    is_flexible: bool,
    footprint: Footprint,
}

/// The body ends before this many more bytes.
struct Missing(usize);

impl Walk<'_> {
    /// Every element of an array takes at least one byte, so the time is linear in the size of the body.
    fn structure(&mut self, fields: &[Field]) -> Result<(), Missing> {
        let version = self.version;
        let entries_before = self.footprint.entries;
        let mut string_bytes = 0;
        for field in fields {
            if version < field.first_version || field.last_version < version {
                continue;
            }
            match field.kind {
                Kind::Fixed(bytes) => self.skip(bytes)?,
                Kind::String => string_bytes += self.string()?,
                Kind::Bytes => {
                    let length = self.length()?;
                    self.skip(length)?;
                }
                Kind::Replicas => {
                    let bytes = self.length()?.saturating_mul(4);
                    self.skip(bytes)?;
                    self.footprint.value_bytes += bytes;
                }
                Kind::Numbers(width) => {
                    let count = self.array()?;
                    self.skip(count.saturating_mul(width))?;
                }
                Kind::Strings => (0..self.array()?).try_for_each(|_| self.string().map(drop))?,
                Kind::Structs(fields) => (0..self.array()?).try_for_each(|_| self.structure(fields))?,
                Kind::NullableStruct(fields) => {
                    if i8::from_be_bytes(self.take()?) >= 0 {
                        self.structure(fields)?;
                    }
                }
            }
        }
        let inherited = string_bytes.saturating_mul(self.footprint.entries - entries_before);
        self.footprint.inherited_bytes = self.footprint.inherited_bytes.saturating_add(inherited);
        if self.is_flexible { self.tagged_fields() } else { Ok(()) }
    }

    fn tagged_fields(&mut self) -> Result<(), Missing> {
        let count = self.varint()?;
        for _ in 0..count {
            let _tag = self.varint()?;
            let length = self.varint()?;
            self.skip(length)?;
        }
        // The decoder refuses more before it keeps any.
        self.footprint.entries += count.min(MAX_TAGGED_FIELDS);
        Ok(())
    }

    /// Counts an array's elements as entries, and returns their number.
    fn array(&mut self) -> Result<usize, Missing> {
        let count = self.length()?;
        if count > self.rest.len() {
            return Err(Missing(count));
        }
        self.footprint.entries += count;
        Ok(count)
    }

    fn string(&mut self) -> Result<usize, Missing> {
        let length = if self.is_flexible {
            self.length()?
        } else {
            usize::try_from(i16::from_be_bytes(self.take()?)).unwrap_or(0)
        };
        self.skip(length)?;
        self.footprint.value_bytes += length;
        Ok(length)
    }

    /// The length of an array or of bytes; 0 for null.
    fn length(&mut self) -> Result<usize, Missing> {
        if self.is_flexible {
            return Ok(self.varint()?.saturating_sub(1));
        }
        Ok(usize::try_from(i32::from_be_bytes(self.take()?)).unwrap_or(0))
    }

    fn varint(&mut self) -> Result<usize, Missing> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.take()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok(value)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Missing> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Missing(N))?;
        self.rest = rest;
        Ok(*taken)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), Missing> {
        self.rest = self.rest.get(bytes..).ok_or(Missing(bytes))?;
        Ok(())
    }
}
