//! Reads a time by a [`DateFormat`]. Java carries a field that is out of range into the next one, so that 30 February
//! becomes a day in March and microseconds become minutes. This refuses such text. Errors do not quote it.

use std::ops::RangeInclusive;

use anyhow::{Context as _, bail, ensure};
use jiff::civil::Date;

use super::NANOS_PER_MILLI;
use super::format::{DateFormat, MONTHS, Token, WEEKDAYS};

const MISMATCH: &str = "the text does not match the format";

/// Hours east of UTC.
const ZONES: [(&str, i64); 13] = [
    ("Coordinated Universal Time", 0),
    ("UTC", 0),
    ("GMT", 0),
    ("CET", 1),
    ("CEST", 2),
    ("EST", -5),
    ("EDT", -4),
    ("CST", -6),
    ("CDT", -5),
    ("MST", -7),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
];

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    year: Option<i16>,
    is_before_christ: bool,
    month: Option<i16>,
    day: Option<i16>,
    day_of_year: Option<i16>,
    hour_of_day: Option<i16>,
    hour_of_half_day: Option<i16>,
    is_afternoon: bool,
    millis_of_hour: i64,
    fraction_nanos: i64,
    zone_minutes: Option<i64>,
}

impl DateFormat {
    /// Nanoseconds since 1970. A fraction finer than a millisecond must fit `unit_ns`. A year of two digits is at most 20
    /// years after `now_ms`. As in Java, text after the last field is ignored, but not a time zone that would change the result.
    pub fn parse(&self, text: &str, now_ms: i64, unit_ns: i64) -> anyhow::Result<i128> {
        let mut reader = Reader { rest: text, ..Reader::default() };
        for (index, token) in self.tokens.iter().enumerate() {
            match *token {
                Token::Literal(character) => reader.rest = reader.rest.strip_prefix(character).context(MISMATCH)?,
                Token::Field(letter, count) => {
                    let is_adjacent = self.tokens.get(index + 1).is_some_and(|next| next.is_number());
                    let width = if is_adjacent { count } else { usize::MAX };
                    if self.fraction_digits(index).is_some_and(|digits| digits > 3) {
                        reader.fraction(width, unit_ns)?;
                    } else {
                        reader.field(letter, count, width, now_ms)?;
                    }
                }
            }
        }
        reader.finish()
    }
}

