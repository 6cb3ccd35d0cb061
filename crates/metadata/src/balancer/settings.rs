//! The balancer's settings.

use std::path::Path;

use crate::configs::{Configs, split_list};

/// The bytes per second that a broker sends for the balancer's moves. The only one of its settings that can differ
/// between brokers.
pub const THROTTLE: &str = "vltava.balancer.throttle.bytes.per.second";

/// The default of [`THROTTLE`]. Up to here, moves other than repairs yield to producers.
pub const DEFAULT_THROTTLE: u64 = 100 << 20;

/// KIP-1066.
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// What the balancer does unasked. Drains and requested rebalances run in every mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Off,
    /// It plans, and moves nothing.
    Advise,
    Continuous,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    pub mode: Mode,
    pub dead_broker_timeout_ms: i64,
    pub interval_ms: i64,
    pub max_disk_percent: u64,
    pub max_moves: usize,
    pub min_imbalance_bytes: u64,
    pub throttle_bytes_per_second: u64,
}

impl Mode {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Advise => "advise",
            Self::Continuous => "continuous",
        }
    }
}

impl Settings {
    #[must_use]
    pub fn read(configs: &Configs<'_>) -> Self {
        let number = |name| configs.broker_number(name).expect("the config is a number with a default");
        let mode = configs.broker_value("vltava.balancer.mode").value;
        let is_set = |it: &Mode| mode.as_deref().is_some_and(|name| name.trim().eq_ignore_ascii_case(it.name()));
        let default = if configs.image.balancer.is_upgraded { Mode::Advise } else { Mode::Continuous };
        Self {
            mode: [Mode::Off, Mode::Advise, Mode::Continuous].into_iter().find(is_set).unwrap_or(default),
            dead_broker_timeout_ms: number("vltava.balancer.dead.broker.timeout.ms"),
            interval_ms: number("vltava.balancer.interval.ms"),
            max_disk_percent: number("vltava.balancer.max.disk.percent").unsigned_abs(),
            max_moves: number("vltava.balancer.max.moves").unsigned_abs() as usize,
            min_imbalance_bytes: number("vltava.balancer.min.imbalance.bytes").unsigned_abs(),
            throttle_bytes_per_second: number(THROTTLE).unsigned_abs(),
        }
    }
}

/// Whether a value of [`CORDONED_LOG_DIRS`] covers a log directory.
#[must_use]
pub fn is_cordoned(cordoned: &str, log_dir: &Path) -> bool {
    split_list(cordoned).iter().any(|entry| entry == "*" || Path::new(entry) == log_dir)
}

/// Fails if a value of [`CORDONED_LOG_DIRS`] names anything but `log_dirs`, or `*` alone.
pub fn check_cordoned(cordoned: &str, log_dirs: &[impl AsRef<Path>]) -> Result<(), String> {
    let entries = split_list(cordoned);
    let is_known = |entry: &&String| log_dirs.iter().any(|log_dir| log_dir.as_ref() == Path::new(entry));
    match entries.iter().find(|entry| !is_known(entry)).filter(|_| entries != ["*"]) {
        Some(entry) => Err(format!("{CORDONED_LOG_DIRS} must be * or a part of log.dirs, which does not have {entry}")),
        None => Ok(()),
    }
}
