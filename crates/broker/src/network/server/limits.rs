//! Limits the number of client connections, in total and per IP address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_host::rate::TokenBucket;
use vltava_metadata::configs::{Configs, per_ip_overrides};
use vltava_replica::memory::MemoryBudget;

/// Rejected clients reconnect at once, so at most one rejection is logged per interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The connection limit that follows from the open-file limit. Logs use up to half of the descriptors
/// (`vltava_storage::file::lazy_file`). An eighth is reserved for other nodes, logs being created, and connections that are
/// not yet identified as a client's or a node's.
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
    pub(super) fn new(configs: &Configs<'_>, ip: IpAddr, max_open_files: usize, memory: MemoryBudget) -> Self {
        let limit =
            |name| configs.broker_number(name).and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let overrides = configs.broker_value("max.connections.per.ip.overrides").value.unwrap_or_default();
        let own = per_ip_overrides(&overrides).flatten().find(|(address, _)| *address == ip.to_canonical());
        // Release 0.1.0 stored a limit of zero without applying it. Applying it now would lock out every client
        // permanently.
        let nonzero = |limit| if limit == 0 { usize::MAX } else { limit };
        let max_per_ip = match own {
            Some((_, limit)) => limit,
            None if overrides.is_empty() => nonzero(limit("max.connections.per.ip")),
            None => limit("max.connections.per.ip"),
        };
        let affordable = affordable_connections(max_open_files).min(memory.max_connections());
        Self { max: nonzero(limit("max.connections")).min(affordable), max_per_ip }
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
    logged_rejections: TokenBucket,
}

/// Counts as one open connection until it is dropped.
pub(super) struct Slot {
    limits: Arc<ConnectionLimits>,
    ip: IpAddr,
}

/// Which bound a connection would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooMany {
    #[error("the limit of {0} connections is reached (max.connections, vltava.memory.bytes or the open-file limit)")]
    All(usize),
    #[error("the address has reached max.connections.per.ip ({0})")]
    PerIp(usize),
    #[error("connections arrive faster than the address's connection_creation_rate or max.connection.creation.rate")]
    Rate,
}

impl ConnectionLimits {
    /// Takes a slot for a connection from `ip`.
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

    /// Rate-limits the logging of rejections.
    pub(super) fn should_log_rejection(&self, now: Instant) -> bool {
        self.open.lock().logged_rejections.admit(LOG_INTERVAL, 1, now)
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
    fn both_limits_apply_and_closing_frees_a_slot() {
        let limits = Arc::new(ConnectionLimits::default());
        let bounds = Bounds { max: 3, max_per_ip: 2 };
        let (here, there) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1]));
        let first = limits.admit(here, bounds).expect("a free slot");
        let _second = limits.admit(here, bounds).expect("a free slot");
        assert_eq!(limits.admit(here, bounds).err(), Some(TooMany::PerIp(2)));
        let _third = limits.admit(there, bounds).expect("a free slot");
        assert_eq!(limits.admit(there, bounds).err(), Some(TooMany::All(3)));
        drop(first);
        limits.admit(here, bounds).expect("the freed slot");
    }

    #[test]
    fn rejections_are_logged_at_most_once_per_interval() {
        let limits = ConnectionLimits::default();
        let start = Instant::now();
        let last_logged = (0..25).filter(|second| limits.should_log_rejection(start + Duration::from_secs(*second)));
        assert_eq!(last_logged.collect::<Vec<_>>(), [0, 10, 20]);
    }
}
