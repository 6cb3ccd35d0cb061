//! A position in a partition.

use vltava_client::admin::{EARLIEST, LATEST};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Offset(i64),
    /// A timestamp, or one of the special values of ListOffsets.
    Time(i64),
}

impl Place {
    pub const EARLIEST: Self = Self::Time(EARLIEST);
    pub const LATEST: Self = Self::Time(LATEST);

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
