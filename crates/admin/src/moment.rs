//! Times as Vltava's own commands read and print them. Kafka's tools have their rule in [`crate::time`].
//!
//! A time without a zone is local, and a printed time has its zone. The console's `times.js` follows the same rule.

use jiff::civil::{DateTime, date};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

use crate::time::{parse_datetime, parse_iso_8601};
use crate::units::has_thousands_separator;

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// The fields are the spellings that the user can choose from.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTime {
    #[error("expected a time such as 2025-01-31T09:30:00Z or @1738315800000, or an age such as 15m")]
    Unknown,
    #[error("a time that selects records needs a zone; write {local} for local time, or {utc} for UTC")]
    NoZone { local: String, utc: String },
    #[error("that local time occurs twice, because the clocks go back; write {0} or {1}")]
    Repeated(String, String),
    #[error("that local time does not exist, because the clocks go forward; write {0} or {1}")]
    Skipped(String, String),
}

/// A time as it was written.
enum Written {
    Instant(i64),
    /// A date stands for its first moment, even if the clocks change at midnight.
    Local {
        time: DateTime,
        is_date: bool,
    },
}

/// Milliseconds since 1970, and never fewer than 0. An age counts back from `now_ms`.
pub fn parse(text: &str, now_ms: i64, zone: &TimeZone) -> Result<i64, InvalidTime> {
    let ms = match Written::parse(text, now_ms).ok_or(InvalidTime::Unknown)? {
        Written::Instant(ms) => ms,
        Written::Local { time, is_date } => at_offset(time, offset_of(time, is_date, zone)?),
    };
    // ListOffsets gives negative times other meanings.
    Ok(ms.max(0))
}

/// As [`parse`], for a time that decides which records are read, skipped or deleted. Kafka's tools read such a time as UTC
/// if it has no zone, and so do many scripts. It is therefore refused unless both readings agree.
pub fn parse_for_records(text: &str, now_ms: i64, zone: &TimeZone) -> Result<i64, InvalidTime> {
    if let Some(Written::Local { time, is_date }) = Written::parse(text, now_ms) {
        let offset = offset_of(time, is_date, zone)?;
        if offset != Offset::UTC {
            return Err(InvalidTime::NoZone { local: spelling(time, offset), utc: spelling(time, Offset::UTC) });
        }
    }
    parse(text, now_ms, zone)
}

/// Milliseconds since 1970 of a local time that occurs exactly once.
pub fn of_local(time: DateTime, zone: &TimeZone) -> Result<i64, InvalidTime> {
    Ok(at_offset(time, offset_of(time, false, zone)?))
}

/// ISO 8601 with milliseconds, and with its offset or `Z`.
pub fn shown(ms: i64, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(ms).map(|time| (time, zone.to_offset(time))) {
        Ok((time, offset)) if offset == Offset::UTC => format!("{time:.3}"),
        Ok((time, offset)) => format!("{:.3}", time.display_with_offset(offset)),
        Err(_) => ms.to_string(),
    }
}

/// As [`shown`], without the milliseconds.
pub fn shown_in_seconds(ms: i64, zone: &TimeZone) -> String {
    shown(ms - ms % 1000, zone).replace(".000", "")
}

impl Written {
    fn parse(text: &str, now_ms: i64) -> Option<Self> {
        if text == "now" {
            return Some(Self::Instant(now_ms));
        }
        // ISO 8601 would read `20250131` as a date, but a number is an offset.
        if text.parse::<i64>().is_ok() {
            return None;
        }
        let Some(as_utc_ms) = parse_iso_8601(text).or_else(|| parse_datetime(text)) else {
            return unix_time(text).or_else(|| now_ms.checked_sub(age_ms(text)?)).map(Self::Instant);
        };
        let (has_zone, is_date) = match Pieces::parse(text) {
            Ok(pieces) => (pieces.offset().is_some(), pieces.time().is_none()),
            // Kafka's form, as in `2025-1-31T9:30:0.007`, has no room for a second zone.
            Err(_) => (parse_datetime(&format!("{text}Z")).is_none(), false),
        };
        if has_zone {
            return Some(Self::Instant(as_utc_ms));
        }
        Some(Self::Local { time: EPOCH.checked_add(SignedDuration::from_millis(as_utc_ms)).ok()?, is_date })
    }
}

