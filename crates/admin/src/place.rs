//! A position in a partition.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use vltava_client::admin::{EARLIEST, LATEST};

use crate::failures::Mistake;
use crate::moment::{self, InvalidTime};

const YEAR_2100_MS: i64 = 4_102_444_800_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Offset(i64),
    /// A timestamp, or one of the special values of ListOffsets.
    Time(i64),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPlace {
    #[error(
        "expected earliest, latest, an offset, a time such as 2025-01-31T09:30:00Z or @1738315800000, or an age such \
         as 15m"
    )]
    Unknown,
    #[error("an offset has no sign, and there is no position here to count from")]
    Signed,
    #[error("a negative number is ambiguous; write `--shift-by {0}` to go back, or `--to latest` for the end")]
    Negative(i64),
    #[error(transparent)]
    Time(InvalidTime),
}

impl Place {
    pub const EARLIEST: Self = Self::Time(EARLIEST);
    pub const LATEST: Self = Self::Time(LATEST);

    /// An age counts back from `now_ms`.
    pub fn parse(text: &str, now_ms: i64, zone: &TimeZone) -> Result<Self, InvalidPlace> {
        match (text, text.parse::<i64>()) {
            ("earliest" | "beginning", _) => Ok(Self::EARLIEST),
            ("latest" | "end", _) => Ok(Self::LATEST),
            (_, Ok(_)) if text.starts_with('+') => Err(InvalidPlace::Signed),
            (_, Ok(offset)) if !text.starts_with('-') => Ok(Self::Offset(offset)),
            _ => match moment::parse_for_records(text, now_ms, zone) {
                Ok(ms) => Ok(Self::Time(ms)),
                Err(InvalidTime::Unknown) => Err(InvalidPlace::Unknown),
                Err(error) => Err(InvalidPlace::Time(error)),
            },
        }
    }

    /// Refuses an offset beyond all `ends` that is evidently a time. It would select the end of every log.
    pub fn check(self, ends: impl Iterator<Item = i64>) -> Result<(), Mistake> {
        let Self::Offset(offset) = self else { return Ok(()) };
        let date = offset.to_string().parse::<Date>().ok().filter(|date| (1970..2100).contains(&date.year()));
        // `9999999999` is a common way to write the end.
        let unix_ms = if offset < YEAR_2100_MS / 1000 { offset.saturating_mul(1000) } else { offset };
        let advice = match date {
            _ if ends.max().is_none_or(|end| offset <= end) => return Ok(()),
            _ if self.resembles_unix_time() && (10_i64.pow(12)..YEAR_2100_MS).contains(&unix_ms) => {
                format!("a Unix time is written @{offset}")
            }
            Some(date) => format!("a date is written {date}"),
            None => return Ok(()),
        };
        Err(Mistake(format!("offset {offset} is past the end of every partition; {advice}, and the end `latest`")))
    }

    /// A warning if this is an offset beyond all `ends`. That is often a timestamp without its `@`.
    pub fn warning(self, mut ends: impl Iterator<Item = i64>) -> Option<String> {
        let Self::Offset(offset) = self else { return None };
        let advice =
            if self.resembles_unix_time() { format!("; a Unix time is written @{offset}") } else { String::new() };
        ends.all(|end| end < offset)
            .then(|| format!("warning: offset {offset} is past the end of every partition{advice}"))
    }

    /// Ten digits of seconds, or thirteen of milliseconds.
    pub fn resembles_unix_time(self) -> bool {
        matches!(self, Self::Offset(offset) if matches!(offset.checked_ilog10(), Some(9 | 12)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Place, TimeZone};

    const NOW: i64 = 1_738_315_800_000;

    fn parse(text: &str, now_ms: i64) -> Option<Place> {
        Place::parse(text, now_ms, &TimeZone::UTC).ok()
    }

    #[test]
    fn names_and_offsets() {
        assert_eq!(parse("beginning", NOW), Some(Place::Time(-2)));
        assert_eq!(parse("latest", NOW), Some(Place::Time(-1)));
        assert_eq!(parse("20250131", NOW), Some(Place::Offset(20_250_131)));
    }

    #[test]
    fn times() {
        for (text, after_now) in [
            ("2025-01-31T09:30:00.000", 0),
            ("2025-01-31T09:30:00Z", 0),
            ("2025-01-31 09:30", 0),
            ("2025-01-31T10:30:00+01:00", 0),
            ("2025-01-31T09:30:00.5", 500),
            ("2025-1-31T9:30:0.007", 7),
            ("2025-01-31", -34_200_000),
            ("@1738315800", 0),
            ("@1738315800001", 1),
            ("now", 0),
            ("15m", -900_000),
            ("-1h30m", -5_400_000),
            ("2 days ago", -172_800_000),
            ("PT1S", -1_000),
            ("1969-12-31T23:59:59.999", -NOW),
        ] {
            assert_eq!(parse(text, NOW), Some(Place::Time(NOW + after_now)), "{text}");
        }
    }

    #[test]
    fn a_time_in_the_place_of_an_offset_is_a_mistake_unless_a_log_is_that_long() {
        let is_refused = |offset, end| Place::Offset(offset).check([5, end].into_iter()).is_err();
        for offset in [NOW, NOW / 1000, 20_250_131] {
            assert!(is_refused(offset, 9) && !is_refused(offset, offset), "{offset}");
        }
        for offset in [50, 99_999_999, 9_999_999_999, 9_999_999_999_999, i64::MAX] {
            assert!(!is_refused(offset, 9), "{offset}");
        }
    }

    #[test]
    fn ambiguous_text_is_refused() {
        for text in
            ["", "-1", "+1", "-0", "soon", "09:30:00", "+1h", "1 month", "@17383158", "01/02/2025", "2025-02-30"]
        {
            assert_eq!(parse(text, NOW), None, "{text}");
        }
    }
}