impl Reader<'_> {
    fn field(&mut self, letter: char, count: usize, width: usize, now_ms: i64) -> anyhow::Result<()> {
        self.rest = self.rest.trim_start_matches([' ', '\t']);
        let length = self.rest.len();
        let mut number = |range| self.number(width, range).with_context(|| format!("pattern letter {letter}"));
        match (letter, count) {
            ('y', _) => {
                let mut year = number(0..=9999)?;
                if count <= 2 && length - self.rest.len() == 2 {
                    let latest = super::civil(now_ms)?.year() + 20;
                    year = latest - (latest - year).rem_euclid(100);
                }
                self.year = Some(year);
            }
            ('M' | 'L', 3..) => self.month = Some(self.name(&MONTHS)? as i16 + 1),
            ('M' | 'L', _) => self.month = Some(number(1..=12)?),
            ('d', _) => self.day = Some(number(1..=31)?),
            ('D', _) => self.day_of_year = Some(number(1..=366)?),
            ('H', _) => self.hour_of_day = Some(number(0..=23)?),
            ('k', _) => self.hour_of_day = Some(number(1..=24)? % 24),
            ('K', _) => self.hour_of_half_day = Some(number(0..=11)?),
            ('h', _) => self.hour_of_half_day = Some(number(0..=23).map(|hour| if hour == 12 { 0 } else { hour })?),
            ('m', _) => self.millis_of_hour += i64::from(number(0..=59)?) * 60_000,
            ('s', _) => self.millis_of_hour += i64::from(number(0..=60)?) * 1000,
            ('S', _) => self.millis_of_hour += i64::from(number(0..=999)?),
            ('u', _) => _ = number(1..=7)?,
            ('E', _) => _ = self.name(&WEEKDAYS)?,
            ('a', _) => self.is_afternoon = self.name(&["AM", "PM"])? == 1,
            ('G', _) => self.is_before_christ = self.name(&["AD", "BC"])? == 1,
            ('z' | 'Z' | 'X', _) => self.zone_minutes = Some(self.zone()?),
            _ => bail!("pattern letter {letter} counts weeks, and cannot be read; the year is y and the day is d"),
        }
        Ok(())
    }

    /// The digits of a second after its decimal point.
    fn fraction(&mut self, width: usize, unit_ns: i64) -> anyhow::Result<()> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take(width).take_while(u8::is_ascii_digit).count());
        ensure!(!digits.is_empty(), MISMATCH);
        let (kept, unit) = match unit_ns {
            NANOS_PER_MILLI.. => (3, "milliseconds"),
            1000.. => (6, "microseconds"),
            _ => (9, "nanoseconds"),
        };
        ensure!(digits.trim_end_matches('0').len() <= kept, "the time is more precise than {unit}");
        self.fraction_nanos += format!("{digits:0<9.9}").parse::<i64>()?;
        self.rest = rest;
        Ok(())
    }

    fn number(&mut self, width: usize, range: RangeInclusive<i16>) -> anyhow::Result<i16> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take(width).take_while(u8::is_ascii_digit).count());
        ensure!(!digits.is_empty(), MISMATCH);
        self.rest = rest;
        let number = digits.parse().ok().filter(|number| range.contains(number));
        number.with_context(|| format!("expected a number from {} to {}", range.start(), range.end()))
    }

    fn take(&mut self, word: &str) -> bool {
        let found = self.rest.split_at_checked(word.len()).filter(|(start, _)| start.eq_ignore_ascii_case(word));
        found.map(|(_, rest)| self.rest = rest).is_some()
    }

    /// The index of a name or of its first three letters.
    fn name(&mut self, names: &[&str]) -> anyhow::Result<usize> {
        names.iter().position(|name| self.take(name) || self.take(&name[..name.len().min(3)])).context(MISMATCH)
    }

    fn zone(&mut self) -> anyhow::Result<i64> {
        let named = ZONES.into_iter().find(|(name, _)| self.take(name)).map(|(_, hours)| hours * 60);
        let Some((_, sign)) = [("+", 1), ("-", -1)].into_iter().find(|(sign, _)| self.take(sign)) else {
            return named.or_else(|| self.take("Z").then_some(0)).context("expected a time zone such as +01:00 or UTC");
        };
        let hours = self.number(2, 0..=23)?;
        let has_minutes = self.take(":") || self.rest.starts_with(|next: char| next.is_ascii_digit());
        let minutes = if has_minutes { self.number(2, 0..=59)? } else { 0 };
        Ok(sign * i64::from(hours * 60 + minutes))
    }

    fn finish(mut self) -> anyhow::Result<i128> {
        let hour = self.hour_of_day.or(self.hour_of_half_day.map(|hour| hour + 12 * i16::from(self.is_afternoon)));
        ensure!(hour.is_none_or(|hour| hour < 24), "the hour is out of range");
        if hour.is_some() && self.zone_minutes.is_none() {
            self.rest = self.rest.trim_start_matches(|next: char| next.is_ascii_digit() || ".,: ".contains(next));
            ensure!(self.zone().unwrap_or(0) == 0, "the text has a time zone, but the format has none; add XXX");
        }
        let year = self.year.map_or(1970, |year| if self.is_before_christ { 1 - year } else { year });
        let date = match (self.day_of_year, self.day) {
            (Some(day), None) => Date::new(year, 1, 1).and_then(|first| first.with().day_of_year(day).build()),
            (_, day) => Date::new(year, self.month.unwrap_or(1) as i8, day.unwrap_or(1) as i8),
        };
        let days = date.ok().context("the date does not exist")?.duration_since(Date::constant(1970, 1, 1));
        let minutes = days.as_mins() + i64::from(hour.unwrap_or(0)) * 60 - self.zone_minutes.unwrap_or(0);
        let millis = minutes * 60_000 + self.millis_of_hour;
        Ok(i128::from(millis) * i128::from(NANOS_PER_MILLI) + i128::from(self.fraction_nanos))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::time::Temporal;

    fn parse_millis(format: &DateFormat, text: &str) -> anyhow::Result<i64> {
        Ok((format.parse(text, 1_767_225_600_000, NANOS_PER_MILLI)? / i128::from(NANOS_PER_MILLI)).try_into()?)
    }

    fn check(pattern: &str, text: &str) -> String {
        let millis = DateFormat::new(pattern).and_then(|format| parse_millis(&format.with_fractions(true), text));
        millis.and_then(|millis| Temporal::Timestamp.iso_text(millis)).unwrap_or_else(|error| format!("{error:#}"))
    }

    #[test]
    fn text_that_java_would_change_is_refused() {
        for (pattern, text, expected) in [
            ("yyMMdd", "460102", "2046-01-02T00:00:00.000Z"),
            ("yyMMdd", "470102", "1947-01-02T00:00:00.000Z"),
            ("yyyy-MM-dd", "2026-01-02T23:00+02:00", "2026-01-02T00:00:00.000Z"),
            ("yyyy-MM-dd", "2026-02-30", "the date does not exist"),
            ("ss.SSSSSS", "01.000123", "the time is more precise than milliseconds"),
            ("ss.SSSSSS", "01.120000", "1970-01-01T00:00:01.120Z"),
            ("ss.SSS", "01.123456", "pattern letter S: expected a number from 0 to 999"),
            ("HH:mm", "10:00:01.5+02:00", "the text has a time zone, but the format has none; add XXX"),
            ("MMM", "Jé", MISMATCH),
        ] {
            assert_eq!(check(pattern, text), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn formatted_times_are_read_back(millis in -100_000_000_000_000_i64..250_000_000_000_000) {
            for pattern in ["GyyyyMMddHHmmssSSSX", "GyyyyMMddHHmmss.SSSSSS", "EEEE, d MMM yyyy G h:m:s.S a z", "G yyyy D k 'o''clock' m s S Z"] {
                let format = DateFormat::new(pattern).unwrap().with_fractions(true);
                prop_assert_eq!(parse_millis(&format, &format.format(millis).unwrap()).unwrap(), millis);
            }
            prop_assert_eq!(crate::time::parse_iso(&Temporal::Timestamp.iso_text(millis).unwrap()), Some(millis));
        }
    }
}
