//! Dates and times in ISO 8601, over PostgreSQL's whole range: years before Christ and after 9999, and 24:00:00.

use std::fmt::{self, Write as _};

use jiff::SignedDuration;
use jiff::civil::Date;
use vltava_connect_api::time::{Meaning, NANOS_PER_DAY, NANOS_PER_SECOND, TimeType};

const SECONDS_PER_DAY: i64 = 86_400;
const EPOCH: Date = Date::constant(1970, 1, 1);

/// The Gregorian calendar repeats after this cycle, which maps any year into the range of `jiff`.
const CYCLE_YEARS: i64 = 400;
const CYCLE_DAYS: i64 = 146_097;

/// A date and a time of that day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Since 1970.
    pub(crate) days: i64,
    pub(crate) time: TimeOfDay,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeOfDay {
    /// Since midnight, up to and including a whole day.
    pub(crate) nanos: i64,
    /// East of UTC. A local time has none.
    pub(crate) offset_seconds: Option<i64>,
}

impl Moment {
    pub(crate) fn from_days(days: i64) -> Self {
        Self { days, time: TimeOfDay::default() }
    }

    /// An instant, as a count of units since 1970. A unit is at most a second.
    pub(crate) fn from_epoch(count: i64, nanos_per_unit: i64) -> Self {
        let per_day = NANOS_PER_DAY / nanos_per_unit;
        let time = TimeOfDay { nanos: count.rem_euclid(per_day) * nanos_per_unit, offset_seconds: Some(0) };
        Self { days: count.div_euclid(per_day), time }
    }

    /// Reads a date that starts with its year, then an optional time and an optional ` BC`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (text, is_before_christ) = text.strip_suffix(" BC").map_or((text, false), |text| (text, true));
        let (date, time) = match text.split_once(['T', 't', ' ']) {
            Some((date, time)) => (date, TimeOfDay::parse(time)?),
            None => (text, TimeOfDay::default()),
        };
        let mut parts = date.splitn(3, ['-', '/']);
        let year = digits(parts.next()?, 4, 9)?;
        let month = digits(parts.next()?, 1, 2)?;
        let day = digits(parts.next()?, 1, 2)?;
        let year = if is_before_christ { 1 - year } else { year };
        let date = Date::new(year.rem_euclid(CYCLE_YEARS) as i16, month as i8, day as i8).ok()?;
        let days = date.duration_since(EPOCH).as_secs() / SECONDS_PER_DAY + year.div_euclid(CYCLE_YEARS) * CYCLE_DAYS;
        Some(Self { days, time })
    }

    /// Nanoseconds since 1970. A local time counts as UTC.
    pub(crate) fn epoch_nanos(self) -> i128 {
        let offset = self.time.offset_seconds.unwrap_or(0) * NANOS_PER_SECOND;
        i128::from(self.days) * i128::from(NANOS_PER_DAY) + i128::from(self.time.nanos - offset)
    }

    pub(crate) const fn is_instant(self) -> bool {
        self.time.offset_seconds.is_some()
    }

    /// The type of [`Moment::epoch_nanos`].
    pub(crate) const fn time_type(self) -> TimeType {
        if self.is_instant() { Meaning::Instant } else { Meaning::Local }.counted_in(1)
    }

    pub(crate) fn date_text(self) -> String {
        self.text(None, "")
    }

    /// Without an offset: an instant in UTC, or a local time as it is.
    pub(crate) fn plain_text(self) -> String {
        self.normalized_text("")
    }

    /// As [`Moment::plain_text`], and marks an instant as UTC.
    pub(crate) fn zoned_text(self) -> String {
        self.normalized_text(if self.is_instant() { "+00" } else { "" })
    }

    fn normalized_text(self, zone: &str) -> String {
        let nanos = self.time.nanos - self.time.offset_seconds.unwrap_or(0) * NANOS_PER_SECOND;
        let time = TimeOfDay { nanos: nanos.rem_euclid(NANOS_PER_DAY), offset_seconds: None };
        Self::from_days(self.days + nanos.div_euclid(NANOS_PER_DAY)).text(Some(time), zone)
    }

    fn text(self, time: Option<TimeOfDay>, zone: &str) -> String {
        let date = EPOCH + SignedDuration::from_secs(self.days.rem_euclid(CYCLE_DAYS) * SECONDS_PER_DAY);
        let year = i64::from(date.year()) + self.days.div_euclid(CYCLE_DAYS) * CYCLE_YEARS;
        let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };
        let month = date.month();
        let day = date.day();
        let mut text = String::with_capacity(40);
        match time {
            Some(time) => write!(text, "{year:04}-{month:02}-{day:02}T{time}{zone}{era}"),
            None => write!(text, "{year:04}-{month:02}-{day:02}{era}"),
        }
        .expect("a string grows");
        text
    }
}

