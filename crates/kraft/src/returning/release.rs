//! The releases of Apache Kafka that a cluster can return to.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Release {
    V4_1 = 1,
    V4_2 = 2,
    V4_3 = 3,
    V4_4 = 4,
}

#[derive(Debug, thiserror::Error)]
#[error("the release of Kafka must be 4.1, 4.2, 4.3 or 4.4. For a later one, choose 4.4")]
#[non_exhaustive]
pub struct UnknownRelease;

impl Release {
    pub const ALL: [Self; 4] = [Self::V4_1, Self::V4_2, Self::V4_3, Self::V4_4];
}

/// Takes `4.2` and `4.2.1` alike.
impl FromStr for Release {
    type Err = UnknownRelease;

    fn from_str(text: &str) -> Result<Self, UnknownRelease> {
        let is_named = |release: &Self| match text.strip_prefix(&release.to_string()) {
            Some(rest) => rest.is_empty() || rest.strip_prefix('.').is_some_and(|patch| patch.parse::<u8>().is_ok()),
            None => false,
        };
        Self::ALL.into_iter().find(is_named).ok_or(UnknownRelease)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "4.{}", *self as u8)
    }
}
