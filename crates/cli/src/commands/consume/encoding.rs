//! Timestamps and bytes as text, for all output formats.

use vltava_types::TimestampMs;

/// In UTC, with milliseconds. `None` for a record without a timestamp, or with one after the year 9999.
pub fn iso_8601(timestamp: TimestampMs) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(timestamp.0).ok().filter(|_| timestamp.0 != -1)?;
    Some(format!("{time:.3}"))
}

pub fn hex(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 0xf)]).collect()
}
