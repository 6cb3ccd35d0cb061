//! Parses positions in a partition and times, by this machine's clock and time zone.

use std::path::Path;

use jiff::tz::TimeZone;
use vltava_admin::moment::{self, InvalidTime};
pub use vltava_admin::place::Place;
use vltava_host::{clock, fs};

pub fn place(text: &str) -> Result<Place, String> {
    Place::parse(text, clock::now().value(), &local_zone()).map_err(|error| error.to_string())
}

/// Milliseconds since 1970, for an option that selects records only by time.
pub fn time_of_records(text: &str) -> Result<i64, InvalidTime> {
    moment::parse_for_records(text, clock::now().value(), &local_zone())
}

/// As libc finds it, and otherwise UTC.
pub fn local_zone() -> TimeZone {
    let name = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    let file = fs::read(Path::new("/usr/share/zoneinfo").join(name.trim_start_matches(':')));
    let zone = file.ok().and_then(|bytes| TimeZone::tzif(&name, &bytes).ok());
    zone.or_else(|| TimeZone::posix(&name).ok()).unwrap_or(TimeZone::UTC)
}