impl TimeOfDay {
    /// Reads `hh:mm[:ss[.fraction]]` and an optional offset.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let end = text.bytes().position(|byte| !matches!(byte, b'0'..=b'9' | b':' | b'.')).unwrap_or(text.len());
        let (clock, zone) = text.split_at(end);
        let (clock, fraction) = clock.split_once('.').map_or((clock, None), |(clock, rest)| (clock, Some(rest)));
        let mut parts = clock.splitn(3, ':');
        let hours = digits(parts.next()?, 1, 2)?;
        let minutes = digits(parts.next()?, 2, 2)?;
        let seconds = match parts.next() {
            Some(seconds) => digits(seconds, 2, 2)?,
            None => fraction.is_none().then_some(0)?,
        };
        let fraction = fraction.unwrap_or_default().trim_end_matches('0');
        let fraction = digits(fraction, 0, 9)? * 10_i64.pow(9 - fraction.len() as u32);
        let nanos = (hours * 3600 + minutes * 60 + seconds) * NANOS_PER_SECOND + fraction;
        let offset_seconds = if zone.is_empty() { None } else { Some(offset_seconds(zone.trim_start())?) };
        (minutes < 60 && seconds < 60 && nanos <= NANOS_PER_DAY).then_some(Self { nanos, offset_seconds })
    }
}

/// Leaves the offset out.
impl fmt::Display for TimeOfDay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.nanos / NANOS_PER_SECOND;
        let mut fraction = self.nanos % NANOS_PER_SECOND;
        let mut width = 9;
        write!(formatter, "{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)?;
        if fraction == 0 {
            return Ok(());
        }
        while fraction % 10 == 0 {
            (fraction, width) = (fraction / 10, width - 1);
        }
        write!(formatter, ".{fraction:0width$}")
    }
}

/// Reads `Z`, `UTC`, `GMT`, or a sign and `hh`, `hhmm`, `hh:mm` or `hh:mm:ss`, as seconds east of UTC.
pub(crate) fn offset_seconds(text: &str) -> Option<i64> {
    if matches!(text, "Z" | "z" | "UTC" | "GMT") {
        return Some(0);
    }
    let (sign, text) = text.strip_prefix('+').map(|text| (1, text)).or_else(|| Some((-1, text.strip_prefix('-')?)))?;
    if let Some(packed) = digits(text, 4, 4) {
        return (packed / 100 < 24 && packed % 100 < 60).then_some(sign * (packed / 100 * 3600 + packed % 100 * 60));
    }
    let mut seconds = 0;
    for (part, (unit, end)) in text.splitn(3, ':').zip([(3600, 24), (60, 60), (1, 60)]) {
        seconds += digits(part, 1, 2).filter(|number| *number < end)? * unit;
    }
    Some(sign * seconds)
}

fn digits(text: &str, min_count: usize, max_count: usize) -> Option<i64> {
    if !(min_count..=max_count).contains(&text.len()) {
        return None;
    }
    text.bytes().try_fold(0, |number, byte| byte.is_ascii_digit().then(|| number * 10 + i64::from(byte - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_name_the_same_instant() {
        for (text, expected) in [
            ("2024-03-10 02:30:00.50+05", "2024-03-09T21:30:00.5+00"),
            ("2024/3/1T0:00 -0130", "2024-03-01T01:30:00+00"),
            ("1800-01-01 00:00:00+00:57:44", "1799-12-31T23:02:16+00"),
            ("0001-12-31 24:00:00 BC", "0001-01-01T00:00:00"),
            ("4714-11-24 BC", "4714-11-24T00:00:00 BC"),
            ("294276-12-31 23:59:59.999999Z", "294276-12-31T23:59:59.999999+00"),
        ] {
            assert_eq!(Moment::parse(text).unwrap().zoned_text(), expected);
        }
        // Julian day 0.
        assert_eq!(Moment::parse("4714-11-24 BC").unwrap().days, -2_440_588);
        assert_eq!(
            Moment::from_epoch(-1, vltava_connect_api::time::NANOS_PER_MILLI).plain_text(),
            "1969-12-31T23:59:59.999"
        );
    }

    #[test]
    fn ambiguous_and_impossible_texts_are_refused() {
        let times = ["23:59:60", "24:00:01", "10:00.5", "10:00:00.1234567891", "10:00 CST", "10:00+25", "10"];
        let times = times.map(|time| format!("2024-01-01 {time}"));
        let dates = ["now", "1767261015", "01/02/03", "01-02-2024", "2023-02-29", "2024-01-01-01", "", "ž"];
        for text in times.iter().map(String::as_str).chain(dates) {
            assert_eq!(Moment::parse(text), None, "{text}");
        }
    }
}
