//! The period of `--since` and `--until`, in this machine's time zone.

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;
use vltava_admin::moment::{self, InvalidTime};
use vltava_host::clock;

use crate::place::local_zone;

const EXPECTED: &str = "expected an age such as 2h, a time of day such as 03:10 or 03:10Z, or a date such as 2025-01-31 \
                        or 2025-01-31T03:10+01:00";

#[derive(Clone, Copy, Debug)]
pub enum When {
    At(i64),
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
    match moment::parse(text, clock::now().value(), &local_zone()) {
        Ok(ms) => Ok(When::At(ms)),
        Err(InvalidTime::Unknown) => Err(EXPECTED.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// A time of day is its last occurrence. As the end of a period, it is the first one from the start on.
pub fn period(
    since: Option<When>,
    until: Option<When>,
    now_ms: i64,
    zone: &TimeZone,
) -> Result<(Option<i64>, Option<i64>), InvalidTime> {
    let last = |when: When| {
        let mut around = when.around(now_ms, zone);
        let index = around.iter().rposition(|it| it.start_ms <= now_ms).unwrap_or(0);
        around.swap_remove(index)
    };
    let since_ms = since.map(|when| last(when).checked()).transpose()?.map(|it| it.start_ms);
    let next = |when: When| when.around(since_ms?, zone).into_iter().find(|it| since_ms <= Some(it.last_ms));
    let until = until.map(|when| next(when).unwrap_or_else(|| last(when)).checked()).transpose()?;
    Ok((since_ms, until.map(|it| it.last_ms)))
}

struct Occurrence {
    start_ms: i64,
    last_ms: i64,
    /// On that day, the clocks skip or repeat the time.
    problem: Option<InvalidTime>,
}

impl When {
    /// The occurrences within a day of `ms`, or the only one.
    fn around(self, ms: i64, zone: &TimeZone) -> Vec<Occurrence> {
        match self {
            Self::At(ms) => vec![Occurrence { start_ms: ms, last_ms: ms, problem: None }],
            Self::TimeOfDay { time, length_ms, is_utc } => {
                let zone = if is_utc { TimeZone::UTC } else { zone.clone() };
                let day = zone.to_datetime(Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)).date();
                let days = [day.yesterday().ok(), Some(day), day.tomorrow().ok()].into_iter().flatten();
                let occurrences = days.map(|day| {
                    let local = day.to_datetime(time);
                    let start_ms = zone.to_timestamp(local).map_or(i64::MAX, Timestamp::as_millisecond);
                    let problem = moment::of_local(local, &zone).err();
                    Occurrence { start_ms, last_ms: start_ms.saturating_add(length_ms - 1), problem }
                });
                occurrences.collect()
            }
        }
    }
}

impl Occurrence {
    fn checked(self) -> Result<Self, InvalidTime> {
        match self.problem {
            Some(problem) => Err(problem),
            None => Ok(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In Prague at 03:12, just after the clocks went from 02:00 to 03:00 on March 29.
    fn check(since: &str, until: &str) -> String {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now_ms = "2026-03-29T01:12:00Z".parse::<Timestamp>().unwrap().as_millisecond();
        let (since, until) = match period(when(since).ok(), when(until).ok(), now_ms, &zone) {
            Ok(period) => period,
            Err(error) => return error.to_string(),
        };
        [since, until].map(|ms| ms.map_or("-".to_owned(), |ms| moment::shown(ms, &zone)[8..].to_owned())).join(" ")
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
    fn a_time_of_day_that_the_clocks_have_skipped_is_refused() {
        assert!(check("01:30", "02:30").contains("write 2026-03-29T02:30:00+01:00 or 2026-03-29T02:30:00+02:00"));
    }

    #[test]
    fn a_place_in_a_log_is_no_time() {
        assert_eq!(check("earliest", "12"), "- -");
    }
}
