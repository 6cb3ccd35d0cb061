//! How many connections there may be, in all and from one address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_metadata::configs::{Configs, per_ip_overrides};

/// Whoever is refused comes again at once, so that not each refusal is told of.
const TOLD_EVERY: Duration = Duration::from_secs(10);

/// The most connections of a process that may have so many files open. Logs hold up to half of these
/// (`vltava_storage::lazy_file`), and an eighth is for all else: other nodes, logs that are being created, and connections
/// that have not said yet whose they are.
const fn affordable_connections(max_open_files: usize) -> usize {
    max_open_files / 8 * 3
}

/// The limits that apply to a new connection. Lowering them closes no open connection.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    max: usize,
    max_per_ip: usize,
}

impl Bounds {
    /// From `max.connections`, `max.connections.per.ip` and its overrides, all of which are dynamic.
    pub(super) fn new(configs: &Configs<'_>, ip: IpAddr, max_open_files: usize) -> Self {
        let limit =
            |name| configs.broker_number(name).and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let overrides = configs.broker_value("max.connections.per.ip.overrides").value.unwrap_or_default();
        let own = per_ip_overrides(&overrides).flatten().find(|(address, _)| *address == ip.to_canonical());
        // Release 0.1.0 stored a limit of zero without applying it. Applied now, it would lock every client out for good.
        let nonzero = |limit| if limit == 0 { usize::MAX } else { limit };
        let max_per_ip = match own {
            Some((_, limit)) => limit,
            None if overrides.is_empty() => nonzero(limit("max.connections.per.ip")),
            None => limit("max.connections.per.ip"),
        };
        Self { max: nonzero(limit("max.connections")).min(affordable_connections(max_open_files)), max_per_ip }
    }
}

/// Counts open connections.
#[derive(Default)]
pub(super) struct ConnectionLimits {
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
    /// Room for one more connection from `ip`.
    pub(super) fn admit(self: &Arc<Self>, ip: IpAddr, bounds: Bounds) -> Result<Slot, TooMany> {
        let mut open = self.open.lock();
        if open.all >= bounds.max {
            return Err(TooMany::All(bounds.max));
        }
        if open.by_ip.get(&ip).copied().unwrap_or(0) >= bounds.max_per_ip {
            return Err(TooMany::PerIp(bounds.max_per_ip));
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

    use super::{Bounds, ConnectionLimits, TooMany};

    #[test]
    fn both_bounds_hold_and_closing_makes_room() {
        let limits = Arc::new(ConnectionLimits::default());
        let bounds = Bounds { max: 3, max_per_ip: 2 };
        let (here, there) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
        let first = limits.admit(here, bounds).expect("room");
        let _second = limits.admit(here, bounds).expect("room");
        assert_eq!(limits.admit(here, bounds).err(), Some(TooMany::PerIp(2)));
        let _third = limits.admit(there, bounds).expect("room");
        assert_eq!(limits.admit(there, bounds).err(), Some(TooMany::All(3)));
        drop(first);
        limits.admit(here, bounds).expect("room again");
    }

    #[test]
    fn a_stream_of_refusals_is_told_of_now_and_then() {
        let limits = ConnectionLimits::default();
        let start = Instant::now();
        let told = (0..25).filter(|second| limits.is_worth_telling(start + Duration::from_secs(*second)));
        assert_eq!(told.collect::<Vec<_>>(), [0, 10, 20]);
    }
}
