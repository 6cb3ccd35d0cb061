//! Changes the addresses that nodes find by their names. Clients keep reaching each host directly.

use std::net::IpAddr;
use std::time::Duration;

use vltava_host::net::names;

use super::{Cluster, broker_name};

impl Cluster {
    /// Takes a stopped broker's address away, as a container runtime does, and returns it. A lookup of the broker's name
    /// then fails after some seconds.
    pub fn release_address(&self, broker: i32) -> IpAddr {
        let name = broker_name(broker);
        let address = names::moved_address(&name).unwrap_or_else(|| self.sim.lookup(name.as_str()));
        names::set_address(&name, None);
        address
    }

    /// Gives a broker an address that any broker has released.
    pub fn assign_address(&self, broker: i32, address: IpAddr) {
        names::set_address(&broker_name(broker), Some(address));
    }

    /// Makes every lookup of a node's name take this long.
    pub fn delay_lookups(&self, delay: Duration) {
        names::set_lookup_delay(delay);
    }
}