fn offset_of(time: DateTime, is_date: bool, zone: &TimeZone) -> Result<Offset, InvalidTime> {
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => Ok(offset),
        AmbiguousOffset::Fold { before, .. } | AmbiguousOffset::Gap { before, .. } if is_date => Ok(before),
        AmbiguousOffset::Fold { before, after } => {
            Err(InvalidTime::Repeated(spelling(time, before), spelling(time, after)))
        }
        AmbiguousOffset::Gap { before, after } => {
            Err(InvalidTime::Skipped(spelling(time, before), spelling(time, after)))
        }
    }
}

fn at_offset(time: DateTime, offset: Offset) -> i64 {
    time.duration_since(EPOCH).as_millis() as i64 - i64::from(offset.seconds()) * 1000
}

fn spelling(time: DateTime, offset: Offset) -> String {
    if offset == Offset::UTC { format!("{time}Z") } else { Pieces::from(time).with_offset(offset).to_string() }
}

/// `@` and ten digits of seconds or thirteen of milliseconds, as in rpk.
fn unix_time(text: &str) -> Option<i64> {
    let digits = text.strip_prefix('@').filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    match digits.len() {
        10 => Some(digits.parse::<i64>().ok()? * 1000),
        13 => digits.parse().ok(),
        _ => None,
    }
}

/// `15m`, `-2h30m`, `3 days ago` or `PT15M`. All of them lie in the past.
fn age_ms(text: &str) -> Option<i64> {
    // `09:30:00` would be read as a duration, but it is meant as a time of day.
    if text.contains([':', '+']) || has_thousands_separator(text) {
        return None;
    }
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    i64::try_from(duration.as_millis().abs()).ok()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const PRAGUE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
    const LONDON: &str = "GMT0BST,M3.5.0/1,M10.5.0";
    const HAVANA: &str = "CST5CDT,M3.2.0/0,M11.1.0/1";

    fn check(parse: fn(&str, i64, &TimeZone) -> Result<i64, InvalidTime>, cases: &[(&str, &str)]) -> String {
        let line = |(zone, text): &(&str, &str)| match parse(text, 0, &TimeZone::posix(zone).unwrap()) {
            Ok(ms) => shown(ms, &TimeZone::UTC) + "\n",
            Err(error) => format!("{error}\n"),
        };
        cases.iter().map(line).collect()
    }

    #[test]
    fn a_time_without_a_zone_is_local_if_it_occurs_once() {
        let cases = [
            (PRAGUE, "2026-07-01 12:00"),
            (PRAGUE, "2026-7-1T12:0:0.007"),
            (PRAGUE, "2026-7-1T12:0:0.007Z"),
            (HAVANA, "2026-03-08"),
            (PRAGUE, "2026-03-29T02:30"),
            (PRAGUE, "2026-10-25T02:30"),
        ];
        expect![[r#"
            2026-07-01T10:00:00.000Z
            2026-07-01T10:00:00.007Z
            2026-07-01T12:00:00.007Z
            2026-03-08T05:00:00.000Z
            that local time does not exist, because the clocks go forward; write 2026-03-29T02:30:00+01:00 or 2026-03-29T02:30:00+02:00
            that local time occurs twice, because the clocks go back; write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00
        "#]]
        .assert_eq(&check(parse, &cases));
    }

    #[test]
    fn records_are_selected_without_a_zone_only_where_local_time_is_utc() {
        let cases = [
            (LONDON, "2026-01-01"),
            (LONDON, "2026-07-01"),
            (HAVANA, "2026-1-1T9:30:0.007"),
            (HAVANA, "2026-01-01T09:30+01"),
        ];
        expect![[r#"
            2026-01-01T00:00:00.000Z
            a time that selects records needs a zone; write 2026-07-01T00:00:00+01:00 for local time, or 2026-07-01T00:00:00Z for UTC
            a time that selects records needs a zone; write 2026-01-01T09:30:00.007-05:00 for local time, or 2026-01-01T09:30:00.007Z for UTC
            2026-01-01T08:30:00.000Z
        "#]]
        .assert_eq(&check(parse_for_records, &cases));
    }

    #[test]
    fn a_printed_time_is_the_same_instant_in_any_zone() {
        let zones = [PRAGUE, LONDON, HAVANA].map(|zone| TimeZone::posix(zone).unwrap());
        // The hours around the end of summer time in Europe.
        for ms in (0..8).map(|step| 1_792_886_400_001 + step * 1_800_000) {
            for (printer, reader) in zones.iter().zip(zones.iter().rev()) {
                assert_eq!(parse_for_records(&shown(ms, printer), 0, reader), Ok(ms));
            }
        }
    }
}
