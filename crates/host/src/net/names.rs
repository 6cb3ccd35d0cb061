//! The simulator's DNS, and addresses that pass from one host to another.
//!
//! Turmoil gives each host one address for good. Nodes see other addresses instead, which begin as turmoil's own and are
//! translated when a connection is opened.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::runtime::{Handle, Id};

use super::resolver::{Answer, Lookups};

/// How long a lookup of an unknown name takes, as when a container runtime forwards it to an outer resolver.
const UNKNOWN_NAME_DELAY: Duration = Duration::from_secs(4);

thread_local! {
    static NAMES: RefCell<Names> = RefCell::default();
    /// The lookups of each process, by its runtime.
    static LOOKUPS: RefCell<HashMap<Id, Lookups>> = RefCell::default();
}

#[derive(Default)]
struct Names {
    /// The hosts that have left their first address, with the present one if they have any.
    moved: BTreeMap<String, Option<IpAddr>>,
    delay: Duration,
}

/// Gives every host its first address again, before another run on this thread.
pub fn forget_all() {
    NAMES.take();
    LOOKUPS.take();
}

/// Gives a host an address. With `None`, its name is unknown and no node can reach it.
pub fn set_address(host: &str, address: Option<IpAddr>) {
    NAMES.with_borrow_mut(|names| names.moved.insert(host.to_owned(), address));
}

/// The address that [`set_address`] has last given a host.
#[must_use]
pub fn moved_address(host: &str) -> Option<IpAddr> {
    NAMES.with_borrow(|names| names.moved.get(host).copied().flatten())
}

/// Makes every lookup take this long.
pub fn set_lookup_delay(delay: Duration) {
    NAMES.with_borrow_mut(|names| names.delay = delay);
}

pub(super) fn with_lookups<T>(change: impl FnOnce(&mut Lookups) -> T) -> T {
    LOOKUPS.with_borrow_mut(|lookups| change(lookups.entry(Handle::current().id()).or_default()))
}

/// The answer describes the moment of the query, however late it arrives.
pub(super) async fn query(host: String) -> Answer {
    let (moved, delay) = NAMES.with_borrow(|names| (names.moved.get(&host).copied(), names.delay));
    let address = moved.unwrap_or_else(|| Some(turmoil::lookup(host.as_str())));
    let delay = if address.is_some() { delay } else { UNKNOWN_NAME_DELAY };
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    address.map(|address| vec![SocketAddr::new(address, 0)]).ok_or_else(|| format!("cannot resolve {host}"))
}

/// Turmoil's address of the host that now has `address`.
pub(super) fn route(address: IpAddr) -> Option<IpAddr> {
    NAMES.with_borrow(|Names { moved, .. }| {
        if let Some((host, _)) = moved.iter().find(|(_, now)| **now == Some(address)) {
            return Some(turmoil::lookup(host.as_str()));
        }
        moved.keys().all(|host| turmoil::lookup(host.as_str()) != address).then_some(address)
    })
}

/// The inverse of [`route`].
pub(super) fn unroute(address: IpAddr) -> IpAddr {
    turmoil::reverse_lookup(address).and_then(|host| moved_address(&host)).unwrap_or(address)
}
