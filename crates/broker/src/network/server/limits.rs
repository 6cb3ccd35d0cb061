//! How many connections there may be, in all and from one address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Whoever is refused comes again at once, so that not each refusal is told of.
const TOLD_EVERY: Duration = Duration::from_secs(10);

/// The most connections of a process that may have so many files open. Logs hold up to half of these
/// (`vltava_storage::lazy_file`), and an eighth is for all else: other nodes, logs that are being created, and connections
/// that have not said yet whose they are.
pub(super) const fn affordable_connections(max_open_files: usize) -> usize {
    max_open_files / 8 * 3
}

/// Counts open connections.
pub(super) struct ConnectionLimits {
    max: usize,
    max_per_ip: usize,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    all: usize,
    by_ip: BTreeMap<IpAddr, usize>,
    /// When a refusal was told of last.
    told: Option<Instant>,
}

/// The right to one connection; given back when dropped.
pub(super) struct Slot {
    limits: Arc<ConnectionLimits>,
    ip: IpAddr,
}

/// Which bound a connection would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooMany {
    #[error("there are {0} already, by max.connections or by how many files the process may open")]
    All(usize),
    #[error("there are max.connections.per.ip ({0}) from its address already")]
    PerIp(usize),
}

impl ConnectionLimits {
    pub(super) fn new(max: usize, max_per_ip: usize) -> Self {
        Self { max, max_per_ip, open: Mutex::default() }
    }

    /// Room for one more connection from `ip`.
    pub(super) fn admit(self: &Arc<Self>, ip: IpAddr) -> Result<Slot, TooMany> {
        let mut open = self.open.lock();
        if open.all >= self.max {
            return Err(TooMany::All(self.max));
        }
        if open.by_ip.get(&ip).copied().unwrap_or(0) >= self.max_per_ip {
            return Err(TooMany::PerIp(self.max_per_ip));
        }
        open.all += 1;
        *open.by_ip.entry(ip).or_insert(0) += 1;
        Ok(Slot { limits: Arc::clone(self), ip })
    }

    /// Whether to tell of a refusal.
    pub(super) fn is_worth_telling(&self, now: Instant) -> bool {
        let mut open = self.open.lock();
        let is_due = open.told.is_none_or(|told| told + TOLD_EVERY <= now);
        if is_due {
            open.told = Some(now);
        }
        is_due
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.limits.open.lock();
        open.all -= 1;
        let from_ip = open.by_ip.get_mut(&self.ip).expect("an open connection is counted");
        *from_ip -= 1;
        if *from_ip == 0 {
            open.by_ip.remove(&self.ip);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{ConnectionLimits, TooMany};

    #[test]
    fn both_bounds_hold_and_closing_makes_room() {
        let limits = Arc::new(ConnectionLimits::new(3, 2));
        let (here, there) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
        let first = limits.admit(here).expect("room");
        let _second = limits.admit(here).expect("room");
        assert_eq!(limits.admit(here).err(), Some(TooMany::PerIp(2)));
        let _third = limits.admit(there).expect("room");
        assert_eq!(limits.admit(there).err(), Some(TooMany::All(3)));
        drop(first);
        limits.admit(here).expect("room again");
    }

    #[test]
    fn a_stream_of_refusals_is_told_of_now_and_then() {
        let limits = ConnectionLimits::new(0, 0);
        let start = Instant::now();
        let told = (0..25).filter(|second| limits.is_worth_telling(start + Duration::from_secs(*second)));
        assert_eq!(told.collect::<Vec<_>>(), [0, 10, 20]);
    }
}
