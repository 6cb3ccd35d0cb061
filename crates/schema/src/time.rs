//! Instants as nanoseconds since 1970, and as ISO 8601 text.
//!
//! `jiff::Timestamp` ends a day before 9999-12-31, which tables use for "never". These functions reach that day.

use jiff::civil::DateTime;
use jiff::{SignedDuration, Timestamp};

use crate::DataError;

pub(crate) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// `None` outside the years -9999 to 9999.
#[must_use]
pub fn format_instant(nanos: i128) -> Option<String> {
    civil(nanos).map(|time| format!("{time}Z"))
}

/// The text must have an offset.
pub(crate) fn parse_instant(text: &str) -> Option<i128> {
    text.parse().map(Timestamp::as_nanosecond).ok().or_else(|| {
        let local = text
            .strip_suffix('Z')
            .filter(|local| local.split_once('T').is_some_and(|(_, clock)| !has_offset(clock)))?;
        Some(local.parse::<DateTime>().ok()?.duration_since(EPOCH).as_nanos())
    })
}

/// The date and time in UTC.
pub(crate) fn civil(nanos: i128) -> Option<DateTime> {
    let since_epoch = SignedDuration::new((nanos / 1_000_000_000).try_into().ok()?, (nanos % 1_000_000_000) as i32);
    EPOCH.checked_add(since_epoch).ok()
}

pub(crate) fn has_offset(clock: &str) -> bool {
    clock.contains(['+', '-', '['])
}

/// No format can hold second 60, and `jiff` would read it as 59.
pub(crate) fn refuse_leap_second(text: &str) -> Result<(), DataError> {
    let clock = text.split_once(['T', 't', ' ']).map_or(text, |(_, clock)| clock);
    let digits = clock.bytes().filter(|byte| *byte != b':').take_while(u8::is_ascii_digit);
    if digits.skip(4).eq(*b"60") { Err(DataError::new("a leap second cannot be encoded")) } else { Ok(()) }
}
