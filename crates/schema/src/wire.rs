//! Confluent's framing: how a key or value names its schema.
//!
//! The frame is byte 0 and a big-endian id, or byte 1 and a GUID. It precedes the data, or lies in a record header.
//! Protobuf's message indexes follow the frame in either place.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use crate::DataError;

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid(Guid),
}

/// A schema's identity across registries, written as a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

/// The part of a record that a schema describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    Key,
    Value,
}

/// The schema that a key or value names. `header` is the last header called [`Part::header`].
#[must_use]
pub fn schema_id(data: &[u8], header: Option<&[u8]>) -> Option<SchemaId> {
    frame(header.unwrap_or(data)).map(|(id, _)| id)
}

/// The schema, and the payload for [`Schema::decode`](crate::Schema::decode).
#[must_use]
pub fn split<'a>(data: &'a [u8], header: Option<&[u8]>) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    let Some(header) = header else { return frame(data).map(|(id, payload)| (id, payload.into())) };
    let (id, indexes) = frame(header)?;
    Some((id, if indexes.is_empty() { data.into() } else { [indexes, data].concat().into() }))
}

/// A key or value that starts with its schema's id.
#[must_use]
pub fn join(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[ID_MAGIC][..], &id.to_be_bytes(), payload].concat()
}

fn frame(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes {
        [ID_MAGIC, rest @ ..] => {
            rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest))
        }
        [GUID_MAGIC, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(Guid(*guid)), rest)),
        _ => None,
    }
}

impl Part {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The name of the record header that may hold the frame.
    #[must_use]
    pub const fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// The subject under the default naming strategy.
    #[must_use]
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(formatter),
            Self::Guid(guid) => guid.fmt(formatter),
        }
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(formatter, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl FromStr for Guid {
    type Err = DataError;

    fn from_str(text: &str) -> Result<Self, DataError> {
        let guid = u128::from_str_radix(&text.replace('-', ""), 16).ok().map(|bits| Self(bits.to_be_bytes()));
        guid.filter(|guid| guid.to_string().eq_ignore_ascii_case(text)).ok_or_else(|| DataError::new("expected a UUID"))
    }
}

/// The HTTP header with the milliseconds after which Vltava's registry answers with the cause of its delay.
pub const WAIT_HEADER: &str = "vltava-wait-ms";
