//! Limits the number of client connections, in total and per IP address.
//!
//! One client's leak must not lock the others out, and no working connection may be closed for it. At the total limit:
//! 1. A new connection replaces an idle one, of the client that has the most, if that is [`MANY_IDLE`] or more.
//! 2. Otherwise it may use a reserve above the limit. Its first request shows its client id, and it is closed
//!    then if that client holds many connections already. The reserve exceeds `max.connections` only while one client
//!    holds most of the connections.
//!
//! Many clients can share an address, so a client is an address and a [`client_name`].

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_host::rate::TokenBucket;
use vltava_metadata::configs::{Configs, per_ip_overrides};
use vltava_replica::memory::MemoryBudget;

use crate::metrics::clients::client_name;

/// A connection is idle after this time without a request. It exceeds the default heartbeat intervals of groups.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(10);

/// A client with fewer idle connections keeps them: it may be a producer that writes rarely, and might not get in again.
const MANY_IDLE: usize = 8;

/// A client with fewer connections is not taken to leak them, however low the limit is.
const MANY_OPEN: usize = 20;

/// Enough for a few clients and the doctor, and less than [`MANY_OPEN`], so that the leak gets none of it.
const MIN_LEAK_RESERVE: usize = 16;

/// Rejected clients reconnect at once, so at most one rejection is logged per interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The connection limit that follows from the open-file limit. Logs use up to half of the descriptors
/// (`vltava_storage::file::lazy_file`). An eighth is reserved for other nodes, logs being created, the reserve of
/// [`Bounds`], and connections that are not yet identified as a client's or a node's.
const fn affordable_connections(max_open_files: usize) -> usize {
    max_open_files / 8 * 3
}

/// The limits that apply to a new connection. Lowering them closes no open connection.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    max: usize,
    /// Above `max`, for clients that hold fewer connections than this. It never exceeds `max.connections`.
    reserve: usize,
    /// Replaces `reserve` while one client holds most of the connections. It may exceed `max.connections`.
    leak_reserve: usize,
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
        let configured = nonzero(limit("max.connections"));
        let max = configured.min(affordable);
        let leak_reserve = (max / 16).max(MIN_LEAK_RESERVE).min(affordable + affordable / 16 - max);
        Self { max, reserve: (max / 16).min(configured - max), leak_reserve, max_per_ip }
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
    by_ip: BTreeMap<IpAddr, Address>,
    next_ticket: u64,
    logged_rejections: TokenBucket,
    reported_holders: TokenBucket,
}

/// The connections from one address. The counts are the sums over `clients`.
#[derive(Default)]
struct Address {
    open: usize,
    idle: usize,
    clients: BTreeMap<Arc<str>, Client>,
}

#[derive(Default)]
struct Client {
    open: usize,
    /// By ticket, so the first has been idle longest. Dropping a sender closes its connection.
    idle: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Counts as one open connection until it is dropped.
pub(crate) struct Slot {
    limits: Arc<ConnectionLimits>,
    ip: IpAddr,
    /// Empty until the first request.
    client: Arc<str>,
    /// The bounds at its admission, if it is in their reserve.
    in_reserve: Option<Bounds>,
}

/// Offers a connection's slot to new connections until it is dropped.
pub(super) struct Offer<'a> {
    slot: &'a Slot,
    ticket: u64,
    taken: oneshot::Receiver<()>,
}

