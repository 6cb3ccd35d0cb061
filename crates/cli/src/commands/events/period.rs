//! The period of `--since` and `--until`, in this machine's time zone.

use std::path::Path;

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use vltava_host::fs;

use crate::place::{Place, place};

const EXPECTED: &str = "expected an age such as 2h, a time of day such as 03:10 or 03:10Z, or a date such as 2025-01-31 \
                        or 2025-01-31T03:10+01:00";

#[derive(Clone, Copy, Debug)]
pub enum When {
    At(i64),
    Local(DateTime),
    /// It stands for a whole minute or second.
    TimeOfDay {
        time: Time,
        length_ms: i64,
        is_utc: bool,
    },
}

pub fn when(text: &str) -> Result<When, String> {
    let (clock, is_utc) = text.strip_suffix('Z').map_or((text, false), |clock| (clock, true));
    for (format, length_ms) in [("%H:%M", 60_000), ("%H:%M:%S", 1000)] {
        if let Ok(time) = Time::strptime(format, clock) {
            return Ok(When::TimeOfDay { time, length_ms, is_utc });
        }
    }
    let Ok(Place::Time(ms @ 0..)) = place(text) else { return Err(EXPECTED.to_owned()) };
    let local = Pieces::parse(text).ok().filter(|pieces| pieces.to_numeric_offset().is_none());
    Ok(local.map_or(When::At(ms), |pieces| When::Local(pieces.date().to_datetime(pieces.time().unwrap_or_default()))))
}

/// A time of day is its last occurrence. As the end of a period, it is the first one from the start on.
pub fn period(since: Option<When>, until: Option<When>, now_ms: i64, zone: &TimeZone) -> (Option<i64>, Option<i64>) {
    let last = |when: When| {
        let around = when.around(now_ms, zone);
        around.iter().rev().find(|(start_ms, _)| *start_ms <= now_ms).or(around.first()).copied()
    };
    let since_ms = since.and_then(last).map(|(start_ms, _)| start_ms);
    let next = |when: When| {
        let around = when.around(since_ms?, zone);
        around.into_iter().find(|(_, last_ms)| since_ms <= Some(*last_ms))
    };
    (since_ms, until.and_then(|when| next(when).or_else(|| last(when))).map(|(_, last_ms)| last_ms))
}

impl When {
    /// The first and the last millisecond of each occurrence within a day of `ms`, or of the only one.
    fn around(self, ms: i64, zone: &TimeZone) -> Vec<(i64, i64)> {
        let instant = |zone: &TimeZone, local| zone.to_timestamp(local).map_or(i64::MAX, Timestamp::as_millisecond);
        match self {
            Self::At(ms) => vec![(ms, ms)],
            Self::Local(local) => vec![(instant(zone, local), instant(zone, local))],
            Self::TimeOfDay { time, length_ms, is_utc } => {
                let zone = if is_utc { TimeZone::UTC } else { zone.clone() };
                let day = zone.to_datetime(Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)).date();
                let days = [day.yesterday().ok(), Some(day), day.tomorrow().ok()].into_iter().flatten();
                let starts = days.map(|day| instant(&zone, day.to_datetime(time)));
                starts.map(|start_ms| (start_ms, start_ms.saturating_add(length_ms - 1))).collect()
            }
        }
    }
}

/// As libc finds it, and otherwise UTC.
pub fn local_zone() -> TimeZone {
    let name = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    let file = fs::read(Path::new("/usr/share/zoneinfo").join(name.trim_start_matches(':')));
    let zone = file.ok().and_then(|bytes| TimeZone::tzif(&name, &bytes).ok());
    zone.or_else(|| TimeZone::posix(&name).ok()).unwrap_or(TimeZone::UTC)
}

/// Always with its offset, or `Z`.
pub fn shown(ms: i64, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(ms).map(|time| (time, zone.to_offset(time))) {
        Ok((time, offset)) if offset == Offset::UTC => format!("{time:.3}"),
        Ok((time, offset)) => format!("{:.3}", time.display_with_offset(offset)),
        Err(_) => ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In Prague at 03:12, just after the clocks went from 02:00 to 03:00 on March 29.
    fn check(since: &str, until: &str) -> String {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now_ms = "2026-03-29T01:12:00Z".parse::<Timestamp>().unwrap().as_millisecond();
        let (since, until) = period(when(since).ok(), when(until).ok(), now_ms, &zone);
        [since, until].map(|ms| ms.map_or("-".to_owned(), |ms| shown(ms, &zone)[8..].to_owned())).join(" ")
    }

    #[test]
    fn a_time_of_day_is_the_last_local_one_and_a_period_runs_forward() {
        assert_eq!(check("03:10", "03:15:30"), "29T03:10:00.000+02:00 29T03:15:30.999+02:00");
        assert_eq!(check("03:12", "03:12"), "29T03:12:00.000+02:00 29T03:12:59.999+02:00");
        assert_eq!(check("23:00", "1:00"), "28T23:00:00.000+01:00 29T01:00:59.999+01:00");
        assert_eq!(check("", "03:15"), "- 28T03:15:59.999+01:00");
        assert_eq!(check("01:10Z", ""), "29T03:10:00.000+02:00 -");
    }

    #[test]
    fn a_date_is_local_unless_it_has_an_offset() {
        assert_eq!(check("2026-03-01", "2026-03-01T03:00Z"), "01T00:00:00.000+01:00 01T04:00:00.000+01:00");
        assert_eq!(check("earliest", "12"), "- -");
    }
}
