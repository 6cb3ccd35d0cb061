//! Collects the schema ids of a batch while it is validated.

use std::collections::BTreeMap;
use std::fmt;

use super::observer::{Field, Observer};

/// The distinct schema ids of one batch.
pub const MAX_SCHEMA_IDS: usize = 1000;

/// How a record names its schema in Confluent's framing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// After the byte 0.
    Id(i32),
    /// After the byte 1.
    Guid([u8; 16]),
}

/// The part of a record that has a schema. Displays as the suffix of its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Key,
    Value,
}

/// What a key or a value carries. It is flat and aligned, because a nested [`SchemaId`] is copied and compared in pieces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Framing {
    /// Null, or not validated.
    #[default]
    Exempt,
    Missing,
    Id(i32),
    Guid(u128),
}

/// The schema ids of one batch. Seeing its first records twice changes nothing.
#[derive(Default)]
pub struct IdCollector {
    /// The first record with each id. `None` stands for data without one.
    pub first_records: BTreeMap<(Part, Option<SchemaId>), i32>,
    /// The first record beyond [`MAX_SCHEMA_IDS`].
    pub overflow: Option<i32>,
    is_validated: [bool; 2],
    current: [Framing; 2],
    previous: [Framing; 2],
    /// The part whose id is in the next header value.
    header: Option<Part>,
}

impl IdCollector {
    /// `is_validated` is for keys and for values.
    #[must_use]
    pub fn new(is_validated: [bool; 2]) -> Self {
        Self { is_validated, ..Self::default() }
    }

    #[inline(always)]
    fn on_data(&mut self, part: Part, start: Option<&[u8]>) {
        if self.is_validated[part as usize] {
            self.current[part as usize] = if let Some(start) = start { Framing::read(start) } else { Framing::Exempt };
        }
    }

    #[cold]
    fn on_change(&mut self, index: i32) {
        self.previous = self.current;
        for part in [Part::Key, Part::Value] {
            let key = match self.current[part as usize] {
                Framing::Exempt => continue,
                Framing::Missing => (part, None),
                Framing::Id(id) => (part, Some(SchemaId::Id(id))),
                Framing::Guid(guid) => (part, Some(SchemaId::Guid(guid.to_ne_bytes()))),
            };
            if self.first_records.len() < MAX_SCHEMA_IDS {
                self.first_records.entry(key).or_insert(index);
            } else if !self.first_records.contains_key(&key) {
                self.overflow.get_or_insert(index);
            }
        }
    }
}

impl Observer for IdCollector {
    #[inline(always)]
    fn on_field(&mut self, field: Field, start: Option<&[u8]>) {
        match field {
            Field::Key => self.on_data(Part::Key, start),
            Field::Value => self.on_data(Part::Value, start),
            Field::HeaderKey => {
                self.header = match start {
                    Some(b"__key_schema_id") => Some(Part::Key),
                    Some(b"__value_schema_id") => Some(Part::Value),
                    _ => None,
                };
            }
            // As for deserializers, the last header wins over the data's prefix.
            Field::HeaderValue => {
                if let (Some(part), Some(start)) = (self.header, start)
                    && self.current[part as usize] != Framing::Exempt
                {
                    self.current[part as usize] = Framing::read(start);
                }
            }
        }
    }

    #[inline(always)]
    fn on_record(&mut self, index: i32) {
        if self.current != self.previous {
            self.on_change(index);
        }
    }
}

impl Framing {
    #[inline(always)]
    fn read(start: &[u8]) -> Self {
        match *start {
            [0, a, b, c, d, ..] => Self::Id(i32::from_be_bytes([a, b, c, d])),
            [1, ref rest @ ..] => match rest.first_chunk() {
                Some(guid) => Self::Guid(u128::from_ne_bytes(*guid)),
                None => Self::Missing,
            },
            _ => Self::Missing,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if *self == Self::Key { "key" } else { "value" })
    }
}
