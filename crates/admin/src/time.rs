//! Dates and durations as Kafka's tools take them.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use regex::Regex;

/// Milliseconds since 1970 of `YYYY-MM-DDThh:mm:ss.sss`, in UTC unless `Z`, `+hh`, `+hhmm` or `+hh:mm` follows.
///
/// As in Java's `SimpleDateFormat`, the last field counts milliseconds and is not a fraction: `.5` is 5 ms. Unlike
/// Kafka, this also takes an ISO 8601 time without that field.
pub fn parse_datetime(text: &str) -> Option<i64> {
    if !text.contains('.') {
        return parse_iso_8601(text);
    }
    let grammar = r"^(.+)\.0*([0-9]{1,3})(?:Z|([+-])([01][0-9]|2[0-3])(?::?([0-5][0-9]))?)?$";
    let fields = Regex::new(grammar).expect("a valid pattern").captures(text)?;
    let number = |index| fields.get(index).map_or(Some(0), |field| field.as_str().parse::<i32>().ok());
    let sign = if fields.get(3).is_some_and(|sign| sign.as_str() == "-") { -1 } else { 1 };
    let offset = Offset::from_seconds(sign * (number(4)? * 60 + number(5)?) * 60).ok()?;
    let local = DateTime::strptime("%Y-%m-%dT%H:%M:%S", &fields[1]).ok()?;
    Some(since_epoch(local, offset).as_secs() * 1000 + i64::from(number(2)?))
}

/// Milliseconds since 1970 of an ISO 8601 date or time, in UTC unless it has an offset. A finer time is rounded up, since
/// it selects the records at or after it.
pub fn parse_iso_8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    // There is no database in which to look up a zone such as `[Europe/Prague]`.
    let offset =
        pieces.to_numeric_offset().or_else(|| pieces.time_zone_annotation().is_none().then_some(Offset::UTC))?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    i64::try_from((since_epoch(local, offset).as_nanos() + 999_999).div_euclid(1_000_000)).ok()
}

/// jiff's instants end a day before its calendar does, so `9999-12-31` is measured from the epoch instead.
fn since_epoch(local: DateTime, offset: Offset) -> SignedDuration {
    local.duration_since(offset.to_datetime(jiff::Timestamp::UNIX_EPOCH))
}

/// Milliseconds of an ISO 8601 duration in days and smaller units: `P1DT2H3M4.5S`.
///
/// Java's `Duration` allows a sign on each unit and ISO 8601 does not, so the units are parsed one at a time.
pub fn parse_duration(text: &str) -> Option<i64> {
    let grammar = r"(?i)^([+-])?P(?:([+-]?\d+)D)?(?:T(?:([+-]?\d+)H)?(?:([+-]?\d+)M)?(?:([+-]?\d+(?:\.\d+)?)\.?S)?)?$";
    let fields = Regex::new(grammar).expect("a valid pattern").captures(text)?;
    if text.ends_with(['P', 'p', 'T', 't']) {
        return None;
    }
    let mut total = SignedDuration::ZERO;
    for (amount, (unit, factor)) in fields.iter().skip(2).zip([('h', 24), ('h', 1), ('m', 1), ('s', 1)]) {
        let Some(amount) = amount else { continue };
        let part: SignedDuration = format!("{}{unit}", amount.as_str()).parse().ok()?;
        total = total.checked_add(part.checked_mul(factor)?)?;
    }
    i64::try_from(if text.starts_with('-') { -total.as_millis() } else { total.as_millis() }).ok()
}

#[cfg(test)]
mod tests {
    use super::{parse_datetime, parse_duration};

    #[test]
    fn datetimes() {
        assert_eq!(parse_datetime("1970-01-01T00:00:00.000"), Some(0));
        assert_eq!(parse_datetime("2000-03-01T00:00:00.001Z"), Some(951_868_800_001));
        assert_eq!(parse_datetime("2024-02-29T12:30:15.250"), Some(1_709_209_815_250));
        assert_eq!(parse_datetime("2024-02-29T12:30:15.250+02:00"), Some(1_709_202_615_250));
        assert_eq!(parse_datetime("2024-02-29T12:30:15.250-0130"), Some(1_709_215_215_250));
        assert_eq!(parse_datetime("1969-12-31T23:59:59.999"), Some(-1));
        for wrong in ["2023-02-29T00:00:00.000", "2024-01-01T24:00:00.000", "2024-01-01T00:00[Europe/Prague]", "x"] {
            assert_eq!(parse_datetime(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn milliseconds_are_optional() {
        for text in ["2024-02-29T12:30:00", "2024-02-29T12:30Z", "2024-02-29 14:30:00+02", "2024-02-29T11:00:00-0130"] {
            assert_eq!(parse_datetime(text), Some(1_709_209_800_000), "{text}");
        }
        assert_eq!(parse_datetime("1970-01-02"), Some(86_400_000));
        assert_eq!(super::parse_iso_8601("1970-01-01T00:00:00.0011"), Some(2));
    }

    #[test]
    fn durations() {
        assert_eq!(parse_duration("P1D"), Some(86_400_000));
        assert_eq!(parse_duration("PT0S"), Some(0));
        assert_eq!(parse_duration("P1DT2H3M4.5S"), Some(93_784_500));
        assert_eq!(parse_duration("pt10m"), Some(600_000));
        assert_eq!(parse_duration("-PT1M"), Some(-60_000));
        assert_eq!(parse_duration("PT-1.5S"), Some(-1_500));
        for wrong in ["", "P", "PT", "1D", "P1H", "PT1D", "P1DT", "PTS", "P1W"] {
            assert_eq!(parse_duration(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn unusual_and_extreme_values() {
        assert_eq!(parse_datetime("2024-1-1T0:0:0.5"), Some(1_704_067_200_005));
        assert_eq!(parse_datetime("9999-12-31T23:59:59.999"), Some(253_402_300_799_999));
        for wrong in ["2024-01-01T00:00:00.123456", "2024-01-01T00:00:00.000+1é1", "999999999-01-01T00:00:00.000"] {
            assert_eq!(parse_datetime(wrong), None, "{wrong}");
        }
        assert_eq!(parse_duration("PT1H-30M"), Some(1_800_000));
        assert_eq!(parse_duration("P99999999999999D"), None);
    }
}
