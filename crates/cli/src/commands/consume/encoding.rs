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

/// Parses `0x` followed by the output of [`hex`].
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.strip_prefix("0x")?.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|[high, low]| u8::try_from(digit(*high)? * 16 + digit(*low)?).ok()).collect()
}