/// The address, and the client at it, that hold the most connections.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Holder {
    ip: IpAddr,
    client: Arc<str>,
    pub from_address: usize,
    pub from_client: usize,
    /// Of the client's connections.
    pub idle: usize,
    pub limit: usize,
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
        let from_ip = open.by_ip.get(&ip).map_or(0, |address| address.open);
        if from_ip >= bounds.max_per_ip {
            return Err(TooMany::PerIp(bounds.max_per_ip));
        }
        // Small addresses keep their idle connections while a large one leaks.
        let needs_reserve = open.all >= bounds.max && !open.close_idle(from_ip.min(bounds.max / 8));
        let is_leak = needs_reserve && open.has_client_with(MANY_OPEN.max(bounds.max / 2 + 1));
        let bounds = if is_leak { Bounds { reserve: bounds.leak_reserve, ..bounds } } else { bounds };
        // A leak that varies its client id, or sends nothing, gets only half of the reserve.
        let reserve = if from_ip < bounds.reserve { bounds.reserve } else { bounds.reserve / 2 };
        if needs_reserve && open.all - bounds.max >= reserve {
            return Err(TooMany::All(bounds.max));
        }
        let client = Arc::default();
        open.add(ip, &client);
        Ok(Slot { limits: Arc::clone(self), ip, client, in_reserve: needs_reserve.then_some(bounds) })
    }

    /// Rate-limits the logging of rejections.
    pub(super) fn should_log_rejection(&self, now: Instant) -> bool {
        self.open.lock().logged_rejections.admit(LOG_INTERVAL, 1, now)
    }

    /// Who is most likely to leak, if the total limit is reached. Idle connections count twice. Returns at most one result
    /// per interval.
    pub(super) fn holder_to_report(&self, bounds: Bounds, now: Instant) -> Option<Holder> {
        let mut open = self.open.lock();
        if open.all < bounds.max || !open.reported_holders.admit(LOG_INTERVAL, 1, now) {
            return None;
        }
        let (ip, address) = open.by_ip.iter().max_by_key(|(_, address)| address.open + address.idle)?;
        let (name, client) = address.clients.iter().max_by_key(|(_, client)| client.open + client.idle.len())?;
        Some(Holder {
            ip: *ip,
            client: Arc::clone(name),
            from_address: address.open,
            from_client: client.open,
            idle: client.idle.len(),
            limit: bounds.max,
        })
    }
}

impl Open {
    /// Returns the number of the client's connections.
    fn add(&mut self, ip: IpAddr, name: &Arc<str>) -> usize {
        self.all += 1;
        let address = self.by_ip.entry(ip).or_default();
        address.open += 1;
        let client = address.clients.entry(Arc::clone(name)).or_default();
        client.open += 1;
        client.open
    }

    fn remove(&mut self, ip: IpAddr, name: &str) {
        self.all -= 1;
        let address = self.address(ip);
        address.open -= 1;
        let client = address.client(name);
        client.open -= 1;
        if client.open == 0 {
            address.clients.remove(name);
        }
        if address.open == 0 {
            self.by_ip.remove(&ip);
        }
    }

    fn has_client_with(&self, connections: usize) -> bool {
        let addresses = self.by_ip.values().filter(|address| address.open >= connections);
        addresses.flat_map(|address| address.clients.values()).any(|client| client.open >= connections)
    }

    /// Closes an idle connection of an address that has at least `min_open` connections. `false` if no client has many.
    fn close_idle(&mut self, min_open: usize) -> bool {
        let addresses = self.by_ip.iter().filter(|(_, address)| address.idle >= MANY_IDLE && address.open >= min_open);
        let clients = addresses.flat_map(|(ip, it)| it.clients.iter().map(|(name, it)| (it.idle.len(), *ip, name)));
        let Some((MANY_IDLE.., ip, name)) = clients.max() else { return false };
        let name = Arc::clone(name);
        let address = self.address(ip);
        address.client(&name).idle.pop_first();
        address.idle -= 1;
        true
    }

    fn address(&mut self, ip: IpAddr) -> &mut Address {
        self.by_ip.get_mut(&ip).expect("an open connection is counted")
    }
}

impl Address {
    fn client(&mut self, name: &str) -> &mut Client {
        self.clients.get_mut(name).expect("an open connection is counted")
    }
}

impl Slot {
    /// Call it with the client id of the first request. The connection must close if it fails.
    pub(super) fn identify(&mut self, client_id: &str) -> Result<(), TooMany> {
        let client = client_name(client_id).into();
        let mut open = self.limits.open.lock();
        let from_client = open.add(self.ip, &client);
        let previous = std::mem::replace(&mut self.client, client);
        open.remove(self.ip, &previous);
        match self.in_reserve {
            Some(bounds) if from_client > bounds.reserve => Err(TooMany::All(bounds.max)),
            _ => Ok(()),
        }
    }

