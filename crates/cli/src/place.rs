//! Parses a position in a partition, as given to `--from`, `--until` and `--to`.

use jiff::{Span, SpanRelativeTo};
pub use vltava_admin::place::Place;
use vltava_host::clock;

use crate::time::{parse_datetime, parse_iso_8601};

const EXPECTED: &str = "expected earliest, latest, an offset, a time such as 2025-01-31T09:30:00Z or @1738315800000, \
                        or an age such as 15m";

pub fn place(text: &str) -> Result<Place, String> {
    parse(text, clock::now().value()).ok_or_else(|| EXPECTED.to_owned())
}

fn parse(text: &str, now_ms: i64) -> Option<Place> {
    match (text, text.parse::<i64>()) {
        ("earliest" | "beginning", _) => Some(Place::EARLIEST),
        ("latest" | "end", _) => Some(Place::LATEST),
        ("now", _) => Some(Place::Time(now_ms)),
        (_, Ok(offset)) => (offset >= 0).then_some(Place::Offset(offset)),
        _ => {
            let time = parse_iso_8601(text).or_else(|| parse_datetime(text)).or_else(|| unix_time(text));
            // ListOffsets gives negative times other meanings.
            Some(Place::Time(time.or_else(|| now_ms.checked_sub(age_ms(text)?))?.max(0)))
        }
    }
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
    if text.contains([':', '+']) {
        return None;
    }
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    i64::try_from(duration.as_millis().abs()).ok()
}

#[cfg(test)]
mod tests {
    use super::{Place, parse};

    const NOW: i64 = 1_738_315_800_000;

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
    fn ambiguous_text_is_refused() {
        for text in ["", "-1", "soon", "09:30:00", "+1h", "1 month", "@17383158", "01/02/2025", "2025-02-30"] {
            assert_eq!(parse(text, NOW), None, "{text}");
        }
    }
}
