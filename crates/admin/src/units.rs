//! Durations and sizes as people write them, and the configs that hold them. Brokers get plain numbers only.

use indicatif::HumanBytes;
use jiff::{Span, SpanRelativeTo};
use vltava_metadata::configs::{ConfigType, broker_config, group_config, topic_config};

const DAY_MS: u64 = 86_400_000;
const DURATIONS: [(&str, u64); 5] = [("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// From the largest to the smallest.
const SIZES: [(&str, u64); 11] = [
    ("PiB", 1 << 50),
    ("PB", 10_u64.pow(15)),
    ("TiB", 1 << 40),
    ("TB", 10_u64.pow(12)),
    ("GiB", 1 << 30),
    ("GB", 10_u64.pow(9)),
    ("MiB", 1 << 20),
    ("MB", 10_u64.pow(6)),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("B", 1),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    Bytes,
    BytesPerSecond,
    /// A duration, counted in steps of this many milliseconds.
    Time(u64),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Invalid {
    #[error("expected a duration such as 500ms, 30s, 5m, 2h30m or 7d")]
    Duration,
    #[error("expected a size such as 500000, 10MB or 1GiB")]
    Size,
    #[error("expected a multiple of {}", duration(*.0))]
    Fraction(u64),
    #[error("{text:?} is not a value of {name}: {cause}")]
    Config { name: String, text: String, cause: Box<Invalid> },
}

impl Unit {
    pub const MILLISECONDS: Self = Self::Time(1);
    pub const SECONDS: Self = Self::Time(1000);

    /// The number of these units in `text`. A plain number is that number.
    pub fn parse(self, text: &str) -> Result<i64, Invalid> {
        let text = text.trim();
        match (self, text.parse()) {
            (_, Ok(number)) => Ok(number),
            (Self::Bytes, _) => parse_size(text),
            (Self::BytesPerSecond, _) => parse_size(text.strip_suffix("/s").unwrap_or(text)),
            (Self::Time(step_ms), _) => match (parse_duration(text)?, step_ms.cast_signed()) {
                (ms, step) if ms % step == 0 => Ok(ms / step),
                _ => Err(Invalid::Fraction(step_ms)),
            },
        }
    }

    /// Rounded, for a table.
    pub fn show(self, number: u64) -> String {
        match self {
            Self::Bytes => size(number),
            Self::BytesPerSecond => size(number) + "/s",
            Self::Time(step_ms) => duration(number.saturating_mul(step_ms)),
        }
    }

    /// Of a config or a quota. A plugin's config has none, because its syntax is unknown.
    fn of_config(name: &str) -> Option<Self> {
        let definition = topic_config(name).or_else(|| group_config(name)).or_else(|| broker_config(name));
        let is_number = definition
            .is_some_and(|it| matches!(it.config_type, ConfigType::Int | ConfigType::Long | ConfigType::Double));
        match Vec::from_iter(name.split('.'))[..] {
            ["producer_byte_rate" | "consumer_byte_rate"] => Some(Self::BytesPerSecond),
            // Of a subscription to client metrics.
            ["interval", "ms"] => Some(Self::MILLISECONDS),
            _ if !is_number => None,
            // A point in time.
            [.., "until", "ms"] => None,
            [.., "ms"] => Some(Self::MILLISECONDS),
            [.., "seconds" | "secs"] => Some(Self::SECONDS),
            [.., "minutes"] => Some(Self::Time(60_000)),
            [.., "hours"] => Some(Self::Time(3_600_000)),
            [.., "bytes", "per", "second"] | [.., "throttled", "rate"] => Some(Self::BytesPerSecond),
            [.., "bytes"] | [.., "bytes", "between", "snapshots"] | [.., "buffer" | "receive", "size"] => {
                Some(Self::Bytes)
            }
            _ => None,
        }
    }
}

/// Parses an option that is a plain number of `unit`, or has its own unit. It must be at least `minimum`.
pub fn quantity<T: TryFrom<i64>>(unit: Unit, minimum: i64) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| match unit.parse(text).map_err(|error| error.to_string())? {
        number if number < minimum => Err(format!("the minimum is {minimum}")),
        number => number.try_into().map_err(|_| "the value is too large".to_owned()),
    }
}

/// Milliseconds. Only 0 needs no unit, and months and years have no fixed length.
pub fn parse_duration(text: &str) -> Result<i64, Invalid> {
    let exact = |span: Span| {
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        let is_valid = !duration.is_negative() && duration.subsec_nanos() % 1_000_000 == 0;
        i64::try_from(duration.as_millis()).ok().filter(|_| is_valid)
    };
    let ms = match split_number(text) {
        _ if has_thousands_separator(text) => None,
        ("0", "") => Some(0),
        // jiff has no fractions of days.
        (number, "d" | "day" | "days") => scale(number, DAY_MS),
        _ => text.trim().parse().ok().and_then(exact),
    };
    ms.ok_or(Invalid::Duration)
}

/// jiff takes a comma for a decimal point, and so would read `86,400s` as 86 seconds.
pub(crate) fn has_thousands_separator(text: &str) -> bool {
    text.split(',').skip(1).any(|rest| rest.bytes().take_while(u8::is_ascii_digit).count() == 3)
}

/// Bytes. `1G` is refused, because Kubernetes reads it as 1 GB and the JVM as 1 GiB.
pub fn parse_size(text: &str) -> Result<i64, Invalid> {
    let (number, unit) = split_number(text);
    let unit = if unit.is_empty() || unit.ends_with('i') { format!("{unit}B") } else { unit.to_owned() };
    let factor = SIZES.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(&unit));
    let factor = factor.map(|(_, factor)| factor).filter(|factor| *factor > 1 || !number.contains('.'));
    factor.and_then(|factor| scale(number, factor)).ok_or(Invalid::Size)
}

/// In its two largest units, such as `3h20m`.
pub fn duration(ms: u64) -> String {
    in_largest_units(ms, 2)
}

/// Rounded, such as `1.50 GiB`.
pub fn size(bytes: u64) -> String {
    HumanBytes(bytes).to_string()
}

/// What to send to a broker for a config or a quota. Plain numbers, placeholders and configs without a unit stay as
/// they are.
pub fn config_value(name: &str, text: &str) -> Result<String, Invalid> {
    // Java reads `1d` as a double, so only what Rust reads counts as a plain number.
    let is_plain = text.trim().is_empty() || text.contains("${") || text.trim().parse::<f64>().is_ok();
    let Some(unit) = Unit::of_config(name).filter(|_| !is_plain) else { return Ok(text.to_owned()) };
    if is_retention(name) && matches!(text.trim(), "forever" | "unlimited") {
        return Ok("-1".to_owned());
    }
    let invalid = |cause| Invalid::Config { name: name.to_owned(), text: text.to_owned(), cause: Box::new(cause) };
    unit.parse(text).map(|number| number.to_string()).map_err(invalid)
}

/// The value of a config or a quota with its unit, unless the number is as easy to read.
pub fn config_text(name: &str, value: &str) -> Option<String> {
    let unit = Unit::of_config(name)?;
    let number = value.trim().parse::<i64>().ok()?;
    if number == i64::MAX || number == -1 && is_retention(name) {
        return Some("unlimited".to_owned());
    }
    let number = u64::try_from(number).ok()?;
    let exact_size = || {
        let unit = SIZES.into_iter().find(|(_, factor)| number.is_multiple_of(*factor) && number / factor < 10_000);
        unit.map_or_else(|| format!("about {}", size(number)), |(name, factor)| format!("{} {name}", number / factor))
    };
    match unit {
        Unit::Time(step_ms) => {
            number.checked_mul(step_ms).filter(|ms| *ms >= 1000).map(|ms| in_largest_units(ms, DURATIONS.len()))
        }
        Unit::Bytes => (number >= 1024).then(exact_size),
        Unit::BytesPerSecond => (number >= 1024).then(|| exact_size() + "/s"),
    }
}

/// The configs in which -1 keeps everything.
fn is_retention(name: &str) -> bool {
    let name = name.strip_prefix("log.").unwrap_or(name);
    name.strip_prefix("local.").unwrap_or(name).starts_with("retention.") && !name.contains("interval")
}

fn in_largest_units(mut ms: u64, count: usize) -> String {
    let mut text = String::new();
    let total = ms;
    for (name, length) in DURATIONS.into_iter().filter(|(_, length)| *length <= total).take(count) {
        if ms >= length {
            text += &format!("{}{name}", ms / length);
        }
        ms %= length;
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

fn split_number(text: &str) -> (&str, &str) {
    let text = text.trim();
    let (number, unit) = text.split_at(text.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'.')).count());
    (number, unit.trim())
}

/// A decimal number times `factor`, rounded down.
fn scale(number: &str, factor: u64) -> Option<i64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(factor.into())? / divisor).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_take_units_and_show_them_again() {
        for (name, written, stored, shown) in [
            ("retention.ms", "7d", "604800000", Some("7d")),
            ("retention.ms", "1.5 days", "129600000", Some("1d12h")),
            ("retention.ms", "2 weeks", "1209600000", Some("14d")),
            ("retention.ms", "1h 1ms", "3600001", Some("1h1ms")),
            ("retention.ms", "forever", "-1", Some("unlimited")),
            ("local.retention.ms", "-2", "-2", None),
            ("log.retention.hours", "7d", "168", Some("7d")),
            ("retention.bytes", "1.5GiB", "1610612736", Some("1536 MiB")),
            ("retention.bytes", "10 gb", "10000000000", Some("10 GB")),
            ("segment.bytes", "64Mi", "67108864", Some("64 MiB")),
            ("max.message.bytes", "1048588", "1048588", Some("about 1.00 MiB")),
            ("producer_byte_rate", "5MB/s", "5000000", Some("5 MB/s")),
            ("log.cleaner.io.max.bytes.per.second", "1e9", "1e9", None),
            ("my.plugin.timeout.ms", "5s", "5s", None),
            ("flush.messages", "9223372036854775807", "9223372036854775807", None),
        ] {
            assert_eq!(config_value(name, written).as_deref(), Ok(stored), "{name}={written}");
            assert_eq!(config_text(name, stored).as_deref(), shown, "{name}={stored}");
        }
    }

    #[test]
    fn ambiguous_and_inexact_values_are_refused() {
        for (name, texts) in [
            ("retention.ms", &["1GB", "1 month", "1M", "1y", "-7d", "7d ago", "500us", "d", "99999999999999d"][..]),
            ("retention.bytes", &["7d", "1G", "1m", "1,5GB", "1.2.3GB", "-1GB", "0.5B", "GB", "99999PB"]),
            ("retention.ms", &["86,400s", "8,760h"]),
            ("log.retention.hours", &["30m"]),
            ("delete.retention.ms", &["forever"]),
        ] {
            for text in texts {
                assert!(config_value(name, text).is_err(), "{name}={text}");
            }
        }
    }

    #[test]
    fn durations_are_shown_in_two_units() {
        assert_eq!([0, 250, 61_500, DAY_MS + 60_000].map(duration), ["0s", "250ms", "1m1s", "1d"]);
    }
}