    /// As [`ConnectionLimits::should_log_rejection`].
    pub(super) fn should_log_rejection(&self, now: Instant) -> bool {
        self.limits.should_log_rejection(now)
    }

    /// Call it once the connection is idle.
    pub(super) fn offer(&self) -> Offer<'_> {
        let (close, taken) = oneshot::channel();
        let mut open = self.limits.open.lock();
        open.next_ticket += 1;
        let ticket = open.next_ticket;
        let address = open.address(self.ip);
        address.idle += 1;
        address.client(&self.client).idle.insert(ticket, close);
        Offer { slot: self, ticket, taken }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limits.open.lock().remove(self.ip, &self.client);
    }
}

impl Offer<'_> {
    /// Waits for `activity`. `None` if a new connection has taken the slot, so that this one must close.
    pub(super) async fn until<T>(mut self, activity: impl Future<Output = T>) -> Option<T> {
        let outcome = tokio::select! {
            biased;
            _ = &mut self.taken => return None,
            outcome = activity => outcome,
        };
        self.withdraw().then_some(outcome)
    }

    /// `false` if the offer has ended already.
    fn withdraw(&self) -> bool {
        let mut open = self.slot.limits.open.lock();
        let address = open.address(self.slot.ip);
        let was_open = address.client(&self.slot.client).idle.remove(&self.ticket).is_some();
        address.idle -= usize::from(was_open);
        was_open
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.client {
            "" => write!(formatter, "a client without an id at {}", self.ip),
            client => write!(formatter, "client {client:?} at {}", self.ip),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;

    use super::*;

    const BOUNDS: Bounds = Bounds { max: 64, reserve: 4, leak_reserve: 4, max_per_ip: usize::MAX };
    const FULL: Option<TooMany> = Some(TooMany::All(64));

    fn connect(limits: &Arc<ConnectionLimits>, host: u8, client_id: &str) -> Result<Slot, TooMany> {
        let mut slot = limits.admit(IpAddr::from([10, 0, 0, host]), BOUNDS)?;
        slot.identify(client_id).map(|()| slot)
    }

    fn connect_many(limits: &Arc<ConnectionLimits>, host: u8, name: &str, count: usize) -> Vec<Slot> {
        (0..count).map(|number| connect(limits, host, &format!("{name}-{number}")).expect("a free slot")).collect()
    }

    fn is_taken(offer: Offer<'_>) -> bool {
        offer.until(pending::<()>()).now_or_never().is_some()
    }

    #[test]
    fn both_limits_apply_and_closing_frees_a_slot() {
        let limits = Arc::new(ConnectionLimits::default());
        let bounds = Bounds { max: 3, reserve: 0, leak_reserve: 0, max_per_ip: 2 };
        let here = IpAddr::from([127, 0, 0, 1]);
        let there = IpAddr::from([10, 0, 0, 1]);
        let first = limits.admit(here, bounds).expect("a free slot");
        let _second = limits.admit(here, bounds).expect("a free slot");
        assert_eq!(limits.admit(here, bounds).err(), Some(TooMany::PerIp(2)));
        let _third = limits.admit(there, bounds).expect("a free slot");
        assert_eq!(limits.admit(there, bounds).err(), Some(TooMany::All(3)));
        drop(first);
        limits.admit(here, bounds).expect("the freed slot");
    }

    #[test]
    fn the_reserve_is_for_clients_with_few_connections() {
        let limits = Arc::<ConnectionLimits>::default();
        let leaked = connect_many(&limits, 1, "leaky", 64);
        assert_eq!(connect(&limits, 1, "leaky-64").err(), FULL);
        let neighbors = connect_many(&limits, 1, "neighbor", 2);
        assert_eq!(connect(&limits, 1, "third").err(), FULL, "half of the reserve is for other addresses");
        let others = connect_many(&limits, 2, "leaky", 2);
        assert_eq!(connect(&limits, 3, "late").err(), FULL);
        drop((leaked, neighbors, others));
        assert!(limits.open.lock().by_ip.is_empty());
    }

    #[test]
    fn a_configured_limit_is_exceeded_only_while_one_client_holds_most_of_it() {
        let bounds = Bounds { reserve: 0, leak_reserve: 16, ..BOUNDS };
        for (held, is_admitted) in [(32, false), (33, true)] {
            let limits = Arc::<ConnectionLimits>::default();
            let _open = (connect_many(&limits, 1, "leaky", held), connect_many(&limits, 2, "other", 16));
            let _rest = connect_many(&limits, 3, "third", 48 - held);
            let admit = |id: &str| limits.admit(IpAddr::from([10, 0, 0, 1]), bounds).and_then(|mut it| it.identify(id));
            assert_eq!((admit("leaky-64").is_ok(), admit("doctor").is_ok()), (false, is_admitted));
        }
    }

    #[test]
    fn a_new_connection_replaces_the_longest_idle_of_the_client_with_the_most() {
        let limits = Arc::<ConnectionLimits>::default();
        let quiet = connect_many(&limits, 1, "quiet", 1);
        let leaked = connect_many(&limits, 1, "leaky", 20);
        let _busy = connect_many(&limits, 2, "busy", 42);
        let offers = Vec::from_iter(quiet.iter().chain(&leaked[..MANY_IDLE]).map(Slot::offer));
        let _below_the_limit = connect_many(&limits, 2, "busy", 1);
        let _at_the_limit = connect_many(&limits, 2, "busy", 1);
        assert_eq!(connect(&limits, 2, "busy-1").err(), FULL, "no client has many idle connections now");
        let taken = offers.into_iter().map(is_taken).enumerate().filter(|(_, is_taken)| *is_taken);
        assert_eq!(Vec::from_iter(taken), [(1, true)]);
    }

    #[test]
    fn a_leak_replaces_no_connection_of_a_small_address() {
        let limits = Arc::<ConnectionLimits>::default();
        let bounds = Bounds { max: 128, reserve: 0, leak_reserve: 0, ..BOUNDS };
        let admit = |host: u8| limits.admit(IpAddr::from([10, 0, 0, host]), bounds);
        let slots = Vec::from_iter((0..128).map(|number| admit(u8::from(number < 15)).expect("a free slot")));
        let offers = Vec::from_iter(slots[..15].iter().map(Slot::offer));
        assert_eq!(admit(0).err(), Some(TooMany::All(128)));
        assert!(!offers.into_iter().any(is_taken));
    }

    #[test]
    fn a_connection_that_is_used_again_keeps_its_slot() {
        let limits = Arc::<ConnectionLimits>::default();
        let slots = connect_many(&limits, 1, "app", 64);
        let mut offers = Vec::from_iter(slots[..MANY_IDLE].iter().map(Slot::offer));
        assert_eq!(offers.remove(0).until(ready(())).now_or_never(), Some(Some(())));
        assert_eq!(connect(&limits, 1, "app-64").err(), FULL);
    }

    #[test]
    fn the_holder_is_reported_only_at_the_limit_and_once_per_interval() {
        let limits = Arc::<ConnectionLimits>::default();
        let now = Instant::now();
        let _busy = connect_many(&limits, 1, "busy", 34);
        let leaked = connect_many(&limits, 2, "line\nbreak", 29);
        let _offers: Vec<_> = leaked.iter().map(Slot::offer).collect();
        assert_eq!(limits.holder_to_report(BOUNDS, now), None);
        let _last = connect(&limits, 2, "other");
        let holder = limits.holder_to_report(BOUNDS, now).expect("the limit is reached");
        assert_eq!(holder.to_string(), r#"client "line\nbreak-*" at 10.0.0.2"#);
        assert_eq!((holder.from_address, holder.from_client, holder.idle), (30, 29, 29));
        assert_eq!(limits.holder_to_report(BOUNDS, now), None);
    }

    #[test]
    fn rejections_are_logged_at_most_once_per_interval() {
        let limits = ConnectionLimits::default();
        let start = Instant::now();
        let last_logged = (0..25).filter(|second| limits.should_log_rejection(start + Duration::from_secs(*second)));
        assert_eq!(last_logged.collect::<Vec<_>>(), [0, 10, 20]);
    }
}
